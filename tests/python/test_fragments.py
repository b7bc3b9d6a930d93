"""The fragments of a model, without a cluster."""

import pytest
import torch

import nexus
from nexus.torch.core import fragments


@pytest.fixture
def model(monkeypatch):
    monkeypatch.setattr(fragments, "FRAGMENT_ELEMENTS", 50)
    monkeypatch.setattr(fragments, "_PIECE", 16)
    torch.manual_seed(1)
    return {"plain": torch.nn.Parameter(torch.randn(7, 11)),
            "empty": torch.nn.Parameter(torch.zeros(0)),
            "channels last": torch.nn.Parameter(torch.randn(2, 3, 4, 5).to(memory_format=torch.channels_last)),
            "half": torch.nn.Parameter(torch.randn(33).bfloat16()),
            "scalar": torch.nn.Parameter(torch.tensor(2.0))}


def flat(model):
    return torch.cat([tensor.detach().float().reshape(-1) for tensor in model.values()])


def test_fragments_cover_the_model(model):
    found = fragments.Fragments(model, {"mean": torch.ones(3)})
    assert [len(one.base) for one in found] == [46, 46, 46, 46, 47, 3]
    assert torch.equal(found.base, flat(model))
    assert all(torch.equal(found.find(tensor), tensor.float()) for tensor in model.values())
    assert len(fragments.Fragments({"large": torch.zeros(5000)}, {}).trained) == 16


def test_a_result_keeps_what_was_learned_meanwhile(model):
    found = fragments.Fragments(model, {})
    sent = [found.take(one, 0) for one in found]
    before = flat(model)
    with torch.no_grad():
        model["plain"] += 1
    learned = flat(model) - before
    found.base.copy_(torch.arange(len(before)))
    for one, values in zip(found, sent):
        found.apply(one, values)
    assert torch.equal(flat(model), found.base + learned)
    assert found.find_changes() == ["plain"]
    found.write_model()
    assert found.find_changes() == [] and not model["channels last"].is_contiguous()


def test_buffers_are_used_again(model):
    found = fragments.Fragments(model, {})
    addresses = set()
    for one in found.trained * 2:
        sent = found.take(one, 0)
        assert torch.equal(sent, one.base)
        addresses.add(sent.data_ptr())
        found.release(one, sent)
    assert len(addresses) == 1


def test_nan_is_named(model):
    found = fragments.Fragments(model, {})
    with torch.no_grad():
        model["half"][-1] = torch.nan
    with pytest.raises(nexus.Invalid, match="rank 3: half contains NaN"):
        found.take(found.trained[-1], 3)
