"""Watches a loop over a stream, or without a loader, in an elastic job. It has no leases: see elastic/unleased.py."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Any

import torch

from nexus.torch.auto import frames
from nexus.torch.auto.clock import ShortStreamBatch
from nexus.torch.auto.counts import StepVariableCheck
from nexus.torch.auto.elastic_loops import ScriptLoop
from nexus.torch.auto.recent import SkippedBatches
from nexus.torch.auto.seeds import StepSeeds
from nexus.torch.auto.skipping import Turn
from nexus.torch.auto.steps import STEPS_OUTSIDE_MAX, STEPS_OUTSIDE_MESSAGE, replace_iteration
from nexus.torch.core.data import division, identify_batch
from nexus.torch.core.rank import Refusal, activity, replica
from nexus.torch.core.state import SavedClock, SavedVariables, generators
from nexus.torch.elastic.backlog import Place
from nexus.torch.elastic.driver import ElasticDriver
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.explicit import DiLoCo


class _ClaimingLoop(ScriptLoop):
    """The base of the loops whose ranks claim their batches."""

    has_leases = False

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        super().__init__(run, driver)
        self._batching = driver.describe_stream(loader)
        self._position = 0  # The batches of this epoch so far, or without a loader the steps.
        self._start: tuple[SavedVariables, SavedClock | None] = SavedVariables(), SavedClock()  # Of the epoch.

    def join(self) -> None:
        super().join()
        self._driver.revision.record_settings()
        self._epochs = self._driver.make_shared_epochs(self._batching, self._describe, self._end_replayed_epoch)

    def _describe(self, position: int) -> tuple[SavedVariables, SavedClock | None]:
        """The first claim is made in the middle of a step, so it gets the state from before that step."""
        if not position:
            return self._start
        return self._replay.read_changed(), self.clock.describe(position) if self.has_one_clock else None

    def _find_target_position(self, target: EpochRecord) -> int:
        return target.clock.position if target.clock else target.batches_given

    def _enter_epoch(self, batches: int, is_computed: bool = True) -> bool:
        """Joins the group's epoch in the first step, which has so many batches. Returns whether that step counts."""
        driver, epochs = self._driver, self._epochs
        driver.stop_signal.install()
        seed = driver.order_seed
        is_valid = not epochs.enter() and seed == driver.order_seed and is_computed
        if seed != driver.order_seed:
            epochs.set_first_batch(0)
        if epochs.target and not self._find_target_position(epochs.target):
            epochs.join()
        if driver.is_catching_up:
            self._void_tests.begin(is_at_start=not self.clock.steps)
        if not (is_valid and all(epochs.take(position, batches) for position in range(batches))):
            driver.counter.begin_batch(leases=None, void=True)
            return False
        self._arrive()
        for _ in range(batches):
            driver.counter.begin_batch(leases=None)
        return True

    def _is_past_rank_0(self) -> bool:
        return self._epochs.is_in_epoch

    def _take(self, block: int) -> Place | None:
        """Returns the batch that this rank computes at the present position, if any. A late script may arrive here."""
        epochs = self._epochs
        if epochs.target and self._position >= self._find_target_position(epochs.target):
            epochs.join()
        place = epochs.take(self._position, block)
        if place or self._position + 1 >= (epochs.end or sys.maxsize):
            self._arrive()
        return place


