"""Watches a script's loop over a loader, and knows its position in the data.

A rank that restarts runs the script from its beginning. While it catches up, each epoch that was finished before gives
a single batch, so that the script soon reaches the right epoch. A restore then undoes what the script did on its way.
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
from nexus.torch.auto.last_batch import EvaluationDetector
from nexus.torch.auto.script import ScriptState
from nexus.torch.auto.steps import STEPS_OUTSIDE_MAX, STEPS_OUTSIDE_MESSAGE, call_after_step, replace_iteration
from nexus.torch.auto.variables import Values, find_present_epoch_variables
from nexus.torch.core.data import EpochIterator, EpochListener, Position, Share, Stream

#: So many steps may happen with a single batch.
STEPS_OF_BATCH_MAX = 1000

#: The original ``__iter__`` of a loader, bound to that loader.
MakeIterator = Callable[[], Iterator[Any]]


class ScriptEpochs(EpochIterator):
    """The replacement for a loader's iteration. It tells a listener what happens between the batches."""

    def __init__(
        self,
        loader: Any,
        share: Share | None,
        listener: EpochListener,
        target: Position | None,
        script: ScriptState,
        stream: Stream | None = None,
        on_self_resume: Callable[[], None] | None = None,
        test_detector: EvaluationDetector | None = None,
    ):
        """Replaces the loader's ``__iter__``, to follow the script's epochs and to skip finished ones after a restart.

        Args:
            on_self_resume: Is called if the script resumes from its own checkpoint, in an epoch after the target. With
                None, the listener detects that case.
        """
        # This object keeps no reference to the loader, so the loader ends its workers as soon as the script drops it.
        super().__init__(share, stream)
        self.listener = listener
        self.target = target
        self._script = script
        self._on_self_resume = on_self_resume
        self._loop_has_batch = False
        self._before_skip: Callable[[], None] | None = None  # Set if the script replays no epochs.
        self._test_detector = test_detector
        self._most_steps_per_batch = 0
        original_iter = type(loader).__iter__
        replace_iteration(loader, lambda watched: self._begin_epoch(watched, partial(original_iter, watched)))

    def count_step(self, optimizers: int = 1) -> None:
        """Counts a step of an optimizer. Near the end of an epoch, also begins to watch for a test of the model.

        Raises:
            Invalid: If there are so many steps without a new batch that the loop evidently does not use the loader.
        """
        self.steps += 1
        self.position.trains = True
        steps_max = STEPS_OF_BATCH_MAX if self._loop_has_batch else STEPS_OUTSIDE_MAX
        if self.steps > optimizers * steps_max:
            raise Invalid(STEPS_OUTSIDE_MESSAGE)
        if self._test_detector and self.share and self._loop_has_batch:
            self._most_steps_per_batch = max(self._most_steps_per_batch, self.steps, optimizers)
            batches_left = len(self.share) - self.position.batches_given
            is_catching_up = self.listener.is_catching_up
            is_last_step_of_batch = self.steps == self._most_steps_per_batch
            if is_last_step_of_batch and (batches_left <= self.position.batches_per_step or is_catching_up):
                self._test_detector.watch(is_last=batches_left == 0 and not is_catching_up)

    @property
    def is_in_last_batch(self) -> bool:
        """Whether the loop has the last batch of an epoch that trains."""
        if not (self._loop_has_batch and self.position.trains):
            return False
        return self.share is not None and self.position.batches_given == len(self.share)

    def skip_to_target(self, before: Callable[[], None]) -> None:
        """Lets a loop that knows its own position begin at the saved epoch, and calls ``before`` there."""
        self._before_skip = before

    def _stop_test_detector(self) -> None:
        """Stops watching the forward passes for a test of the model, because the batch has ended."""
        if self._test_detector:
            self._test_detector.stop()

    def _begin_epoch(self, loader: Any, make_iterator: MakeIterator) -> Iterator[Any]:
        """Implements ``iter(loader)``: begins the next epoch, and returns the iterator over its batches.

        While a restarted script catches up, a finished epoch gives one batch, and the epoch of the saved position
        gives its remaining batches.
        """
        self._stop_test_detector()
        self.listener.merge()  # The previous epoch may have left unmerged steps, if its end was not seen.
        self.listener.begin_epoch()
        number = self.position.epoch + 1
        target = self.target if self.listener.is_catching_up else None
        if not target and not self.position.batches_given and not self.position.trains:
            self._script.record_empty_epoch(self.position.epoch)
        self._script.begin_epoch(number, self.position.trains, is_catching_up=bool(target))

        if self._before_skip and target:
            self._before_skip()
            return self._continue_at_target(loader, make_iterator, target)
        if self._on_self_resume and target:
            # The script may have loaded a checkpoint of its own, and skip epochs.
            number = self._script.find_first_epoch(number, target.epoch)
            self.position.epoch = number - 1
            if number > target.epoch:
                self._on_self_resume()
                self._script.files.release()
                target = None

        self.begin(trains=False)
        if target:
            if number < target.epoch and self._script.is_empty_epoch(number):
                return self._replay_empty_epoch(loader, make_iterator)
            if hasattr(loader, "iteration"):  # Accelerate counts only the epochs that reach their end.
                loader.set_epoch(number)
            if number < target.epoch or self._is_at_epoch_end(target, loader):
                self.position.trains = self._script.has_trained(number)
                return self._replay_finished_epoch(make_iterator, target.epoch)
        return self._yield_batches(*self.open(make_iterator, target))

    def _is_at_epoch_end(self, position: Position, loader: Any) -> bool:
        """Returns whether the loop had left the epoch of a position, or had got all batches of that epoch."""
        return position.ended or (bool(self.share) and position.batches_given >= len(loader))

    def _continue_at_target(self, loader: Any, make_iterator: MakeIterator, target: Position) -> Iterator[Any]:
        """Returns the batches after ``target``, the position saved before a restart: its epoch's rest, or the next."""
        if self._is_at_epoch_end(target, loader):
            self._restore()
            return self._begin_epoch(loader, make_iterator)
        return self._yield_batches(*self.open(make_iterator, target))

    def _replay_empty_epoch(self, loader: Any, make_iterator: MakeIterator) -> Iterator[Any]:
        """Replays an epoch of which the training took no batch. If the script does take a batch, the next epoch begins.

        Keras opens such an empty epoch only after a whole epoch, so a restarted script may not open it. This method is
        a generator, so nothing happens until the script asks for a batch.
        """
        yield from self._begin_epoch(loader, make_iterator)

    def _replay_finished_epoch(self, make_iterator: MakeIterator, target_epoch: int) -> Iterator[Any]:
        """Yields one batch of an epoch that was finished before the restart, and then loads the state after that epoch.

        The batch is needed because scripts use the variables of their loop after the loop.
        """
        if divided_data := self.share or self.stream:
            divided_data.begin(self.position.epoch)
        position = self.position
        try:
            for batch in islice(make_iterator(), 1):
                self.steps = 0
                self._loop_has_batch = True
                yield batch
        finally:
            self._loop_has_batch = False
            self._stop_test_detector()
            if self.listener.is_catching_up and position.epoch >= target_epoch:
                self._restore()
                self._end_epoch()
            elif self.listener.is_catching_up and position.trains:
                self._script.end_replayed_epoch(position.epoch, target_epoch, self.listener.restore_model)

    def _restore(self) -> None:
        """Gives a restarted script that has reached its saved position its variables, then its model and optimizers."""
        if self.listener.is_catching_up:
            self._script.restore()
        self.listener.restore()

    def _end_epoch(self) -> None:
        """Saves the model and the script's variables after an epoch that has trained, for a restarted script to see."""
        if self.position.trains:
            self._script.end_epoch(self.position.epoch)

    def _align_accumulation(self, batch: Any, target: Position) -> Generator[Any, None, int]:
        """Yields the same batch until the loop is as far from its next step as it was before the restart.

        This is needed because a loop that accumulates gradients may count its batches from 0 again.

        Returns:
            How often the batch was yielded.
        """
        batches_since_step = -math.inf  # Not known until a step is seen.
        repeats = 0
        while batches_since_step != target.pending_batches:
            if repeats >= min(target.batches_given, 2 * target.batches_per_step + target.pending_batches):
                break
            self.steps = 0
            repeats += 1
            yield batch
            self._stop_test_detector()
            batches_since_step = 0 if self.steps else batches_since_step + 1
        return repeats

    def _yield_batches(self, batches: Iterator[Any], last_skipped: list[Any]) -> Iterator[Any]:
        """Yields the batches of an epoch, tells the listener about each trained batch, and merges at the end.

        A restarted rank gets its saved state before the first new batch. The functions of ``frames`` count stack
        frames, so their calls must stay in this generator.
        """
        position = self.position
        self._loop_has_batch = True
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.
        try:
            # A restarted loop has not seen the batches before the saved position, but its own counts may need them.
            unseen = position.batches_given if self.listener.is_catching_up and not self._before_skip else 0
            accumulates_gradients = position.batches_per_step > 1 or position.pending_batches
            if unseen and accumulates_gradients:
                peeked = [] if last_skipped else list(islice(batches, 1))
                unseen -= yield from self._align_accumulation((last_skipped or peeked)[0], position)
                batches = chain(peeked, batches)
            if unseen:
                frames.advance_enumerate(unseen)
            self._restore()

            position = self.position
            for batch in batches:
                self.begin_batch(position)
                yield batch
                self._stop_test_detector()
                self._script.check_step_variables()  # Before a snapshot can get a wrong count.
                if position.trains or torch.is_grad_enabled():  # Otherwise the script tests the model.
                    self.end_batch(position)
                    self._script.early_batch.step()
                    self.listener.after_batch()
        except GeneratorExit:
            # The loop has dropped its iterator. That ends the epoch, unless the cause may be an exception.
            if is_finalizing():
                raise
            has_trained_all = self.share is not None and position.batches_given == len(self.share) and self.steps > 0
            is_live_epoch = position is self.position and not self.listener.is_catching_up
            if is_live_epoch and (has_trained_all or frames.left_by_break()):
                position.ended = True
                self.listener.leave_epoch()
                self._end_epoch()
            raise
        finally:
            position.ended = True
            if position is self.position:  # Otherwise the script has already begun another epoch.
                self._loop_has_batch = False
                self.steps = 0
                self._stop_test_detector()
        self.listener.merge()
        self._end_epoch()
        if self.share and not position.trains:
            self._script.warn_of_test()


class SynchronousScript(ScriptState):
    """The state of a script that uses ``DistributedDataParallel``. It implements ``ddp.script.ScriptObserver``."""

    def read_variables(self) -> Values:
        """Returns the script's variables that hold a number or a module."""
        return self.variables.read()

    def refuse_early_end(self) -> None:
        self.rewind.refuse_early_end()

    def find_epoch_variables(self) -> dict[str, int]:
        """Returns the script's variables that may count epochs. They show whether the script resumes by itself."""
        return find_present_epoch_variables(self.variables.read())

    def follow(
        self,
        loader: Any,
        optimizers: list[Any],
        share: Share | None,
        stream: Stream | None,
        listener: EpochListener,
        target: Position | None,
    ) -> EpochIterator:
        """Hooks into the loader and the optimizers, so that the listener is told about each batch and epoch."""
        epochs = ScriptEpochs(loader, share, listener, target, self, stream)
        for optimizer in optimizers:
            call_after_step(optimizer, lambda: epochs.count_step(len(optimizers)))
        return epochs
