"""A rank that trains the model of docs/examples/language-model. Its argument is a ``Training`` in JSON.

Rank 0 prints its result in JSON.
"""

import copy
import json
import os
import sys
import time
from types import SimpleNamespace

import torch
import train
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch


class Clock:
    """Lets steps take a fixed time, as on a machine of their own. After a late step, the next ones catch up."""

    def __init__(self, seconds: float):
        self._seconds, self._spent, self._due, self._began = seconds, 0.0, 0.0, 0.0

    def __enter__(self) -> None:
        self._began = time.monotonic()

    def __exit__(self, *error: object) -> None:
        self._due += self._seconds
        time.sleep(max(0.0, self._due - self._spent - (time.monotonic() - self._began)))
        self._spent += time.monotonic() - self._began


def note(folder: str, **values: object) -> None:
    """Appends to the diary of this process, which outlasts a kill."""
    with open(f"{folder}/{os.getpid()}", "a") as diary:
        diary.write(json.dumps({"time": time.monotonic(), **values}) + "\n")


def main(wanted: SimpleNamespace) -> None:
    rank = int(os.environ["NEXUS_RANK"])
    torch.manual_seed(wanted.seed)
    samples, test = train.read(wanted.text, wanted.samples, wanted.pattern)
    loader = DataLoader(TensorDataset(samples, torch.arange(len(samples))), train.BATCH, shuffle=True)
    model = trained = train.Transformer(wanted.width, 2)
    if wanted.load:
        model.load_state_dict(torch.load(wanted.load))
    optimizer = torch.optim.AdamW(model.parameters(), wanted.lr, **({"fused": True} if torch.__version__ >= "2.4" else {}))
    step_seconds = wanted.step_seconds[rank % len(wanted.step_seconds)]
    if wanted.diaries:
        note(wanted.diaries, rank=rank, step_seconds=step_seconds)
    run = nexus.torch.Run([])
    if wanted.way == "synchronous":
        trained = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    elif wanted.way != "one machine":
        run = nexus.torch.diloco(model, optimizer, loader)
    scheduler = OneCycleLR(optimizer, wanted.lr, len(loader), pct_start=0.05, cycle_momentum=False)

    clock, began, states = Clock(step_seconds), time.monotonic(), []
    for step, (batch, numbers) in enumerate(loader, 1):
        with clock:
            optimizer.zero_grad()
            trained(batch).backward()
            train.clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
            scheduler.step()
        if wanted.diaries and not run.replaying:
            note(wanted.diaries, cycle=run.version, samples=numbers.tolist())
        if wanted.points and rank == 0 and step % (len(loader) // wanted.points) == 0 and step < len(loader):
            states.append((time.monotonic() - began, copy.deepcopy(model.state_dict())))  # tested later: it takes time
    states.append((time.monotonic() - began, copy.deepcopy(model.state_dict())))
    if rank:
        return
    if wanted.save:
        torch.save(model.state_dict(), wanted.save)
    tested, curve = train.Transformer(wanted.width, 2), []
    for seconds, state in states:
        tested.load_state_dict(state)
        with torch.no_grad():
            curve.append((seconds, torch.stack([tested(part) for part in test.split(32)]).mean().item()))
    print("result", json.dumps({"loss": curve[-1][1], "curve": curve, "cycles": run.version}), flush=True)


if __name__ == "__main__":
    main(SimpleNamespace(**json.loads(sys.argv[1])))
