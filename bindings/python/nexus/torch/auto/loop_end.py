"""Merges the models at the end of a loop that has no epochs.

That is a loop without a loader, or one that keeps its iterator. Its end shows in one of two ways:

- It makes a step in the last iteration of its ``range``.
- The script tests, saves or loads a model in that iteration, or behind the loop. The ranks merge at their exit anyway,
  so it does no harm if only some of them do that behind the loop.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from nexus.torch.auto import frames
from nexus.torch.auto.running_loops import find_outermost_loop, read_loops
from nexus.torch.core.rank import replica


class LoopEnd:
    """Detects the end of the loop. It does nothing until ``watch`` is called."""

    def __init__(self) -> None:
        self._merge: Callable[[], None] | None = None
        self._is_elastic = False
        # The loops around the last step, up to the first one that was not in its last iteration.
        self._place: list[tuple[object, int | None]] = []
        self._moves = 0  # The last steps in a row that had a new place.
        self._is_due = False  # No merge has followed the last step.
        self._is_over = False  # That step was the last one.

    def watch(self, merge: Callable[[], None], is_elastic: bool) -> None:
        self._merge = merge
        self._is_elastic = is_elastic

    @property
    def may_step(self) -> bool:
        """Whether the loop of the last step still runs, and may make another step."""
        return bool(self._place) and not self._is_over and find_outermost_loop() is self._place[0][0]

    @property
    def _has_one_step_each(self) -> bool:
        """Whether each iteration has made one step. If not, a library runs the innermost loop."""
        return self._moves > 1

    def _end(self) -> None:
        assert self._merge
        self._is_due = False
        self._merge()

    def after_step(self) -> None:
        if not self._merge:
            return
        place: list[tuple[object, int | None]] = []
        is_last = False
        for loop in read_loops():
            place.append((loop.statement, loop.number))
            if not (is_last := loop.is_last):
                break
        self._moves = self._moves + 1 if place != self._place else 0
        self._place, self._is_due, self._is_over = place, bool(place), is_last and self._has_one_step_each
        if self._is_over and not replica.has_to_stop():
            self._end()

    def forget_steps(self) -> None:
        self._is_due = False

    def _is_in_last_iteration(self) -> bool:
        """Returns whether each loop around the last step has ended, or is in its last iteration."""
        running = read_loops()
        for statement, _ in self._place:
            loop = next(running, None)
            if not loop or loop.statement is not statement:
                return True
            if not loop.is_last:
                return False
        return self._has_one_step_each

    def before_look(self) -> None:
        """Merges before a test, save or load at the end. With several processes, one may be alone there."""
        if not self._is_due or replica.size > 1 or sys.exc_info()[0] or replica.has_to_stop():
            return
        # A step may still follow in the last iteration. So in a fixed job, all ranks must reach this call.
        if not self.may_step or (self._is_in_last_iteration() and (self._is_elastic or not frames.reads_rank())):
            self._end()
