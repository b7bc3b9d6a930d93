"""Finds the variables that the training changes, and that nothing restores. It only reads them.

A variable that gets a new object in each step holds no state: the batch, the outputs. One holds state if its object
changes, if its new tensors are close to the old ones, or if it gets a copy of the model now and then.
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
from nexus.torch.auto.variables import Values, count_writes, find_copies, is_number, shorten
from nexus.torch.core.model import differ, sample
from nexus.torch.core.rank import activity
from nexus.torch.core.state import TimeBudget, TrainState, is_stateful

_SHARE, _FREE_SECONDS = 0.002, 3.0  # of the time
_ITEMS_MAX, _SAMPLES_MAX = 2000, 4  # of one variable
_CLOSE = 0.05


def _find_parts(value: Any) -> Iterable[Any]:
    """Returns what a value contains, the newest first. The objects of libraries keep their own books."""
    kind = type(value)
    if kind.__module__.startswith("nexus."):
        return ()
    if issubclass(kind, dict):
        return reversed(dict.values(value))
    if issubclass(kind, (list, tuple, deque)):
        return reversed(value)
    if issubclass(kind, set):
        return [len(value)]
    path = getattr(sys.modules.get(kind.__module__), "__file__", None)
    is_own = kind in (types.SimpleNamespace, argparse.Namespace) or bool(path and frames.is_script(path))
    has_state = (is_own or is_stateful(kind)) and not issubclass(kind, (DataLoader, Dataset, torch.Tensor))
    attributes = getattr(value, "__dict__", {}) if has_state else {}
    return () if "base_dataloader" in attributes else attributes.values()  # Accelerate's loader is no DataLoader


def _identify(value: Any) -> int:
    """Tensors that share their memory are the same."""
    if issubclass(type(value), torch.Tensor):
        with suppress(RuntimeError, ValueError):  # it has none
            return ~int((value if value._base is None else value._base).data_ptr())
    return id(value)


def _walk(value: Any, skipped: set[int]) -> Iterator[Any]:
    """Yields a value and all that it contains. None stands for what is skipped, so that the caller can limit the work."""
    seen, stack = set(), [iter([value])]
    while stack:
        part = next(stack[-1], stack)
        if part is stack:
            stack.pop()
        elif type(part) in (int, float):
            yield part
        elif (key := _identify(part)) in skipped or key in seen:
            yield None
        else:
            seen.add(key)
            yield part
            stack.append(iter(_find_parts(part)))


def _mark(value: Any) -> Any:
    """Returns what differs when a number, a tensor or a generator has changed. None: it is none of these."""
    kind = type(value)
    if issubclass(kind, torch.Tensor):
        return value.data_ptr(), count_writes(value)
    if kind in (int, float, itertools.count):
        return repr(value)
    if kind is torch.Generator:
        return hash(tuple(value.get_state().tolist()))
    if kind is random.Random:
        return hash(value.getstate())
    if kind.__module__.startswith("numpy.random"):
        return repr(getattr(value, "_bit_generator", value).state)
    return (
        value.flat[:: value.size // 4096 + 1].tobytes()
        if kind.__module__ == "numpy" and hasattr(kind, "flat")
        else None
    )


class Look:
    """A value at one moment. It keeps alive only what has no weak reference, such as a list."""

    def __init__(self, value: Any, saved: set[int]):
        self.marks: list[Any] = []
        self.sizes: list[int] = []
        self.samples = sample(())
        with suppress(Exception):  # a script may have anything, and another thread may change it
            parts = list(itertools.islice(_walk(value, saved), _ITEMS_MAX))
            tensors = [part for part in parts if issubclass(type(part), torch.Tensor) and part.grad_fn is None]
            self.marks = [mark for mark in map(_mark, parts) if mark is not None]
            self.sizes = sorted(tensor.numel() for tensor in tensors if tensor.is_floating_point())
            self.samples = sample(tensor for tensor in tensors[:_SAMPLES_MAX] if not tensor.is_complex())
        try:
            self.find: Any = weakref.ref(value)
        except TypeError:
            self.find = lambda: value

    def differs(self, other: Look) -> bool:
        return self.marks != other.marks or not torch.equal(
            self.samples.view(torch.int32), other.samples.view(torch.int32)
        )

    def follows(self, old: Look) -> bool:
        """Whether the tensors have moved a little, as those of a moving average do."""
        return (
            bool(self.sizes)
            and (self.sizes, self.samples.shape) == (old.sizes, old.samples.shape)
            and not torch.equal(self.samples, old.samples)
            and not differ(old.samples.view(1, -1), self.samples.view(1, -1), _CLOSE).any()
        )


class Changes:
    """Looks at the variables in one step, and compares them in the next one and whenever ``find`` is called.

    batch: a checksum of the tensors that the second step of this process has made anew; 0: there are none.
    """

    def __init__(self, holders: TrainState):
        self._holders, self._time = holders, TimeBudget(_SHARE, _FREE_SECONDS)
        self._first: dict[str, Look] = {}
        self._fleeting: set[str] = set()  # made anew by each step
        self._found: set[str] = set()
        self._steps = self._all_steps = 0
        self.batch = 0

    def _look(self) -> Iterator[tuple[str, Any, Look]]:
        """Yields the variables other than numbers, without all that is saved."""
        holders, scopes = self._holders, [(scope, dict(variables)) for scope, variables in frames.find_scopes()]
        values: Values = {
            f"{scope}:{name}": value
            for scope, variables in scopes
            for name, value in variables.items()
            if not name.startswith("__") and name != "self" and value is not None and not is_number(value)
        }
        saved = {
            id(variables["self"]) for _, variables in scopes if "self" in variables
        }  # its attributes are variables
        saved -= set(map(id, holders.given))  # those of a named one are saved, so the walk below must reach them
        modules = [*holders.models, *(module for _, module in find_copies(holders.models, values))]
        roots = [
            *modules,
            *holders.optimizers,
            *holders.found,
            *holders.also,
            *holders.named.values.values(),
            *holders.averages,
            *(tensor.grad for module in modules for tensor in module.parameters()),
            *(value.generator for value in values.values() if issubclass(type(value), DataLoader)),
        ]
        with suppress(Exception):  # as in Look
            for root in roots:
                saved |= set(map(_identify, itertools.islice(_walk(root, saved), 100 * _ITEMS_MAX)))
        saved.add(id(holders.named.values))
        return ((key, value, Look(value, saved)) for key, value in values.items() if key not in self._found)

    def _is_model(self, look: Look) -> bool:
        return len(look.sizes) > 1 and any(
            look.sizes == sorted(one.numel() for one in tensors if one.is_floating_point())
            for model in self._holders.models
            for tensors in (
                model.parameters(),
                (one for one in model.parameters() if one.requires_grad),
                (*model.parameters(), *model.buffers()),
            )
        )

    def _compare(self, is_next_step: bool) -> None:
        batch = 0
        for key, value, look in self._look():
            first = self._first.get(key)
            if first and first.find() is value:
                is_state = look.differs(first)
            elif is_next_step:
                self._first.pop(key, None)
                self._fleeting.add(key)
                is_state = first is not None and look.follows(first)
                if first and len(look.samples) and not torch.equal(look.samples, first.samples):
                    batch = zlib.crc32(look.samples.numpy().tobytes(), batch)
            else:
                is_state = key not in self._fleeting and self._is_model(look)
            if is_state:
                self._found.add(key)
        self.batch = batch if self._all_steps == 2 and is_next_step else self.batch

    def step(self) -> None:
        """The loop is at the same place as at the last call, one batch later."""
        if not self._steps and not self._time.has_room:
            return
        self._steps, self._all_steps = self._steps + 1, self._all_steps + 1
        if self._steps <= 2:
            self._look_at_step()

    @activity.exchanging
    def _look_at_step(self) -> None:
        with self._time.spending():
            if self._steps == 1:
                self._first, self._fleeting = {key: look for key, _, look in self._look()}, set()
            else:
                self._compare(is_next_step=True)

    def find(self) -> list[str]:
        """Returns the names of all that were found so far."""
        if self._steps > 1 and self._time.has_room:
            self.end()
        return shorten(self._found)

    def end(self) -> None:
        """What the script changes before the next step does not count."""
        if self._steps > 1:
            with self._time.spending():
                self._compare(is_next_step=False)
        self._first, self._steps = {}, 0
