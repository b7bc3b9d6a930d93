"""The state of models that no optimizer trains and no exchange carries.

That is frozen parameters, buffers that ``state_dict`` leaves out, entries that it adds, and extra state. Of the
tensors, only those are saved that the training has changed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import torch

from nexus.torch.core.model import ModelTensors, sample_weights, shards, sum_bytes
from nexus.torch.core.rank import log
from nexus.torch.core.state import devices, loading
from nexus.torch.core.state.state_file import restore_left_out, to_plain

#: The key under which a result of ``get_extra_state`` is saved.
_EXTRA_KEY = "extra"
_ON_GPUS_KEY = "on gpus"


class _ChangeMarker(NamedTuple):
    """A tensor's version and a sample of its values, by which a change of the tensor is noticed cheaply.

    Both are needed: a write through ``data`` does not raise the version, and a sample of the values can miss a write.
    """

    version: int
    sample: torch.Tensor

    @staticmethod
    def read(tensor: torch.Tensor) -> _ChangeMarker:
        """Reads PyTorch's count of in-place writes to a tensor, and the bits of a sample of its values."""
        version = 0 if tensor.is_inference() else tensor._version
        return _ChangeMarker(version, sample_weights([tensor]).view(torch.int32))

    def matches(self, other: _ChangeMarker) -> bool:
        """Returns whether the tensor seems unchanged between the two markers."""
        return self.version == other.version and torch.equal(self.sample, other.sample)


