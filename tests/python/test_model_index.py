"""The end of a checkpoint names the tensors of the model."""

import json
import struct

import pytest
import torch
from torch import nn

from nexus.torch.core.exchange import Fragments
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.rank import Refusal
from nexus.torch.core.state import Draft, ModelIndex, UntrainedState, read_model
from nexus.torch.core.state.state_file import read_state


def make(width=6):
    torch.manual_seed(width)
    model = nn.Sequential(
        nn.Embedding(5, width),
        nn.DataParallel(nn.BatchNorm1d(width)),
        nn.Linear(width, 5).bfloat16(),
        nn.Linear(width, 5, dtype=torch.complex64),
        nn.Linear(2, 2).requires_grad_(False),
        nn.Linear(width, 5),
    )
    model[5].weight = model[0].weight
    return model


def write(path, model, loss):
    tensors, untrained = ModelTensors.find([model], 2, True), UntrainedState([model])
    untrained.watch(tensors)
    untrained.begin()
    model[4].bias.add_(1)
    fragments, own, changed = Fragments(tensors.trained, tensors.averaged), tensors.local, untrained.read()
    index = ModelIndex(tensors, "fixed", 2, 30, loss, lean={})
    index.add_base(tensors.trained, fragments.base)
    index.add_base(tensors.averaged, fragments.buffers.base)
    index.add_unexchanged(own, changed)
    state = {"all": [own, changed, fragments.base, fragments.buffers.base]}
    Draft(path, state, make_end=lambda offsets, regions: index.encode(offsets, regions, False)).finish()
    data = path.read_bytes()
    size, magic = struct.unpack("<Q8s", data[-16:])
    assert magic == b"NXMODEL\n" and len(read_state(path)["all"]) == 4
    return json.loads(data[-16 - size : -16])


def test_it_has_what_the_training_has_changed_under_the_names_of_the_plain_model(tmp_path):
    model = make()
    index = write(tmp_path / "state", model, float("nan"))
    entries = {one["name"]: one for one in index["tensors"]}
    assert (
        set(entries) == {name.replace("module.", "") for name in model.state_dict()} - {"4.weight"}
        and "loss" not in index
    )
    assert entries["5.weight"]["offset"] == entries["0.weight"]["offset"]
    assert [
        (entries[name]["dtype"], entries[name]["stored"]) for name in ("2.bias", "3.bias", "1.num_batches_tracked")
    ] == [("BF16", "F32"), ("C64", "C64"), ("I64", "I64")]
    for name, values in read_model(tmp_path / "state", ModelTensors.find([model], 1, True)).items():
        assert torch.equal(values.to(model.state_dict()[name].dtype), model.state_dict()[name]), name


def test_another_model_is_refused(tmp_path):
    assert write(tmp_path / "state", make(), 0.5)["loss"] == 0.5
    with pytest.raises(Refusal, match="another model: it differs in 0.weight"):
        read_model(tmp_path / "state", ModelTensors.find([make(7)], 2, True))
