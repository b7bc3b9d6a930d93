"""torch.distributed with the backend "nexus", in jobs of several ranks. Most of it is in test_torch_distributed.py."""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
from conftest import Cluster

import nexus
from nexus.group import _find_first_step


def restart_together() -> None:
    """The first time, rank 1 fails. The second time, nothing of the first is left."""
    from nexus.torch.core.rank import versions

    versions.NEWEST_TESTED = (1, 0)
    dist.init_process_group("nexus", init_method="nexus://")
    restarts = int(os.environ["TORCHELASTIC_RESTART_COUNT"])
    x = torch.tensor([10.0 * restarts])
    dist.all_reduce(x)
    if restarts == 0:
        if dist.get_rank() == 1:
            os._exit(3)
        dist.barrier()
    print("sum", x.item())


def test_all_ranks_restart_together(cluster: Cluster) -> None:
    printed = cluster.run(restart_together, launch="torchrun", restart={"attempts": 1, "delay": "100ms"})
    warning, first = printed[0].split("\n", 1)
    assert "is newer than 1.0" in warning and [first, printed[1]] == ["sum 20.0\n"] * 2


def test_only_ranks_that_restart_together_get_other_steps() -> None:
    own = {"NEXUS_JOB_ID": "a-1", "TORCHELASTIC_RUN_ID": "a-1", "TORCHELASTIC_RESTART_COUNT": "2"}
    assert _find_first_step(2, own) == 0  # --processes
    assert _find_first_step(2, {**own, "PET_NODE_RANK": "0"}) == 2 << 40  # as with ranks of 0.4.0
    inside = {**own, "PET_NODE_RANK": "0", "TORCHELASTIC_RUN_ID": "none"}
    steps = [_find_first_step(attempt, {**inside, "TORCHELASTIC_RESTART_COUNT": count})
             for attempt in range(3) for count in "012"]
    assert steps == sorted(set(steps)) and steps[0] == 0


SUM_AND_FAIL = """
import os, numpy, nexus
group = nexus.join()
print("sum", group.all_reduce(numpy.full(1, 10.0 + group.attempt), "sum", step=1)[0], flush=True)
group.barrier()
os._exit(0 if group.attempt else 3)
"""


@pytest.mark.nightly
def test_ranks_inside_torchrun_do_not_get_the_sums_of_their_former_start(cluster: Cluster) -> None:
    command = [sys.executable, "-m", "torch.distributed.run", "--no_python", sys.executable, "-c", SUM_AND_FAIL]
    restart = {"attempts": 1, "delay": "100ms"}
    printed = cluster.run(restart_together, command=command, launch="torchrun", restart=restart)
    assert all("sum 22.0" in one for one in printed), printed


