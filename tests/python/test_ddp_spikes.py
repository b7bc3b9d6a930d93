"""The huge gradient of one rank stays out of a synchronous training."""

import copy
import os

import pytest
import torch
from test_assumptions import RANK, RESTART, finals, loss, make, show
from test_outliers import OPTIMIZERS, SCHEDULES, Net

import nexus
import nexus.torch
from nexus.torch.ddp.spikes import SpikeDetector


def exchange(ranks, gradients):
    for spikes, own in zip(ranks, gradients):
        spikes.measure(0, own)
    mean = sum(gradients) / len(ranks)
    for spikes, own in zip(ranks, gradients):
        spikes.check(lambda _, own=own: [(own, mean)])
    return mean


def start(folder, world=2):
    return [SpikeDetector("a gradient", rank, world, folder / str(rank)) for rank in range(world)]


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
@pytest.mark.parametrize("kind", OPTIMIZERS)
def test_a_healthy_training_has_no_spike(tmp_path, kind, dtype):
    """The loss is scaled as by a GradScaler, from the first step or suddenly."""
    for seed in range(int(os.environ.get("NEXUS_TEST_SEEDS", "3"))):
        torch.manual_seed(seed)
        model, targets, ranks = Net(sparse=False).to(dtype), 3 * torch.randn(300, 1), start(tmp_path)
        tensors = list(model.parameters())
        optimizer = OPTIMIZERS[kind](tensors)
        scheduler = torch.optim.lr_scheduler.LambdaLR(optimizer, SCHEDULES[seed % 3])
        for number in range(30):
            scale = 65536 if number >= 10 * (seed % 2) else 1
            losses = [scale * loss(model, words, targets[words]) for words in (300 * torch.rand(2, 16) ** 4).long()]
            mean = exchange(
                ranks,
                [torch.cat([one.flatten() for one in torch.autograd.grad(own, tensors)]).float() for own in losses],
            )
            for tensor, gradient in zip(tensors, mean.split([one.numel() for one in tensors])):
                tensor.grad = gradient.view_as(tensor).to(dtype) / scale
            optimizer.step()
            scheduler.step()
        assert not list(tmp_path.iterdir()) and mean.isfinite().all()


@pytest.mark.parametrize("world", [2, 7])
@pytest.mark.parametrize("factor", [65536.0, 1e30])
@pytest.mark.parametrize("elements", [slice(1), slice(None)])
def test_a_lone_spike_fails_once_and_is_then_left_out(tmp_path, world, factor, elements):
    torch.manual_seed(0)
    gradients = [torch.rand(100) + 0.5 for _ in range(world)]
    gradients[1][elements] *= factor
    with pytest.raises(nexus.Invalid, match="rank 1: a gradient has jumped to .* on this rank only"):
        exchange(start(tmp_path, world), gradients)
    assert exchange(start(tmp_path, world), copy.deepcopy(gradients)).max() < 2 and not list(tmp_path.iterdir())


def test_an_overflow_is_left_to_the_scaler(tmp_path):
    assert exchange(start(tmp_path), [torch.ones(2), torch.tensor([1e9, torch.inf])]).isinf().any()


def train(what):
    model, optimizer, loader = make()
    model.register_buffer("mean", torch.ones(2))
    ddp = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    for number, batch in enumerate(loader):
        accident = what if (RANK, os.environ["NEXUS_ATTEMPT"], number) == (1, "0", 9) else ""
        optimizer.zero_grad()
        model.mean *= 65536 if accident == "a buffer" else 1
        (loss(ddp, *batch) * (65536 if accident == "a gradient" else 1)).backward()
        optimizer.step()
    show(model, model.mean.tolist())


@pytest.mark.nightly
@pytest.mark.parametrize("what", ["a gradient", "a buffer"])
def test_the_step_of_an_accident_is_repeated(cluster, what):
    job = cluster.submit(train, what, restart=RESTART)
    expected = finals(cluster.run(train, ""))
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 1)
    assert finals(cluster.logs(job, rank) for rank in (0, 1)) == expected and len(expected) == 1
    assert f"rank 1: {what} has jumped" in cluster.nexus("events", "--name", job)
