"""Saves and restores the variables that hold more than a number: lists, dicts, tensors, generators and objects.

What the training has changed comes back. What belongs to a single batch does not.
"""

from __future__ import annotations

import itertools
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import torch
from torch.utils.data import DataLoader

from nexus.torch.auto import frames, process
from nexus.torch.auto.best_files import BestFiles
from nexus.torch.auto.encoding import LEFT_OUT, Decoder, Encoder, UnusableError, reseed
from nexus.torch.auto.probe import CONTAINERS, FROZEN, PARTS_MAX, ValueProbe, identify, is_numpy, remember, walk
from nexus.torch.auto.scopes import Scopes, is_nested, list_variables, strip_scope
from nexus.torch.core.state import SavedObjects
from nexus.torch.core.state.named_state import PLAIN_TYPES

#: A variable that the training has made is kept up to this size. A larger one belongs to a batch, or is a model.
_NEW_BYTES_MAX = 64 << 10
#: All variables together may have so many bytes, beside so many copies of the model.
BYTES_MAX = 16 << 20
COPIES_MAX = 8
_SAVED_PARTS_MAX = 100 * PARTS_MAX
_MODULE_ATTRIBUTES = frozenset(vars(torch.nn.Module()))


class _Initial(NamedTuple):
    """A variable before the training."""

    is_value: Callable[[Any], bool]
    probe: ValueProbe


class _Changed(NamedTuple):
    """A variable that the training has changed. It is *declared* if it was there before the loop, so that it lasts."""

    key: str
    value: Any
    is_declared: bool


def _holds_only_state(value: Any) -> bool:
    """Files, iterators and other objects that Nexus cannot look into are not reported: most belong to a process."""
    return issubclass(type(value), (*CONTAINERS, *FROZEN, torch.Tensor, itertools.count)) or is_numpy(value)


def read_rank() -> int:
    return int(os.environ.get("NEXUS_RANK", "0"))


def count_trained(models: Sequence[torch.nn.Module]) -> int:
    """Returns the number of trained parameters. A file with the model has at least so many bytes."""
    return sum(one.numel() for model in models for one in model.parameters() if one.requires_grad)


