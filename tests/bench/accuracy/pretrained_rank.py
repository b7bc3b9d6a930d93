"""Trains one of workloads.py. Its argument is a ``Training`` of pretrained.py in JSON. Rank 0 prints its result in JSON."""

from __future__ import annotations

import json
import os
import re
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import torch
from clock import Clock
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset
from workloads import BATCH, WORKLOADS, Pythia, load

import nexus.torch
from nexus.torch.core.exchange import fragments

FAST_KBIT = 1_000_000


def set_links(rules: str, kbit: float) -> None:
    """A queue holds 50 ms, and at least ten packets."""
    new = Path(f"{rules}.{os.getpid()}")
    new.write_text(re.sub(r"rate_kbit=\d+ queue_kib=\d+", f"rate_kbit={kbit:.0f} queue_kib={max(kbit / 160, 16):.0f}", Path(rules).read_text()))
    new.replace(rules)


def meet(prefix: str, rank: int, ranks: int) -> None:
    Path(f"{prefix}.{rank}").touch()
    while not all(Path(f"{prefix}.{other}").exists() for other in range(ranks)):
        time.sleep(0.1)


def main(wanted: SimpleNamespace) -> None:
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    workload, data = WORKLOADS[wanted.workload], load(Path(wanted.data))
    torch.manual_seed(wanted.seed)
    model = Pythia(workload, data.weights)
    trained = [one for one in model.parameters() if one.requires_grad]
    count = sum(one.numel() for one in trained)
    samples = TensorDataset(data.draw(wanted.seed, wanted.steps * wanted.ranks * BATCH))
    loader = DataLoader(samples, BATCH if wanted.ratio else BATCH * wanted.ranks)
    optimizer = torch.optim.AdamW(trained, workload.lr, weight_decay=0, fused=True)
    if wanted.ratio:
        set_links(wanted.rules, FAST_KBIT)
        fragments.FRAGMENT_ELEMENTS = count // fragments.FRAGMENTS_MAX  # as many fragments as a large model has
        run = nexus.torch.diloco(model, optimizer, loader)
    scheduler = OneCycleLR(optimizer, workload.lr, len(loader), pct_start=0.05, anneal_strategy="linear", div_factor=15, cycle_momentum=False)

    clock, began, steps = Clock(wanted.step_seconds), 0.0, 0
    for steps, (batch,) in enumerate(loader, 1):
        if wanted.ratio and steps == 1 + wanted.way.startswith("elastic"):  # such a job gets its common model in the first step
            meet(f"{wanted.rules}.{os.environ['NEXUS_JOB_ID']}", run.rank, wanted.ranks)
            time.sleep(2)  # the second copies get the first model
            set_links(wanted.rules, 32 * count / (wanted.ratio * wanted.step_seconds) / 1000)
            began = time.monotonic() - (steps - 1) * wanted.step_seconds
        with clock:
            optimizer.zero_grad()
            model(batch).backward()
            torch.nn.utils.clip_grad_norm_(trained, 1.0, foreach=True)
        optimizer.step()
        scheduler.step()
    result = {"waiting": 1 - steps * wanted.step_seconds / (time.monotonic() - began), "cycles": run.version} if wanted.ratio else {}
    if not wanted.ratio or run.rank == 0:
        if wanted.ratio:
            set_links(wanted.rules, FAST_KBIT)
        print("result", json.dumps({"loss": data.judge(model), **result}), flush=True)


if __name__ == "__main__":
    main(SimpleNamespace(**json.loads(sys.argv[1])))
