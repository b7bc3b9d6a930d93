"""The driver of an elastic job. It opens the epochs of a rank, and lets the rank's schedulers follow the group."""

from __future__ import annotations

import os
from collections.abc import Callable, Generator
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import repeat
from typing import Any, NamedTuple, NoReturn

import torch

from nexus.elastic import Rank0
from nexus.errors import Invalid, NotFound
from nexus.group import Group
from nexus.torch.core import driver, start
from nexus.torch.core.data import division, loaders, undo_process_division
from nexus.torch.core.data.duplicates import DuplicateBatchCheck
from nexus.torch.core.exchange import count_elements
from nexus.torch.core.rank import RESUMED, Refusal, activity, ending, is_job_ending, log, replica
from nexus.torch.core.rank.stop_signal import StopSignal, exit_by_stop_signal
from nexus.torch.core.state import SavedClock, SavedVariables, Snapshot, TrainState
from nexus.torch.core.state.revision import warn_of_early_end
from nexus.torch.elastic import conversion
from nexus.torch.elastic.batches import UNKNOWN_ORDER, LeasedBatches, StreamBatches, describe_stream, divide_steps
from nexus.torch.elastic.clocked import ClockedEpoch, ScriptClock
from nexus.torch.elastic.epoch_record import NO_RANK, EpochRecord
from nexus.torch.elastic.epochs import Epoch, GroupEpoch
from nexus.torch.elastic.learner import Cycle, ElasticLearner
from nexus.torch.elastic.member import GroupMember
from nexus.torch.elastic.participant import Participant
from nexus.torch.elastic.rates import GroupLearningRates
from nexus.torch.elastic.recorded_rates import convert_counts
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.timeline import LoggedWait
from nexus.torch.elastic.units import Batching
from nexus.torch.elastic.unleased import OwnSteps, SharedEpochs

_STDERR_DESCRIPTOR = 2
_RATE_MAX = 1e15
_UNSEEN_STEPS = (
    "the weights have changed, but Nexus has seen no step with a batch, so each rank has trained alone "
    "and the job has no model. Give diloco the optimizer and the loader that the loop uses, and call "
    "optimizer.step from Python; without an optimizer object, call run.step() after each update"
)


class GroupEntry(NamedTuple):
    """What a rank finds when it enters the timeline."""

    has_model_changed: bool
    newest_record: EpochRecord | None
    newest_epoch: int


class _PreparedLoader(NamedTuple):
    """The data that ``ElasticDriver.lease`` has prepared, and the arguments for which it can be used again."""

    arguments: tuple[Any, ...]
    batches: LeasedBatches | StreamBatches


class ElasticLoop(driver.Loop):
    """The hooks that an elastic driver calls in the training loop above it.

    This base class serves a framework, which can begin anywhere: a rank that comes late begins in the newest epoch.
    """

    _driver: ElasticDriver
    has_leases = True  # without them, any ``run.merge`` may be the end of the training
    is_behind = False  # it has the group's state, and still skips to the group's step

    def start(self) -> None:
        """Lets a rank that joins a running training begin in the newest epoch of the other ranks.

        Unlike ``ElasticEpochLoop.start``, this does not install Nexus's handler of SIGTERM again. A trainer such as
        Lightning may have set its own handler meanwhile. That handler calls Nexus's, and must not delay the signal.
        """
        self._driver.skip_to_newest()

    def finish(self) -> None:
        self._driver.skip_to_end()

    def estimate_total(self) -> float:
        """Returns the batches of the whole training, if the script's schedulers tell them, and otherwise 0."""
        return 0

    def on_optimizer_step(self) -> None:
        """Is called after an optimizer has made a step."""

    def on_merge_requested(self) -> None:
        """Is called when the script asks for the base, after which it may not train on."""

    def on_caught_up(self, record: EpochRecord | None) -> None:
        """Is called when a late rank has reached the group's epoch. ``record`` has the state that it gets, if any."""


