"""Tells libnexus what the training thread does: steps, work for Nexus, or other things. From that, ``nexus job show``
says whether further machines help."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

from nexus.group import BETWEEN_STEPS, IN_EXCHANGE, IN_STEPS, Group

Function = TypeVar("Function", bound=Callable[..., Any])


class Activity:
    """It does nothing before ``start``: outside a job, and in the followers of a replica."""

    def __init__(self) -> None:
        self._group: Group | None = None
        self._processes = 1
        self._is_exchanging = False
        self._of_script = IN_STEPS  # what the thread does outside an exchange
        self._done = self._total = 0
        self._version: int | None = None
        self._progress = 0
        self._begun = self._common = 0  # the progress before the last exchange ended, and before the one before it

    def start(self, group: Group, processes: int) -> None:
        """processes: those of this rank. Each one trains a batch of its own, so the step of each counts."""
        self._group, self._processes = group, processes
        group.count_steps(0)

    @property
    def is_exchanging(self) -> bool:
        return self._is_exchanging

    def exchanging(self, function: Function) -> Function:
        """Decorates a function that works or waits for an exchange. Such functions may call each other."""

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
                group.set_activity(self._of_script)

        return cast(Function, call)

    def begin_steps(self) -> None:
        """The script loads batches and trains from now on."""
        self._set(IN_STEPS)

    def end_steps(self) -> None:
        """The script does other things from now on, such as a test after an epoch. All ranks repeat those."""
        self._set(BETWEEN_STEPS)

    def _set(self, of_script: int) -> None:
        self._of_script = of_script
        if self._group and not self._is_exchanging:
            self._group.set_activity(of_script)

    def note_progress(self, done: int, total: float) -> None:
        """Says how far the training is with the next ``count_step``. total: in the same unit; 0: not known."""
        self._done, self._total = done, round(total)

    def note_model(self, progress: int, version: int) -> None:
        """progress: as ``run.progress``. version: grows when an exchange ends. An exchange may take a whole cycle, so
        its model is only sure to have the steps before the former one ended."""
        if self._version not in (None, version):
            self._common, self._begun = self._begun, self._progress
        self._progress, self._version = progress, version
        if self._group:
            self._group.note_progress(progress, min(self._common, progress))

    def deliver(self) -> None:
        """The process is about to end by a signal."""
        if self._group:
            self._group.deliver_reports()

    def note_end(self) -> None:
        """The group has ended its training. The last step of this rank may not have been the group's last one."""
        if self._group:
            self._group.count_steps(0, self._total, self._total)

    def count_step(self) -> None:
        if self._group:
            self._group.count_steps(self._processes, self._done, self._total)


#: That of this process.
activity = Activity()
