"""The learner of an elastic job for a script that does not tell it about steps, schedulers and state."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.auto.holders import FoundHolders
from nexus.torch.auto.replay import Replay
from nexus.torch.auto.steps import STEPS_OUTSIDE, STEPS_OUTSIDE_MAX, call_after_step
from nexus.torch.core.job.ending import Refusal
from nexus.torch.core.job.replica import replica
from nexus.torch.core.job.run import Options
from nexus.torch.core.job.task_files import task_path
from nexus.torch.core.model import shards
from nexus.torch.core.state.holders import Holders
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.notes import Note
from nexus.torch.elastic.rates import Rates


class ScriptRates(Rates):
    """Replaces ``step`` in the class of each scheduler: a method of the object would be part of its state."""

    def __init__(self, holders: Holders, progress: Callable[[], int]):
        super().__init__(holders, progress)
        self._wrapped: set[type] = set()

    def search(self) -> None:
        super().search()
        for kind in map(type, self.schedulers):
            if kind not in self._wrapped and hasattr(kind, "step"):
                self._wrapped.add(kind)
                kind.step = self._wrap(kind.step)

    def _wrap(self, written: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(written)
        def step(scheduler: Any, *arguments: Any, **options: Any) -> Any:
            if arguments or options or not self.follows(scheduler):
                return written(scheduler, *arguments, **options)
            return self.step(scheduler)

        return step


class ReplayLearner(Learner):
    """Keeps a script that comes late from doing harm on its way to where the group is."""

    def save(self, path: str | os.PathLike[str]) -> None:
        is_spared = self.returning and self.replay.files.is_spared(path)
        if not (replica.lead("run.save", lambda: is_spared) if shards.is_in_use() else is_spared):
            super().save(path)

    def join(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        super().join(models, optimizers)
        self.replay = Replay(self.models, task_path(self.group, "trained"))
        if self.returning:
            self.replay.files.spare()

    def arrive(self, note: Note | None) -> None:
        self.replay.end()
        if note:
            self.replay.arrive(note, [*self.holders.found, *self.holders.also])
        super().arrive(note)

    def repeat_pass(self, note: Note) -> None:
        self.replay.repeat_pass(note)


class ScriptLearner(ReplayLearner):
    """In a void batch, the optimizers get no gradients.

    on_position: is called with "steps" or "progress" before the script reads that.
    on_step: is called before each step. on_stepped: after the step of the last optimizer.
    """

    def __init__(self, group: Group, options: Options, holders: FoundHolders):
        self.changes = holders.changes
        self.on_position: Callable[[str], None] = lambda name: None
        self.on_step: Callable[[], None] = lambda: None
        self.on_stepped: Callable[[], None] = lambda: None
        super().__init__(group, options, holders)
        self.rates = ScriptRates(holders, lambda: self.status.progress)
        self._steps_outside = self._batches = 0  # since the loop got so many batches

    @property
    def steps(self) -> int:
        self.on_position("steps")
        return self.own_steps

    @steps.setter
    def steps(self, steps: int) -> None:
        self.own_steps = steps

    @property
    def progress(self) -> int:
        self.on_position("progress")
        return self.status.progress if self.timeline and not self.returning else self.replayed

    def step(self) -> None:
        self._before_step(None)
        self._after_step(True)

    def join(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        super().join(models, optimizers)
        for optimizer in optimizers:
            call_after_step(optimizer, functools.partial(self._after_step, optimizer is optimizers[-1]),
                            functools.partial(self._before_step, optimizer))

    def _before_step(self, optimizer: Any) -> None:
        if self.is_finished:
            return
        self.raise_postponed()
        self.on_step()
        if not self.has_batch:
            self.rates.is_void = self.returning
            self._steps_outside = 1 + self._steps_outside * (self._batches == self.rates.batches)
            self._batches = self.rates.batches
            if self._steps_outside > STEPS_OUTSIDE_MAX * max(len(self.holders.optimizers), 1):
                raise Refusal(STEPS_OUTSIDE)
        if self.rates.is_void:
            if getattr(optimizer, "scaler", None):  # Accelerate's scaler steps later, and must have seen gradients
                with suppress(RuntimeError):  # it has seen them
                    optimizer.scaler.unscale_(optimizer.optimizer)
            self.drop_gradients()
        self.before_step()
        self.rates.lower(optimizer)

    def _after_step(self, is_last: bool) -> None:
        if self.is_finished:
            return
        self.rates.raise_again(has_stepped=True)
        self.after_step(is_last)
        if is_last:
            if not self.returning:
                self.changes.step()
            self.on_stepped()