class ElasticDriver(driver.JobDriver):
    """Turns the calls of ``DiLoCo`` into the epochs, steps and merges of a rank in an elastic job."""

    is_elastic = True
    loop: ElasticLoop
    # These exist from ``attach`` on.
    _learner: ElasticLearner
    _participant: Participant
    _member: GroupMember

    def __init__(
        self,
        group: Group,
        options: start.Options,
        train_state: TrainState,
        make_loop: Callable[[ElasticDriver], ElasticLoop],
    ):
        if options.buffers != "mean":
            raise Refusal(
                'with gang.elastic a rank can be replaced at any time, so it cannot keep buffers="local": '
                "remove one of the two"
            )
        self._script_seed = torch.initial_seed()
        self.seed = replica.lead("the seed", start.propose_order_seed)
        self.counter = StepCounter()
        self._prepared_loader: _PreparedLoader | None = None  # of the last call of ``lease``
        self._first_step = 0  # of the trainer's checkpoint that this rank has loaded
        self._leased_epoch: Epoch | None = None  # the last result of ``lease``
        self._epoch_batches: LeasedBatches | StreamBatches | None = None  # the last result of ``prepare_batches``
        self._step_context = ExitStack()  # closing it ends the current step of a framework
        super().__init__(group, options, train_state, make_loop)
        self.rates = GroupLearningRates(train_state, self.counter, lambda: self._member.progress)
        # The rank notices the signal in any case: a ``break`` of the script after it must not end the epoch for all.
        self.stop_signal = StopSignal(self._on_stop_signal, wraps_script=True)
        self.stop_signal.install()
        replica.is_stopping = lambda: self.stop_signal.has_arrived or group.stopping

    def _join(self) -> None:
        """Connects this rank to the coordinator, and registers what must run when the script exits."""
        self._learner = ElasticLearner(self.group, self._options, self.train_state, self)
        self._participant = self._learner.participant
        self._member = GroupMember(
            self._learner,
            self.counter,
            self.rates,
            self.train_state,
            self.rank,
            self.group.attempt,
            on_caught_up=self._on_caught_up,
            revision=self.revision,
        )
        # A resumed script sees the saved weights before it trains. It gets the base only when it has its data.
        if RESUMED and (path := self._learner.connection.timeline.find_newest_checkpoint()):
            self._learner.model.load_checkpoint(path)
        self.seed_attempt()
        ending.call_at_exit(
            self.group,
            lambda: self._end_script(self._finish_at_exit),
            lambda: self._learner.model.unmerged_batches > 0 or self.counter.has_batch,
        )
        if replica.size == 1:
            ending.call_at_any_exit(self._learner.drain_after_error)

    @property
    def saved_clock(self) -> SavedClock | None:
        record = self._participant.record
        return (record.clock or SavedClock()) if record else None

    @activity.exchanging
    def agree(self, name: str, offer: torch.Tensor) -> None:
        """The founder offers before it begins its timeline. If the aggregators have lost that, any offer counts."""
        wait = LoggedWait(self._learner.coordinator, self.rank, "the lowest rank has not begun its loop yet")
        status = self._learner.coordinator.status()
        while not (status.is_founder or status.timeline):
            if self.rank:  # Otherwise it is about to become the founder.
                with suppress(NotFound):
                    self.group.base(offer, name=name, timeline=1, create=False)
                    break
            status = wait.poll_coordinator()
        else:
            self.group.base(offer, name=name, timeline=1)
        self.group.release_base(name)

    def seed_attempt(self) -> None:
        if not self.loop.has_one_clock:
            start.seed_attempt(self._script_seed, self.rank, self.attempt)

    def _on_stop_signal(self) -> None:
        if replica.process != 0:
            # A follower only serves its leader from here on, and the end of the leader must not look like a fault.
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR_DESCRIPTOR)
        elif self._prepare_stop():
            exit_by_stop_signal()

    def _prepare_stop(self) -> bool:
        """Returns whether the rank may end at once after the stop signal. False: its next step has work to do first.

        The leader of the group saves a last checkpoint here, if that is safe inside a signal handler.
        """
        if not self.is_attached:
            return True
        if self._learner.model.unmerged_batches:
            return False
        if self._learner.is_leaving:  # a job that resumes this job needs the final checkpoint
            return not is_job_ending()
        if not self._participant.status.is_leader or self.is_finished:
            return True
        if activity.is_exchanging or replica.size > 1:
            # Saving is not possible here. If the whole job ends, the checkpoint is worth waiting for the next step.
            return not is_job_ending()
        self._learner.save_last_checkpoint()
        return True

    def on_timeline_entered(self) -> None:
        """Prepares the training in a new timeline. A late rank warms up its optimizer."""
        if torch.initial_seed() == self._script_seed:  # the script has seeded the generators again
            self.seed_attempt()
        progress = self._participant.status.progress
        first_step, self._first_step = self._first_step, 0
        if progress < first_step and self.rank == 0:
            self._participant.fail_all_ranks(
                f"the trainer of rank 0 resumes at step {first_step}, but another rank has begun earlier, and without "
                "that checkpoint. Send the checkpoint to all ranks with --files"
            )
        if progress in (0, first_step):
            return
        self.rates.warm_up(int(self._total_steps))
        has_new_optimizer = not RESUMED or self.group.attempt > 0
        remark = ", with a new optimizer that warms up" if has_new_optimizer else ""
        log.info("rank %d joins after %d batches of the group%s", self.rank, progress, remark)

    def _on_caught_up(self, record: EpochRecord | None) -> None:
        self.loop.on_caught_up(record)
        if self.is_catching_up:  # a file that the script has saved on its way does not have the current model
            self._saved_model_check.record_model_change()

    @property
    def has_entered(self) -> bool:
        """Whether the model has got a base."""
        return self.is_attached and self._participant.timeline > 0

    @property
    def is_finished(self) -> bool:
        return self._learner.is_finished

    @property
    def steps(self) -> int:
        return self.counter.steps

    def set_steps(self, steps: int) -> None:
        self.counter.set_steps(steps)

    @property
    def progress(self) -> int:
        """The samples that all ranks together have trained, in batches of this rank."""
        return self._member.progress if self.has_entered else 0

    def _report_step(self, done: int) -> None:
        """Reports a step for ``nexus job show``, in units, so that all ranks tell the same progress."""
        progress = self._participant.status.progress
        # The estimate follows the speed of a scheduler, which leaps when the rank joins within an epoch.
        total = self._estimate_length(done, self.rates.total or 0)
        activity.record_progress(progress, self.counter.scale.to_units(total))
        activity.report_model_progress(progress, self.version)
        activity.count_step()

    @property
    def script_progress(self) -> int:
        """The group's progress; but while the script replays finished epochs, the progress at the replayed epoch."""
        return self._member.replayed_progress if self.is_catching_up else self.progress

    @property
    def version(self) -> int:
        """The number of cycles that the group has begun."""
        return self._participant.status.cycle if self.has_entered else 0

    @property
    def is_catching_up(self) -> bool:
        """Whether the script of a new or restarted rank is still on its way to where the group is."""
        return self.is_attached and self._member.is_catching_up

    @property
    def is_replaying(self) -> bool:
        return self.is_catching_up or self.loop.is_behind

    @property
    def is_void(self) -> bool:
        """Whether the current batch does not count, so that the model will not keep its step."""
        return self.is_replaying or (self.counter.has_batch and self.counter.is_void)

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if a framework or a scheduler tells them."""
        return int(self._total_steps) or self.rates.total or round(self.loop.estimate_total()) or None

    def report(self, values: dict[str, float]) -> None:
        """Sends metrics to the job, unless they come from a batch that does not count, as while a rank catches up."""
        # A framework also tests the model in a void batch, and these results count.
        is_ignored = self.is_replaying if self.loop.is_framework or self.loop.has_one_clock else self.is_void
        if not is_ignored:
            self.group.report(self._participant.status.progress if self.has_entered else 0, **values)

    def find_common_values(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._learner.find_base(tensor)

    def _ignore_stop_signal(self) -> None:
        """Keeps SIGTERM from ending the process, because the script watches ``run.stopping`` and ends by itself."""
        self.stop_signal.leave_to_script()

    # ---- epochs ----

    def divide(self, loader: Any, is_first: bool, together: int) -> None:
        """Lets the loader give all the data: in an elastic job, the coordinator leases batches as ranks ask."""
        self.revision.record_batch_size(loader)
        undo_process_division(loader)

    def prepare_batches(
        self, loader: Any, size: int = 1, limit: int | None = None
    ) -> LeasedBatches | StreamBatches | None:
        """Wraps a loader so that this rank can load any step. Returns None for a stream without a known end.

        Args:
            loader: A loader, or the number of batches of a loop that draws its batches itself.
            size: The batches of a step, if a trainer accumulates them.
            limit: The most batches that an epoch may have.
        """
        if isinstance(loader, int):
            self._epoch_batches = StreamBatches(repeat(None), size, loader)
            return self._epoch_batches
        self.revision.record_batch_size(loader)
        division.require_all_data(loader, self.rank, self.world)
        length = limit or loaders.find_length(loader)
        if loaders.can_divide(loader):
            self._epoch_batches = LeasedBatches(loader, self.world, size, length)
        elif length:
            self._epoch_batches = StreamBatches(loader, size, length)
        else:
            self._epoch_batches = None
        self._adopt_newest_batching()
        return self._epoch_batches

    def _adopt_newest_batching(self) -> None:
        """Lets ``progress`` count the batches of this rank already before the rank enters its first epoch."""
        if self.is_catching_up and self._epoch_batches and self._participant.record:
            self.counter.scale.adopt(self._epoch_batches.batching, self._participant.record.batching)

    def convert_snapshot(self, saved: Snapshot) -> conversion.Conversion:
        return conversion.convert(saved, self.train_state, self._epoch_batches, self._total_steps, self.revision)

    def _prepare_to_lease(self, loader: Any, size: int, limit: int | None) -> LeasedBatches | StreamBatches:
        """Calls :meth:`prepare_batches`, but again only if its arguments or the loader's length have changed."""

        def describe_arguments() -> tuple[Any, ...]:
            return loader, size, limit, loaders.find_length(loader)

        if not self._prepared_loader or self._prepared_loader.arguments != describe_arguments():
            batches = self.prepare_batches(loader, size, limit)
            if batches is None:
                raise Refusal(
                    "with gang.elastic the ranks must know where a stream ends: give its dataset a length, "
                    "or set a limit"
                )
            self._prepared_loader = _PreparedLoader(describe_arguments(), batches)
        return self._prepared_loader.batches

    def begin_at(self, step: int, loader: Any, size: int, limit: int | None) -> None:
        """Lets the group begin after a step of the trainer, if this rank becomes its founder."""
        batches = self._prepare_to_lease(loader, size, limit)
        epoch, done = divmod(step, len(batches))
        self.rates.find_schedulers()
        record = self._member.make_record(
            epoch,
            step - done,
            data_checksum=batches.identity,
            fingerprint=batches.fingerprint,
            order_checksum=UNKNOWN_ORDER,
            batching=replace(batches.batching, epochs=self._total_steps / len(batches)),
            rates_ahead=done,
        )
        self._learner.connection.timeline.set_first_position(
            conversion.Conversion(record, len(batches), done), self.seed
        )
        self._first_step = step

    @activity.exchanging
    def lease(self, loader: Any, epoch: int, size: int, limit: int | None) -> Epoch:
        """Closes a trainer's former epoch, and opens an epoch whose batches the coordinator leases to the ranks."""
        batches = self._prepare_to_lease(loader, size, limit)
        if self._leased_epoch is not None:
            self._leased_epoch.close()
        self.rates.find_schedulers()
        self._leased_epoch = Epoch(self._member, batches, epoch, size, self._total_steps, self._step_context)
        self.epoch = epoch
        return self._leased_epoch

    def make_epoch(
        self,
        batches: LeasedBatches | StreamBatches,
        epoch: int,
        variables: SavedVariables | None = None,
        on_replayed: Callable[[EpochRecord], None] = lambda _: None,
    ) -> GroupEpoch:
        return GroupEpoch(self._member, batches, epoch, variables, on_replayed)

    def make_clocked_epoch(
        self,
        batches: LeasedBatches | StreamBatches,
        epoch: int,
        variables: SavedVariables,
        on_replayed: Callable[[EpochRecord], None],
        clock: ScriptClock,
        saved: SavedClock,
        block: int,
    ) -> ClockedEpoch:
        return ClockedEpoch(self._member, batches, epoch, variables, on_replayed, clock, saved, block)

    def load_rates(self, record: EpochRecord, ratio: float, has_own_steps: bool) -> None:
        """Gives a late script the schedulers of a record, whose writer makes ``1 / ratio`` steps for each of its own.

        With ``has_own_steps`` it keeps its own, if any of them steps within epochs.
        """
        self.rates.find_schedulers()
        if not (has_own_steps and (not self.loop.has_leases or convert_counts(record, 1, self.rates.periods))):
            self._member.recorded_rates.load(record, ratio)
            self._member.recorded_rates.end_epoch()

    def follow_rank_0(self, position: float, rate: float) -> Rank0:
        return self._learner.coordinator.follow(position, rate if 0 <= rate <= _RATE_MAX else 0)

    def end_with_rank_0(self) -> NoReturn:
        """Ends a script that trains on although rank 0 has ended, whose model is the result of the job."""
        log.info("rank 0 has ended the training, so rank %d ends too", self.rank)
        self._learner.give_up()
        raise SystemExit(0)

    def make_duplicate_check(self) -> DuplicateBatchCheck:
        return DuplicateBatchCheck(self.group, self.train_state, lambda: self._participant.timeline)

    def describe_stream(self, loader: Any) -> Batching:
        return describe_stream(loader)

    def make_shared_epochs(
        self,
        batching: Batching,
        describe: Callable[[int], tuple[SavedVariables, SavedClock | None]],
        on_replayed: Callable[[EpochRecord], None],
    ) -> SharedEpochs:
        return SharedEpochs(self._member, batching, describe, on_replayed)

    def make_own_steps(self, read_variables: Callable[[], SavedVariables]) -> OwnSteps:
        return OwnSteps(self._member, self.make_duplicate_check(), read_variables)

    @property
    def newest_record(self) -> EpochRecord | None:
        return self._participant.record

    @property
    def order_seed(self) -> int:
        """The seed of the order of the data: that of the group, or before there is one, what this rank proposes."""
        status = self._participant.status
        return status.seed if status.timeline else self.seed

    def preview(self, batches: LeasedBatches | StreamBatches, epoch: int) -> Generator[list[Any], None, None]:
        """Yields all steps of an epoch without leases, for an iteration that may only test the model."""
        batches.seed = self.order_seed
        return batches.load(divide_steps(epoch, batches.steps))

    def enter_timeline(self) -> GroupEntry:
        """Gives the model the base, and returns where the group is."""
        has_model_changed = self._participant.enter_timeline()
        status = self._participant.refresh_status()
        newest_epoch = max(status.passes, status.note_pass, 0)
        return GroupEntry(has_model_changed, self._participant.record, newest_epoch)

    def skip_to_newest(self) -> None:
        """Sets ``epoch`` to the newest epoch of the group, or to that of the fixed job which this job continues."""
        # The loop needs the position first: a fixed job can be converted only when the loop has given the data.
        may_convert = RESUMED and not self._participant.timeline
        if may_convert and (fixed_snapshot := self._learner.connection.timeline.peek_fixed_position()):
            self.epoch = conversion.find_first_epoch(fixed_snapshot, self._total_steps)
        else:
            self.epoch = self._member.skip_to_newest_epoch()
            self._adopt_newest_batching()

    def skip_to_end(self) -> None:
        """Closes the last epoch. If the training was over before this rank came, the rank gets the final state."""
        if self._leased_epoch is not None:
            self._leased_epoch.close()
        if self.is_catching_up:
            self._member.finish_catching_up(self._participant.record)
            self._learner.merge_all()

    # ---- steps ----

    @activity.exchanging
    def begin_step(self) -> None:
        """Prepares the rank for an optimizer step. In a framework, the schedulers follow the group during the step."""
        self._step_context.close()
        self.counter.begin_step(self.is_catching_up)
        if not self.counter.is_void:
            activity.begin_steps()
        self._learner.before_step()
        if self.loop.is_framework:
            self._step_context.enter_context(self.rates.step_with_group())

    @activity.exchanging
    def step(self, is_last: bool = True) -> None:
        """Counts and reports the step that an optimizer has just made."""
        has_trained = self._learner.after_step(is_last, is_known_update=self.loop.is_inferred)
        if has_trained:
            self._saved_model_check.record_model_change()
            self._schedule_watch.step()
            if is_last:
                self._report_step(self.progress)
        self.loop.on_optimizer_step()
        self._step_context.close()
        if has_trained and is_last:
            self._member.late_moments.after_step()

    def end_batch(self) -> None:
        self._learner.end_batch()

    def merge(self, may_lag: bool = False) -> None:
        self.raise_postponed_error()
        if self.loop.is_framework:  # a framework merges before it tests or saves the model
            activity.end_steps()
        if not self.is_attached:
            return
        if not may_lag and not self.is_finished:
            self.loop.on_merge_requested()
        self._learner.merge(Cycle.REQUEST if self.loop.has_leases else Cycle.CLOSE, may_lag)

    # ---- the end ----

    def finish(self) -> None:
        """Ends the training of this rank: merges its last steps, and leaves the group."""
        self.loop.finish()
        self.merge()
        self._leave_group()

    @property
    def _has_script_loaded_weights(self) -> bool:
        return self._learner.model.has_loaded_weights

    def _finish_at_exit(self) -> int:
        """Merges and leaves the group when the script exits. Returns the number of trained parameters."""
        has_signal = replica.lead("the signal", lambda: self.stop_signal.has_arrived)
        if has_signal and not self.is_finished:  # exit code 0 would end all ranks
            raise Invalid(
                f"the script of rank {self.rank} has ended after SIGTERM, so the training does not count as finished"
            )
        if not self.is_finished:
            self.loop.end_script()
        self._learner.merge_at_exit()
        self._leave_group()
        self._learner.coordinator.close()
        return count_elements(self._learner.model.tensors.trained)

    def _ends_before_resumed_position(self) -> bool:
        """Returns whether the script has fewer epochs than the job that it resumes has already trained."""
        if not RESUMED or not self.is_catching_up:
            return False
        self._participant.refresh_status()
        record = self._participant.record
        return not record or record.rank == NO_RANK or self._member.is_of_former_job(record)

    def _leave_group(self) -> None:
        """Ends this rank's part in the training, unless it has ended already or the rank is being stopped.

        Raises an error if Nexus has missed the script's steps, or if the script has ended before it caught up.
        """
        if self.is_finished or replica.has_to_stop():
            return
        ends_early = self._ends_before_resumed_position()
        if ends_early:
            self.loop.refuse_early_end()
            if self.has_entered and self._participant.record:
                self._member.load_state(self._participant.record)  # for the final checkpoint
                self._learner.merge_all()
            warn_of_early_end(self.rank)
        status = self._learner.stop_training()
        activity.report_end()
        if not status.progress and self._learner.model.has_trained_unseen():
            raise Refusal(_UNSEEN_STEPS)
        if self.is_catching_up and status.progress and not ends_early:
            raise ending.explain_unfinished_catch_up(self.rank)
        has_group_model = self._learner.leave(status)
        if has_group_model and self._learner.model.trained_batches:
            self._schedule_watch.end()