class StreamLoop(_ClaimingLoop):
    """A script's own loop over a loader whose batches cannot be leased. Each rank reads all of them."""

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        super().__init__(loader, run, driver)
        division.require_all_data(loader, driver.rank, driver.world)
        self._has_begun = False
        self._is_iterating: object = False  # Otherwise it identifies the iteration.
        self._is_end_deferred = False
        self._seed = 0  # With which the stream was opened.
        self._skipped = SkippedBatches()
        self.clock.short_batch = self._short_batch = ShortStreamBatch(loader)
        replace_iteration(loader, functools.partial(self._iterate, type(loader).__iter__))

    def skip_epochs(self, count: int) -> int | None:
        skipped = super().skip_epochs(count)
        self._epochs.number += skipped or 0
        return skipped

    def count_epochs(self) -> int:
        return self._epochs.number

    def _prepare_step(self, is_computed: bool) -> bool:
        if self._is_iterating and not self._epochs.is_in_epoch:
            self._has_begun = True
            return self._enter_epoch(self._position)
        self._steps_without_batch += not self._is_iterating
        self._steps_behind_loop |= not self._is_iterating
        if self._steps_without_batch > STEPS_OUTSIDE_MAX * max(len(self._train_state.optimizers), 1):
            raise Refusal(STEPS_OUTSIDE_MESSAGE)
        return is_computed and not self._driver.is_catching_up and (self._epochs.is_in_epoch or not self._has_begun)

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        super().after_step(is_last, is_computed)
        if is_computed and is_last and not self._driver.is_finished and not self._driver.counter.has_batch:
            self._driver.end_batch()
        if is_last and self.clock.has_used_all:
            self._end_deferred()

    def _end_deferred(self) -> None:
        if self._is_end_deferred:
            self._is_end_deferred, self.clock.skipper.on_look = False, None
            self._end_epoch()

    on_merge_requested_by_save = _end_deferred

    def on_merge_requested(self) -> None:
        self._end_deferred()
        self._epochs.prepare_merge(self._position, self.clock.skipper.loop_end.may_step)

    def end_script(self) -> None:
        if self._epochs.is_in_epoch:
            self._end_epoch()

    def _end_epoch(self) -> None:
        has_trained = self._epochs.is_in_epoch
        self._void_tests.end()
        self._epochs.end_epoch(self._position)
        self._arrive()
        if has_trained and self.has_one_clock:
            self._seeds.leave(self._epochs.number)

    def _read(self, iterate: Callable[[], Iterator[Any]]) -> Generator[Any, None, None]:
        """Yields the stream with random numbers that are equal on all ranks. Begins anew if the group has others."""
        given = 0
        while True:
            self._seed = self._driver.order_seed
            isolated = generators.IsolatedGenerators(self._seed + self._epochs.number)
            with isolated:
                batches = iterate()
                loaded = list(islice(batches, 1))
            # Even one value can show that two streams differ.
            identify = functools.partial(identify_batch, loaded[0] if loaded else (), fewest_values=1)
            checksum = replica.lead("the first batch", identify)
            self._epochs.set_first_batch(checksum)
            if given:
                with isolated:
                    loaded = list(islice(batches, given - 1, given))
            while loaded and self._seed == self._driver.order_seed:
                given += 1
                yield loaded.pop()
                with isolated:
                    loaded = list(islice(batches, 1))
            if not loaded:
                return

    def _take_turns(self, batches: Iterator[Any]) -> Generator[Any, None, None]:
        driver, clock, epochs = self._driver, self.clock, self._epochs
        for batch in batches:
            present = Place(epochs.number, self._position)
            place = self._take(clock.block) if epochs.is_in_epoch else present
            is_own = place is not None
            if place != present or not epochs.is_in_epoch:
                self._skipped.keep(present, batch)
            trained = self._skipped.find(place, batch) if place != present else batch
            if is_own and epochs.is_in_epoch:
                driver.counter.begin_batch(leases=None)
            if epochs.is_in_epoch and not is_own and not epochs.target:
                is_short = driver.is_catching_up and not self._needs_all_steps()
                self._has_made_all_steps &= not is_short
                if is_short or (self._position >= (epochs.end or sys.maxsize) and not clock.has_gradients):
                    return
            self._position += 1
            if self.has_one_clock:
                is_short = self._short_batch.see(batch)
                yield clock.give(trained) if is_own else clock.repeat(ends_epoch=is_short)
                clock.end_batch()
            elif is_own:
                yield trained
            if driver.counter.has_batch:
                driver.end_batch()

    def _iterate(self, original_iter: Callable[[Any], Iterator[Any]], stream: Any) -> Iterator[Any]:
        """Implements ``iter(loader)`` for a stream: yields its batches as an epoch of the group.

        After the training, and for a test within an epoch, it yields the stream as it is.
        """
        driver, clock, epochs = self._driver, self.clock, self._epochs
        driver.raise_postponed_error()
        self._end_deferred()
        driver.on_loop_start()
        if driver.is_finished or (epochs.is_in_epoch and not torch.is_grad_enabled()):
            yield from original_iter(stream)
            return
        self._end_epoch()
        if not self._has_begun:
            self._replay.variables.record_initial()
        self._begin_iteration()
        self._start = self._replay.read_changed(), clock.describe(0) if self.has_one_clock else None
        self._position = 0
        if hasattr(stream, "iteration"):  # Accelerate passes this number on to data that shuffles itself.
            stream.set_epoch(epochs.number)
        if self.has_one_clock:
            self._seeds.enter(epochs.number)
        activity.begin_steps()
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.
        iteration = self._is_iterating = object()
        is_exhausted = False
        try:
            with closing(self._take_turns(self._read(functools.partial(original_iter, stream)))) as batches:
                for batch in batches:  # The frame of the script's loop must be the next one
                    yield batch
            is_exhausted = True
            activity.end_steps()
            if (clock.has_gradients or clock.unused_batches) and epochs.is_in_epoch and self._may_defer_end:
                self._is_end_deferred = True
                clock.skipper.on_look = self._end_deferred if replica.size == 1 else None
        except GeneratorExit:
            if not is_finalizing() and self._is_iterating is iteration and frames.left_on_purpose():
                self._end_iteration(is_exhausted=False)
                driver.leave_epoch(self._end_epoch)
            raise
        finally:
            if not is_finalizing() and self._is_iterating is iteration:
                self._end_iteration(is_exhausted)
        if not self._is_end_deferred:
            self._end_epoch()

    def _end_iteration(self, is_exhausted: bool) -> None:
        self._is_iterating = False
        self.clock.end_iteration(self._epochs.is_in_epoch, is_exhausted)
        if not self._epochs.is_in_epoch and self.has_one_clock:
            self._seeds.leave_untrained()
            self.clock.skipper.forget_gradients()


