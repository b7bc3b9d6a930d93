"""The model in the snapshots of a synchronous training."""

from __future__ import annotations

from collections.abc import Callable
from functools import cached_property
from pathlib import Path

import torch

from nexus.group import Group
from nexus.torch.core.exchange import outliers
from nexus.torch.core.model import ModelTensors, TensorsByName, tensors_of
from nexus.torch.core.rank import RESUMED, Refusal
from nexus.torch.core.state import ModelIndex, State, SynchronousSnapshot, TrainState, loading, make_lean, read_model
from nexus.torch.ddp.frozen import OmittedParameters, find_changed_addresses


class SavedModel:
    """Reads the parameters and buffers of the last step out of the model, and loads saved ones into it."""

    def __init__(self, group: Group, train_state: TrainState):
        self._group = group
        self._train_state = train_state
        self._model = train_state.models[0]
        self.omitted = OmittedParameters(self._model)
        self._buffers: TensorsByName = {}
        self._finite_check = outliers.FiniteCheck(self.trained_parameters, group.rank)
        self.on_loaded: Callable[[], None] = lambda: None

    @property
    def trained_parameters(self) -> TensorsByName:
        return {name: parameter for name, parameter in self._model.named_parameters() if parameter.requires_grad}

    def require_finite(self) -> None:
        """Raises :class:`Refusal` for an infinite or NaN weight. All ranks have it, so no restart can repair it."""
        self._finite_check.require(self.trained_parameters, Refusal)

    def keep_buffers(self) -> None:
        """Copies the model's buffers, because the next forward changes them before the state can be read."""
        self._buffers = {
            name: tensor.clone()
            for name, tensor in tensors_of(self._model).items()
            if not isinstance(tensor, torch.nn.Parameter)
        }

    def list_tensors(self) -> TensorsByName:
        """Returns the parameters and buffers that a snapshot contains: all but the omitted frozen parameters."""
        return {name: tensor for name, tensor in tensors_of(self._model).items() if name not in self.omitted.checksums}

    def read(self) -> TensorsByName:
        """Returns the values for a snapshot, and updates ``omitted``. The parameters are not copied."""
        tensors = {name: tensor.detach() for name, tensor in tensors_of(self._model).items()}
        return {**self.omitted.leave_out(tensors, self._train_state.untrained), **self._buffers}

    def load(self, values: TensorsByName) -> None:
        for name, tensor in self.list_tensors().items():
            loading.copy(tensor, values[name])
        self.keep_buffers()
        self.on_loaded()

    @cached_property
    def _tensors(self) -> ModelTensors:
        """The model's tensors, sorted into frozen parameters (``frozen``) and all others (``local``)."""
        return ModelTensors.find([self._model], world=1, average_buffers=False)

    def make_index(self, stored: State) -> ModelIndex:
        """Returns the index of a checkpoint. It has a frozen parameter only if the training has changed it."""
        saved = SynchronousSnapshot.from_dict(stored)
        world_size = self._group.world_size
        loss = saved.schedule.loss if saved.schedule else None
        index = ModelIndex(self._tensors, "synchronous", world_size, saved.steps * world_size, loss, make_lean(stored))
        changed = find_changed_addresses(self._train_state.untrained)
        self._tensors.refresh([self._model], ())
        # The snapshot may have a tensor under another name than the index.
        saved_names = {id(tensor): name for name, tensor in tensors_of(self._model).items()}
        indexed = {}
        for name, tensor in {**self._tensors.frozen, **self._tensors.local}.items():
            if name in self._tensors.local or tensor.data_ptr() in changed:
                indexed[name] = saved.model.get(saved_names.get(id(tensor), ""))
        index.add_unexchanged(indexed, {})
        return index

    def check_checkpoint_fits(self, path: Path) -> None:
        """Raises :class:`Refusal` if this job resumes a former job whose checkpoint has another model."""
        if RESUMED:
            read_model(path, self._tensors)