class UntrainedState:
    """The state of models that no optimizer trains and no exchange carries, with the means to save and restore it.

    Attributes:
        other_modules: Modules that no optimizer trains, such as a reference model, by name.
    """

    def __init__(self, models: Sequence[torch.nn.Module]):
        self.models = models
        self.other_modules: dict[str, torch.nn.Module] = {}
        self._initial_markers: dict[str, _ChangeMarker] | None = None
        self._changed_names: set[str] = set()  # The tensors that the training has ever changed. They are saved.
        self._tensors = ModelTensors()
        # A summary of each extra entry of state_dict, as the script has made it.
        self._initial_summaries: dict[str, tuple[int, bytes]] = {}
        # The names in ``ModelTensors.frozen`` of the parameters that have the values of rank 0.
        self._given_names: list[str] = []
        self._has_warned = False

    def watch(self, tensors: ModelTensors) -> None:
        """Remembers the ``state_dict`` entries that are neither parameters nor buffers, to notice later changes."""
        self._tensors = tensors
        entries = self._find_extra_entries()
        self._initial_summaries = {name: self._summarize(entry) for name, entry in entries.items()}

    def keep_given(self, given: Sequence[str], saved: dict[str, Any]) -> None:
        """Always saves these frozen parameters from now on: they have rank 0's values, which the script cannot make.

        Args:
            saved: A result of :meth:`read` from which to restore them, or empty if the model already has the values.
        """
        self._given_names = list(given)
        if saved:
            for name in given:
                loading.copy(self._tensors.frozen[name], saved[f"given {name}"])

    def list_changed(self) -> list[str]:
        """Returns the names of the frozen parameters that the training has changed."""
        self.read()  # Looks for new changes.
        changed_ids = {id(tensor) for name, tensor in self._find_tensors().items() if name in self._changed_names}
        return [name for name, tensor in self._tensors.frozen.items() if id(tensor) in changed_ids]

    def _find_extra_entries(self) -> dict[str, torch.Tensor]:
        """Returns the tensors in ``state_dict`` that are neither parameters nor buffers, by their saved keys."""
        return {f"entry {name}": tensor for name, tensor in self._tensors.read_extra(self.models).items()}

    @staticmethod
    def _summarize(entry: torch.Tensor) -> tuple[int, bytes]:
        """Returns a checksum and a sample of an extra entry of ``state_dict``, by which a change is noticed.

        This reads all values: ``state_dict`` may make the tensor anew, so its count of writes says nothing.
        """
        values = entry.dequantize() if entry.is_quantized else entry.detach()
        if values.layout != torch.strided:
            values = values.to_dense()
        return sum_bytes(values), sample_weights([values]).numpy().tobytes()

    def _write_extra_entries(self, saved: dict[str, Any]) -> None:
        """Restores the extra entries of ``state_dict`` in place, and warns once if that has no effect on the model."""
        entries = {name: tensor for name, tensor in self._find_extra_entries().items() if name in saved}
        self._changed_names.update(entries)
        for name, tensor in entries.items():
            if tensor.shape == saved[name].shape:
                loading.copy(tensor, saved[name])
        if not entries or self._has_warned:
            return
        # state_dict may have returned copies, so only a second call shows what the model has now.
        present = self._find_extra_entries()
        if not present:
            return
        lost = [name for name in entries if self._summarize(present[name]) != self._summarize(saved[name])]
        if lost:
            self._has_warned = True
            log.warning(
                "the training has changed the %s of state_dict, which cannot be restored: it is a copy, or has "
                "another size. Register it as a buffer, or use get_extra_state",
                lost[0],
            )

    def _find_tensors(self, every_parameter: bool = False) -> dict[str, torch.Tensor]:
        """Returns the untrained tensors by their saved keys.

        These are the frozen parameters that are not exchanged, the non-persistent buffers, and the tensors of the
        modules in ``other_modules``. With ``every_parameter``, the result has all parameters of the models.
        """
        shards.reshard()
        tensors = self._tensors
        # These count as frozen even if the script has just unfrozen them.
        frozen_ids = {id(tensor) for name, tensor in tensors.frozen.items() if name not in tensors.local}
        exchanged_ids = {id(tensors.frozen[name]) for name in tensors.joined}
        found: dict[str, torch.Tensor] = {}
        for index, model in enumerate(self.models):
            prefix = f"{index}:" if index else ""
            for name, parameter in model.named_parameters():
                is_frozen = not parameter.requires_grad or id(parameter) in frozen_ids
                if every_parameter or (is_frozen and id(parameter) not in exchanged_ids):
                    found[prefix + name] = parameter
            for path, module in model.named_modules():
                for name, buffer in module.named_buffers(recurse=False):
                    if name in getattr(module, "_non_persistent_buffers_set", ()):
                        found[f"{prefix}{path}.{name}"] = buffer
        found.update(self._find_tensors_of_other_modules())
        return found

    def _find_tensors_of_other_modules(self) -> dict[str, torch.Tensor]:
        """Returns the parameters and buffers of ``other_modules`` that are neither in a model nor trained."""
        if not self.other_modules:
            return {}
        known_ids: set[int] = set()
        for model in self.models:
            known_ids.update(map(id, (*model.parameters(), *model.buffers())))
        known_ids.update(id(tensor) for name, tensor in self._tensors.learned.items() if name in self._tensors.outside)
        found = {}
        for module_name, module in self.other_modules.items():
            for name, tensor in (*module.named_parameters(), *module.named_buffers()):
                if id(tensor) not in known_ids:
                    found[f"{module_name}:{name}"] = tensor
        return found

    def _find_modules_with_extra_state(self) -> dict[str, torch.nn.Module]:
        """Returns the submodules of the models that override ``get_extra_state``, by their saved keys."""
        default_method = torch.nn.Module.get_extra_state
        modules = {}
        for index, model in enumerate(self.models):
            for path, module in model.named_modules():
                if getattr(type(module), "get_extra_state", default_method) is not default_method:
                    modules[f"{index}:{path}"] = module
        return modules

    def begin(self) -> None:
        """Records the untrained tensors as unchanged, so that later changes are noticed. Only the first call counts."""
        if self._initial_markers is None:
            self._initial_markers = {name: _ChangeMarker.read(tensor) for name, tensor in self._find_tensors().items()}

    def read(self) -> dict[str, Any]:
        """Returns the untrained state that a restarted script cannot make again. The tensors are not copied.

        That is each tensor that the training has ever changed, the frozen parameters from rank 0, and the extra state
        of modules.
        """
        self.begin()
        assert self._initial_markers is not None
        tensors = self._find_tensors()
        for name in tensors.keys() - self._changed_names:
            initial_marker = self._initial_markers.get(name)
            marker = _ChangeMarker.read(tensors[name])
            if initial_marker is None or not initial_marker.matches(marker):
                self._changed_names.add(name)
        entries = self._find_extra_entries()
        for name in entries.keys() - self._changed_names:
            if self._summarize(entries[name]) != self._initial_summaries.get(name):
                self._changed_names.add(name)

        state: dict[str, Any] = {}
        for name, tensor in {**tensors, **entries}.items():
            if name in self._changed_names:
                state[name] = tensor.detach()
        for name in self._given_names:
            state[f"given {name}"] = self._tensors.frozen[name].detach()
        for name, module in self._find_modules_with_extra_state().items():
            extra = module.get_extra_state()
            state[name] = to_plain({_EXTRA_KEY: extra, _ON_GPUS_KEY: devices.list_on_gpus(extra)})
        return state

    def write(self, saved: dict[str, Any]) -> None:
        """Restores the untrained tensors and the extra state of the models from a result of :meth:`read`."""
        self.begin()
        present = self._find_tensors(every_parameter=True)  # The script may freeze some parameters later.
        for name, tensor in present.items():
            if isinstance(saved.get(name), torch.Tensor):
                self._changed_names.add(name)
                if tensor.shape != saved[name].shape:  # For example, a cache has grown.
                    tensor.data = torch.empty_like(saved[name], device=tensor.device)
                loading.copy(tensor, saved[name])
        for name, module in self._find_modules_with_extra_state().items():
            if isinstance(saved.get(name), dict) and _EXTRA_KEY in saved[name]:
                extra = module.get_extra_state()
                loaded = devices.place(loading.load(saved[name][_EXTRA_KEY]), extra, saved[name].get(_ON_GPUS_KEY, ()))
                module.set_extra_state(restore_left_out(loaded, extra))
        self._write_extra_entries(saved)

    def list_unfrozen(self) -> list[str]:
        """Returns the names of the parameters that were frozen at the start, and require gradients now."""
        return [name for name, tensor in self._tensors.frozen.items() if tensor.requires_grad]

    def unfreeze(self, names: Sequence[str]) -> None:
        """Unfreezes the parameters in a result of :meth:`list_unfrozen`.

        A restarted script may not run the line that has unfrozen them.
        """
        for name in names:
            self._tensors.frozen[name].requires_grad_(True)

    def collect_parameters(self) -> dict[str, torch.Tensor]:
        """Returns the trained and the frozen parameters, by name."""
        return {**self._tensors.learned, **self._tensors.frozen}
