"""Ranks that train with nexus.torch.DistributedDataParallel are killed. They return without code for it."""

from __future__ import annotations

import hashlib
import random
import time
from pathlib import Path

import pytest
import torch
from conftest import Cluster, hold, make_holds
from torch import nn
from torch.nn import functional as F
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch

pytestmark = pytest.mark.nightly


def train(epochs: int, pause: float = 0.0, workers: int = 0, holds: str = "") -> None:
    """A script with dropout, BatchNorm and schedulers. It knows nothing of ranks and restarts."""
    nexus.torch.ddp.zero_copy.BYTES_MIN = 0  # as for a large model
    torch.manual_seed(1)
    x = torch.randn(1000, 20)
    data = TensorDataset(x, x[:, :4].argmax(1))
    loader = DataLoader(data, batch_size=20, shuffle=True, num_workers=workers)
    model = nn.Sequential(nn.Linear(20, 32), nn.BatchNorm1d(32), nn.ReLU(), nn.Dropout(0.1), nn.Linear(32, 4))
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.01)
    ddp = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, step_size=1, gamma=0.9)
    for epoch in range(epochs):
        ddp.train()
        for x, y in loader:
            optimizer.zero_grad()
            loss = F.cross_entropy(ddp(x), y)
            loss.backward()
            optimizer.step()
            time.sleep(pause)
        ddp.eval()
        with torch.no_grad():
            right = sum(int((ddp(x).argmax(1) == y).sum()) for x, y in DataLoader(data, 500))
        print(f"epoch {epoch} loss {loss.item():.4f} accuracy {right / 10:.1f} %", flush=True)
        scheduler.step()
        hold(holds, epoch)
    state = b"".join(tensor.numpy().tobytes() for tensor in model.state_dict().values())
    print("final", hashlib.sha256(state).hexdigest()[:16], *scheduler.get_last_lr(), flush=True)


RESTART = {"attempts": 30, "delay": "100ms"}


def final(cluster: Cluster, job: str, ranks: int = 2) -> str:
    """Waits for the job. Returns the final model, which all ranks must have."""
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    found = [line for rank in range(ranks) for line in cluster.logs(job, rank).splitlines()
             if line.startswith("final")]
    assert len(found) == ranks and len(set(found)) == 1, found
    return found[0]


def test_killed_ranks_return_with_the_same_bits(cluster: Cluster, tmp_path: Path) -> None:
    undisturbed = cluster.submit(train, 6)
    make_holds(tmp_path, (1, 0, 1), (0, 0, 4))
    job = cluster.submit(train, 6, 0.01, 0, str(tmp_path), restart=RESTART)
    for rank, moment in ((1, "epoch 0 "), (0, "epoch 2 ")):
        cluster.wait_for(job, rank, moment)
        cluster.kill(job, rank)
    assert final(cluster, job) == final(cluster, undisturbed)
    assert "rank 0 continues at step" in cluster.logs(job, 0)


def train_and_save() -> None:
    train(2)
    print("saving", flush=True)
    time.sleep(4)
    print("saved", flush=True)


def test_ranks_wait_for_one_that_fails_after_the_last_step(cluster: Cluster) -> None:
    job = cluster.submit(train_and_save, restart=RESTART)
    cluster.wait_for(job, 0, "saving")
    cluster.kill(job, 0)
    assert final(cluster, job)
    assert "rank 0 continues at step 50" in cluster.logs(job, 0) and "saved" in cluster.logs(job, 0)


def test_ranks_are_killed_at_many_moments(cluster: Cluster) -> None:
    chance, workers = random.Random(2), 2
    expected = final(cluster, cluster.submit(train, 12, 0.0, workers, ranks=3), 3)
    job = cluster.submit(train, 12, 0.05, workers, ranks=3, restart=RESTART)
    for _ in range(3):
        for rank in range(3):
            cluster.wait_for(job, rank, "epoch")  # it is where it was before the last failure
        time.sleep(chance.uniform(0, 1))
        for rank in {chance.randrange(3), chance.randrange(3)}:
            cluster.kill(job, rank)
    assert final(cluster, job, 3) == expected