def arrays() -> None:
    """numpy arrays and tensors, waited for in the three ways."""
    import asyncio
    import numpy

    group = nexus.join()
    rank, world = group.rank, group.world_size
    x = numpy.full((2, 3), rank, numpy.float32)
    assert group.all_reduce(x) is x and x[0, 0] == (world - 1) / 2
    call = group.all_reduce(torch.ones(3), "sum", async_op=True)
    assert call.wait().tolist() == [world] * 3 and call.done()

    async def train() -> None:
        first, second = await asyncio.gather(group.all_reduce(x, "max", async_op=True),
                                             group.all_gather(numpy.int64(rank), async_op=True))
        assert first is x and second.tolist() == list(range(world))

    asyncio.run(train())
    for array in (numpy.arange(5, dtype=numpy.uint8) + rank, torch.tensor([True, rank == 0]),
                  numpy.array([2.0**-1074, numpy.nan]) * (rank + 1), torch.zeros(0, 2)):
        parts = group.all_gather(array)
        assert parts.shape == (world, *array.shape) and parts.dtype == array.dtype
        assert bytes(numpy.ascontiguousarray(parts[rank])) == bytes(numpy.ascontiguousarray(array))
        group.broadcast(array, 1)
        assert bytes(numpy.ascontiguousarray(parts[1])) == bytes(numpy.ascontiguousarray(array))

    for kind in ("float32", "float64", "float16", "int32", "int64", torch.bfloat16, torch.float32):
        shared = group.zeros((50, 100), kind)  # in shared memory
        assert not shared.any()
        for op, expected in (("sum", sum(range(1, world + 1))), ("max", world), ("min", 1)):
            shared[:] = rank + 1
            assert (group.all_reduce(shared, op) == expected).all(), (kind, op)
    weighted = numpy.full(3, rank, numpy.float64)
    assert group.all_reduce(weighted, weight=1 + 2 * rank)[0] == sum(r * (1 + 2 * r) for r in range(world)) / world**2
    coarse = numpy.linspace(-1, 1, 1000, dtype=numpy.float32)
    assert abs(group.all_reduce(coarse.copy(), codec="int8") - coarse).max() < 0.01

    # Ranks start calls in different orders, from two threads, and wait in another one.
    names = [f"layer {i}" for i in range(30)]
    tensors = {name: torch.full((20000,), float(i)) for i, name in enumerate(names)}
    order = names if rank else names[::-1]
    with ThreadPoolExecutor(2) as pool:
        calls = list(pool.map(lambda name: group.all_reduce(tensors[name], "sum", name=name, async_op=True), order))
    ended: list[nexus.Call[torch.Tensor]] = []
    for call in calls:
        call.add_done_callback(ended.append)
    assert sorted(float(call.wait()[7]) for call in calls) == [i * world for i in range(30)]
    while len(ended) < len(calls):
        time.sleep(0.01)

    weights = numpy.full(10, rank, numpy.float32)
    assert group.parameters(weights) == 0 and weights[0] == 0
    gradient = numpy.full(10, rank, numpy.float32)
    group.push_pull(gradient, weights, learning_rate=0.5)
    assert weights[0] == -0.5 * (world - 1) / 2
    learned = torch.ones(10, requires_grad=True)
    optimizer = torch.optim.SGD([learned], 0.7, 0.9, nesterov=True)
    moved = numpy.ones(10, numpy.float32)
    group.parameters(moved, name="moved")
    for _ in range(3):
        group.push_pull(gradient, moved, name="moved", learning_rate=0.7, momentum=0.9, optimizer="nesterov")
        learned.grad = torch.full((10,), (world - 1) / 2)
        optimizer.step()
    assert numpy.allclose(moved, learned.detach().numpy())
    adam = torch.optim.Adam([learned], 0.1)
    group.parameters(moved, name="adam")
    for _ in range(3):
        group.push_pull(gradient, moved, name="adam", learning_rate=0.1, optimizer="adam")
        adam.step()
    assert numpy.allclose(moved, learned.detach().numpy(), atol=1e-5)
    with pytest.raises(nexus.Invalid, match="learning_rate is missing"):
        group.push_pull(gradient, moved, name="moved", optimizer="adamw")
    group.barrier()
    print("done")


def test_arrays(cluster: Cluster) -> None:
    assert all("done" in printed for printed in cluster.run(arrays))


def endure() -> None:
    """Memory and open files stay the same over many exchanges, and other threads run during a call."""
    import numpy

    group = nexus.join()

    def use() -> tuple[int, int]:
        return int(Path("/proc/self/statm").read_text().split()[1]) * 4, len(os.listdir("/proc/self/fd"))

    x = torch.ones(1000)
    for i in range(10000):
        if i == 1000:
            memory, files = use()
        group.all_reduce(x)
        if i % 10 == 0:
            group.all_gather(x)
            group.broadcast(x)
    assert use()[0] < memory + 10000 and use()[1] < files + 10, (memory, files, use())

    large = numpy.ones(50_000_000, numpy.float32)
    call = group.all_reduce(large, async_op=True)
    began = last = time.monotonic()
    longest = 0.0  # that this thread had to wait
    while not call.done():
        now = time.monotonic()
        longest, last = max(longest, now - last), now
    assert longest < (last - began) / 2, (longest, last - began)
    call.wait()
    print("done")


@pytest.mark.nightly
def test_many_exchanges(cluster: Cluster) -> None:
    assert all("done" in printed for printed in cluster.run(endure))


def test_a_program_outside_a_job_is_told_so() -> None:
    import nexus.torch  # noqa: F401

    with pytest.raises(nexus.NotFound, match="nexus job submit"):
        dist.init_process_group("nexus", init_method="nexus://")
