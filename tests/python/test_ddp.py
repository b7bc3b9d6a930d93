"""nexus.torch.DistributedDataParallel beside torch's own class over gloo."""

from __future__ import annotations

import gc
import hashlib
import os
import signal
import threading
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import torch
import torch.distributed as dist
import torch.distributed.nn  # imported after init_process_group, its default arguments would keep gloo alive
from conftest import Cluster
from torch import nn

import nexus
import nexus.torch
from nexus.torch.core.model import same_model

Wrap = Callable[..., nn.Module]


class Net(nn.Module):
    """Has a tied weight, a frozen and an empty parameter, and layers that may be left out."""

    def __init__(self) -> None:
        super().__init__()
        self.first = nn.Linear(16, 64)
        self.tied = nn.Linear(16, 64)
        self.tied.weight = self.first.weight
        self.last = nn.Linear(64, 16)
        self.sometimes = nn.Linear(16, 16)
        self.never = nn.Linear(16, 16)
        self.frozen = nn.Parameter(torch.ones(16), requires_grad=False)
        self.empty = nn.Parameter(torch.zeros(0))

    def forward(self, x: torch.Tensor, whole: bool = True) -> torch.Tensor:
        y = self.last(torch.relu(self.first(x) + self.tied(x))) * self.frozen
        return (self.never(self.sometimes(y)) if whole else y) + self.empty.sum()


def digest(model: nn.Module) -> str:
    data = b"".join(p.detach().numpy().tobytes() for p in model.parameters())
    return hashlib.sha256(data).hexdigest()[:12]


def train(wrap: Wrap, style: str, steps: int, rank: int, **options: Any) -> tuple[list[float], str]:
    """Trains a model in one of several styles. Returns the losses and a digest of the parameters."""
    torch.manual_seed(rank)  # the constructor makes the models equal
    model = wrap(Net(), **options)
    optimizer = torch.optim.AdamW(model.parameters(), lr=0.01)
    data = torch.Generator().manual_seed(100 + rank)
    losses = []

    def step(whole: bool = True) -> torch.Tensor:
        loss = (model(torch.randn(8, 16, generator=data), whole) - 1).square().mean()
        losses.append(loss.item())
        return loss

    for i in range(steps):
        optimizer.zero_grad()
        if style == "accumulate":
            with model.no_sync():  # type: ignore[operator]
                step().backward()
        if style == "unused":
            step(whole=i % 3 == rank).backward()
        elif style == "twice":
            loss = step()
            loss.backward(retain_graph=True)
            loss.backward()
        else:
            step().backward()
        if style == "clip":
            nn.utils.clip_grad_norm_(model.parameters(), 0.1)
        optimizer.step()
    if style == "join":
        with model.join():  # type: ignore[operator]
            for _ in range(3 + 2 * rank):
                optimizer.zero_grad()
                step().backward()
                optimizer.step()
    return losses, digest(model)


STYLES: tuple[tuple[str, dict[str, Any], int], ...] = (
    ("plain", {}, 200),
    ("accumulate", {}, 20),
    ("clip", {"gradient_as_bucket_view": True}, 20),
    ("unused", {"find_unused_parameters": True}, 21),
    ("plain", {"static_graph": True}, 20),
    ("twice", {}, 20),  # not the last one: the models differ, as with gloo
    ("join", {}, 5),
)


def end_gloo() -> None:
    """A thread of gloo that outlives the interpreter can abort the process."""
    gc.collect()  # models hold the group
    dist.destroy_process_group()


def compare_with_gloo(store: str) -> None:
    """Both average two ranks' gradients with the same rounding, so all bits are equal."""
    rank = nexus.join().rank
    dist.init_process_group("gloo", init_method=f"file://{store}", rank=rank, world_size=2)
    for style, options, steps in STYLES:
        expected = train(nn.parallel.DistributedDataParallel, style, steps, rank, **options)
        assert train(nexus.torch.DistributedDataParallel, style, steps, rank, **options) == expected, style
    end_gloo()
    train_complex_weights(rank)
    train_uneven_streams(rank)
    print("done")


def train_complex_weights(rank: int) -> None:
    def network(seed: int) -> nn.Module:
        torch.manual_seed(seed)
        net = nn.Sequential(nn.Linear(3, 4, dtype=torch.complex64), nn.Linear(4, 2, dtype=torch.complex64))
        net.scale = nn.Parameter(torch.randn(3, 2).t())  # real, and not contiguous
        net.register_forward_hook(lambda _, __, y: y.abs() @ net.scale)
        return net

    alone, model = network(0), nexus.torch.DistributedDataParallel(network(rank))
    torch.manual_seed(2)
    for batches in torch.randn(3, 2, 5, 3, dtype=torch.complex64):  # torch makes its buckets again after the first step
        alone.zero_grad()
        model.zero_grad()
        alone(batches).mean().backward()
        model(batches[rank]).mean().backward()
        assert all(torch.allclose(one.grad, other.grad, atol=1e-6) for one, other in zip(alone.parameters(), model.parameters()))
    model.finish()


