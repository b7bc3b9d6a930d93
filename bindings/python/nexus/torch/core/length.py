"""Estimates the length of a training from its learning rate schedulers, for the progress in ``nexus job show``."""

from __future__ import annotations

import time
import weakref
from typing import Any, NamedTuple

from nexus.torch.core.state import TrainState, last_step

_REFRESH_INTERVAL_S = 1.0  # The time between two checks for new schedulers.


class _Reference(NamedTuple):
    """A step of a scheduler, and the progress of the training at that step."""

    progress: int
    scheduler_step: int


class _ScheduleEstimate:
    """An estimate of the progress at which one learning rate scheduler will reach its last step.

    A scheduler may step after each batch or after each epoch, and may begin late. Its steps so far show which it does.
    """

    def __init__(self, scheduler: Any, final_step: int, progress_at_creation: int):
        """``final_step`` is the scheduler's ``last_epoch`` at the end of its schedule. Progress counts batches."""
        self._final_step = final_step
        self._current_step = scheduler.last_epoch
        # The speed of the scheduler is measured from this point.
        self._reference = _Reference(progress_at_creation, 0) if self._current_step == 0 else None
        self.total = 0.0

    def update(self, scheduler_step: int, progress: int) -> None:
        """Estimates after how many batches the schedule will end. ``total`` is 0 while that is not known."""
        if scheduler_step == self._current_step:
            return
        reference = self._reference
        if reference is None or scheduler_step < self._current_step or progress <= reference.progress:
            # The measurement begins, or begins again: a count that has not grown may have been restored.
            self._reference = _Reference(progress, scheduler_step)
            self.total = 0.0
        else:
            progress_per_step = (progress - reference.progress) / (scheduler_step - reference.scheduler_step)
            self.total = progress + (self._final_step - scheduler_step) * progress_per_step
        self._current_step = scheduler_step


class LengthEstimator:
    """An estimator of the length of a training, which follows the learning rate schedulers of the train state.

    It never starts a search for schedulers, because a search takes long. It keeps no scheduler alive.
    """

    def __init__(self, train_state: TrainState):
        self._train_state = train_state
        self._estimates: dict[weakref.ref[Any], _ScheduleEstimate] = {}  # By scheduler.
        self._next_refresh_time = 0.0
        self._progress_at_refresh = 0

    def estimate(self, progress: int) -> float:
        """Returns after how many batches the longest learning rate schedule will end, or 0 if that is not known.

        Call it after each step, with the number of batches so far.
        """
        if self._train_state.has_searched and time.monotonic() >= self._next_refresh_time:
            self._refresh_schedulers(progress)
        total = 0.0
        for weak_scheduler, estimate in self._estimates.items():
            scheduler = weak_scheduler()
            if scheduler is not None:
                estimate.update(scheduler.last_epoch, progress)
                total = max(total, estimate.total)
        return total

    def _refresh_schedulers(self, progress: int) -> None:
        """Starts an estimate for each new scheduler with a known last step, and drops those of vanished schedulers."""
        previous = self._estimates
        self._estimates = {}
        self._next_refresh_time = time.monotonic() + _REFRESH_INTERVAL_S
        for scheduler in self._train_state.schedulers:
            counts_steps = isinstance(getattr(scheduler, "last_epoch", None), int)
            is_hashable = type(scheduler).__hash__ is not None
            if counts_steps and is_hashable and (final_step := last_step(scheduler)):
                key = weakref.ref(scheduler)
                estimate = previous.get(key) or _ScheduleEstimate(scheduler, final_step, self._progress_at_refresh)
                self._estimates[key] = estimate
        self._progress_at_refresh = progress
