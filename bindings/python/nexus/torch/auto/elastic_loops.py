"""Watches the loop of a script in an elastic job. A rank that comes late replays the finished epochs."""

from __future__ import annotations

import functools
import inspect
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from types import CodeType, FrameType
from typing import Any, NamedTuple, cast

import torch

from nexus.torch.auto import frames
from nexus.torch.auto.counts import WHILE_ADVICE, RestoredInteger, StepVariableCheck
from nexus.torch.auto.discovered_state import DiscoveredState, warn_of_schedulers
from nexus.torch.auto.replay import ReplayGuard
from nexus.torch.auto.scopes import format_names
from nexus.torch.auto.steps import (
    CAPTURED_STEP_MESSAGE,
    STEPS_OUTSIDE_MAX,
    STEPS_OUTSIDE_MESSAGE,
    call_after_step,
    is_capturing,
    replace_iteration,
)
from nexus.torch.auto.variables import find_model_copies
from nexus.torch.core.data import division, loaders
from nexus.torch.core.model import drop_gradients, shards
from nexus.torch.core.rank import Refusal, activity, log, replica, task_path
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.driver import ElasticDriver, ElasticLoop
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.epochs import GroupEpoch
from nexus.torch.elastic.rates import GroupLearningRates
from nexus.torch.explicit import DiLoCo

#: In an epoch with so few steps, any variable may grow by their number by chance.
_FEW_STEPS = 2
#: A rank that trains less than this share of the group's batches counts noticeably fewer steps than the group.
_NEARLY_ALL = 0.9


class _LoopSite(NamedTuple):
    """A line of the script that iterates over the loader, and the modes in which it does so."""

    code: CodeType
    line: int
    modes: tuple[bool, ...]  # Whether gradients are enabled, and whether each model is in training mode.


class _EpochStartCounts(NamedTuple):
    """The counts of the script, of its rank and of the group at the beginning of an epoch."""

    variables: dict[str, int]
    rank_batches: int
    rank_steps: int
    group_progress: int


@functools.cache
def intercept_steps(rates: GroupLearningRates, scheduler_class: Any) -> None:
    """Patches ``step`` of a scheduler class, so that the learning rate follows the batches of all ranks together.

    The class is patched, because a method of the instance would become part of the scheduler's ``state_dict``.
    """
    original_step = scheduler_class.step

    @functools.wraps(original_step)
    def step(scheduler: Any, *arguments: Any, **options: Any) -> Any:
        if arguments or options or not rates.should_intercept(scheduler):
            return original_step(scheduler, *arguments, **options)
        return rates.step(scheduler)

    scheduler_class.step = step


class ReplayLoop(ElasticLoop):
    """An elastic loop that keeps a late script from doing harm while it catches up. A trainer uses it directly."""

    def join(self) -> None:
        """Prepares for epochs that the other ranks have finished: the script must not overwrite its files in them."""
        train_state = cast(DiscoveredState, self._driver.train_state)
        self._replay = ReplayGuard(train_state.variables, train_state.models, task_path(self._driver.group, "trained"))
        train_state.saves_averages = False
        train_state.read_large_variables = self._replay.read_large
        if self._driver.is_catching_up:
            self._replay.files.protect()

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        """Returns whether ``run.save`` may write a file. While repeating finished epochs, it replaces no older file."""
        is_blocked = self._driver.is_catching_up and self._replay.files.blocks_save(path)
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