class ScriptObjects:
    """The script's variables that are neither numbers nor copies of the model as a module.

    Attributes:
        unsaved: The keys of the variables that the training has changed, and that cannot be saved.
    """

    def __init__(
        self,
        scopes: Scopes,
        models: Sequence[torch.nn.Module],
        list_saved: Callable[[], list[Any]],
        is_found: Callable[[Any], bool],
        has_own_rule: Callable[[Any], bool],
    ):
        """Takes the arguments of ``ScriptVariables``, which itself keeps the variables with ``has_own_rule``."""
        self._scopes = scopes
        self._models = models
        self._list_saved = list_saved
        self._is_found = is_found
        self._has_own_rule = has_own_rule
        self._initial: dict[str, _Initial] = {}
        self._is_in_step = False
        self.unsaved: set[str] = set()
        self.files = BestFiles(lambda: count_trained(models))

    def _find_saved_ids(self) -> set[int]:
        """Returns the objects that are saved anyway or need no saving, with all that they contain."""
        roots = [*self._list_saved(), *self._models]
        ids: set[int] = set()
        for model in self._models:
            roots += [parameter.grad for parameter in model.parameters() if parameter.is_leaf]
            # A loop may be a method of its model, and then these are its variables.
            ids.update(id(value) for name, value in vars(model).items() if name in _MODULE_ATTRIBUTES)
        for _, variables in frames.find_scopes():
            loaders = [value for value in variables.values() if issubclass(type(value), DataLoader)]
            roots += [getattr(owner, "generator", None) for one in loaders for owner in (one, one.sampler)]
        for root in roots:
            with suppress(Exception):  # A script may have any object, and another thread may change it.
                parts = itertools.islice(walk(root, ids), _SAVED_PARTS_MAX)
                ids.update([identify(part) for part in parts if type(part) not in (*PLAIN_TYPES, tuple)])
        ids.update(id(module) for model in self._models for module in model.modules())
        return ids - set(map(id, (None, True, False)))

    def _list(self, saved_ids: set[int]) -> Iterator[tuple[str, Any, bool]]:
        """Yields the key and the value of each variable, and whether the value is a scope of its own."""
        for scope, variables in self._scopes.walk():
            for name, value in list_variables(variables):
                if not (self._has_own_rule(value) or identify(value) in saved_ids or self._is_found(value)):
                    yield f"{scope}:{name}", value, self._scopes.is_opened(scope, name, value)

    def probe_all(self) -> list[tuple[str, Any, ValueProbe]]:
        saved_ids = self._find_saved_ids()
        return [(key, value, ValueProbe(value, saved_ids)) for key, value, _ in self._list(saved_ids)]

    def record_initial(self, is_in_step: bool) -> None:
        """Records the variables before the training. In a step, they include those of its batch."""
        saved_ids = self._find_saved_ids()
        self._scopes.open_values(lambda value: identify(value) in saved_ids or self._is_found(value))
        self._initial = {key: _Initial(remember(value), probe) for key, value, probe in self.probe_all()}
        self._is_in_step = is_in_step
        self.files.begin()

    def was_none(self, key: str) -> bool:
        return key in self._initial and self._initial[key].probe.checksum == ValueProbe(None, set()).checksum

    def _is_model_copy(self, sizes: Counter[int]) -> bool:
        for model in self._models:
            trained = Counter(parameter.numel() for parameter in model.parameters() if parameter.requires_grad)
            if trained and not trained - sizes:
                return True
        return False

    def _count_model_bytes(self) -> int:
        tensors = (tensor for model in self._models for tensor in (*model.parameters(), *model.buffers()))
        return sum(tensor.numel() * max(tensor.element_size(), 4) for tensor in tensors)

    def _encode(self, value: Any, initial: _Initial | None, saved_ids: set[int], bytes_max: int) -> tuple[Any, Encoder]:
        def is_initial(part: Any) -> bool:
            return initial is not None and initial.probe.parts.get(id(part), initial.is_value)(part)

        encoder = Encoder(lambda part: identify(part) in saved_ids or self._is_found(part), is_initial, bytes_max)
        return encoder.encode(value), encoder

    def _list_changed(self, saved_ids: set[int]) -> list[_Changed]:
        changed = []
        loop_variables = frames.find_loop_variables()
        for key, value, is_scope in self._list(saved_ids):
            initial = self._initial.get(key)
            if initial is None:
                changed.append(_Changed(key, value, is_declared=False))
                continue
            is_same = initial.is_value(value) and (value is not None or self.was_none(key))
            if is_scope or (is_same and not initial.probe.differs(ValueProbe(value, saved_ids))):
                continue
            if not is_same:  # The former value must not stay alive.
                self._initial[key] = initial._replace(is_value=remember(None))
            is_of_loop = strip_scope(key) in loop_variables and not is_nested(key)
            is_of_step = self._is_in_step and not is_same and not self.was_none(key)
            changed.append(_Changed(key, value, is_declared=not (is_of_loop or is_of_step)))
        return changed

    def read(self, new_bytes_max: int = _NEW_BYTES_MAX, with_files: bool = True) -> SavedObjects:
        """Returns the variables that the training has changed. Their large tensors are not copied.

        A variable that is not declared belongs to a batch, unless it is a copy of the model or has few bytes.
        """
        saved = SavedObjects(rank=read_rank())
        saved_ids = self._find_saved_ids()
        rooms = {True: COPIES_MAX * self._count_model_bytes(), False: BYTES_MAX}  # By whether a value is a copy.
        counted_ids: set[int] = set()
        for key, value, is_declared in self._list_changed(saved_ids):
            initial = self._initial.get(key)
            try:
                encoded, encoder = self._encode(value, initial, saved_ids, max(*rooms.values(), new_bytes_max))
            except (UnusableError, RuntimeError):  # It is too large, or the output of a CUDA graph that has run again.
                self.unsaved.update([key] * is_declared)
                continue
            is_copy = self._is_model_copy(encoder.sizes)
            is_result = not encoder.is_whole or encoder.has_graph or (not is_copy and encoder.size > new_bytes_max)
            if is_result and not is_declared:
                continue
            size = 0 if id(value) in counted_ids else encoder.size
            if size > rooms[is_copy] or (encoder.has_unknown and _holds_only_state(value)):
                self.unsaved.add(key)
            if size > rooms[is_copy] or encoded is LEFT_OUT:
                continue
            counted_ids.add(id(value))
            rooms[is_copy] -= size
            saved.values[key] = encoded
            if is_copy:
                saved.copies.append(key)
            elif initial:
                saved.origins[key] = initial.probe.checksum
        if with_files:
            self.files.add_to(saved)
        return saved

    def find_device(self, device_type: str) -> torch.device | str:
        devices = (parameter.device for model in self._models for parameter in model.parameters())
        return next((device for device in devices if device.type == device_type), "cpu")

    def write(self, saved: SavedObjects) -> tuple[set[str], set[str]]:
        """Assigns the saved values. Returns the keys that are restored, and those that could not be.

        A value of another rank is left out if that rank has begun with another one, such as its share of the data.
        """
        restored, failed = self.files.write(saved), set()
        decoder = Decoder(self.find_device)
        holders = Counter(id(value) for _, variables in self._scopes.walk() for _, value in list_variables(variables))
        for key, variables in self._scopes.find(saved.values):
            name, initial = strip_scope(key), self._initial.get(key)
            present = variables.get(name)
            if process.is_foreign_path(saved.values[key], present):
                continue
            origin = initial.probe.checksum if initial else None
            if saved.rank != read_rank() and origin is not None and origin != saved.origins.get(key, origin):
                restored.update([key] * reseed(present, saved.values[key], origin))
                continue
            try:
                # A running call may be about to fill such a container, as in ``log.update(train())``.
                is_made_by_loop = holders[id(present)] == 1 and not (initial and initial.is_value(present))
                in_place = is_made_by_loop and type(present) in (dict, list)
                variables[name] = decoder.decode(saved.values[key], present, in_place)
                restored.add(key)
            except (UnusableError, RuntimeError, TypeError, AttributeError):  # The script has another value there.
                failed.update([key] * (initial is not None or key in saved.copies))
        return restored, failed
