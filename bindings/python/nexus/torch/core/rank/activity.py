"""Tells libnexus what the training thread does: steps, skipped steps, work for Nexus, or other work.

From these reports, ``nexus job show`` says whether further machines help.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

from nexus.group import BETWEEN_STEPS, IN_EXCHANGE, IN_STEPS, SKIPPING, Group

Function = TypeVar("Function", bound=Callable[..., Any])


class Activity:
    """A reporter that tells libnexus the progress of the training, and how the training thread spends its time.

    It reports nothing until ``start`` is called. So it stays silent outside a job, and in the followers of a replica.
    """

    def __init__(self) -> None:
        self._group: Group | None = None
        self._processes = 1
        self._step_size = 1.0
        self._unreported_steps = 0.0  # Less than one.
        self._is_exchanging = False
        self._script_activity = IN_STEPS  # What the thread does outside an exchange.
        self._done = 0  # The batches so far.
        self._total = 0  # The batches of the whole training, or 0 if unknown.
        self._model_version: int | None = None
        self._progress = 0
        self._progress_at_last_exchange = 0  # The progress just before the last exchange ended.
        self._progress_in_base = 0  # The progress just before the exchange before that ended.

    def start(self, group: Group, processes: int) -> None:
        """Begins to report to this group. Each process of the rank trains its own batch, so each counts as a step."""
        self._group = group
        self._processes = processes
        group.count_steps(0)
        if self._script_activity != IN_STEPS:
            group.set_activity(self._script_activity)

    def set_step_size(self, size: float) -> None:
        """Lets each further step count as ``size`` steps, so that ranks with different batches can be compared."""
        self._step_size = size

    @property
    def is_exchanging(self) -> bool:
        """Whether the training thread is inside a function with the decorator ``exchanging``."""
        return self._is_exchanging

    def exchanging(self, function: Function) -> Function:
        """Decorates a function that works or waits for an exchange, so that its time does not count as a step's.

        Decorated functions may call each other.
        """

        @functools.wraps(function)
        def call(*arguments: Any, **options: Any) -> Any:
            group = self._group
            if self._is_exchanging or not group:
                return function(*arguments, **options)
            try:
                self._is_exchanging = True
                group.set_activity(IN_EXCHANGE)
                return function(*arguments, **options)
            finally:
                self._is_exchanging = False
                group.set_activity(self._script_activity)

        return cast(Function, call)

    def begin_steps(self) -> None:
        """Reports that the script loads batches and trains from now on."""
        self._set_script_activity(IN_STEPS)

    def begin_skipping(self) -> None:
        """Reports that the script passes through steps of other ranks, until ``begin_steps`` or ``end_steps``."""
        self._set_script_activity(SKIPPING)

    def end_steps(self) -> None:
        """Reports that the script does other work from now on, such as a test after an epoch. All ranks repeat it."""
        self._set_script_activity(BETWEEN_STEPS)

    def _set_script_activity(self, script_activity: int) -> None:
        """Reports what the script does. During an exchange, the report waits until the exchange has ended."""
        if script_activity == self._script_activity:
            return
        self._script_activity = script_activity
        if self._group and not self._is_exchanging:
            self._group.set_activity(script_activity)

    def record_progress(self, done: int, total: float) -> None:
        """Records that the training has reached ``done`` of ``total`` (0 if unknown). ``count_step`` reports it."""
        self._done = done
        self._total = round(total)

    def report_position(self, epoch: int, step: int) -> None:
        """Reports what ``nexus job show`` prints without a length. ``epoch`` counts from 1, and is 0 if unknown."""
        if self._group:
            self._group.note_position(epoch, step)

    def report_model_progress(self, progress: int, version: int) -> None:
        """Reports ``run.progress``, and how much of it the base surely includes. ``version`` grows when a merge ends.

        A merge may take a whole sync interval. So its result surely includes only the steps that were made before the
        previous merge ended.
        """
        has_exchange_ended = self._model_version is not None and self._model_version != version
        if has_exchange_ended:
            self._progress_in_base = self._progress_at_last_exchange
            self._progress_at_last_exchange = self._progress
        self._progress = progress
        self._model_version = version
        if self._group:
            self._group.note_progress(progress, min(self._progress_in_base, progress))

    def report_merged(self, share: float, needed_rate: int) -> None:
        """Reports the share of this rank's recent steps that reaches the common model. It holds until the next report.

        With an uplink of ``needed_rate`` bytes a second, all steps would count. It is 0 if they do.
        """
        if self._group:
            self._group.note_merged(share, needed_rate)

    def flush_reports(self) -> None:
        """Waits briefly until the worker has all reports of this rank. Call it before a signal ends the process."""
        if self._group:
            self._group.deliver_reports()

    def report_end(self) -> None:
        """Reports the training as complete. The last step of this rank may not have been the last step of the group."""
        if self._group:
            self._group.count_steps(0, self._total, self._total)

    def count_step(self) -> None:
        """Reports one step for each process of this rank, together with the last recorded progress."""
        if self._group:
            steps, self._unreported_steps = divmod(self._unreported_steps + self._processes * self._step_size, 1)
            self._group.count_steps(int(steps), self._done, self._total)


#: The reporter of this process.
activity = Activity()