class _ElasticScriptLoop(ReplayLoop):
    """The base of the loops that a script has written itself, in an elastic job. It hooks into ``optimizer.step``.

    In a void batch, which does not count for the group, the optimizers get no gradients.
    """

    is_framework = False
    is_inferred = True

    def __init__(self, run: DiLoCo, driver: ElasticDriver):
        super().__init__(driver)
        self._run = run
        self._train_state = cast(DiscoveredState, driver.train_state)
        self._skipped_epochs = 0  # By ``run.epochs``.

    def start(self) -> None:
        """Hooks into the steps of all optimizers."""
        for optimizer in self._train_state.optimizers:
            is_last = optimizer is self._train_state.optimizers[-1]
            call_after_step(
                optimizer,
                functools.partial(self._after_step, is_last),
                before=functools.partial(self._before_step, optimizer),
            )

    def finish(self) -> None:
        """Does nothing: unlike a framework, a script cannot skip to the end of the training."""

    def on_scheduler_found(self, scheduler: Any) -> None:
        """Takes over the steps of a scheduler, which follows the progress of the group from here on."""
        if hasattr(scheduler, "step"):
            intercept_steps(self._driver.rates, cast(Any, type(scheduler)))

    def read_progress(self) -> int:
        """Returns ``run.progress``: the batches of all ranks, or on a late rank, those of the repeated epochs."""
        return self._driver.script_progress

    def skip_epochs(self, count: int) -> int | None:
        if not self._driver.is_catching_up or self.count_epochs() > self._skipped_epochs:
            return 0
        record = self._driver.enter_timeline().newest_record
        skipped = min(record.number - self._skipped_epochs, count) if record else 0
        self._skipped_epochs += skipped
        return skipped

    def count_step(self) -> None:
        """Counts an update that the script has made without an optimizer object, and reports with ``run.step()``."""
        self._before_step(optimizer=None)
        self._after_step(is_last=True)

    def _end_replayed_epoch(self, record: EpochRecord) -> None:
        """Keeps a late script from stopping early or losing its best model, after an epoch that others had finished."""
        self._replay.end_replayed_epoch(record.variables, record.number)

    def _prepare_step(self) -> None:
        """Runs before each step. A subclass joins the group's epoch here, because a step shows that the loop trains."""
        raise NotImplementedError

    def _before_step(self, optimizer: Any) -> None:
        """Runs before each ``optimizer.step``, and announces the step to the run.

        It drops the gradients of a void batch, such as one of an epoch that is already
        finished. It lowers the learning rate if the optimizer is warming up.

        Raises:
            Refusal: If the step is captured in a CUDA graph, or if the loop does not use the loader that Nexus has got.
        """
        driver = self._driver
        if driver.is_finished:
            return
        if is_capturing():
            raise Refusal(CAPTURED_STEP_MESSAGE)
        driver.raise_postponed_error()
        driver.revision.complete_recording()
        if optimizer is None or optimizer is self._train_state.optimizers[-1]:
            self._train_state.early_batch.step()  # Before a late rank gets the variables of another one.
        self._prepare_step()
        self._run.begin_step()
        if driver.counter.steps_without_batch > STEPS_OUTSIDE_MAX * max(len(self._train_state.optimizers), 1):
            raise Refusal(STEPS_OUTSIDE_MESSAGE)
        if driver.counter.is_void:
            # Accelerate's scaler steps later, and must have seen gradients by then.
            if getattr(optimizer, "scaler", None):
                with suppress(RuntimeError):  # The scaler has already seen the gradients.
                    optimizer.scaler.unscale_(optimizer.optimizer)
            drop_gradients(self._train_state.optimizers)
        driver.rates.lower_for_warm_up(optimizer)

    def _after_step(self, is_last: bool) -> None:
        """Runs after each ``optimizer.step``: undoes the lowering of the learning rate, and counts the step."""
        if self._driver.is_finished:
            return
        self._driver.rates.restore_after_step(has_stepped=True)
        self._driver.step(is_last)


