"""Tells whether optimizers have made a step."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from nexus.torch.core.model import shards
from nexus.torch.core.rank import uncompiled


class StepHook:
    """A function that is called after each step of the watched optimizers. PyTorch 1.13 has no hook for that."""

    def __init__(self, function: Callable[[], None]):
        self._function = function
        self._watched: WeakSet[Any] = WeakSet()

    def watch(self, optimizers: Sequence[Any]) -> None:
        """Registers the function as a hook after ``step``, once for each optimizer that supports such hooks."""
        for optimizer in optimizers:
            optimizer = getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps the real optimizer.
            if not hasattr(optimizer, "register_step_post_hook") or optimizer in self._watched:
                continue
            self._watched.add(optimizer)
            # A wrapper may derive from Optimizer without calling its constructor. Then it has no table of hooks.
            with suppress(AttributeError):
                optimizer.register_step_post_hook(uncompiled(lambda *_: self._function()))


class StepDetector:
    """A detector of whether an optimizer has really made a step since ``begin``.

    It needs both a hook and the version counters of the parameters: some optimizers have no hook, and a fused optimizer
    does not raise the version counters.
    """

    def __init__(self) -> None:
        self._hook = StepHook(self._record_step)
        self._optimizers: Sequence[Any] = ()
        self._version_sum = 0
        self._has_stepped = False

    def _record_step(self) -> None:
        self._has_stepped = True

    def _sum_versions(self) -> int:
        """Adds up the version counters of the first parameter in each group. A write in place raises the sum."""
        total = 0
        for optimizer in self._optimizers:
            for group in optimizer.param_groups:
                for parameter in group["params"][:1]:
                    total += shards.local(parameter)._version
        return total

    def begin(self, optimizers: Sequence[Any]) -> None:
        """Begins to watch these optimizers, and forgets their earlier steps."""
        self._hook.watch(optimizers)
        self._optimizers = optimizers
        self._version_sum = self._sum_versions()
        self._has_stepped = False

    @property
    def has_stepped(self) -> bool:
        """Whether an optimizer has made a step since ``begin``. Without optimizers, each step of the loop counts."""
        if self._has_stepped or not self._optimizers:
            return True
        return self._sum_versions() != self._version_sum
