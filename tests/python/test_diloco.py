"""nexus.torch.diloco on the ranks of a job: its arithmetic, its messages and its errors."""

from __future__ import annotations

import hashlib
import json
import os
import time
from typing import Any

import numpy
import pytest
import torch
from conftest import Cluster, hold
from torch import nn
from torch.nn import functional as F
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.core.state.scheduler_length import guess_scheduler_length


def digest(model: nn.Module) -> str:
    data = b"".join(tensor.numpy().tobytes() for tensor in model.state_dict().values())
    return hashlib.sha256(data).hexdigest()[:16]


def data(count: int = 1200) -> TensorDataset:
    """Samples of four classes that a small model can learn."""
    x = torch.randn(count, 20, generator=torch.Generator().manual_seed(5))
    return TensorDataset(x, x[:, :4].argmax(1))


def train(epochs: int = 3, workers: int = 0, every: int | None = None, overlap: int | None = None,
          holds: str = "") -> None:
    """A script with dropout, BatchNorm and a scheduler. It knows nothing of ranks and restarts."""
    torch.manual_seed(1)
    loader = DataLoader(data(), batch_size=16, shuffle=True, num_workers=workers)
    model = nn.Sequential(nn.Linear(20, 32), nn.BatchNorm1d(32), nn.ReLU(), nn.Dropout(0.1), nn.Linear(32, 4))
    optimizer = torch.optim.Adadelta(model.parameters(), lr=1.0)
    nexus.torch.diloco(model, optimizer, loader, every=every, overlap=overlap)
    scheduler = torch.optim.lr_scheduler.StepLR(optimizer, step_size=1, gamma=0.7)
    for epoch in range(epochs):
        model.train()
        for x, y in loader:
            optimizer.zero_grad()
            loss = F.cross_entropy(model(x), y)
            loss.backward()
            optimizer.step()
        model.eval()
        with torch.no_grad():
            right = sum(int((model(x).argmax(1) == y).sum()) for x, y in DataLoader(data(), 400))
        print(f"epoch {epoch} loss {loss.item():.4f} right {right}", flush=True)
        scheduler.step()
        hold(holds, epoch)
    print("final", digest(model), *scheduler.get_last_lr(), flush=True)


def find(printed: str, start: str) -> str:
    """Returns the first line that starts so."""
    return next(line for line in printed.splitlines() if line.startswith(start))


def test_the_ranks_learn_one_model(cluster: Cluster) -> None:
    printed = cluster.run(train, ranks=3)
    assert len({find(text, "final") for text in printed}) == 1
    assert int(find(printed[0], "epoch 2").split()[-1]) > 800  # plain means give about 875 at any interval, chance 300
    assert "3 ranks share the data: each trains 25 of the 75 batches" in printed[0]
    assert "the ranks exchange" in printed[0]


def test_schedulers_that_count_batches_are_recognized() -> None:
    optimizer = torch.optim.SGD(nn.Linear(2, 2).parameters(), lr=1.0)
    kinds = torch.optim.lr_scheduler
    total = 900
    assert guess_scheduler_length(kinds.OneCycleLR(optimizer, 1.0, total_steps=800)) == 800
    assert guess_scheduler_length(kinds.LambdaLR(optimizer, lambda step: 1 - step / total)) == 900
    assert guess_scheduler_length(kinds.StepLR(optimizer, step_size=1)) < 10


def test_wrong_arguments() -> None:
    model: Any = nn.Linear(2, 2)
    optimizer: Any = torch.optim.SGD(model.parameters(), lr=1.0)
    loader: Any = DataLoader(data(), 16)
    with pytest.raises(nexus.Invalid, match="model: found an object of type SGD"):
        nexus.torch.diloco(optimizer, model, loader)
    with pytest.raises(nexus.Invalid, match="optimizer: found an object of type DataLoader"):
        nexus.torch.diloco(model, loader)
    with pytest.raises(nexus.Invalid, match="codec: expected auto, .*, found 'int5'"):
        nexus.torch.diloco(model, optimizer, loader, codec="int5")
    buffers: Any = "none"
    with pytest.raises(nexus.Invalid, match="buffers: expected mean, local, found 'none'"):
        nexus.torch.diloco(model, optimizer, loader, buffers=buffers)


def train_alone() -> None:
    """As outside a job, but with the same environment: it decides how torch rounds."""
    del os.environ["NEXUS_TASK_FILE"]
    train(2)


def test_one_rank_learns_what_the_script_learns(cluster: Cluster) -> None:
    alone, job = (cluster.run(*call, ranks=1)[0] for call in ((train_alone,), (train, 2)))
    assert find(job, "final") == find(alone, "final")


# ---- the arithmetic --------------------------------------------------------------------------------------


def batch(rank: int, step: int) -> torch.Tensor:
    return torch.randn(8, 6, generator=torch.Generator().manual_seed(1000 * rank + step))


def make_model() -> nn.Module:
    torch.manual_seed(2)
    return nn.Sequential(nn.Linear(6, 5), nn.Tanh(), nn.Linear(5, 1))


def learn(model: nn.Module, optimizer: torch.optim.Optimizer, x: torch.Tensor) -> None:
    optimizer.zero_grad()
    (model(x) - x[:, :1]).square().mean().backward()
    optimizer.step()


