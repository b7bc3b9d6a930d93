"""Merges the models at the end of a loop that has no epochs.

That is a loop without a loader, or one that keeps its iterator. Its end shows in one of two ways:

- It makes a step in the last iteration of its ``range``, or the last before a counter reaches its limit.
- The script tests, saves or loads a model in that iteration, or behind the loop. The ranks merge at their exit anyway,
  so it does no harm if only some of them do that behind the loop.

A process that may be alone at its test cannot merge there. If the test may come before the step, all merge one
iteration earlier.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable

from nexus.torch.auto import frames
from nexus.torch.auto.lines_ahead import Limit, may_look_before_step, read_limit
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
        self._limit: Limit | None = None  # At the last step.
        self._counts_steps = False  # Its counter has moved since the step before.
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
        self._place, self._is_due = place, bool(place)
        former, self._limit = self._limit, read_limit()
        self._counts_steps = bool(former and self._limit and former.counted != self._limit.counted)
        is_at_limit = self._counts_steps and self._limit is not None and self._limit.is_reached
        self._is_over = is_at_limit or (is_last and self._has_one_step_each)
        if (self._is_over or self._must_merge_ahead()) and not replica.has_to_stop():
            self._end()

    def _must_merge_ahead(self) -> bool:
        if (self._is_elastic and replica.size == 1) or not may_look_before_step():
            return False
        *outer, inner = read_loops()
        if self._has_one_step_each and inner.number is not None and all(loop.is_last for loop in outer):
            is_next_last = inner._replace(number=inner.number + inner.items.step).is_last
        else:
            limit = read_limit(iterations=1) if self._counts_steps and isinstance(inner.statement, ast.While) else None
            is_next_last = limit is not None and limit.is_reached
        return is_next_last and (replica.size > 1 or frames.reads_rank())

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

    def _is_at_limit(self) -> bool:
        """A ``for`` statement has drawn its batch, so a merge before its step would end the epoch without it."""
        limit = read_limit(self._limit.statement) if self._limit and self._counts_steps else None
        if not (self._limit and limit and limit.is_reached):
            return False
        return limit.line >= self._limit.line or isinstance(limit.statement, ast.While)

    def before_look(self) -> None:
        """Merges before a test, save or load at the end. With several processes, one may be alone there."""
        if not self._is_due or replica.size > 1 or sys.exc_info()[0] or replica.has_to_stop():
            return
        # A step may still follow in the last iteration. So in a fixed job, all ranks must reach this call.
        is_last = self.may_step and (self._is_in_last_iteration() or self._is_at_limit())
        if not self.may_step or (is_last and (self._is_elastic or not frames.reads_rank())):
            self._end()
