"""Watches the loop of a script in an elastic job. A rank that comes late replays the finished epochs."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from dataclasses import replace
from typing import Any, cast

import torch

from nexus.torch.auto import frames
from nexus.torch.auto.clock import Clock, ShortBatch
from nexus.torch.auto.counts import find_counters, find_loop_counters
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.lines_ahead import is_called_behind_loop
from nexus.torch.auto.replay import ReplayGuard
from nexus.torch.auto.rewind import VoidTests
from nexus.torch.auto.scopes import strip_scope
from nexus.torch.auto.seeds import EpochSeeds
from nexus.torch.auto.steps import (
    CAPTURED_STEP_MESSAGE,
    STEPS_OUTSIDE_MAX,
    STEPS_OUTSIDE_MESSAGE,
    AccelerateEpoch,
    is_capturing,
    replace_iteration,
)
from nexus.torch.auto.variables import Values, find_model_copies
from nexus.torch.core.exchange import copies
from nexus.torch.core.model import shards
from nexus.torch.core.rank import Refusal, activity, log, replica, task_path
from nexus.torch.core.state import SavedClock, SavedVariables
from nexus.torch.elastic.clocked import ClockedEpoch
from nexus.torch.elastic.driver import ElasticDriver, ElasticLoop
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.epochs import GroupEpoch
from nexus.torch.explicit import DiLoCo


class ReplayLoop(ElasticLoop):
    """An elastic loop that keeps a late script from doing harm while it catches up. A trainer uses it directly."""

    def join(self) -> None:
        """Prepares for epochs that the other ranks have finished: the script must not overwrite its files in them."""
        train_state = cast(DiscoveredState, self._driver.train_state)
        self._replay = ReplayGuard(train_state.variables, train_state.models, task_path(self._driver.group, "trained"))
        self.files = self._replay.files
        train_state.saves_averages = False
        train_state.read_large_variables = self._replay.read_large
        if self._driver.is_catching_up:
            self.files.protect()

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        """Returns whether ``run.save`` may write a file. While repeating finished epochs, it replaces no older file."""
        is_blocked = self._driver.is_catching_up and self.files.blocks_save(path)
        if shards.is_in_use():
            # All processes take part in saving a sharded model, so process 0 decides for them.
            return not replica.lead("run.save", lambda: is_blocked)
        return not is_blocked

    def refuse_early_end(self) -> None:
        self._replay.rewind.refuse_early_end()

    def on_caught_up(self, record: EpochRecord | None) -> None:
        """Lets a script that has caught up train. It gets the record's variables."""
        self._replay.end()
        if not record:
            return
        train_state = self._driver.train_state
        model_copies = []
        for average in train_state.averages:
            for _, module in find_model_copies(train_state.models, vars(average)):
                if not any(module is given for given in train_state.given):
                    model_copies.append(module)
        variables = record.variables or SavedVariables()
        self._replay.restore_caught_up(variables, [*train_state.found, *train_state.also, *model_copies])


