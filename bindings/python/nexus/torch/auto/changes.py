"""Finds the script's variables that the training changes, and that nothing restores. It only reads them.

A variable that gets a new object in each step holds no state: the batch, the outputs. A variable holds state if its
object changes, if its new tensors are close to the old tensors, or if it gets a copy of the model now and then.
"""

from __future__ import annotations

import argparse
import itertools
import random
import sys
import types
import weakref
import zlib
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

import torch
from torch.utils.data import DataLoader, Dataset

from nexus.torch.auto import frames
from nexus.torch.auto.variables import Values, count_writes, find_model_copies, format_names, is_number
from nexus.torch.core.model import rows_differ, sample_weights
from nexus.torch.core.rank import activity
from nexus.torch.core.state import TimeBudget, TrainState, is_stateful

#: The search takes at most this share of the time, plus the free seconds.
_TIME_SHARE = 0.002
_FREE_SECONDS = 3.0
#: So many parts of one variable are looked at, and so many of its tensors are sampled.
_PARTS_MAX = 2000
_SAMPLED_TENSORS_MAX = 4
#: So many parts of one saved object are recognised as saved.
_SAVED_PARTS_MAX = 100 * _PARTS_MAX
#: At most so many elements of a NumPy array are compared.
_ARRAY_ELEMENTS_MAX = 4096
#: Tensors are close if their difference is at most this share of their norm.
_CLOSE_TOLERANCE = 0.05
_EXHAUSTED = object()


def _find_parts(value: Any) -> Iterable[Any]:
    """Returns the items of a container, the newest first, or the attributes of an object. A set gives only its size.

    Only the script's own objects, namespaces and stateful objects are opened. Other objects of libraries do their own
    bookkeeping, which is no state of the training.
    """
    cls = type(value)
    if cls.__module__.startswith("nexus."):
        return ()
    if issubclass(cls, dict):
        return reversed(dict.values(value))
    if issubclass(cls, (list, tuple, deque)):
        return reversed(value)
    if issubclass(cls, set):
        return [len(value)]
    path = getattr(sys.modules.get(cls.__module__), "__file__", None)
    belongs_to_script = cls in (types.SimpleNamespace, argparse.Namespace) or bool(path and frames.is_script(path))
    if not (belongs_to_script or is_stateful(cls)) or issubclass(cls, (DataLoader, Dataset, torch.Tensor)):
        return ()
    attributes = getattr(value, "__dict__", {})
    if "base_dataloader" in attributes:  # Accelerate's loader is no DataLoader.
        return ()
    return attributes.values()


def _identify(value: Any) -> int:
    """Works like ``id``, but gives a tensor and all its views the same number."""
    if issubclass(type(value), torch.Tensor):
        with suppress(RuntimeError, ValueError):  # The tensor has no memory of its own.
            base = value if value._base is None else value._base
            return ~int(base.data_ptr())  # Negative, so that it is not the ``id`` of another object.
    return id(value)


def _walk(value: Any, skipped_ids: set[int]) -> Iterator[Any]:
    """Yields a value and all that it contains, depth first.

    It yields None in place of an object that is skipped or was seen before, so that the caller can limit the work.
    """
    seen_ids = set()
    stack = [iter([value])]
    while stack:
        part = next(stack[-1], _EXHAUSTED)
        if part is _EXHAUSTED:
            stack.pop()
        elif type(part) in (int, float):
            yield part
        elif (part_id := _identify(part)) in skipped_ids or part_id in seen_ids:
            yield None
        else:
            seen_ids.add(part_id)
            yield part
            stack.append(iter(_find_parts(part)))


def _make_change_marker(value: Any) -> Any:
    """Returns a cheap value that differs after a number, a tensor, an array or a random generator has changed.

    Returns None for values of other types.
    """
    cls = type(value)
    if issubclass(cls, torch.Tensor):
        return value.data_ptr(), count_writes(value)
    if cls in (int, float, itertools.count):
        return repr(value)
    if cls is torch.Generator:
        return hash(tuple(value.get_state().tolist()))
    if cls is random.Random:
        return hash(value.getstate())
    if cls.__module__.startswith("numpy.random"):
        return repr(getattr(value, "_bit_generator", value).state)
    if cls.__module__ == "numpy" and hasattr(cls, "flat"):
        stride = value.size // _ARRAY_ELEMENTS_MAX + 1
        return value.flat[::stride].tobytes()
    return None


