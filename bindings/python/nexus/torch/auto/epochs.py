"""Watches a script's loop over a loader, and knows its position in the data.

A rank that restarts runs the script from its beginning. While it catches up, each epoch that was finished before gives
a single batch, and the script skips through the open one. A restore then undoes what the script did on its way.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import count, islice, takewhile
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.auto import frames
from nexus.torch.auto.clock import Clock, ShortBatch, ShortStreamBatch
from nexus.torch.auto.rewind import VoidTests
from nexus.torch.auto.script import ScriptState
from nexus.torch.auto.seeds import EpochSeeds, capture_generators
from nexus.torch.auto.skipping import Turn
from nexus.torch.auto.steps import STEPS_OUTSIDE_MAX, STEPS_OUTSIDE_MESSAGE, AccelerateEpoch, replace_iteration
from nexus.torch.auto.variables import Values, find_present_epoch_variables
from nexus.torch.core.data import EpochIterator, EpochListener, Position, Rota, Share, Stream, loaders

#: So many steps may happen with a single batch.
STEPS_OF_BATCH_MAX = 1000

#: The original ``__iter__`` of a loader's class.
Iterate = Callable[[Any], Iterator[Any]]


class ScriptEpochs(EpochIterator):
    """The replacement for a loader's iteration. It tells a listener what happens between the batches.

    Attributes:
        rota: Which batches this rank computes. With one turn, it computes all that the loader gives.
        totals: The steps and the batches that the script had made at ``target``.
        on_self_resume: Is called if the script resumes from its own checkpoint, in an epoch after the target. With
            None, the listener detects that case.
        is_interrupted: An exception, such as that of ``sys.exit``, has ended the last ``for`` over the loader.
        before_new_block: Is called before the rota begins anew within an epoch.
    """

    def __init__(
        self,
        loader: Any,
        share: Share | None,
        listener: EpochListener,
        target: Position | None,
        script: ScriptState,
        stream: Stream | None = None,
        clock: Clock | None = None,
    ):
        """Replaces the loader's ``__iter__``. The listener of a given clock must call ``count_step``."""
        # This object keeps no reference to the loader, so the loader ends its workers as soon as the script drops it.
        super().__init__(share, stream)
        self.listener = listener
        self.target = target
        self._script = script
        self.clock = clock or Clock(script.train_state, self)
        self.rota = Rota(block=1)
        self.totals: Sequence[int] = ()
        self.on_self_resume: Callable[[], None] | None = None
        self.before_new_block: Callable[[], None] = lambda: None
        self.is_interrupted = False
        self._seeds: EpochSeeds | None = None
        self._void_tests = VoidTests(script.variables, self.clock.skipper)
        self._training_sites: set[object] = set()
        self._loop_has_batch = False
        self._is_batch_open = False  # The script has got it, and has not asked for the next one.
        self._before_skip: Callable[[], None] | None = None  # Set if the script replays no epochs.
        self._iterate: Iterate = type(loader).__iter__
        replace_iteration(loader, self._begin_epoch)
        self.clock.watch_steps()
        if target:
            self.clock.skipper.install()

    def take_turns(self, rota: Rota, rank: int, loader: Any) -> None:
        """Lets the script get the batches of all ranks, and skip those of the others."""
        if self.share:
            self.clock.short_batch = ShortBatch(loader, partial(self._load_batch, loader, len(self.share) - 1))
        else:
            self.clock.short_batch = ShortStreamBatch(loader)
        self.rota = rota
        self._seeds = EpochSeeds(rank)
        self.clock.skipper.install()

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        return True

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        self.count_step(is_last)

    def count_step(self, is_last: bool = True) -> None:
        """Counts a step of an optimizer.

        Raises:
            Invalid: If there are so many steps without a new batch that the loop evidently does not use the loader.
        """
        self.steps += 1
        self.position.trains = True
        steps_max = STEPS_OF_BATCH_MAX if self._loop_has_batch else STEPS_OUTSIDE_MAX
        if self.steps > max(len(self._script.train_state.optimizers), 1) * steps_max:
            raise Invalid(STEPS_OUTSIDE_MESSAGE)
        if is_last:
            self._void_tests.after_step()

    @property
    def is_in_last_batch(self) -> bool:
        """Whether the loop has the last batch of an epoch that trains."""
        if not (self._loop_has_batch and self.position.trains):
            return False
        return self.share is not None and self.position.batches_given == len(self.share)

    @property
    def reached(self) -> int:
        """The batches of this epoch that the script has trained or skipped."""
        is_unused = self._is_batch_open and not self.clock.has_trained_batch
        return (self.position.batches_given - is_unused) * self.position.trains

    @property
    def batches_until_end(self) -> int:
        """The batches that the learner counts until an epoch ends, or 0 if the length of an epoch is unknown."""
        batches = self.rota.count(len(self.share)) if self.share else 0
        return batches - self.rota.counted if batches > self.rota.counted else batches

    def skip_to_target(self, before: Callable[[], None]) -> None:
        """Lets a loop that knows its own position begin at the saved epoch, and calls ``before`` there."""
        self._before_skip = before

    def _begin_epoch(self, loader: Any) -> Iterator[Any]:
        """Implements ``iter(loader)``: begins the next epoch, and returns the iterator over its batches."""
        self.listener.merge()  # The previous epoch may have left unmerged steps, if its end was not seen.
        self.listener.begin_epoch()
        number = self.position.epoch + 1
        target = self.target if self.listener.is_catching_up else None
        if not target and not self.position.batches_given and not self.position.trains:
            self._script.record_empty_epoch(self.position.epoch)
        self._script.begin_epoch(number, self.position.trains, is_catching_up=bool(target))
        self.clock.begin_iteration()
        if self._seeds:
            self._seeds.find_seed()

        if self._before_skip and target:
            self._before_skip()
            if not self._is_at_epoch_end(target, loader):
                return self._open_epoch(loader, target)
            self._restore()
            return self._begin_epoch(loader)
        if self.on_self_resume and target:
            # The script may have loaded a checkpoint of its own, and skip epochs.
            number = self._script.find_first_epoch(number, target.epoch)
            self.position.epoch = number - 1
            if number > target.epoch:
                self.on_self_resume()
                self._script.files.release()
                target = None

        self.begin(trains=False)
        if not target:
            self.rota.restart(0)
        elif number < target.epoch and self._script.is_empty_epoch(number):
            return self._replay_empty_epoch(loader)
        else:
            if hasattr(loader, "iteration"):  # Accelerate counts only the epochs that reach their end.
                loader.set_epoch(number)
            if number < target.epoch or self._is_at_epoch_end(target, loader):
                self.position.trains = self._script.has_trained(number)
                if self.position.trains:
                    self._training_sites.add((frames.find_loop_site(), torch.is_grad_enabled()))
                return self._replay_finished_epoch(loader, target)
        return self._open_epoch(loader, target)

    def _is_at_epoch_end(self, position: Position, loader: Any) -> bool:
        """Returns whether the loop had left the epoch of a position, or had got all batches of that epoch."""
        return position.ended or (bool(self.share) and position.batches_given >= len(loader))

    @property
    def _trained_epochs(self) -> int:
        return self.position.epoch - self.position.untrained_epochs

    # ---- catching up ----

    def _replay_empty_epoch(self, loader: Any) -> Iterator[Any]:
        """Replays an epoch of which the training took no batch. If the script does take a batch, the next epoch begins.

        Keras opens such an empty epoch only after a whole epoch, so a restarted script may not open it. This method is
        a generator, so nothing happens until the script asks for a batch.
        """
        yield from self._begin_epoch(loader)

    def _skip(self, loader: Any, positions: Iterator[int]) -> Generator[Any, None, None]:
        """Lets a script that catches up pass through these positions of an epoch."""
        accelerate = AccelerateEpoch(loader)
        self._void_tests.begin()
        try:
            for position in positions:
                self._script.files.track_writes()
                self.steps = 0
                accelerate.mark(self.share is not None and position + 1 == len(self.share))
                yield self.clock.repeat(ends_epoch=self.share is not None and position + 1 == len(self.share))
                self.clock.end_batch()
        finally:
            self._void_tests.end()
            accelerate.end()

    def _replay_finished_epoch(self, loader: Any, target: Position) -> Iterator[Any]:
        """Yields one batch of an epoch that was finished before the restart, and then loads the state after that epoch.

        The batch is needed because scripts use the variables of their loop after the loop. A loop that counts its
        batches or its steps by itself gets all of them, and skips them.
        """
        position, clock = self.position, self.clock
        if divided_data := self.share or self.stream:
            divided_data.begin(position.epoch)
        counts_itself = not frames.is_in_for() or self._script.has_loop_counter(*self.totals)
        needs_all = counts_itself and bool(self._script.train_state.optimizers)
        length = len(self.share) if self.share else None
        if self.share and self._seeds:
            self.share.choose([0], self.rota)
        try:
            batches = self._iterate(loader)
            for batch in islice(batches, 1):
                self.steps = 0
                self._loop_has_batch = True
                yield clock.give(batch)
                clock.end_batch()
            if needs_all:
                positions = iter(range(1, length)) if length else (number for number, _ in enumerate(batches, 1))
                is_last = position.epoch >= target.epoch
                yield from self._skip(loader, islice(positions, max(target.batches_given - 1, 0) if is_last else None))
            elif position.trains and position.epoch < target.epoch:
                clock.pass_over((length or 1) - 1)
        finally:
            self._loop_has_batch = False
            clock.end_iteration(position.trains, is_exhausted=False)
            if self.listener.is_catching_up and position.epoch >= target.epoch:
                self._restore()
                self._end_epoch()
            elif self.listener.is_catching_up and position.trains:
                self._script.end_replayed_epoch(position.epoch, target.epoch, self.listener.restore_model)
                if self._seeds:
                    self._seeds.leave(self._trained_epochs)

    def _load_batch(self, loader: Any, index: int) -> Any:
        """Returns a batch of the open epoch."""
        assert self.share
        return loaders.load_batch(loader, self.share.take(index), self._iterate)

    def _restore(self) -> None:
        """Gives a restarted script that has reached its saved position its variables, then its model and optimizers."""
        was_catching_up = self.listener.is_catching_up
        if was_catching_up:
            self._script.restore()
        self.listener.restore()
        if was_catching_up:
            optimizers = self._script.train_state.optimizers
            parameters = (
                one for optimizer in optimizers for group in optimizer.param_groups for one in group["params"]
            )
            has_gradients = self.position.pending_batches and any(
                one.grad is not None and one.grad.any() for one in parameters
            )
            self.clock.skipper.adopt_gradients(bool(has_gradients))

    # ---- an epoch that trains ----

    def _end_epoch(self) -> None:
        """Saves the model and the script's variables after an epoch that has trained, for a restarted script to see."""
        if self.position.trains:
            self._script.end_epoch(self.position.epoch)
            if self._seeds:
                self._seeds.leave(self._trained_epochs)

    def _list_own_positions(self) -> Iterator[int]:
        assert self.share
        length = len(self.share)
        return takewhile(lambda position: position < length, map(self.rota.find, count(self.rota.computed)))

    def _open_epoch(self, loader: Any, target: Position | None) -> Iterator[Any]:
        """Opens the loader. A line that has not trained yet gets all batches until it does: it may only test."""
        site = frames.find_loop_site(), torch.is_grad_enabled()
        first = target.batches_given if target else 0
        if first:
            self._training_sites.add(site)
        is_preview = self._seeds is not None and not (self.rota.block and site in self._training_sites)
        if self._seeds:
            self._seeds.enter(self._trained_epochs)
            if self.share:
                self.share.choose(
                    range(first, len(self.share)) if is_preview else self._list_own_positions(), self.rota
                )
        batches, last_skipped = self.open(partial(self._iterate, loader), target)
        if last_skipped:
            self.clock.keep(last_skipped[0])
        elif first and self.share and not self.clock.has_batch:
            self.clock.keep(self._load_batch(loader, 0))
        return self._yield_batches(loader, self._take_turns(loader, batches, site, is_preview))

    def _adopt_block(self) -> None:
        """Lets a turn have the batches of a step. The first step may be shorter, as with ``if index % 4 == 0``."""
        rota, clock, position = self.rota, self.clock, self.position.batches_given
        most = loaders.divide_rounding_up(len(self.share), rota.turns) if self.share else sys.maxsize
        block = min(clock.block, most)
        if not self.steps:
            return
        is_within_epoch = position > clock.block and not self.is_in_last_batch
        has_grown = is_within_epoch and rota.note_step(block)
        if block == rota.block or (rota.block and not has_grown and (rota.block > 1 or clock.updates != 2)):
            return
        if rota.block or position != block:
            self.before_new_block()
        rota.set_block(block, position)

    def _take_turns(
        self, loader: Any, batches: Iterator[Any], site: object, is_preview: bool
    ) -> Generator[Any, None, None]:
        """Yields the batches of the script's loop: this rank's own ones, and between them those to skip."""
        clock, rota = self.clock, self.rota
        if not self._seeds:
            for batch in batches:
                rota.advance()
                yield clock.give(batch, Turn.FREE)
            return
        length = len(self.share) if self.share else None
        accelerate = AccelerateEpoch(loader if self.share else None)
        has_trained = not is_preview
        try:
            while (position := self.position.batches_given) != length:
                is_own = rota.is_due(position, length, bool(self.position.pending_batches) and not is_preview)
                if is_own or is_preview or not self.share:
                    loaded = list(islice(batches, 1))
                    if not loaded:
                        break
                accelerate.mark(position + 1 == length)
                short = clock.short_batch
                is_last = short.see(loaded[0]) if isinstance(short, ShortStreamBatch) else position + 1 == length
                block = rota.block
                if is_own:
                    rota.advance()
                    yield clock.give(loaded.pop())
                elif not has_trained:
                    yield clock.give(loaded.pop(), Turn.DRY)
                else:
                    yield clock.repeat(ends_epoch=is_last)
                has_trained |= clock.has_trained_batch
                if rota.block != block or (is_preview and has_trained and rota.block):
                    self._training_sites.add(site)
                    is_preview = False
                    if self.share:
                        batches = self._reopen(loader)
            if self.share:
                next(batches, None)  # The loader ends its workers, and Accelerate counts the epoch.
            rota.block = rota.block or int(self.position.trains)
        finally:
            accelerate.end()

    def _reopen(self, loader: Any) -> Iterator[Any]:
        assert self.share
        if hasattr(loader, "end_of_dataloader"):  # Accelerate would take the dropped iterator for an open one.
            loader.end()
        restore_generators = capture_generators()
        self.share.choose(self._list_own_positions(), self.rota)
        batches = self._iterate(loader)
        restore_generators()
        return batches

    def _must_skip_to(self, position: Position) -> bool:
        """Returns whether a restarted script passes through the batches before its position, or begins there."""
        if not self.listener.is_catching_up or self._before_skip:
            return False
        return self._seeds is not None or self._script.is_loop_behind(position.batches_given)

    def _yield_batches(self, loader: Any, batches: Generator[Any, None, None]) -> Iterator[Any]:
        """Yields the batches of an epoch, tells the listener about each trained batch, and merges at the end.

        A restarted rank gets its saved state before the first new batch. The functions of ``frames`` count stack
        frames, so their calls must stay in this generator.
        """
        position, clock = self.position, self.clock
        self._loop_has_batch = True
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.
        is_exhausted = self.is_interrupted = False
        is_in_for = frames.is_in_plain_for()
        try:
            if self._must_skip_to(position):
                yield from self._skip(loader, iter(range(position.batches_given)))
            self._restore()

            position = self.position
            with closing(batches):
                for batch in batches:
                    self.begin_batch(position)
                    self._is_batch_open = True
                    yield batch
                    self._is_batch_open = False
                    clock.end_batch()
                    # Otherwise the script tests the model. Only a rank that takes turns sees its backward passes.
                    if position.trains or (clock.has_trained_batch if self._seeds else torch.is_grad_enabled()):
                        self.end_batch(position)
                        self._script.early_batch.step()
                        if self._seeds:
                            self._adopt_block()
                        self.listener.after_batch()
            is_exhausted = True
        except GeneratorExit:
            # The loop has dropped its iterator. That ends the epoch, unless the cause may be an exception.
            if is_finalizing():
                raise
            self.is_interrupted = is_in_for and not frames.left_on_purpose()
            has_trained_all = self.share is not None and position.batches_given == len(self.share) and self.steps > 0
            is_live_epoch = position is self.position and not self.listener.is_catching_up
            if is_live_epoch and (has_trained_all or frames.left_by_break()):
                position.ended = True
                clock.end_iteration(position.trains, is_exhausted=False)
                self.listener.leave_epoch()
                self._end_epoch()
            raise
        finally:
            position.ended = True
            if position is self.position and not is_finalizing():  # Otherwise the script has begun another epoch.
                self._loop_has_batch = False
                self.steps = 0
                clock.end_iteration(position.trains, is_exhausted)
                if self._seeds and not position.trains:
                    self._seeds.leave_untrained()
        self.listener.merge()
        self._end_epoch()
        if self.share and not position.trains and not self._seeds:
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
        share: Share | None,
        stream: Stream | None,
        listener: EpochListener,
        target: Position | None,
        totals: list[int],
    ) -> EpochIterator:
        """Hooks into the loader and the optimizers, so that the listener is told about each batch and epoch."""
        epochs = ScriptEpochs(loader, share, listener, target, self, stream)
        epochs.totals = totals
        return epochs
