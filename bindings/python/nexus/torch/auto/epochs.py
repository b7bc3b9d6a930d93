"""Watches a loop over a loader, and knows its position in the data.

A rank that restarts runs the script from its beginning. There each pass that was finished before gives a single
batch, so that the script soon reaches the right pass, and ``restore`` then undoes what it did on its way.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Generator, Iterator
from functools import partial
from itertools import chain, islice
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.auto import frames
from nexus.torch.auto.last_batch import LastBatch
from nexus.torch.auto.script import ScriptState
from nexus.torch.auto.steps import STEPS_OUTSIDE, STEPS_OUTSIDE_MAX, call_after_step, replace_iteration
from nexus.torch.auto.variables import Values, find_present_epochs
from nexus.torch.core.data import EpochIterator, EpochListener, Position, Share, Stream

#: So many steps may happen with a single batch.
STEPS_OF_BATCH_MAX = 1000


class ScriptEpochs(EpochIterator):
    """Takes over the iteration of a loader, and tells its owner what happens between the batches.

    target: the position to which a restarted rank returns.
    on_resumed: is called if the script resumes by itself, in a pass after the target. None: the owner looks for that.
    last_batch: is told about the steps near the end of a pass.
    """

    def __init__(
        self,
        loader: Any,
        share: Share | None,
        owner: EpochListener,
        target: Position | None,
        script: ScriptState,
        stream: Stream | None = None,
        on_resumed: Callable[[], None] | None = None,
        last_batch: LastBatch | None = None,
    ):
        # Without a reference to the loader, it ends its workers as soon as the script drops it.
        super().__init__(share, stream)
        self.owner, self.target, self._script, self._on_resumed = owner, target, script, on_resumed
        self._open = False  # the loop has a batch
        self._before_skip: Callable[[], None] | None = None
        self._last_batch, self._most_steps = last_batch, 0  # with one batch
        iterate = type(loader).__iter__
        replace_iteration(loader, lambda watched: self._begin(watched, partial(iterate, watched)))

    def count_step(self, optimizers: int = 1) -> None:
        """An optimizer has made a step. Raises :class:`Invalid` if the loop does not use the loader."""
        self.steps += 1
        self.position.trains = True
        if self.steps > optimizers * (STEPS_OF_BATCH_MAX if self._open else STEPS_OUTSIDE_MAX):
            raise Invalid(STEPS_OUTSIDE)
        if self._last_batch and self.share and self._open:
            self._most_steps = max(self._most_steps, self.steps, optimizers)
            left, is_returning = len(self.share) - self.position.given, self.owner.returning
            if self.steps == self._most_steps and (left <= self.position.period or is_returning):
                self._last_batch.watch(is_last=not left and not is_returning)

    @property
    def is_in_last_batch(self) -> bool:
        """Whether the loop has the last batch of a pass that trains."""
        return self._open and self.position.trains and self.share is not None and self.position.given == len(self.share)

    def skip_to_target(self, before: Callable[[], None]) -> None:
        """The loop knows its position, so its first pass is that of the target. before: is called at its beginning."""
        self._before_skip = before

    def _leave_batch(self) -> None:
        if self._last_batch:
            self._last_batch.stop()

    def _begin(self, loader: Any, start: Callable[[], Iterator[Any]]) -> Iterator[Any]:
        self._leave_batch()
        self.owner.merge()  # what a pass has left whose end was not seen
        self.owner.begin_pass()
        number, target = self.position.number + 1, self.target if self.owner.returning else None
        if not (target or self.position.given or self.position.trains):
            self._script.note_spare(self.position.number)
        self._script.begin_pass(number, self.position.trains)
        if self._before_skip and target:
            self._before_skip()
            return self._skip(loader, start, target)
        if self._on_resumed and target:
            number = self._script.find_first_pass(number, target.number)
            self.position.number = number - 1
            if number > target.number:
                self._on_resumed()
                self._script.files.release()
                target = None
        self.begin(trains=False)
        if target and number < target.number and self._script.is_spare(number):
            return self._give_next(loader, start)
        if target:
            if hasattr(loader, "iteration"):  # Accelerate counts only passes that reach their end
                loader.set_epoch(number)
            if number < target.number or self._is_complete(target, loader):
                self.position.trains = self._script.has_trained(number)
                return self._give_one(start, target.number)
        return self._give(*self.open(start, target))

    def _is_complete(self, position: Position, loader: Any) -> bool:
        return position.ended or bool(self.share) and position.given >= len(loader)

    def _skip(self, loader: Any, start: Callable[[], Iterator[Any]], target: Position) -> Iterator[Any]:
        if self._is_complete(target, loader):
            self._restore()
            return self._begin(loader, start)
        return self._give(*self.open(start, target))

    def _give_next(self, loader: Any, start: Callable[[], Iterator[Any]]) -> Iterator[Any]:
        """The training took no batch of this pass. Keras opens such a pass only after a whole epoch, so a restarted
        script may not open it. If the script takes a batch, it is in the next pass."""
        yield from self._begin(loader, start)

    def _give_one(self, start: Callable[[], Iterator[Any]], target: int) -> Iterator[Any]:
        """A pass that was finished before gives one batch: scripts use the loop's variables after it."""
        if divider := self.share or self.stream:
            divider.begin(self.position.number)
        position = self.position
        try:
            for batch in islice(start(), 1):
                self.steps, self._open = 0, True
                yield batch
        finally:
            self._open = False
            self._leave_batch()
            if self.owner.returning and position.number >= target:
                self._restore()
                self._end_pass()
            elif self.owner.returning and position.trains:
                self._script.repeat_pass(position.number, target, self.owner.restore_model)

    def _restore(self) -> None:
        if self.owner.returning:
            self._script.restore()
        self.owner.restore()

    def _end_pass(self) -> None:
        if self.position.trains:
            self._script.end_pass(self.position.number)

    def _repeat(self, batch: Any, target: Position) -> Generator[Any, None, int]:
        """A loop that accumulates gradients may count its batches from 0 again. Gives it a batch until it is as far
        from its next step as it was before the restart. Returns how often."""
        pending, given = -math.inf, 0  # until a step is seen
        while pending != target.pending and given < min(target.given, 2 * target.period + target.pending):
            self.steps, given = 0, given + 1
            yield batch
            self._leave_batch()
            pending = 0 if self.steps else pending + 1
        return given

    def _give(self, batches: Iterator[Any], skipped: list[Any]) -> Iterator[Any]:
        position, self._open = self.position, True
        is_finalizing = sys.is_finalizing  # a script may keep its iterator until the modules are gone
        try:
            missing = position.given if self.owner.returning and not self._before_skip else 0
            if missing and (position.period > 1 or position.pending):
                first = [] if skipped else list(islice(batches, 1))
                missing -= yield from self._repeat((skipped or first)[0], position)
                batches = chain(first, batches)
            if missing:
                frames.advance_enumerate(missing)
            self._restore()
            position = self.position
            for batch in batches:
                self.begin_batch(position)
                yield batch
                self._leave_batch()
                self._script.check_counts()  # before a snapshot can get a wrong count
                if position.trains or torch.is_grad_enabled():  # otherwise the script tests the model
                    self.end_batch(position)
                    self._script.changes.step()
                    self.owner.after_batch()
        except GeneratorExit:
            if is_finalizing():
                raise
            complete = self.share is not None and position.given == len(self.share) and self.steps
            if position is self.position and not self.owner.returning and (complete or frames.left_by_break()):
                position.ended = True
                self.owner.leave_pass()
                self._end_pass()
            raise
        finally:
            position.ended = True
            if position is self.position:
                self._open, self.steps = False, 0
                self._leave_batch()
        self.owner.merge()
        self._end_pass()
        if self.share and not position.trains:
            self._script.warn_of_test()


class SynchronousScript(ScriptState):
    """A :class:`nexus.torch.ddp.progress.Script`."""

    def read_variables(self) -> Values:
        return self.variables.read()

    def find_epochs(self) -> dict[str, int]:
        return find_present_epochs(self.variables.read())

    def follow(
        self,
        loader: Any,
        optimizers: list[Any],
        share: Share | None,
        stream: Stream | None,
        owner: EpochListener,
        target: Position | None,
    ) -> EpochIterator:
        passes = ScriptEpochs(loader, share, owner, target, self, stream)
        for optimizer in optimizers:
            call_after_step(optimizer, lambda: passes.count_step(len(optimizers)))
        return passes