class ElasticLoaderLoop(_ElasticScriptLoop):
    """A script's own loop over a loader with a sampler, in an elastic job. The rank trains the batches that it leases.

    A script may also test with that loader, or look at a batch. So an iteration begins as a *preview*, which gives all
    batches without leases. Only when the loop makes a step does the iteration become an epoch of the group. A line of
    the script that has trained before begins its epoch at once.
    """

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        """Takes over the loader's iteration, so that it gives the batches that are leased to this rank."""
        super().__init__(run, driver)
        whole_length = len(loader)
        batches = driver.prepare_batches(loader)
        assert batches is not None
        warn_of_schedulers(driver.train_state.optimizers, whole_length, len(loader))
        self._batches = batches
        self._has_warned_of_step_variable = False
        self._training_sites: set[_LoopSite | None] = set()  # The loops of the script that have trained.
        self._latest_epoch: GroupEpoch | None = None
        self._on_step: Callable[[], None] | None = None  # Turns the present preview into an epoch.
        self._step_variable_check: StepVariableCheck | None = None
        replace_iteration(loader, lambda _: self._iterate())

    def on_caught_up(self, record: EpochRecord | None) -> None:
        """Lets a late script train normally, and begins to check that its loop keeps the restored step counters."""
        if record and record.variables:
            self._step_variable_check = StepVariableCheck(
                self._replay.variables.read(),
                record.variables,
                totals=[record.steps],
                checks=len(self._train_state.optimizers) + 2,  # Reaches into the next iteration of the loop.
                advice=WHILE_ADVICE,
            )
        super().on_caught_up(record)
        if record:  # The next checkpoint must not have the variables of the replay.
            self._replay.read_changed(record.number)

    def count_epochs(self) -> int:
        return self._latest_epoch.number + 1 if self._latest_epoch else self._skipped_epochs

    def _prepare_step(self) -> None:
        """Checks the script's restored step counters. At a loop's first step, joins the epoch of the other ranks."""
        if self._step_variable_check:
            self._step_variable_check.check(self._replay.variables.read)
        on_step = self._on_step
        self._on_step = None
        if on_step:
            on_step()

    def _find_loop_site(self) -> _LoopSite | None:
        """Returns the line of the script that iterates over the loader. The loader's generator must call this directly.

        The result includes the training modes, because the same line may both train and test.
        """
        frame: FrameType | None = sys._getframe(1)
        while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
            frame = frame.f_back
        modes = (torch.is_grad_enabled(), *(model.training for model in self._train_state.models))
        return _LoopSite(frame.f_code, frame.f_lineno, modes) if frame else None

    def _begin_epoch(self, variables: SavedVariables) -> tuple[GroupEpoch, bool]:
        """Joins the next epoch that the ranks train together. A rank that is new first gets their weights.

        Returns:
            The epoch, and whether entering it has changed the model or the order of the data.
        """
        if self._latest_epoch:
            self._latest_epoch.end()  # The epoch is still open if the script has kept its iterator.
        self._driver.stop_signal.install()
        has_model_changed, record, newest_epoch = self._driver.enter_timeline()
        if self._latest_epoch:
            number = self._latest_epoch.number + 1
        else:
            number = self._find_first_epoch(record, newest_epoch)
        epoch = self._driver.make_epoch(self._batches, number, variables, self._end_replayed_epoch)
        self._latest_epoch = epoch
        has_changed = epoch.open() or has_model_changed
        return epoch, has_changed

    def _find_first_epoch(self, record: EpochRecord | None, newest_epoch: int) -> int:
        """Returns the number of the script's first epoch, which is at most the newest epoch of the group.

        The number is 0, unless a restarted script has loaded a checkpoint of its own, and skips the epochs before it.
        """
        skipped = 0
        if record and record.variables:
            skipped = self._replay.variables.count_skipped_epochs(record.variables, record.number)
        skipped = self._skipped_epochs or skipped
        if newest_epoch < skipped:
            log.warning(
                "the script of rank %d skips %d epochs, but the group has trained only %d, so the model lacks the "
                "others: remove the code that resumes",
                self._run.rank,
                skipped,
                newest_epoch,
            )
        return min(skipped, newest_epoch)

    def _warn_of_step_variable(self, start: _EpochStartCounts) -> None:
        """Warns once, after an epoch, if a variable of the script counts only this rank's part of the group's steps."""
        driver = self._driver
        present = self._replay.variables.read_step_counts()
        batches = driver.counter.batches - start.rank_batches
        steps = driver.steps - start.rank_steps
        group_batches = driver.progress - start.group_progress
        names = format_names(
            key for key, before in start.variables.items() if present.get(key, before) - before in (batches, steps)
        )
        if not names or self._has_warned_of_step_variable:
            return
        if steps > _FEW_STEPS and batches * replica.size < _NEARLY_ALL * group_batches:
            self._has_warned_of_step_variable = True
            log.info(  # Most scripts only print that count.
                "the script counts only the steps of rank %d in %s, but len(loader) counts those of all ranks. If a "
                "schedule or a limit depends on that count, use run.progress",
                driver.rank,
                ", ".join(f"`{name}`" for name in names),
            )

    def _iterate(self) -> Iterator[Any]:
        """Implements ``iter(loader)``: yields all batches until the loop makes a step, then those leased to this rank.

        A lease assigns batches to one rank, so that no other rank trains them. An iteration without a step, such as a
        test, gets all the data, and is no training epoch. The calls that look at stack frames must stay in this
        generator.
        """
        driver = self._driver
        site = self._find_loop_site()
        driver.raise_postponed_error()
        driver.on_loop_start()
        if not self._latest_epoch:
            self._replay.variables.record_initial()
        if driver.is_catching_up:
            self._replay.rewind.begin_epoch()
        variables = self._replay.read_changed(None if driver.is_catching_up else self.count_epochs())
        start_counts = _EpochStartCounts(
            self._replay.variables.read_step_counts(), driver.counter.batches, driver.steps, driver.progress
        )
        previewed_batches = 0
        epoch: GroupEpoch | None = None  # Set once this iteration is known to train.
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.

        def turn_preview_into_epoch() -> None:
            """Joins the ranks' epoch at the loop's first step, and tries to count the batches so far as trained."""
            nonlocal epoch
            self._training_sites.add(site)
            epoch, has_changed = self._begin_epoch(variables)
            epoch.count_unleased_step(previewed_batches, not has_changed)

        try:
            if site in self._training_sites and not driver.is_finished:
                epoch, _ = self._begin_epoch(variables)
            else:
                with closing(driver.preview(self._batches, self.count_epochs())) as steps:
                    for (batch,) in steps:
                        self._on_step = turn_preview_into_epoch
                        previewed_batches += 1
                        yield batch
                        if epoch:
                            driver.end_batch()
                            break
            if not epoch:
                return
            with closing(epoch.iterate_batches()) as leased:
                for (batch,) in leased:
                    self._on_step = None
                    yield batch
                    if epoch.is_closed:
                        raise Refusal(
                            "the script trains with two iterators of the loader at the same time, but with "
                            "gang.elastic each one is an epoch of the group: make a second loader for one of them"
                        )
            self._warn_of_step_variable(start_counts)
            self._replay.end_epoch()
        except GeneratorExit:
            if epoch and not is_finalizing() and frames.left_on_purpose():
                driver.leave_epoch(epoch.end)
            raise
        finally:
            if self._on_step is turn_preview_into_epoch:
                self._on_step = None
            if not is_finalizing() and (not self._latest_epoch or self._latest_epoch.is_closed):
                self._batches.end_epoch()


