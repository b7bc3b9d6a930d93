"""Gives the steps of a rank the duration that they would have on a machine of its own, and records them."""

from __future__ import annotations

import argparse
import contextlib
import copy
import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

import torch

import nexus.torch


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--step-seconds", type=float, nargs="+", required=True, help="for each home")
    parser.add_argument("--records", type=Path, required=True, help="a folder that gets a file for each process")


def find_home() -> int:
    """Returns the number of this rank's home. The task file is in the folder of the worker."""
    return int(re.findall(r"/home-(\d+)/", os.environ["NEXUS_TASK_FILE"])[-1])


def time_optimizer(optimizer: torch.optim.Optimizer) -> float:
    """Returns the seconds of a step without the hooks of Nexus. A copy of the optimizer makes the steps."""
    spare = copy.deepcopy(optimizer)
    for group in spare.param_groups:
        for parameter in group["params"]:
            parameter.grad = torch.zeros_like(parameter)
    durations = []
    for _ in range(3):
        began = time.thread_time()
        spare.step()
        durations.append(time.thread_time() - began)
    return min(durations)


class Pacer:
    """Pads the computation of the gradients by sleep. Make it directly before the call of ``diloco``.

    The loader and ``optimizer.step`` stay outside, so the sleep never hides the time that Nexus spends there.
    The records are in a local file, because they must outlast a killed home and use no link.
    """

    def __init__(self, options: argparse.Namespace, optimizer: torch.optim.Optimizer):
        home = find_home()
        self._seconds: float = options.step_seconds[home] - time_optimizer(optimizer)
        self._file = (options.records / f"{os.getpid()}.jsonl").open("w", buffering=1)
        self._record(home=home)

    def _record(self, **values: float) -> None:
        self._file.write(json.dumps({"time": time.time(), **values}) + "\n")

    @contextlib.contextmanager
    def pad(self, run: nexus.torch.Run) -> Iterator[None]:
        if run.is_void and run.steps:  # Each rank computes the first step, even if that is void.
            yield
            return
        due = time.monotonic() + self._seconds
        yield
        time.sleep(max(0.0, due - time.monotonic()))
        self._record(overrun=time.monotonic() - due)
