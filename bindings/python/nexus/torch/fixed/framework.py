"""The loop of a framework in a fixed job. The framework knows its position in the data, and returns to it itself."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import torch

from nexus.torch.core.data.share import Share
from nexus.torch.core.data.streams import Stream
from nexus.torch.fixed.learner import Learner

#: Release 0.2.0 has these keys of its trainers among the others of a snapshot.
_RELEASED = ("trainer", "callbacks", "loop", "objects")


class Framework:
    """A :class:`nexus.torch.explicit.Framework`."""

    epoch = 0

    def __init__(self, learner: Learner):
        self._learner = learner
        self._read_loop: Callable[[], dict[str, Any]] | None = None
        self._has_ended = False
        learner.defers_saving, learner.read_loop = True, self._read

    def _read(self) -> dict[str, Any]:
        loop = dict(self._read_loop()) if self._read_loop else {}
        return {**{key: loop.pop(key) for key in _RELEASED if key in loop}, "framework": loop, "ended": self._has_ended}

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float,
               read_loop: Callable[[], dict[str, Any]] | None) -> dict[str, Any]:
        learner = self._learner
        learner.total, self._read_loop = total or learner.total, read_loop or self._read_loop
        if learner.models:
            learner.follow(models, optimizers)
        else:
            learner.join(models, optimizers)
            if learner.returning:
                learner.restore_model()
        saved = learner.saved
        return {**saved.get("framework", {}), **{key: saved[key] for key in (*_RELEASED, "ended") if key in saved}}

    def divide(self, loader: Any, may_change: bool, together: int) -> Share | None:
        share = self._learner.data.divide(loader, not may_change, together)
        if share:
            share.seeded = True  # also with one rank: the framework draws the order before the generators are restored
        return share

    def deal(self, loader: Any, together: int, always: bool) -> Stream | None:
        if stream := self._learner.data.deal(loader, together, always):
            stream.settle()
        return stream

    def start(self) -> None:
        learner = self._learner
        learner.seed()
        if learner.returning:
            learner.steps = learner.saved["steps"]
            if learner.saved["ended"]:
                learner.restore()

    def begin_step(self) -> None:
        learner = self._learner
        if learner.has_paused:
            learner.begin_pass()
        if learner.returning:
            learner.restore()
        learner.save_state(first=True)
        learner.before_step()

    def step(self) -> None:
        self._learner.after_step()
        self._learner.after_batch()

    def finish(self) -> None:
        self._has_ended = True
        self._learner.finish()