class UnleasedLoop(_ElasticScriptLoop):
    """A script's own loop over a stream or without a loader, in an elastic job.

    Its batches have no leases: see elastic/unleased.py.
    """

    has_leases = False

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        """Hooks into the iteration of a loader whose batches cannot be leased, such as a stream, if there is one."""
        super().__init__(run, driver)
        self._has_loader = loader is not None
        self._stream = driver.describe_stream(loader)
        # A loop without a loader may wrongly begin at step 0, unless it has got its position from ``run.steps``.
        self._may_begin_anew = loader is None
        self._raised_integers: dict[str, RestoredInteger] = {}  # The variables that joining the group has raised.
        self._joined_at_step = 0
        if loader is not None:
            division.require_all_data(loader, driver.rank, driver.world)
            replace_iteration(loader, functools.partial(self._iterate, type(loader).__iter__))

    def join(self) -> None:
        """Guards a late script's files, records its settings, and makes the object that follows the ranks' epochs."""
        super().join()
        self._driver.revision.record_settings()
        self._epochs = self._driver.make_unleased_epochs(
            self._stream, self._replay.read_changed, self._end_replayed_epoch
        )

    def read_progress(self) -> int:
        """Returns ``run.progress``. If the script asks before its first step, its schedulers follow that count too."""
        self._epochs.follow_progress()
        self.read_steps()  # Enters the group if necessary.
        return super().read_progress()

    def skip_epochs(self, count: int) -> int | None:
        skipped = super().skip_epochs(count) if self._has_loader else None
        self._epochs.number += skipped or 0
        return skipped

    def count_epochs(self) -> int:
        return self._epochs.number

    def read_steps(self) -> int:
        """Returns ``run.steps``. A loop without a loader begins at that step, so its first call enters the group."""
        if not self._has_loader and not self._driver.has_entered:
            self._replay.variables.record_initial()
            self._may_begin_anew = False
            self._epochs.enter()
            # If the group has no position yet, the rank gets its position only with its first step.
            self._may_begin_anew = self._joined_at_step == 0
        return self._driver.steps

    def on_caught_up(self, record: EpochRecord | None) -> None:
        """Lets a late script train normally. Unless it has read ``run.steps``, watches for a loop that starts at 0."""
        before = self._replay.variables.read() if self._may_begin_anew else {}
        super().on_caught_up(record)
        if not record:
            return
        self._joined_at_step = record.steps
        if record.steps and self._may_begin_anew:
            numbers = record.variables.numbers if record.variables else {}
            self._raised_integers = {
                key: RestoredInteger(before[key], value)
                for key, value in numbers.items()
                if type(value) is int and type(before.get(key)) is int and value > before[key]
            }
            if not numbers:
                self._warn_of_loop_beginning_anew()

    def on_merge_requested(self) -> None:
        """Publishes the step count of a loop without a loader at ``run.merge()``, because the loop may have ended."""
        if not self._has_loader:
            self._epochs.publish_position()

    def _check_step_variables(self) -> None:
        """Warns if the script's loop has begun anew, although the rank has joined the group at a later step.

        A for loop gives its variable the next value of its range, whatever Nexus has set the variable to. The loop has
        begun anew if it needs about as long as the whole training so far to reach the restored value. An inner loop
        reaches that value soon.
        """
        steps_since_join = self._driver.steps - self._joined_at_step
        present = self._replay.variables.read()
        for key, (before, restored) in list(self._raised_integers.items()):
            value = present.get(key)
            if value != restored or steps_since_join > self._joined_at_step:
                del self._raised_integers[key]
                if type(value) is not int or not before < value < restored:
                    continue
                # At its present speed, the variable needs at least half of the group's steps to get there.
                if 2 * (steps_since_join + 1) * (restored - before) >= self._joined_at_step * (value - before):
                    self._warn_of_loop_beginning_anew()
                    return

    def _warn_of_loop_beginning_anew(self) -> None:
        """Warns that the loop of a late rank does not begin at ``run.steps``, and ends the checks for that."""
        self._raised_integers = {}
        log.warning(
            "rank %d joins at step %d, but its loop begins anew: begin it at run.steps",
            self._run.rank,
            self._joined_at_step,
        )

    def _prepare_step(self) -> None:
        """Joins the group's epoch at the first step of an iteration. At later steps, checks the restored variables."""
        if not self._has_loader and not self._driver.has_entered:
            self._replay.variables.record_initial(is_in_step=True)
        if not self._epochs.is_in_epoch:
            self._driver.stop_signal.install()
        elif self._raised_integers:
            self._check_step_variables()
        self._epochs.before_step(self._has_loader)

    def _after_step(self, is_last: bool) -> None:
        """Counts a step. Without a loader, the step of the last optimizer also ends the batch."""
        super()._after_step(is_last)
        if is_last and not self._has_loader and not self._driver.is_finished:
            self._driver.end_batch()

    def _iterate(self, original_iter: Callable[[Any], Iterator[Any]], stream: Any) -> Iterator[Any]:
        """Implements ``iter(loader)`` for a stream: yields its batches as an epoch of the group.

        After the training, and for a test within an epoch, it yields the stream as it is.
        """
        driver = self._driver
        epochs = self._epochs
        driver.raise_postponed_error()
        driver.on_loop_start()
        if driver.is_finished or (epochs.is_in_epoch and not torch.is_grad_enabled()):
            yield from original_iter(stream)
            return
        epochs.end_epoch()
        if not epochs.has_begun:
            self._replay.variables.record_initial()
        if driver.is_catching_up:
            self._replay.rewind.begin_epoch()
        if hasattr(stream, "iteration"):
            # Accelerate passes this number on to data that shuffles itself. Each rank and attempt gets its own order.
            stream.set_epoch(hash((epochs.number, driver.rank, driver.attempt)) % 2**31)
        activity.begin_steps()
        is_finalizing = sys.is_finalizing  # A script may keep its iterator until the modules are gone.
        try:
            yield from epochs.iterate_batches(original_iter(stream), loaders.find_length(stream))
        except GeneratorExit:
            if not is_finalizing() and frames.left_on_purpose():
                driver.leave_epoch(epochs.end_epoch)
            raise
        activity.end_steps()
        epochs.end_epoch()