def train_uneven_streams(rank: int) -> None:
    class Stream(torch.utils.data.IterableDataset):
        def __iter__(self):
            return iter(torch.randn(3 + rank, 2))

    net, loader = nn.Linear(2, 1), torch.utils.data.DataLoader(Stream())
    optimizer = torch.optim.SGD(net.parameters(), 0.1)
    optimizer.state_dict = lambda: 1 / 0  # a sharded optimizer raises, too
    model = nexus.torch.DistributedDataParallel(net, optimizer, loader)
    for _ in range(2):
        with model.join():
            for x in loader:
                model(x).sum().backward()
                optimizer.step()
    model.finish()


def test_results_are_those_of_gloo(cluster: Cluster, tmp_path: Path) -> None:
    printed = cluster.run(compare_with_gloo, str(tmp_path / "store"))
    assert all("done" in text and text.count("cannot be saved") == 1 for text in printed)


def reduce_in_place(store: str) -> None:
    """A model of several parts, which are lent. Only the part with two types needs an array of its own."""
    rank = nexus.join().rank
    dist.init_process_group("gloo", init_method=f"file://{store}", rank=rank, world_size=2)
    nexus.torch.ddp.zero_copy.BYTES_MIN = 0

    def gradients(wrap: Wrap, **options: Any) -> tuple[Any, list[torch.Tensor]]:
        torch.manual_seed(0)
        net = nn.Sequential(*(nn.Linear(512, 512) for _ in range(3)))
        net[0].half_one = nn.Parameter(torch.ones(4, dtype=torch.float16))
        net[0].register_forward_hook(lambda layer, _, y: y * layer.half_one.float().mean())
        model = wrap(net, **options)
        torch.manual_seed(rank)
        with model.join():  # type: ignore[operator]
            for _ in range(3 + rank):  # torch makes its buckets again after the first step
                model.zero_grad()
                model(torch.randn(2, 512)).square().mean().backward()
        return model, [parameter.grad for parameter in net.parameters() if parameter.dtype == torch.float32]

    expected = gradients(nn.parallel.DistributedDataParallel)[1]
    end_gloo()
    for options in ({}, {"find_unused_parameters": True}, {"gradient_as_bucket_view": True}):
        model, found = gradients(nexus.torch.DistributedDataParallel, **options)
        assert not rank or all(map(torch.equal, found, expected)), options
        staged = [part.staging_array is not None for part in model._gradients.parts._parts]
        assert staged == [False, False, True] and model._zero_copy.enabled, options
    print("done")


@pytest.mark.nightly
def test_buckets_are_reduced_in_place(cluster: Cluster, tmp_path: Path) -> None:
    assert all("done" in text for text in cluster.run(reduce_in_place, str(tmp_path / "store")))


def test_a_bucket_is_filled_again_as_torch_fills_it() -> None:
    net = nn.Sequential(nn.Conv2d(3, 4, 2), nn.Conv2d(4, 2, 2)).to(memory_format=torch.channels_last)
    net.unused = nn.Parameter(torch.ones(3))
    model = nexus.torch.DistributedDataParallel(net, find_unused_parameters=True)
    seen = []

    def hook(_: Any, bucket: Any) -> Any:
        again = torch.full_like(bucket.buffer(), 7)
        nexus.torch.ddp.buckets.refill(again, bucket.parameters())
        seen.append(torch.equal(again, bucket.buffer()))
        future: Any = torch.futures.Future()
        future.set_result(bucket.buffer())
        return future

    model.register_comm_hook(None, lambda state, bucket: hook(state, bucket))
    model(torch.randn(2, 3, 5, 5)).sum().backward()
    assert seen and all(seen)


