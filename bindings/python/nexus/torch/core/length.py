"""Finds the length of a training in its schedulers, for the progress that ``nexus job show`` has."""

from __future__ import annotations

import time
import weakref
from typing import Any

from nexus.torch.core.state import TrainState, last_step

_LOOK_S = 1.0  # between two looks for new schedulers


class _Schedule:
    """A scheduler may step after each batch or after each epoch, and may begin late. Its steps so far show that."""

    def __init__(self, scheduler: Any, last: int, made: int):
        """made: the progress after which the script has made it."""
        self._last, self._step = last, scheduler.last_epoch
        self._first = (made, 0) if self._step == 0 else None  # the progress at one of its steps, and that step
        self.total = 0.0

    def follow(self, step: int, done: int) -> None:
        if step == self._step:
            return
        if not self._first or step < self._step or done <= self._first[0]:  # it may have been restored
            self._first, self.total = (done, step), 0.0
        else:
            period = (done - self._first[0]) / (step - self._first[1])
            self.total = done + (self._last - step) * period
        self._step = step


class Length:
    """It never searches for schedulers, because that takes long. It keeps none alive."""

    def __init__(self, holders: TrainState):
        self._holders = holders
        self._schedules: dict[weakref.ref[Any], _Schedule] = {}
        self._next_look = 0.0
        self._looked = 0  # the progress at the last look

    def find(self, done: int) -> float:
        """Takes the progress after each step. Returns that at the end of the longest schedule; 0: not known."""
        if self._holders.has_searched and time.monotonic() >= self._next_look:
            self._look(done)
        total = 0.0
        for reference, schedule in self._schedules.items():
            if (scheduler := reference()) is not None:
                schedule.follow(scheduler.last_epoch, done)
                total = max(total, schedule.total)
        return total

    def _look(self, done: int) -> None:
        known, self._schedules = self._schedules, {}
        self._next_look = time.monotonic() + _LOOK_S
        for scheduler in self._holders.schedulers:
            is_usual = isinstance(getattr(scheduler, "last_epoch", None), int) and type(scheduler).__hash__ is not None
            if is_usual and (last := last_step(scheduler)):
                reference = weakref.ref(scheduler)
                self._schedules[reference] = known.get(reference) or _Schedule(scheduler, last, self._looked)
        self._looked = done
