"""Tells whether optimizers have made a step."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from weakref import WeakSet

from nexus.torch.core.model import shards
from nexus.torch.core.rank import uncompiled


class StepHook:
    """Calls a function after each step of some optimizers. PyTorch 1.13 has no hook for that."""

    def __init__(self, function: Callable[[], None]):
        self._function = function
        self._watched: WeakSet[Any] = WeakSet()

    def watch(self, optimizers: Sequence[Any]) -> None:
        for optimizer in (getattr(one, "optimizer", one) for one in optimizers):  # Accelerate wraps it
            if not hasattr(optimizer, "register_step_post_hook") or optimizer in self._watched:
                continue
            self._watched.add(optimizer)
            with suppress(AttributeError):  # a wrapper has not called the constructor of its class
                optimizer.register_step_post_hook(uncompiled(lambda *_: self._function()))


class Writes:
    """It looks at two signs: some optimizers have no hook, and a fused one leaves the versions of its parameters."""

    def __init__(self) -> None:
        self._hook = StepHook(self._note_step)
        self._optimizers: Sequence[Any] = ()
        self._versions, self._has_stepped = 0, False

    def _note_step(self) -> None:
        self._has_stepped = True

    def _add_versions(self) -> int:
        groups = (group for optimizer in self._optimizers for group in optimizer.param_groups)
        return sum(shards.local(one)._version for group in groups for one in group["params"][:1])

    def begin(self, optimizers: Sequence[Any]) -> None:
        self._hook.watch(optimizers)
        self._optimizers = optimizers
        self._versions, self._has_stepped = self._add_versions(), False

    @property
    def has_written(self) -> bool:
        """Whether one has made a step since ``begin``. Without optimizers, each step of the loop counts."""
        return self._has_stepped or not self._optimizers or self._add_versions() != self._versions