def test_the_start_makes_one_copy_of_the_model() -> None:
    def resident(kind: str) -> int:
        return 1024 * int(Path("/proc/self/status").read_text().split(f"{kind}:")[1].split()[0])

    size = 64 << 20
    tensors = [torch.ones(3, dtype=torch.bool), torch.ones(size // 4), torch.ones(2, 3).t()]
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before = resident("VmRSS")
    same_model.broadcast_tensors(SimpleNamespace(rank=0, broadcast=lambda data, _: data.zero_()), tensors)
    assert resident("VmHWM") - before < 1.5 * size
    assert not any(tensor.any() for tensor in tensors)


def compare_with_sum(device: str) -> None:
    """The gradients are the sum over the ranks in their order, divided by their number."""
    rank, world = nexus.join().rank, nexus.join().world_size
    torch.manual_seed(0)

    def network() -> nn.Sequential:
        return nn.Sequential(nn.Conv2d(3, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.Flatten(),
                             nn.Linear(8 * 36, 5)).to(device, memory_format=torch.channels_last)  # type: ignore[call-overload]

    start = network().state_dict()
    batches = [torch.randn(4, 3, 8, 8).to(device) for _ in range(world)]
    alone = []
    for batch in batches:
        model = network()
        model.load_state_dict(start)
        model(batch).square().mean().backward()
        alone.append(model)
    together = network()
    together.load_state_dict(start)
    ddp = nexus.torch.DistributedDataParallel(together)
    ddp(batches[rank]).square().mean().backward()
    for name, parameter in together.named_parameters():
        total = sum(model.get_parameter(name).grad for model in alone)
        assert parameter.grad is not None and torch.equal(parameter.grad, total / world), name
    mean = sum(model[1].running_mean for model in alone) / world
    assert torch.allclose(together[1].running_mean, mean, atol=1e-6)  # type: ignore[arg-type]
    print("done")


@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda", marks=pytest.mark.skipif(
    not torch.cuda.is_available(), reason="needs a GPU"))])
def test_gradients_are_the_mean_in_the_order_of_ranks(cluster: Cluster, device: str) -> None:
    aggregation = {"shards": 1, "exact": True}  # otherwise the ranks of a worker are added first
    printed = cluster.run(compare_with_sum, device, ranks=4, aggregation=aggregation)
    assert all("done" in text for text in printed)


def make_mistakes() -> None:
    rank = nexus.join().rank
    ddp = nexus.torch.DistributedDataParallel
    began = time.monotonic()
    with pytest.raises(nexus.Invalid, match=r"tensor 2 is bias \(float32, 3\) on rank 0 and "
                                            r"bias \(float32, 4\) on rank 1"):
        ddp(nn.Linear(3, 3 + rank) if not rank else _wider())
    assert time.monotonic() - began < 20  # includes the start of the other rank
    with pytest.raises(nexus.Invalid, match="parameter weight is torch.float64"):
        ddp(nn.Linear(3, 3).double())
    with pytest.raises(nexus.Invalid, match="create it with dtype=torch.complex64"):
        ddp(nn.Linear(3, 3, dtype=torch.complex128))
    with pytest.raises(nexus.Invalid, match="state: a rank can only be restored if"):
        ddp(nn.Linear(3, 3), state={"steps": 0})
    with pytest.raises(nexus.Invalid, match="sparse=False"):
        ddp(nn.Sequential(nn.Embedding(3, 3, sparse=True)))
    with pytest.raises(nexus.Invalid, match="found only one"):
        ddp(nn.Linear(3, 3), torch.optim.SGD(nn.Linear(3, 3).parameters(), 1))
    with pytest.raises(nexus.Invalid, match="codec: expected auto, .*, found 'int5'"):
        ddp(nn.Linear(3, 3), codec="int5")
    model = ddp(nn.Linear(3, 3))
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for _ in range(6):
            model(torch.ones(2, 3)).sum().backward()
    assert ["same data" in str(warning.message) for warning in caught] == [True]
    print("done")


def _wider() -> nn.Module:
    """A model with the weight of Linear (3, 3), and another bias."""
    model = nn.Linear(3, 3)
    model.bias = nn.Parameter(torch.zeros(4))
    return model


def test_mistakes_are_explained_on_all_ranks(cluster: Cluster) -> None:
    assert all("done" in text for text in cluster.run(make_mistakes))


def interrupt() -> None:
    """Rank 0 gets Ctrl-C while backward waits for rank 1."""
    rank = nexus.join().rank
    model = nexus.torch.DistributedDataParallel(nn.Linear(4, 4))
    loss = model(torch.ones(2, 4)).sum()
    if rank:
        time.sleep(600)
    began = time.monotonic()
    try:
        threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT)).start()
        loss.backward()
    except KeyboardInterrupt:
        print("interrupted", time.monotonic() - began < 20, flush=True)
        raise


def test_ctrl_c_ends_backward(cluster: Cluster) -> None:
    job = cluster.submit(interrupt)
    cluster.wait_for(job, 0, "interrupted")
    assert cluster.wait(job, 30) == "failed"
    assert "interrupted True" in cluster.logs(job, 0)


def test_a_program_outside_a_job_trains_alone() -> None:
    model = nexus.torch.DistributedDataParallel(nn.Linear(2, 1))
    model(torch.ones(3, 2)).sum().backward()
    assert torch.equal(model.module.weight.grad, torch.full((1, 2), 3.0))  # type: ignore[arg-type, union-attr]
