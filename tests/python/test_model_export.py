"""What a checkpoint has only for ``nexus job model``: frozen parameters, a moving average, and constant chunks."""

import copy
import json
import struct
from types import SimpleNamespace

import pytest
import torch
from torch import nn

from nexus.torch.core.model import ModelTensors
from nexus.torch.core.state import Draft, TrainState, ModelIndex, read_model
from nexus.torch.core.state.export import Exporter, contents, named_base
from nexus.torch.core.state.export.average import read_average
from nexus.torch.core.state.regions import CHUNK_BYTES
from nexus.torch.core.state.state_file import RegionSplit, read_state


class Training:
    def __init__(self, model, path, **state):
        self.path, self.export, self.holders = path / "state", Exporter(0), TrainState(state=state)
        self.holders.set_models_and_optimizers([model], [])
        self.tensors = ModelTensors.find([model], 1, False)

    def save(self, **more):
        """Returns the index, with its tensors by name."""
        state = {**more, "own": {name: one.detach() for name, one in self.tensors.local.items()}}
        index = ModelIndex(self.tensors, "fixed", 1, 1, None, state)
        index.add_unexchanged(state["own"], {})
        split = RegionSplit(state, (), False, *index.add_export(self.export))
        Draft(self.path, state, (), lambda *places: index.encode(*places, False), split).finish(flush=False)
        assert read_state(self.path).keys() == state.keys()
        self.data = self.path.read_bytes()
        found = json.loads(self.data[-16 - struct.unpack("<Q", self.data[-16:-8])[0] : -16])
        return SimpleNamespace(**{**found, "tensors": {one["name"]: one for one in found["tensors"]}})

    def has(self, offset, tensor):
        return self.data[offset:].startswith(tensor.detach().numpy().tobytes())


class Pretrained(nn.Sequential):
    def __init__(self, folder):
        super().__init__(nn.Embedding(9, 4), nn.Linear(4, 4), nn.Linear(4, 4))
        self.name_or_path = str(folder)
        save_file = pytest.importorskip("safetensors.torch").save_file
        save_file({f"old.{name}": one for name, one in self.state_dict().items()}, folder / "model.safetensors")
        self.requires_grad_(False)

    def get_input_embeddings(self):
        return self[0]


def test_frozen_parameters_without_a_base_fill_the_same_chunks_in_each_checkpoint(tmp_path):
    model = nn.Sequential(nn.Linear(300, 300).requires_grad_(False), nn.Linear(300, 1))
    training, chunks = Training(model, tmp_path), []
    for more in ({}, {"text": "a" * CHUNK_BYTES, "twin": model[0].weight.detach(), "other": torch.ones(7)}):
        index = training.save(**more)
        assert not index.left_out and training.has(index.tensors["0.weight"]["offset"], model[0].weight)
        assert training.data.count(model[0].weight.numpy().tobytes()) == 1
        chunks.append({training.data[at : at + CHUNK_BYTES] for at in range(0, len(training.data), CHUNK_BYTES)})
        model[1].weight.data += 1
    assert len(chunks[0] & chunks[1] - {bytes(CHUNK_BYTES)}) == 2
    assert read_model(training.path, training.tensors).keys() == {"1.weight", "1.bias"}


def test_only_what_the_files_of_a_named_base_have_is_left_out(tmp_path):
    base = Pretrained(tmp_path)
    base[0].weight.data[5, 1] += 1
    base[2].weight.data.copy_(base[1].weight)
    model = nn.Sequential(base, nn.Linear(4, 4).requires_grad_(False), nn.Linear(4, 1))
    index = Training(model, tmp_path).save()
    assert set(index.tensors) == {"0.0.weight", "0.2.weight", "1.weight", "1.bias", "2.weight", "2.bias"}
    assert index.left_out.endswith(f"the frozen 0.1.weight, 0.1.bias, 0.2.bias, which are those of {tmp_path}")


def test_a_base_that_is_deleted_with_the_job_is_kept(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    index = Training(nn.Sequential(Pretrained(tmp_path), nn.Linear(4, 1)), tmp_path).save()
    assert len(index.tensors) == 7 and not index.left_out


def test_above_the_limit_only_embeddings_are_kept_and_the_rest_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(contents, "FROZEN_BYTES_MAX", 60)
    monkeypatch.setattr(named_base, "_COMPARED_BYTES_MAX", 0)
    base = Pretrained(tmp_path)
    base[0] = nn.Embedding(11, 4).requires_grad_(False)
    base[1].weight.data *= 2
    index = Training(nn.Sequential(base, nn.Linear(4, 1)), tmp_path).save()
    assert set(index.tensors) == {"0.0.weight", "1.weight", "1.bias"}
    assert index.left_out.startswith("warning: the model lacks the frozen 0.1.weight. Nexus has not found their values")


def test_a_frozen_parameter_that_has_left_its_place_is_not_passed_off_as_the_former_one(tmp_path):
    model = nn.Sequential(nn.Sequential(nn.Linear(2, 2, bias=False).requires_grad_(False)), nn.Linear(2, 1))
    training = Training(model, tmp_path)
    model[0] = model[0][0]  # as merge_and_unload of PEFT
    assert "lacks the frozen 0.0.weight" in training.save().left_out


class Shadows:
    def __init__(self, model):
        self.shadow_params = [one.detach().double() for one in model.parameters()]
        self.state_dict = self.load_state_dict = dict


@pytest.mark.parametrize(
    "make",
    [torch.optim.swa_utils.AveragedModel, copy.deepcopy, Shadows, lambda model: copy.deepcopy(model.state_dict())],
)
def test_a_moving_average_is_found(tmp_path, make):
    model = nn.Sequential(nn.Linear(2, 3), nn.Linear(3, 1))
    before, average = model[1].weight.clone(), make(model)
    training = Training(model, tmp_path, best=copy.deepcopy(model), model_ema=average)
    if hasattr(average, "n_averaged"):
        assert not training.save().average
        average.update_parameters(model)
    model[1].weight.data += 1
    index = training.save()
    entry = index.tensors["1.weight"]
    assert index.average == "model_ema of rank 0" and all("average" in one for one in index.tensors.values())
    assert training.has(entry["average"], before) and training.has(entry["offset"], model[1].weight)


def test_an_average_has_its_own_statistics():
    model = torch.nn.BatchNorm1d(1)
    averaged = torch.optim.swa_utils.AveragedModel(model)
    averaged.update_parameters(model)
    averaged.module.running_mean += 7
    assert read_average(averaged, [model])["running_mean"].item() == 7