class ScriptLoop(ReplayLoop):
    """The base of the loops that a script has written itself, in an elastic job. It is the listener of their clock.

    Without an optimizer Nexus cannot keep a skipped step from changing the model, so the script gets only its batches.
    """

    is_framework = False
    is_inferred = True

    def __init__(self, run: DiLoCo, driver: ElasticDriver):
        super().__init__(driver)
        self._run = run
        self._train_state = cast(DiscoveredState, driver.train_state)
        self.has_one_clock = bool(self._train_state.optimizers)
        self.clock = Clock(self._train_state, self, has_long_gaps=True)
        self._seeds = EpochSeeds(driver.rank, driver.attempt)
        self._length = 0  # Of the loader, as the script sees it.
        self._skipped_epochs = 0  # By ``run.epochs``.
        self._has_made_all_steps = True
        self._steps_without_batch = 0
        self._steps_behind_loop = False
        self._integers_at_start: Values = {}  # Of the iteration, while the script catches up.
        self._total = 0.0
        self._caught_up: tuple[int, dict[str, int]] = 0, {}  # The step, and the copies of the model then.

    def join(self) -> None:
        super().join()
        self._void_tests = VoidTests(self._replay.variables, self.clock.skipper)

    def start(self) -> None:
        """Hooks into the steps of all optimizers."""
        self.clock.watch_steps()
        if self.has_one_clock:
            self.clock.skipper.install()

    def finish(self) -> None:
        """Does nothing: unlike a framework, a script cannot skip to the end of the training."""

    @property
    def is_skipping(self) -> bool:
        return self.clock.is_skipping

    def read_steps(self) -> int:
        return self.clock.steps if self.has_one_clock else self._driver.steps

    def read_progress(self) -> int:
        return self.clock.batches if self.has_one_clock else self._driver.script_progress

    def estimate_total(self) -> float:
        return self._total

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        self.on_merge_requested_by_save()
        return super().may_save(path)

    def end_loop(self) -> None:
        self._run.merge()

    def on_merge_requested_by_save(self) -> None:
        """Is called before ``run.save``."""

    def skip_epochs(self, count: int) -> int | None:
        if not self._driver.is_catching_up or self.count_epochs() > self._skipped_epochs:
            return 0
        record = self._driver.enter_timeline().newest_record
        skipped = min(record.number - self._skipped_epochs, count) if record else 0
        self._skipped_epochs += skipped
        self._has_made_all_steps &= not skipped
        return skipped

    # ---- catching up ----

    def _begin_iteration(self) -> None:
        self.clock.begin_iteration()
        self._steps_without_batch = 0
        if self._driver.is_catching_up:
            self._replay.rewind.begin_epoch()
            variables = self._replay.variables.read()
            self._integers_at_start = {key: value for key, value in variables.items() if type(value) is int}

    def _is_comparable(self, record: EpochRecord) -> bool:
        """Returns whether the counters and the schedulers of a record fit the steps of this script."""
        return not self.has_one_clock or bool(record.clock and record.clock.length == self._length)

    def _needs_all_steps(self) -> bool:
        """Returns whether a late script must skip through a finished epoch, because no record can set its counts."""
        record = self._driver.newest_record
        if not (record and self.has_one_clock):
            return False
        if not (record.clock and self._is_comparable(record) and frames.is_in_for()):
            return True
        return bool(
            record.variables and find_loop_counters(record.variables, [record.clock.steps, record.clock.batches])
        )

    def _end_replayed_epoch(self, record: EpochRecord) -> None:
        """Keeps a late script from stopping early or losing its best model, after an epoch that others had finished."""
        self._replay.end_replayed_epoch(record.variables, record.number)

    def _fit_variables(self, record: EpochRecord, saved: SavedVariables, ratio: float) -> SavedVariables:
        """Returns the variables of a record, with the counts that this script must have at its present place."""
        present, numbers = self._replay.variables.read(), dict(saved.numbers)
        integers = {key for key, value in numbers.items() if type(value) is int and type(present.get(key)) is int}
        if self._has_made_all_steps and not self._is_comparable(record):
            epochs = record.number + 1
            counters = {key for key in integers if abs(numbers[key] - saved.first.get(key, 0)) > epochs}
            numbers.update({key: present[key] for key in counters})
            return replace(saved, numbers=numbers)
        if record.clock:
            for key in find_counters(saved, [record.clock.steps, record.clock.batches]):
                numbers[key] += round((numbers[key] - saved.first.get(key, 0)) * (ratio - 1))
        if self.clock.pending and not (record.clock and record.clock.position):  # The record is from before this step.
            loop_variables = frames.find_loop_variables()
            for key in integers:
                growth = present[key] - self._integers_at_start.get(key, 0)
                numbers[key] = present[key] if strip_scope(key) in loop_variables else numbers[key] + growth
        return replace(saved, numbers=numbers)

    def on_caught_up(self, record: EpochRecord | None) -> None:
        """Gives a late script the variables, the schedulers and the counts of a record."""
        if not (record and self.has_one_clock):
            super().on_caught_up(record)
            return
        self._void_tests.end()
        ratio = self._length / record.clock.length if record.clock and record.clock.length and self._length else 1
        variables = record.variables and self._fit_variables(record, record.variables, ratio)
        super().on_caught_up(replace(record, variables=variables))
        has_own_steps = self._has_made_all_steps and not self._is_comparable(record)
        self._driver.load_rates(record, ratio, has_own_steps)
        if record.clock and not has_own_steps:
            self.clock.restore(record.clock, ratio)
        elif not has_own_steps:
            self.clock.restore(
                SavedClock(record.number * self._length // self.clock.block, record.number * self._length)
            )
        self.is_behind = True
        self._caught_up = self.clock.steps, self._sample_copies()
        self.files.protect()
        self.files.track_writes()
        self._void_tests.begin()

    @activity.exchanging
    def _sample_copies(self) -> dict[str, int]:
        return self._replay.sample_copies() if replica.size == 1 else {}

    def _arrive(self) -> None:
        """Records that a late script is where the group is, so that its tests and its files count from now on."""
        if self.is_behind:
            self.is_behind = False
            self._void_tests.end()
            self.files.release()
            steps, copies_then = self._caught_up
            if copies_then and self.clock.steps > steps + 1:
                self._replay.warn_of_averages(copies_then, self._sample_copies(), self.clock.steps - steps)

    # ---- steps ----

    def count_step(self) -> None:
        """Counts an update that the script has made without an optimizer object, and reports with ``run.step()``."""
        self.after_step(is_last=True, is_computed=self.before_step(optimizer=None, is_computed=True))

    def _prepare_step(self, is_computed: bool) -> bool:
        """Returns whether the step is still computed. A subclass joins the group's epoch at the first step."""
        raise NotImplementedError

    @property
    def _may_defer_end(self) -> bool:
        """One process may test or save alone, and then cannot merge. So several wait only for a step that is sure."""
        return replica.size == 1 or self._steps_behind_loop or self.clock.look_ahead > 0

    def _find_position(self) -> float:
        """Returns the place of the present step in the training, as ranks with other batches count it too."""
        return (self.clock.batches + self.clock.pending) / (self._length or 1)

    def _find_group_position(self) -> float:
        return self._find_position()

    def _is_past_rank_0(self) -> bool:
        """Returns whether this rank would change the model, if rank 0 had ended the training."""
        return False

    def _follow_rank_0(self, is_computed: bool) -> None:
        driver, rates = self._driver, self.clock.rates
        rates.record(self._find_position())
        if driver.is_catching_up or self.is_behind:
            return
        rank_0 = driver.follow_rank_0(rates.position, rates.rate)
        if not driver.rank:
            return
        rates.follow(rank_0.position, rank_0.rate)
        if rank_0.has_ended and is_computed and self._is_past_rank_0():
            driver.end_with_rank_0()

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        """Runs before each ``optimizer.step``, and announces a computed one to the run.

        It lowers the learning rate if the optimizer is new, or if the script is ahead of the group in its warm-up.

        Raises:
            Refusal: If the step is captured in a CUDA graph, or if the loop does not use the loader that Nexus has got.
        """
        driver, rates = self._driver, self.clock.rates
        if driver.is_finished:
            return True
        if is_capturing():
            raise Refusal(CAPTURED_STEP_MESSAGE)
        driver.raise_postponed_error()
        driver.revision.complete_recording()
        self._steps_behind_loop = self._steps_behind_loop or (replica.size > 1 and is_called_behind_loop())
        with copies.hide_writes():  # The rank may get its first model between the two backward passes of a GAN.
            is_computed = self._prepare_step(is_computed)
        if self.has_one_clock:
            self._follow_rank_0(is_computed)
        if not is_computed:
            return False
        self._run.begin_step()
        if driver.counter.steps_without_batch > STEPS_OUTSIDE_MAX * max(len(self._train_state.optimizers), 1):
            raise Refusal(STEPS_OUTSIDE_MESSAGE)
        if driver.counter.is_void and optimizer is not None:
            return False
        share = rates.find(self._find_group_position()) / rates.rate if rates.rate > 0 else 1
        driver.rates.lower_for_warm_up(optimizer, share, self._total)
        return True

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        """Runs after each ``optimizer.step``: undoes the lowering of the learning rate, and counts the step."""
        driver, clock = self._driver, self.clock
        if driver.is_finished:
            return
        if is_last:
            self._void_tests.after_step()
        if not is_computed:
            return
        driver.rates.restore_after_step(has_stepped=True)
        driver.counter.hold_back(clock.unused_batches)
        driver.step(is_last)
        if self.has_one_clock and self._train_state.has_searched:
            self._total = clock.estimate_total(self.count_epochs() + 1) * self._batches_per_position or self._total

    @property
    def _batches_per_position(self) -> float:
        """Processes among which the script has divided its batches train several at each position."""
        return 1


class ElasticLoaderLoop(ScriptLoop):
    """A script's own loop over a loader with a sampler, in an elastic job. The rank trains the batches that it leases.

    A script may also test with that loader, or look at a batch. So an iteration begins as a *preview*, which gives all
    batches without leases. Only when the loop makes a step does the iteration become an epoch of the group. A line of
    the script that has trained before begins its epoch at once.
    """

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        """Takes over the loader's iteration, so that it gives the batches that are leased to this rank."""
        super().__init__(run, driver)
        self._length = len(loader)
        batches = driver.prepare_batches(loader)
        assert batches is not None
        self._batches = batches
        load_last: Any = getattr(batches, "load_last", None)
        if load_last:
            self.clock.short_batch = ShortBatch(loader, lambda: load_last(self.count_epochs() - 1))
        self._training_sites: set[object] = set()  # The loops of the script that have trained.
        self._latest_epoch: GroupEpoch | None = None
        self._left_epoch: GroupEpoch | None = None  # ``end_loop`` has ended it.
        self._is_in_for = False  # The last iterator has fed a plain ``for`` statement.
        self._on_step: Callable[[bool], None] | None = None  # Turns the present preview into an epoch.
        self._is_end_deferred = False  # The loop has ended with gradients, which a step behind it may use.
        self._group_position = 0  # In the epoch that a late script has joined.
        replace_iteration(loader, self._iterate, self._length if self.has_one_clock else 0)

    @property
    def _batches_per_position(self) -> float:
        return len(self._batches) / self._length

    def read_progress(self) -> int:
        return round(super().read_progress() * (self._batches_per_position if self.has_one_clock else 1))

    def on_caught_up(self, record: EpochRecord | None) -> None:
        super().on_caught_up(record)
        if record:  # The next checkpoint must not have the variables of the replay.
            self._replay.read_changed(record.number)

    def count_epochs(self) -> int:
        return max(self._latest_epoch.number + 1, 0) if self._latest_epoch else self._skipped_epochs

    def _find_position(self) -> float:
        epoch = self._latest_epoch
        return max(epoch.number, 0) + epoch.position / epoch.length if isinstance(epoch, ClockedEpoch) else 0

    def _find_group_position(self) -> float:
        epoch = self._latest_epoch
        return epoch.number + (epoch.group_position + 1) / epoch.length if isinstance(epoch, ClockedEpoch) else 0

    def _is_past_rank_0(self) -> bool:
        return self._latest_epoch is not None and self._latest_epoch.is_open_at_coordinator()

    def _prepare_step(self, is_computed: bool) -> bool:
        """At a loop's first step, joins the epoch of the other ranks."""
        on_step, self._on_step = self._on_step, None
        if on_step:
            on_step(is_computed)
        epoch = self._latest_epoch
        if not isinstance(epoch, ClockedEpoch):
            return is_computed
        is_behind_loop = self._is_end_deferred or epoch.is_closed
        self._steps_behind_loop |= is_behind_loop
        self._steps_without_batch += is_behind_loop
        if self._steps_without_batch > STEPS_OUTSIDE_MAX * len(self._train_state.optimizers):
            raise Refusal(STEPS_OUTSIDE_MESSAGE)
        return is_computed and not (epoch.is_merged or self._driver.is_catching_up)

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        """The last step of an epoch is followed by its merge, because the script may save the model there."""
        super().after_step(is_last, is_computed)
        epoch, clock = self._latest_epoch, self.clock
        if not isinstance(epoch, ClockedEpoch) or self._driver.is_finished or epoch.is_closed:
            return
        if is_computed and is_last and not self._driver.counter.has_batch:
            self._driver.end_batch()
        if self._is_end_deferred and is_last and clock.has_used_all:
            self._end_deferred()
        elif epoch.position >= epoch.length and clock.is_batch_over:
            epoch.merge()

    def _end_deferred(self) -> None:
        if self._is_end_deferred:
            self._is_end_deferred, self.clock.skipper.on_look = False, None
            self._end_epoch()

    on_merge_requested = on_merge_requested_by_save = _end_deferred

    def end_loop(self) -> None:
        """Ends the epoch of an iterator that the script has not used up, so that the batches before are trained."""
        self._end_deferred()
        epoch = self._latest_epoch
        if isinstance(epoch, ClockedEpoch) and not epoch.is_closed and not self._driver.is_finished:
            self._left_epoch = epoch
            self._end_epoch()

    def end_script(self) -> None:
        """A script that exits within a ``for`` statement may have failed, so it must not end the epoch for all."""
        if self._is_in_for:
            self._end_deferred()
        else:
            self.end_loop()

    finish = end_loop

    def _end_epoch(self) -> None:
        assert self._latest_epoch
        self._arrive()
        self._latest_epoch.end()
        self._replay.end_epoch()

    def _begin_epoch(self, variables: SavedVariables, start: SavedClock, previewed: int) -> tuple[GroupEpoch, bool]:
        """Joins the next epoch that the ranks train together. A rank that is new first gets their weights.

        Returns:
            The epoch, and whether entering it has changed the model or the order of the data.
        """
        driver = self._driver
        if self._latest_epoch:
            self._latest_epoch.end()  # The epoch is still open if the script has kept its iterator.
        driver.stop_signal.install()
        has_model_changed, record, newest_epoch = driver.enter_timeline()
        number = self._latest_epoch.number + 1 if self._latest_epoch else self._find_first_epoch(record, newest_epoch)
        epoch: GroupEpoch
        if self.has_one_clock:
            block = self.clock.open_block if previewed else self.clock.block
            epoch = driver.make_clocked_epoch(
                self._batches, number, variables, self._end_replayed_epoch, self.clock, start, block
            )
            epoch.position = previewed
            self._seeds.enter(number)
        else:
            epoch = driver.make_epoch(self._batches, number, variables, self._end_replayed_epoch)
        self._latest_epoch = epoch
        has_changed = epoch.open() or has_model_changed
        if isinstance(epoch, ClockedEpoch):
            self._group_position = epoch.group_position
        return epoch, has_changed

    def _find_first_epoch(self, record: EpochRecord | None, newest_epoch: int) -> int:
        """Returns the number of the script's first epoch, which is at most the newest epoch of the group.

        The number is 0, unless a restarted script has loaded a checkpoint of its own, and skips the epochs before it.
        """
        skipped = 0
        if record and record.variables:
            skipped = self._replay.variables.count_skipped_epochs(record.variables, record.number)
        skipped = self._skipped_epochs or skipped
        self._has_made_all_steps &= not skipped
        if newest_epoch < skipped:
            log.warning(
                "the script of rank %d skips %d epochs, but the group has trained only %d, so the model lacks the "
                "others: remove the code that resumes",
                self._run.rank,
                skipped,
                newest_epoch,
            )
        return min(skipped, newest_epoch)

    def _take_turns(self, loader: Any, epoch: GroupEpoch) -> Generator[Any, None, None]:
        """Yields the batches of the script's loop: the leased ones, and between them those to skip."""
        clock = self.clock
        if not isinstance(epoch, ClockedEpoch):
            with closing(epoch.iterate_batches()) as leased:
                yield from (batch for (batch,) in leased)
            return
        accelerate = AccelerateEpoch(loader)
        is_short = self._driver.is_catching_up and not self._needs_all_steps()
        updates = clock.updates - (epoch.position > 0)
        try:
            with closing(epoch.iterate()) as turns:
                for leased_batches in turns:
                    if is_short and clock.updates > updates:  # Scripts use the variables of their loop after the loop.
                        self._has_made_all_steps = False
                        record = self._driver.newest_record
                        room = record.clock.batches - clock.batches - 1 if record and record.clock else 0
                        clock.pass_over(min(epoch.length - epoch.position + 1, room))
                        return
                    if leased_batches or epoch.position >= self._group_position:
                        self._arrive()
                    is_last = epoch.position >= epoch.length
                    accelerate.mark(is_last)
                    yield clock.give(leased_batches.pop()) if leased_batches else clock.repeat(is_last)
                    clock.end_batch()
        finally:
            accelerate.end()

    def _iterate(self, loader: Any) -> Iterator[Any]:
        """Implements ``iter(loader)``: yields all batches until the loop makes a step, then those of the epoch.

        An iteration without a step, such as a test, gets all the data, and is no training epoch. The calls that look
        at stack frames must stay in this generator.
        """
        driver, clock = self._driver, self.clock
        site = frames.find_loop_site(), torch.is_grad_enabled(), *(model.training for model in self._train_state.models)
        self._is_in_for = frames.is_in_plain_for()
        driver.raise_postponed_error()
        self._end_deferred()
        driver.on_loop_start()
        if not self._latest_epoch:
            self._replay.variables.record_initial()
        is_known = site in self._training_sites and not driver.is_finished
        # A look at the data from within an epoch must not end the turn of that epoch's batch.
        is_outside = driver.is_finished or bool(self._latest_epoch and not self._latest_epoch.is_closed)
        has_clock = is_known or not is_outside
        if has_clock:
            self._begin_iteration()
        variables = self._replay.read_changed(None if driver.is_catching_up else self.count_epochs())
        start = clock.describe(0, self._length)
        previewed_batches = 0
        epoch: GroupEpoch | None = None  # Set once this iteration is known to train.
        is_exhausted = False
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.

        def turn_preview_into_epoch(is_computed: bool) -> None:
            """Joins the ranks' epoch at the loop's first step, and tries to count the batches so far as trained."""
            nonlocal epoch
            self._training_sites.add(site)
            epoch, has_changed = self._begin_epoch(variables, start, previewed_batches)
            epoch.count_unleased_step(previewed_batches, is_computed and not has_changed)

        try:
            if is_known:
                epoch, _ = self._begin_epoch(variables, start, previewed=0)
            else:
                with closing(driver.preview(self._batches, self.count_epochs())) as steps:
                    for (batch,) in steps:
                        self._on_step = turn_preview_into_epoch
                        previewed_batches += 1
                        yield clock.give(batch) if has_clock and self.has_one_clock else batch
                        if has_clock:
                            clock.end_batch()
                        if epoch:
                            break
                if not epoch:
                    return
                if not (isinstance(epoch, ClockedEpoch) and epoch.is_merged):
                    driver.end_batch()
            with closing(self._take_turns(loader, epoch)) as batches:
                for batch in batches:
                    self._on_step = None
                    yield batch
                    if epoch is self._left_epoch:
                        break
                    if epoch.is_closed:
                        raise Refusal(
                            "the script trains with two iterators of the loader at the same time, but with "
                            "gang.elastic each one is an epoch of the group: make a second loader for one of them"
                        )
            is_exhausted = True
            has_open_work = isinstance(epoch, ClockedEpoch) and epoch.has_open_work
            if has_open_work and self._may_defer_end and not driver.is_catching_up:
                self._arrive()
                self._is_end_deferred = True
                clock.skipper.on_look = self._end_deferred if replica.size == 1 else None
            else:
                self._end_epoch()
        except GeneratorExit:
            if epoch and not is_finalizing() and frames.left_on_purpose():
                driver.leave_epoch(self._end_epoch if epoch is self._latest_epoch else epoch.end)
            raise
        finally:
            if self._on_step is turn_preview_into_epoch:
                self._on_step = None
            if not is_finalizing():
                self._end_iteration(epoch, has_clock, is_exhausted)
        if epoch is self._left_epoch and isinstance(epoch, ClockedEpoch) and epoch.position < epoch.length:
            yield from self._iterate(loader)  # A further loop of the script goes on with this iterator.

    def _end_iteration(self, epoch: GroupEpoch | None, has_clock: bool, is_exhausted: bool) -> None:
        if epoch is self._latest_epoch if epoch else has_clock:
            self.clock.end_iteration(epoch is not None, is_exhausted)
            if not epoch:
                self.clock.skipper.forget_gradients()
            elif self.has_one_clock:
                self._seeds.leave(epoch.number)
        if not self._latest_epoch or self._latest_epoch.is_closed:
            self._batches.end_epoch()