def _list_float_sizes(tensors: Iterable[torch.Tensor]) -> list[int]:
    """Returns the sorted numbers of elements of the floating-point tensors."""
    return sorted(tensor.numel() for tensor in tensors if tensor.is_floating_point())


class ValueProbe:
    """A cheap summary of a value at one moment. Two probes show whether the value has changed between them.

    A probe keeps its value alive only if the value allows no weak reference, as a list does not.

    Attributes:
        markers: A change marker for each number, tensor, array and random generator in the value.
        sizes: The sorted sizes of its floating-point tensors.
        samples: Some elements of its first tensors.
        get_value: Returns the value, or None if the value has been freed.
    """

    def __init__(self, value: Any, skipped_ids: set[int]):
        """Summarizes a value, without the objects for which ``_identify`` gives one of ``skipped_ids``."""
        self.markers: list[Any] = []
        self.sizes: list[int] = []
        self.samples = sample_weights(())
        with suppress(Exception):  # A script may have any object, and another thread may change it.
            parts = list(itertools.islice(_walk(value, skipped_ids), _PARTS_MAX))
            tensors = [part for part in parts if issubclass(type(part), torch.Tensor) and part.grad_fn is None]
            self.markers = [marker for marker in map(_make_change_marker, parts) if marker is not None]
            self.sizes = _list_float_sizes(tensors)
            self.samples = sample_weights(
                tensor for tensor in tensors[:_SAMPLED_TENSORS_MAX] if not tensor.is_complex()
            )
        try:
            self.get_value: Any = weakref.ref(value)
        except TypeError:
            self.get_value = lambda: value

    def differs(self, other: ValueProbe) -> bool:
        """Returns whether the value has changed between two probes."""
        if self.markers != other.markers:
            return True
        # Compares the bits, so that NaN equals NaN.
        return not torch.equal(self.samples.view(torch.int32), other.samples.view(torch.int32))

    def has_drifted_from(self, old: ValueProbe) -> bool:
        """Returns whether the tensors have changed, but only a little, as the tensors of a moving average do."""
        if not self.sizes or self.sizes != old.sizes or self.samples.shape != old.samples.shape:
            return False
        if torch.equal(self.samples, old.samples):
            return False
        return not rows_differ(old.samples.view(1, -1), self.samples.view(1, -1), _CLOSE_TOLERANCE).any()


