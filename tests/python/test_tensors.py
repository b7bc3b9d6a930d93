"""Which tensors of a model are exchanged, and how they return from a state file. No cluster."""

import pytest
import torch
from torch import nn

import nexus
from nexus.torch.core.state import SavedTrainState, loading
from nexus.torch.core.state.train_state import TrainState
from nexus.torch.core.state.state_file import write_state
from nexus.torch.core.model.same_model import tensors_of
from nexus.torch.core.model.tensors import ModelTensors, read_gradients
from nexus.torch.core.state.loading import write_gradients
from nexus.torch.core.model.weights import sample_weights


def through_a_file(folder, state):
    write_state(folder / "state", state, flush=False)
    return loading.read(folder / "state")


def test_the_checksum_of_frozen_weights_is_that_of_earlier_releases():
    torch.manual_seed(1)
    frozen = [
        torch.randn(600_000),
        torch.randn(700, 900).bfloat16().t(),
        torch.randn(2 * 262_145)[::2],
        torch.tensor(3.0),
        torch.zeros(0, 2),
        torch.randn(5, dtype=torch.complex64),
        torch.rand(7) > 0.5,
    ]
    expected = sum(
        number * sum(one.contiguous().reshape(-1).view(torch.uint8).numpy().tobytes())
        for number, one in enumerate(frozen, 1)
        if one.numel()
    )
    assert ModelTensors(frozen=dict(enumerate(frozen))).checksum_frozen()[0] == expected
    assert ModelTensors().checksum_frozen()[0] == 0


def test_the_advice_for_a_refused_type_works():
    with pytest.raises(
        nexus.Invalid, match=r"weight is torch.float64, .* dtype=torch.float32, or convert the model with .float"
    ):
        ModelTensors.find([nn.Linear(2, 2).double()], 2, True)
    with pytest.raises(nexus.Invalid, match=r"weight is torch.complex128, .* create it with dtype=torch.complex64$"):
        ModelTensors.find([nn.Linear(2, 2, dtype=torch.complex128)], 2, True)
    for model in (nn.Linear(2, 2).double().float(), nn.Linear(2, 2, dtype=torch.complex64)):
        assert list(ModelTensors.find([model], 2, True).trained) == ["weight", "bias"]


def test_a_sample_sees_imaginary_parts_and_sparse_values():
    assert not torch.equal(sample_weights([torch.tensor([1 + 1j])]), sample_weights([torch.tensor([1 + 2j])]))
    assert not torch.equal(sample_weights([torch.eye(3).to_sparse()]), sample_weights([2 * torch.eye(3).to_sparse()]))


class Wrapped(torch.optim.Adam):
    def load_state_dict(self, state):
        super().load_state_dict(state)


@pytest.mark.parametrize("kind", [torch.optim.Adam, Wrapped])
@pytest.mark.parametrize("channels", [2, 2048])  # the large tensor is mapped
def test_moments_and_gradients_return_with_the_strides_of_their_parameter(tmp_path, kind, channels):
    model = nn.Conv2d(4, channels, 2).to(memory_format=torch.channels_last)
    optimizer = kind(model.parameters())
    model(torch.randn(1, 4, 3, 3)).square().sum().backward()
    optimizer.step()
    before = [model.weight.grad.clone(), optimizer.state[model.weight]["exp_avg"].clone()]
    saved = through_a_file(
        tmp_path, {**TrainState([optimizer]).read().to_dict(), "gradients": read_gradients([optimizer])}
    )
    optimizer = kind(model.parameters())
    TrainState([optimizer]).write(SavedTrainState.from_dict(saved))
    write_gradients([optimizer], saved["gradients"])
    for found, expected in zip([model.weight.grad, optimizer.state[model.weight]["exp_avg"]], before):
        assert torch.equal(found, expected) and found.stride() == model.weight.stride()


def test_a_sparse_embedding_continues_with_its_momentum_and_its_gradient(tmp_path):
    def train(restarts):
        model = nn.Embedding.from_pretrained(torch.ones(6, 3), freeze=False, sparse=True)
        optimizer = torch.optim.SGD(model.parameters(), 0.25, momentum=0.5)
        for number in range(6):
            model(torch.tensor([number, 1])).sum().backward()
            if number % 2:
                optimizer.step()
                optimizer.zero_grad(set_to_none=True)
            elif restarts:
                saved = through_a_file(
                    tmp_path, {**TrainState([optimizer]).read().to_dict(), "gradients": read_gradients([optimizer])}
                )
                TrainState([optimizer]).write(SavedTrainState.from_dict(saved))
                write_gradients([optimizer], saved["gradients"])
        return model.weight

    assert torch.equal(train(True), train(False))


def test_a_part_that_is_called_module_hides_no_tensor():
    wrapped = nn.ModuleDict({"module": nn.Linear(2, 2)})
    assert list(tensors_of(wrapped)) == ["weight", "bias"]
    wrapped.bias = nn.Parameter(torch.zeros(2))
    assert list(tensors_of(wrapped)) == ["bias", "module.weight", "module.bias"]
