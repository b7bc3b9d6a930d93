"""Runs a test in the simulator of whole trainings (docs/internals/simulation.md)."""

import functools
import importlib
import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "simulation"))

from training import runner


@functools.cache
def _start_simulator():
    """The simulator replaces the clocks, so it gets its own process."""
    os.environ["PYTHONHASHSEED"] = "0"
    return ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), runner.prepare, (6,))


def _call_test(module, name, arguments):
    getattr(importlib.import_module(module), name).__wrapped__(**arguments)


def simulated(test):
    @functools.wraps(test)
    def call(**named):
        _start_simulator().submit(_call_test, test.__module__, test.__name__, named).result()

    return call
