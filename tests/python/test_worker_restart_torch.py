"""Jobs with torch.distributed continue through restarts of their workers, with the same bits."""

from __future__ import annotations

import gc
import hashlib
import itertools
import os
import time
from pathlib import Path

import pytest
from conftest import Cluster
from restarts import assert_same_bits, own_cluster  # noqa: F401

pytestmark = pytest.mark.nightly


def train(stop: str, steps: int, backend: str) -> None:
    import torch
    import torch.distributed as dist
    import torch.distributed.nn  # imported after init_process_group, its default arguments would keep gloo alive

    if backend == "nexus":
        import nexus.torch  # noqa: F401 - registers the backend
    dist.init_process_group(backend)
    torch.manual_seed(dist.get_rank())
    model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(200, 200))
    optimizer = torch.optim.AdamW(model.parameters())
    for step in itertools.count(1):
        optimizer.zero_grad()
        model(torch.randn(8, 200)).square().mean().backward()
        optimizer.step()
        ends = torch.tensor([int(step == steps or (stop != "" and os.path.exists(stop)))])
        dist.all_reduce(ends)
        print("step", step)
        if ends:
            break
        time.sleep(0.01 * bool(stop) * (step % 2))
    print("result", step, hashlib.sha256(model.module.weight.detach().numpy().tobytes()).hexdigest())
    del model  # It holds the group. A thread of gloo that outlives the interpreter can abort the process.
    gc.collect()
    dist.destroy_process_group()


@pytest.mark.parametrize("backend", ["nexus", "gloo"])
def test_same_bits(own_cluster: Cluster, tmp_path: Path, backend: str) -> None:  # noqa: F811
    assert_same_bits(
        own_cluster,
        train,
        tmp_path / "stop",
        backend,
        ranks=2,
        launch="torchrun",
        aggregation={"shards": 0},
        resources={"cpu": 3},
    )
