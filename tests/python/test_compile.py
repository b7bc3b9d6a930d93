"""torch.compile around and inside DistributedDataParallel and diloco gives the bits of the plain model."""

from __future__ import annotations

import pytest
import torch
from conftest import Cluster
from torch import nn
from torch.utils.data import DataLoader

import nexus
import nexus.torch

pytestmark = pytest.mark.skipif(not hasattr(torch, "compile"), reason="needs PyTorch 2")

PLACES = ("nothing", "inside", "around", "step")  # what is compiled


class Net(nn.Linear):
    """Has a forward of its own: below DistributedDataParallel, torch does not compile those of its own classes."""

    def forward(self, x):
        return torch.tanh(x @ self.weight + self.bias)


class Variant:
    """A model and its optimizer. All variants begin alike."""

    def __init__(self, place):
        torch.manual_seed(0)
        self.place, self.graphs = place, 0
        self.model = Net(4, 4)
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.125)
        self.net = self.compile(self.model, "inside")

    def compile(self, thing, place):
        def backend(graph, inputs):
            self.graphs += 1
            return torch._dynamo.lookup_backend("aot_eager")(graph, inputs)  # needs no C++ compiler

        return torch.compile(thing, backend=backend) if place == self.place else thing

    def make_step(self):
        net = self.compile(self.net, "around")

        def step(x):
            self.optimizer.zero_grad()
            net(x).square().mean().backward()
            self.optimizer.step()

        return self.compile(step, "step")


def train(method: str) -> None:
    variants = [Variant(place) for place in PLACES]
    torch.manual_seed(1)
    loader = DataLoader(torch.randn(16, 4), batch_size=2)
    if method == "diloco":  # without a loader, the step of the last optimizer begins each exchange
        run = nexus.torch.diloco([one.net for one in variants], [one.optimizer for one in variants], every=2, overlap=0)
        loader = list(loader)[run.rank :: 2]
    else:
        for one in variants:
            restarts = (one.optimizer, loader) if one.place == "around" else ()
            one.net = nexus.torch.DistributedDataParallel(one.net, *restarts)
        run = variants[PLACES.index("around")].net
    steps = [one.make_step() for one in variants]
    for x in loader:
        for step in steps:
            step(x)
    run.finish()
    for one in variants[1:]:
        assert one.graphs, one.place
        assert all(map(torch.equal, one.model.parameters(), variants[0].model.parameters())), one.place
    print("done")


@pytest.mark.parametrize("method", [pytest.param("ddp", marks=pytest.mark.nightly), "diloco"])
def test_compiled_training_has_the_same_bits(cluster: Cluster, method: str) -> None:
    assert all("done" in text for text in cluster.run(train, method))