class ChangeDetector:
    """A detector of the script's variables that hold state of the training, but that no snapshot contains.

    It works in rounds. It probes the variables in the first step of a round, and compares them in the second step and
    at the end of the round.

    Attributes:
        batch_checksum: A checksum of the tensors that the second step of this process has made anew, such as its batch.
            It is 0 if there are no such tensors.
    """

    def __init__(self, train_state: TrainState):
        """Starts without findings. ``train_state`` has the objects that Nexus saves, which are never reported."""
        self._train_state = train_state
        self._time_budget = TimeBudget(_TIME_SHARE, _FREE_SECONDS)
        self._first_probes: dict[str, ValueProbe] = {}  # From the first step of the round.
        self._temporary_keys: set[str] = set()  # Variables that get a new object in each step.
        self._unsaved_keys: set[str] = set()
        self._steps_in_round = 0
        self._steps_in_all_rounds = 0
        self.batch_checksum = 0

    def _probe_variables(self) -> Iterator[tuple[str, Any, ValueProbe]]:
        """Returns an iterator over the key, value and a cheap summary of each script variable that a restart may lose.

        Numbers and variables that are already known to be unsaved are left out. The probes skip all that is saved.
        """
        scopes = [(scope, dict(variables)) for scope, variables in frames.find_scopes()]
        values: Values = {}
        for scope, variables in scopes:
            for name, value in variables.items():
                if name.startswith("__") or name == "self" or value is None or is_number(value):
                    continue
                values[f"{scope}:{name}"] = value
        # A ``self`` is skipped, because its attributes are variables in their own right.
        skipped_ids = {id(variables["self"]) for _, variables in scopes if "self" in variables}
        # But the attributes of a ``self`` that Nexus has got are saved, so the walk over saved objects must reach them.
        skipped_ids -= set(map(id, self._train_state.given))
        self._add_saved_ids(values, skipped_ids)
        return (
            (key, value, ValueProbe(value, skipped_ids))
            for key, value in values.items()
            if key not in self._unsaved_keys
        )

    def _add_saved_ids(self, values: Values, skipped_ids: set[int]) -> None:
        """Adds to ``skipped_ids`` the objects that Nexus saves or that need no saving, with all that they contain."""
        train_state = self._train_state
        modules = [*train_state.models, *(module for _, module in find_model_copies(train_state.models, values))]
        roots = [
            *modules,
            *train_state.optimizers,
            *train_state.found,
            *train_state.also,
            *train_state.named.values.values(),
            *train_state.averages,
        ]
        for module in modules:
            roots += [parameter.grad for parameter in module.parameters()]
        roots += [value.generator for value in values.values() if issubclass(type(value), DataLoader)]
        with suppress(Exception):  # A script may have any object, and another thread may change it.
            for root in roots:
                skipped_ids |= set(map(_identify, itertools.islice(_walk(root, skipped_ids), _SAVED_PARTS_MAX)))
        skipped_ids.add(id(train_state.named.values))

    def _is_model_copy(self, probe: ValueProbe) -> bool:
        """Returns whether the tensors of a value have the same sizes as those of a model, as in its ``state_dict``."""
        if len(probe.sizes) <= 1:
            return False
        for model in self._train_state.models:
            trainable = (parameter for parameter in model.parameters() if parameter.requires_grad)
            with_buffers = (*model.parameters(), *model.buffers())
            for tensors in (model.parameters(), trainable, with_buffers):
                if probe.sizes == _list_float_sizes(tensors):
                    return True
        return False

    def _compare(self, is_second_step: bool) -> None:
        """Compares the script's variables with their earlier summaries, and records those that a restart would lose."""
        checksum = 0
        for key, value, probe in self._probe_variables():
            first = self._first_probes.get(key)
            if first and first.get_value() is value:
                # The variable has kept its object, which holds state if it has changed.
                holds_state = probe.differs(first)
            elif is_second_step:
                # The step has made a new object, such as the batch. Only a moving average stays close to the old value.
                self._first_probes.pop(key, None)
                self._temporary_keys.add(key)
                holds_state = first is not None and probe.has_drifted_from(first)
                if first and len(probe.samples) and not torch.equal(probe.samples, first.samples):
                    checksum = zlib.crc32(probe.samples.numpy().tobytes(), checksum)
            else:
                # The variable gets a new object now and then. That may be a copy of the best model.
                holds_state = key not in self._temporary_keys and self._is_model_copy(probe)
            if holds_state:
                self._unsaved_keys.add(key)
        if is_second_step and self._steps_in_all_rounds == 2:
            self.batch_checksum = checksum

    def step(self) -> None:
        """Counts a batch. In two batches in a row, looks for script variables that change but are not saved.

        Call it once per batch, always at the same place in the loop. It looks again only after ``end_round``, and only
        if the time budget allows it.
        """
        if not self._steps_in_round and not self._time_budget.has_room:
            return
        self._steps_in_round += 1
        self._steps_in_all_rounds += 1
        if self._steps_in_round <= 2:
            self._probe_or_compare()

    @activity.exchanging
    def _probe_or_compare(self) -> None:
        """Summarizes the script's variables in one step, and checks in the next step which of them have changed."""
        with self._time_budget.spending():
            if self._steps_in_round == 1:
                self._first_probes = {key: probe for key, _, probe in self._probe_variables()}
                self._temporary_keys = set()
            else:
                self._compare(is_second_step=True)

    def find_unsaved(self) -> list[str]:
        """Returns the names of all variables with unsaved state found so far. If there is time, compares once more."""
        if self._steps_in_round > 1 and self._time_budget.has_room:
            self.end_round()
        return format_names(self._unsaved_keys)

    def end_round(self) -> None:
        """Checks a last time which script variables have changed. Changes from here to the next step are ignored."""
        if self._steps_in_round > 1:
            with self._time_budget.spending():
                self._compare(is_second_step=False)
        self._first_probes = {}
        self._steps_in_round = 0
