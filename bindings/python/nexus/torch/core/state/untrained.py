"""The state of models that no optimizer trains and no exchange carries: frozen parameters, buffers that ``state_dict`` leaves
out, entries that it adds, and extra state. Of the tensors, only those are saved that the training has changed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

from nexus.torch.core.model import Tensors, sample, shards, sum_bytes
from nexus.torch.core.rank import log
from nexus.torch.core.state import loading
from nexus.torch.core.state.state_file import complete, plain

_EXTRA = "extra"  # the key of a result of get_extra_state


class UntrainedState:
    """others: modules that no optimizer trains, such as a reference model, by name."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        self.models = models
        self.others: dict[str, torch.nn.Module] = {}
        self._first: dict[str, tuple[int, torch.Tensor]] | None = None  # the count of writes, and a sample
        self._changed: set[str] = set()
        self._tensors = Tensors()
        self._entries: dict[str, tuple[int, bytes]] = {}  # as the script has made them
        self._given: list[str] = []  # names in ``Tensors.frozen``
        self._has_warned = False

    def watch(self, tensors: Tensors) -> None:
        """From now on, changes of their extra entries are saved."""
        self._tensors = tensors
        self._entries = {name: self._summarize(tensor) for name, tensor in self._find_entries().items()}

    def keep(self, given: Sequence[str], saved: dict[str, Any]) -> None:
        """These frozen parameters have the values of rank 0, which the script cannot make. So they are always saved.
        saved: a result of ``read`` that has them; empty if the model has them."""
        self._given = list(given)
        for name in given if saved else ():
            loading.copy(self._tensors.frozen[name], saved[f"given {name}"])

    def list_changed(self) -> list[str]:
        """Returns the frozen parameters that the training has changed."""
        self.read()
        changed = {id(tensor) for name, tensor in self._find_tensors().items() if name in self._changed}
        return [name for name, tensor in self._tensors.frozen.items() if id(tensor) in changed]

    def _find_entries(self) -> dict[str, torch.Tensor]:
        return {f"entry {name}": tensor for name, tensor in self._tensors.read_extra(self.models).items()}

    @staticmethod
    def _summarize(entry: torch.Tensor) -> tuple[int, bytes]:
        """Reads all values: ``state_dict`` may make the tensor anew, so its count of writes says nothing."""
        values = entry.dequantize() if entry.is_quantized else entry.detach()
        values = values if values.layout == torch.strided else values.to_dense()
        return sum_bytes(values), sample([values]).numpy().tobytes()

    def _write_entries(self, saved: dict[str, Any]) -> None:
        entries = {name: tensor for name, tensor in self._find_entries().items() if name in saved}
        self._changed.update(entries)
        for name, tensor in entries.items():
            if tensor.shape == saved[name].shape:
                loading.copy(tensor, saved[name])
        present = self._find_entries() if entries and not self._has_warned else {}
        if lost := [
            name for name in entries if present and self._summarize(present[name]) != self._summarize(saved[name])
        ]:
            self._has_warned = True
            log.warning(
                "the training has changed the %s of state_dict, which cannot be restored: it is a copy, or has "
                "another size. Register it as a buffer, or use get_extra_state",
                lost[0],
            )

    def _find_tensors(self, every_parameter: bool = False) -> dict[str, torch.Tensor]:
        found: dict[str, torch.Tensor] = {}
        shards.reshard()
        tensors = self._tensors
        frozen = {
            id(one) for name, one in tensors.frozen.items() if name not in tensors.own
        }  # also if they have just thawed
        exchanged = {id(tensors.frozen[name]) for name in tensors.joined}
        for index, model in enumerate(self.models):
            prefix = f"{index}:" if index else ""
            found.update(
                {
                    prefix + name: one
                    for name, one in model.named_parameters()
                    if every_parameter or (not one.requires_grad or id(one) in frozen) and id(one) not in exchanged
                }
            )
            for path, module in model.named_modules():
                found.update(
                    {
                        f"{prefix}{path}.{name}": one
                        for name, one in module.named_buffers(recurse=False)
                        if name in getattr(module, "_non_persistent_buffers_set", ())
                    }
                )
        known = (
            {id(one) for model in self.models for one in (*model.parameters(), *model.buffers())}
            if self.others
            else set()
        )
        known.update(id(one) for name, one in tensors.learned.items() if name in tensors.outside)
        found.update(
            {
                f"{owner}:{name}": one
                for owner, module in self.others.items()
                for name, one in (*module.named_parameters(), *module.named_buffers())
                if id(one) not in known
            }
        )
        return found

    def _find_modules(self) -> dict[str, torch.nn.Module]:
        plain_module = torch.nn.Module.get_extra_state
        return {
            f"{index}:{path}": module
            for index, model in enumerate(self.models)
            for path, module in model.named_modules()
            if getattr(type(module), "get_extra_state", plain_module) is not plain_module
        }

    @staticmethod
    def _look(tensor: torch.Tensor) -> tuple[int, torch.Tensor]:
        """A write through ``data`` is not counted, and a sample can miss one."""
        return 0 if tensor.is_inference() else tensor._version, sample([tensor]).view(torch.int32)

    def begin(self) -> None:
        """The training has not changed anything yet. Only the first call counts."""
        if self._first is None:
            self._first = {name: self._look(tensor) for name, tensor in self._find_tensors().items()}

    def read(self) -> dict[str, Any]:
        self.begin()
        assert self._first is not None
        tensors = self._find_tensors()
        for name in tensors.keys() - self._changed:
            first, now = self._first.get(name), self._look(tensors[name])
            if not first or first[0] != now[0] or not torch.equal(first[1], now[1]):
                self._changed.add(name)
        entries = self._find_entries()
        self._changed.update(
            [
                name
                for name in entries.keys() - self._changed
                if self._summarize(entries[name]) != self._entries.get(name)
            ]
        )
        return {
            **{name: tensor.detach() for name, tensor in {**tensors, **entries}.items() if name in self._changed},
            **{f"given {name}": self._tensors.frozen[name].detach() for name in self._given},
            **{name: plain({_EXTRA: module.get_extra_state()}) for name, module in self._find_modules().items()},
        }

    def write(self, saved: dict[str, Any]) -> None:
        self.begin()
        present = self._find_tensors(every_parameter=True)  # the script may freeze some later
        for name, tensor in present.items():
            if isinstance(saved.get(name), torch.Tensor):
                self._changed.add(name)
                if tensor.shape != saved[name].shape:  # a cache has grown
                    tensor.data = torch.empty_like(saved[name], device=tensor.device)
                loading.copy(tensor, saved[name])
        for name, module in self._find_modules().items():
            if isinstance(saved.get(name), dict) and _EXTRA in saved[name]:
                module.set_extra_state(complete(loading.load(saved[name][_EXTRA]), module.get_extra_state()))
        self._write_entries(saved)

    def list_thawed(self) -> list[str]:
        return [name for name, tensor in self._tensors.frozen.items() if tensor.requires_grad]

    def thaw(self, names: Sequence[str]) -> None:
        """Takes a result of ``list_thawed``: a restarted script may not pass the line that has thawed them."""
        for name in names:
            self._tensors.frozen[name].requires_grad_(True)

    def name_parameters(self) -> dict[str, torch.Tensor]:
        return {**self._tensors.learned, **self._tensors.frozen}