def local_steps(steps: int, every: int, overlap: int, rate: float, momentum: float) -> None:
    """A loop without a loader, in which each rank counts its own steps."""
    model = make_model()
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    run = nexus.torch.diloco(model, optimizer, every=every, overlap=overlap, outer_lr=rate, outer_momentum=momentum)
    for step in range(run.steps, steps):
        learn(model, optimizer, batch(run.rank, step))
    run.merge()
    print(json.dumps([parameter.tolist() for parameter in model.parameters()]))


def read(model: nn.Module) -> list[Any]:
    return [parameter.detach().numpy().astype("float64") for parameter in model.parameters()]


def reference(ranks: int, steps: int, every: int, overlap: int, rate: float, momentum: float) -> list[Any]:
    """DiLoCo in one process, with numpy for the exchanges. ``overlap`` steps after an exchange begins, each rank
    replaces what it had sent by the result."""
    models = [make_model() for _ in range(ranks)]
    optimizers = [torch.optim.SGD(model.parameters(), 0.1) for model in models]
    agreed = read(models[0])
    speeds = [numpy.zeros_like(value) for value in agreed]
    sent: list[list[Any]] = []
    for step in range(steps + overlap):
        if step < steps:
            for rank, model in enumerate(models):
                learn(model, optimizers[rank], batch(rank, step))
        if (step + 1) % every == 0 and step < steps:
            sent = [read(model) for model in models]
        if (step + 1) % every == overlap and sent:
            for index, value in enumerate(agreed):
                change = value - sum(values[index] for values in sent) / ranks
                speeds[index] = momentum * speeds[index] + change
                value -= rate * (change + momentum * speeds[index])
            for model, values in zip(models, sent):
                for parameter, old, new in zip(model.parameters(), values, agreed):
                    parameter.data += torch.from_numpy(new - old).float()
    return [value.tolist() for value in agreed]


@pytest.mark.parametrize("arguments", [
    pytest.param((60, 5, 0, 0.7, 0.9), marks=pytest.mark.nightly),
    (60, 6, 2, 0.7, 0.5)])
def test_exchanges_follow_the_paper(cluster: Cluster, arguments: tuple[int, int, int, float, float]) -> None:
    expected = reference(2, *arguments)
    for printed in cluster.run(local_steps, *arguments):
        for found, wanted in zip(json.loads(find(printed, "[")), expected):
            numpy.testing.assert_allclose(found, wanted, rtol=1e-4, atol=1e-5)


# ---- messages and errors -----------------------------------------------------------------------------------


def learn_the_same() -> None:
    """All ranks train on the same data: the script seeds itself, as many do."""
    model = make_model()
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    run = nexus.torch.diloco(model, optimizer, every=2)
    for step in range(run.steps, 4):  # so each rank computes all steps
        learn(model, optimizer, batch(0, step))


@pytest.mark.nightly
def test_the_same_data_on_all_ranks(cluster: Cluster) -> None:
    printed = cluster.run(learn_the_same)
    assert printed[0].count("they train on the same data") == 1


def fail(how: str) -> None:
    """Prints the error that a script gets, and how long it took."""
    group = nexus.join()
    width = 3 if how == "width" and group.rank == 1 else 5
    model: Any = nn.Sequential(nn.Linear(6, width), nn.Linear(width, 1))
    if how == "float64":
        model = model.double()
    group.barrier()
    began = time.monotonic()
    try:
        optimizer = torch.optim.SGD(model.parameters(), 0.1)
        nexus.torch.diloco(model, optimizer, every=2)
        if how == "unfrozen":
            raise AssertionError
        for step in range(4):
            x = batch(group.rank, step)
            learn(model, optimizer, x * float("nan") if step < 2 and how == "nan" else x)
    except nexus.Invalid as error:
        print(f"error after {time.monotonic() - began:.3f} s:", error, flush=True)


@pytest.mark.nightly
@pytest.mark.parametrize("how, text", [
    ("width", "tensor 1 is 0.weight (float32, 5 x 6) on rank 0 and 0.weight (float32, 3 x 6) on rank 1"),
    ("float64", "0.weight is torch.float64.*convert the model with .float"),
    ("nan", "0.weight contains NaN")])
def test_errors_name_the_tensor(cluster: Cluster, how: str, text: str) -> None:
    for printed in cluster.run(fail, how):
        line = find(printed, "error")
        assert text.split(".*")[0] in line and text.split(".*")[-1] in line
        assert float(line.split()[2]) < 60  # not after the 300 s of a call


def embed() -> None:
    """Sparse gradients stay on their rank, and a frozen layer too."""
    torch.manual_seed(1)
    model = nn.Sequential(nn.Embedding(50, 4, sparse=True), nn.Linear(4, 1), nn.Linear(1, 1))
    model[2].requires_grad_(False)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    loader = DataLoader(TensorDataset(torch.arange(50)), batch_size=5, shuffle=True)
    run = nexus.torch.diloco(model, optimizer, loader, every=4)
    for _ in range(2):
        for words, in loader:
            optimizer.zero_grad()
            model(words).square().mean().backward()
            optimizer.step()
    run.save("model.pt")
    saved = torch.load("model.pt")
    assert saved.keys() == model.state_dict().keys()
    assert all(torch.equal(saved[name], tensor) for name, tensor in model.state_dict().items())
    print("final", run.steps, run.version, digest(model))


@pytest.mark.nightly
def test_sparse_gradients_and_frozen_layers(cluster: Cluster) -> None:
    printed = [find(text, "final") for text in cluster.run(embed)]
    assert printed[0] == printed[1] and printed[0].startswith("final 20 4 ")
