"""A rank that trains with diloco needs little more than one copy of its parameters, whatever it does."""

from __future__ import annotations

import os
import resource
import sys

import pytest
import torch
from conftest import Cluster
from test_assumptions import RANK, lose_files
from test_diloco import find
from torch.utils.data import DataLoader

import nexus.torch
from nexus.torch.fixed.store import Store


def measure(layers: int, overlap: int, fails: bool) -> None:
    """Prints the copies that the rank needs beyond a training without Nexus. If it fails, it replays and then moves."""
    attempt = int(os.environ["NEXUS_ATTEMPT"])
    torch.manual_seed(0)
    model = torch.nn.Sequential(*[torch.nn.Linear(1024, 1024, bias=False) for _ in range(layers)])
    optimizer = torch.optim.AdamW(model.parameters(), foreach=False)
    loader = DataLoader(torch.randn(12, 1024))

    def step(x: torch.Tensor) -> None:
        optimizer.zero_grad(set_to_none=False)
        (model(x) - x).square().mean().backward()
        optimizer.step()

    def peak() -> int:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024

    step(torch.randn(1, 1024))
    step(torch.randn(1, 1024))
    plain = peak()
    optimizer.state.clear()  # as at the start of a script
    optimizer.zero_grad(set_to_none=True)
    run = nexus.torch.diloco(model, optimizer, loader, every=3, overlap=overlap)
    Store.has_time_for_snapshot = property(lambda _: run.version % 2 == 0)  # type: ignore[method-assign]
    for _ in range(3 if fails else 1):
        for x in loader:
            step(x)
            if fails and RANK == 1 and not run.replaying and (attempt, run.steps) in ((0, 6), (1, 10)):
                print("copies", (peak() - plain) / (4 << 20) / layers, flush=True)
                if attempt:
                    lose_files()
                sys.exit(os.kill(os.getpid(), 9))
    print("copies", (peak() - plain) / (4 << 20) / layers, flush=True)


@pytest.mark.nightly
def test_memory_of_a_rank(cluster: Cluster) -> None:
    """126 million parameters. The ranks join, save, restore, replay, and help one that has moved."""
    job = cluster.submit(measure, 120, 2, True, restart={"attempts": 2, "delay": "100ms"})
    assert cluster.wait(job, 1500) == "succeeded", cluster.logs(job, 1)
    printed = [cluster.logs(job, 0), *(cluster.nexus("job", "logs", job, "--rank", "1", "--attempt", str(attempt))
                                       for attempt in range(3))]
    assert "continues at step" in printed[2] and "has got the state of rank 0" in printed[3]
    copies = [float(find(text, "copies").split()[1]) for text in printed]
    print(copies)
    assert max(copies) <= 1.5
    assert not [path for pattern in ("state-*", "history-*", ".nexus-group/*") for path in cluster.glob(f"w*/tasks/*/{pattern}")]
