"""Each kind of PyTorch job repairs a rank that hangs."""

import json
import os
import threading

import pytest
import torch
import torch.distributed as dist
from conftest import Cluster

import nexus.torch

pytestmark = pytest.mark.nightly


def deadlock(rank: int) -> None:
    if (os.environ["NEXUS_RANK"], os.environ["NEXUS_ATTEMPT"]) == (str(rank), "0"):
        threading.Event().wait()


def train(kind: str, hung: int) -> None:
    torch.manual_seed(0)
    model: torch.nn.Module = torch.nn.Linear(4, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    loader = torch.utils.data.DataLoader(
        torch.utils.data.TensorDataset(torch.randn(256, 4)), batch_size=4, num_workers=1
    )
    if kind == "backend":
        dist.init_process_group("nexus")
        model = torch.nn.parallel.DistributedDataParallel(model)
    elif kind == "ddp":
        model = nexus.torch.DistributedDataParallel(model, optimizer=optimizer, loader=loader)
    else:
        nexus.torch.diloco(model, optimizer, loader, every=4)
    for _ in range(2):
        for step, (x,) in enumerate(loader):
            if step == 10:
                deadlock(hung)
            optimizer.zero_grad()
            model(x).square().mean().backward()
            optimizer.step()


@pytest.mark.parametrize("kind", ["diloco", "ddp", "backend"])
def test_only_the_hung_rank_fails(cluster: Cluster, kind: str) -> None:
    fields = (
        {"launch": "torchrun", "aggregation": {"shards": 0}, "labels": {"backend": "nexus"}}
        if kind == "backend"
        else {}
    )
    job = cluster.submit(train, kind, 1, hang_timeout="6s", restart={"attempts": 1}, **fields)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    healthy, hung = json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"]
    assert (healthy["failures"], healthy["attempt"]) == (0, kind == "backend")
    assert hung["failures"] == 1 and "deadlock (" in hung["runs"][0]["ending"]
    assert "_worker_loop" in hung["hang"]["stack"]
