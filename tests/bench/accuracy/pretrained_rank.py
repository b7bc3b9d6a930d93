"""Trains one of workloads.py. Its argument is a ``Training`` of pretrained.py in JSON. Rank 0 prints its result in JSON."""

from __future__ import annotations

import gc
import json
import os
import re
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import torch
from clock import Clock
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset
from workloads import BATCH, WORKLOADS, Linear, Pythia, load

import nexus.torch
from nexus.torch.core.exchange import fragments
from nexus.torch.elastic.timeline import Timeline
from nexus.torch.fixed.joining import Joining

FAST_KBIT = 1_000_000


def set_links(rules: str, kbit: float) -> None:
    """A round trip takes 2 ms, because the steps are short too. A queue holds 50 ms, and at least 64 KiB."""
    new = Path(f"{rules}.{os.getpid()}")
    new.write_text(re.sub(r"rate_kbit=.*", f"rate_kbit={kbit:.0f} queue_kib={max(kbit / 160, 64):.0f} delay_ms=0.5", Path(rules).read_text()))
    new.replace(rules)


def meet(prefix: str, rank: int, ranks: int) -> None:
    Path(f"{prefix}.{rank}").touch()
    while not all(Path(f"{prefix}.{other}").exists() for other in range(ranks)):
        time.sleep(0.1)


def add_ballast(model: Pythia, total: int) -> None:
    """Adds parameters without gradients, so that all workloads have the same links. Those for LoRA alone would be full of heartbeats."""
    missing = total - sum(one.numel() for one in model.parameters() if one.requires_grad)
    owners = [one for one in model.modules() if isinstance(one, Linear)]
    for owner, piece in zip(owners, torch.zeros(missing // 128, 128).tensor_split(len(owners)), strict=True):
        owner.ballast = torch.nn.Parameter(piece.clone())


def emulate_large_model(model: Pythia, wanted: SimpleNamespace, clock: Clock) -> list[float]:
    """Gives the model as many fragments as a large one has. The links become slow when all ranks have the first model, and the result
    then gets that time. Ranks are told the rate that their workers would have measured on this transfer."""
    add_ballast(model, fragments.FRAGMENTS_MAX * wanted.fragment_bytes // 4)
    rate, began = fragments.FRAGMENTS_MAX * wanted.fragment_bytes / (wanted.ratio * wanted.step_seconds), []
    owner, name = (Joining, "find_place") if wanted.way.startswith("fixed") else (Timeline, "enter")
    get_model = getattr(owner, name)

    def slow_down(*arguments: Any) -> Any:
        result = get_model(*arguments)
        meet(f"{wanted.rules}.{os.environ['NEXUS_JOB_ID']}", int(os.environ["NEXUS_RANK"]), wanted.ranks)
        time.sleep(1)  # the second copies get it too
        set_links(wanted.rules, rate / 125)
        began.append(time.monotonic())
        clock.__enter__()  # an elastic rank gets here within its first step, and must not catch up on that time
        return result

    set_links(wanted.rules, FAST_KBIT)
    patch.object(owner, name, slow_down).start()
    if wanted.ratio > 1:
        fragments.FRAGMENT_ELEMENTS = wanted.fragment_bytes // 4
        patch.object(nexus.Group, "link_rate", int(rate)).start()
    return began


def main(wanted: SimpleNamespace) -> None:
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    workload, data = WORKLOADS[wanted.workload], load(Path(wanted.data))
    torch.manual_seed(wanted.seed)
    model = Pythia(workload, data.weights)
    clock, steps = Clock(wanted.step_seconds), 0
    began = emulate_large_model(model, wanted, clock) if wanted.ratio else []
    trained = [one for one in model.parameters() if one.requires_grad]
    samples = TensorDataset(data.draw(wanted.seed, wanted.steps * wanted.ranks * BATCH))
    loader = DataLoader(samples, BATCH if wanted.ratio else BATCH * wanted.ranks)
    optimizer = torch.optim.AdamW(trained, workload.lr, weight_decay=0, fused=True)
    optimizer.register_step_post_hook(clock.__exit__)  # before the hooks of Nexus
    model(data.test[:BATCH]).backward()  # the first pass loads code
    torch.nn.utils.clip_grad_norm_(trained, 1.0, foreach=True)
    optimizer.zero_grad()
    gc.freeze()  # Nexus searches the other objects for schedulers, which would take as long as a step
    if wanted.ratio:
        run = nexus.torch.diloco(model, optimizer, loader)
    scheduler = OneCycleLR(optimizer, workload.lr, len(loader), pct_start=0.05, anneal_strategy="linear", div_factor=15, cycle_momentum=False)

    for (batch,) in loader:
        steps, last_began = steps + 1, time.monotonic()
        clock.__enter__()
        optimizer.zero_grad()
        model(batch).backward()
        torch.nn.utils.clip_grad_norm_(trained, 1.0, foreach=True)
        optimizer.step()
        scheduler.step()
    result = {"waiting": 1 - steps * wanted.step_seconds / (time.monotonic() - began[0]), "cycles": run.version,
              "before the end": 1 - (steps - 1) * wanted.step_seconds / (last_began - began[0])} if wanted.ratio else {}
    gc.unfreeze()
    if not wanted.ratio or run.rank == 0:
        if wanted.ratio:
            set_links(wanted.rules, FAST_KBIT)
        print("result", json.dumps({"loss": data.judge(model), **result}), flush=True)


if __name__ == "__main__":
    main(SimpleNamespace(**json.loads(sys.argv[1])))