class StepLoop(_ClaimingLoop):
    """A loop without a loader. It makes the steps of all ranks, unless it counts by ``run.steps`` or ``run.world``."""

    def __init__(self, run: DiLoCo, driver: ElasticDriver):
        super().__init__(None, run, driver)
        self.has_one_clock &= not frames.counts_ranks()
        self._step_seeds = StepSeeds(self.clock.skipper)
        self._reads_progress = False
        self._step_variable_check: StepVariableCheck | None = None

    def join(self) -> None:
        super().join()
        self._own_steps = self._driver.make_own_steps(self._replay.read_changed)

    def start(self) -> None:
        super().start()
        if self.has_one_clock:
            self.clock.begin_batch(Turn.OWN)

    def skip_epochs(self, count: int) -> None:
        return None

    def read_steps(self) -> int:
        """Returns ``run.steps``. A loop that reads it before its first step begins there, so that enters the group."""
        if not self._driver.has_entered:
            if self.has_one_clock:
                self.has_one_clock = False
                self.clock.end_iteration(has_trained=False, is_exhausted=False)
                self._driver.seed_attempt()
            self._replay.variables.record_initial()
            self._own_steps.enter()
        return super().read_steps()

    def read_progress(self) -> int:
        self._reads_progress |= not self.clock.steps
        if self.has_one_clock:
            return self.clock.steps * replica.size
        self.read_steps()
        return super().read_progress()

    @property
    def _batches_per_position(self) -> float:
        return replica.size

    def _find_target_position(self, target: EpochRecord) -> int:
        if target.claims is None:  # Each rank has counted its own steps.
            return target.progress // replica.size if self._reads_progress else target.steps
        return super()._find_target_position(target)

    def on_caught_up(self, record: EpochRecord | None) -> None:
        if record and record.variables and not self.has_one_clock and self._own_steps.has_begun:
            checks = len(self._train_state.optimizers) + 2  # Reaches into the next iteration of the loop.
            before = self._replay.variables.read()
            self._step_variable_check = StepVariableCheck(before, record.variables, record.steps, checks)
        super().on_caught_up(record)
        self._position = self.clock.steps

    def on_merge_requested(self) -> None:
        """The loop may have ended, so all steps so far must be in the model, or at least be known."""
        if not self.has_one_clock:
            self._own_steps.publish_position()
            return
        if self._epochs.target and self._position + 1 >= self._find_target_position(self._epochs.target):
            self._epochs.join()
        self._epochs.prepare_merge(self._position, self.clock.skipper.loop_end.may_step)

    def end_script(self) -> None:
        if self.has_one_clock and self._epochs.is_in_epoch:
            self._run.merge()

    def _prepare_step(self, is_computed: bool) -> bool:
        driver = self._driver
        if not driver.has_entered:
            self._replay.variables.record_initial(is_in_step=True)
        if self.has_one_clock and not self._epochs.is_in_epoch:
            return self._enter_epoch(1, is_computed)
        if self.has_one_clock:
            if is_computed and not driver.counter.has_batch:
                driver.counter.begin_batch(leases=None)
            return is_computed
        if not self._own_steps.has_begun:
            driver.stop_signal.install()
        if not driver.counter.has_batch:
            self._train_state.early_batch.step()  # Before a late rank gets the variables of another one.
        if self._step_variable_check:
            self._step_variable_check.check(self._replay.variables.read)
        self._own_steps.before_step()
        return True

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        """Counts a step. That of the last optimizer ends the batch, and then the next one is claimed."""
        super().after_step(is_last, is_computed)
        driver, clock, epochs = self._driver, self.clock, self._epochs
        if not is_last or driver.is_finished:
            return
        if driver.counter.has_batch:
            driver.end_batch()
        if not self.has_one_clock:
            return
        clock.end_batch()
        self._position = clock.steps
        if clock.steps == 1 and epochs.target and epochs.target.clock:
            if not (frames.is_within_for() or self._replay.variables.has_iterator()):  # Its place is in its variables.
                epochs.join()
        place = self._take(block=1)
        if self._position + 1 >= epochs.first_free_batch:
            self._arrive()
        self._step_seeds.begin_step(place.position if place else clock.steps, is_own=bool(place))
        clock.begin_batch(Turn.OWN if place else Turn.SKIP)

    def finish(self) -> None:
        self.on_merge_requested()
        self.clock.stop()
