"""Ranks with the same pretrained body and their own heads: all get the model of rank 0, and only the head travels."""

import hashlib

import pytest
import torch
from conftest import Cluster
from torch import nn

import nexus
import nexus.torch

MODEL_BYTES = 4 * 1000 * 1000


def describe(model):
    return hashlib.sha256(b"".join(one.detach().numpy().tobytes() for one in model.parameters())).hexdigest()


def train():
    group = nexus.join()
    torch.manual_seed(0)
    body = nn.Linear(1000, 1000)
    torch.manual_seed(group.rank + 1)
    model = nn.Sequential(body, nn.Linear(1000, 4))
    print("made", describe(model))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.0)
    loader = torch.utils.data.DataLoader(torch.ones(200, 1000))
    nexus.torch.diloco(model, optimizer, loader, every=1000)
    for step, batch in enumerate(loader):
        if step == 2:  # an elastic rank gets the model within its first step
            print("began", describe(model), group.traffic[1])
        model(batch).sum().backward()
        optimizer.step()


def find(printed, word):
    return next(line.split()[1:] for line in printed.splitlines() if line.startswith(word))


@pytest.mark.parametrize("gang", [{"min": 2}, {"min": 2, "max": 2, "elastic": True}], ids=["fixed", "elastic"])
def test_only_the_tensors_that_differ_travel(cluster: Cluster, gang):
    printed = cluster.run(train, gang=gang, aggregation={"shards": 2})
    assert find(printed[0], "made") != find(printed[1], "made")
    for text in printed:
        model, pulled = find(text, "began")
        assert [model] == find(printed[0], "made")
        assert int(pulled) < MODEL_BYTES / 10
