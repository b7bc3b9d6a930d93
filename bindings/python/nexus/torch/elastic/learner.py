"""The model of a rank of an elastic job. It trains at its own speed, and merges when the coordinator opens a round."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from itertools import groupby
from typing import NamedTuple, NoReturn, Protocol

import torch

from nexus.elastic import Coordinator, Status
from nexus.errors import Conflict, Error, Invalid, NoAggregators, NotFound, Unavailable
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, LinkWatch, Overrides, advice, copies, count_elements
from nexus.torch.core.model import (
    UNDONE_MESSAGE,
    LoadDetector,
    ModelTensors,
    StepDetector,
    UndoDetector,
    as_real,
    explain_drift,
    rows_differ,
    same_model,
    sample_weights,
)
from nexus.torch.core.rank import RESUMED, Refusal, activity, is_job_ending, log, replica
from nexus.torch.core.rank.ending import has_failed
from nexus.torch.core.rank.last_model import SAVE_ERRORS
from nexus.torch.core.start import Options
from nexus.torch.core.state import JointState, SavedTrainState, Snapshot, TrainState, has_only_schedulers, loading
from nexus.torch.core.state.revision import load_model
from nexus.torch.elastic.checkpoints import ElasticCheckpoint
from nexus.torch.elastic.conversion import CheckpointToConvert, Conversion
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.first_upload import FirstModelUpload
from nexus.torch.elastic.interval import IntervalProposer
from nexus.torch.elastic.late_parameters import LateParameters, agree_on_checksum
from nexus.torch.elastic.merger import MIRRORED_ATTRIBUTES, Merger
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.stop import StopSignal
from nexus.torch.elastic.timeline import LoggedWait, Timeline, is_fixed_checkpoint

#: A rank whose base is older than so many cycles fetches a new base before it begins to train.
_BASE_AGE_MAX_CYCLES = 2
#: The calls of the coordinator that have no result. Only the leader of a replica makes them.
_LEADER_ONLY_CALLS = ("train", "propose", "begin_pass", "end_pass", "trained", "request_cycle", "close")
#: A rank tries so long to tell the other ranks of its refusal.
_REFUSAL_TIMEOUT_S = 10
_REFUSAL_POLL_S = 0.1
#: float32 holds all integers below this number exactly.
_FLOAT32_EXACT_RANGE = 2**24


def _hash_to_64_bits(numbers: list[int]) -> int:
    return int.from_bytes(hashlib.sha256(repr(numbers).encode()).digest()[:8], "little")


class _LeaderParts(NamedTuple):
    """The parts of a learner that exist only in process 0 of a rank. Other processes call them through mirrors."""

    coordinator: Coordinator
    merger: Merger
    timeline: Timeline


class ElasticLearnerOwner(Protocol):
    """What a learner needs of its driver."""

    counter: StepCounter
    stop_signal: StopSignal
    seed: int  # of the order of the data, if this rank creates the timeline

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if they are known."""

    def convert_snapshot(self, saved: Snapshot) -> Conversion:
        """Translates the saved state of a job with fixed ranks into the position at which this job continues it."""

    def on_timeline_entered(self) -> None:
        """Is called when the model has got the parameters of the group."""


class ElasticLearner:
    """Keeps the model of one rank in step with the group: it joins a timeline, merges in rounds, and saves checkpoints.

    The constructor connects to the coordinator. The model stays as it is until ``enter_timeline``, so the script may
    still load weights.

    Attributes:
        status: The coordinator's status, as last seen.
        record: The newest epoch record, as last seen.
        has_unmerged_batches: Whether this rank has trained batches that the group lacks.
        is_finished: Whether the training is over for this rank, so that the script may do anything with its model.
    """

    def __init__(self, group: Group, options: Options, train_state: TrainState, owner: ElasticLearnerOwner):
        """Finds the model's tensors, and connects to the coordinator. The weights stay as they are.

        Args:
            options: The options that the script has passed to DiLoCo.
            train_state: The script's models, optimizers, schedulers and other state.
            owner: The driver, which has the step counter, the stop signal and the length of the training.
        """
        self._group = group
        self._overrides = options.make_overrides(group)
        self._train_state = train_state
        self._owner = owner
        self._counter = owner.counter
        self._stop_signal = owner.stop_signal

        # Other ranks may join at any time, so even a single rank treats its tensors as one of several.
        tensors = ModelTensors.find(
            train_state.models, world=2, average_buffers=True, optimizers=train_state.optimizers
        )
        self._tensors = tensors
        tensors.exclude_masks()
        train_state.untrained.watch(tensors)
        self._weight_loads = LoadDetector(train_state.models)  # true if the script has called load_state_dict
        self._undo_detector = UndoDetector(tensors.trained)
        copies.register_follower_handlers(tensors)

        # With ``has_final_weights``, these three attributes make the learner a TimelineSource.
        joint_state = JointState("state", lambda: self.read_state().to_dict(), has_followers=False)
        self.read_joint_state = joint_state.read
        self.read_loss = train_state.read_loss
        self.convert_snapshot = owner.convert_snapshot

        get_parts = cache(self._connect)
        self.coordinator = replica.mirror("coordinator", lambda: get_parts().coordinator, silent=_LEADER_ONLY_CALLS)
        self._merger = replica.mirror("merger", lambda: get_parts().merger, MIRRORED_ATTRIBUTES, silent=("find_base",))
        self._timeline = replica.mirror("timeline", lambda: get_parts().timeline)

        self.status = self.coordinator.status()
        self.record: EpochRecord | None = None
        self._record_key = (0, -1)  # the timeline and the coordinator's number of ``record``
        self._entry_cycle = 0  # the cycle in which this rank has last entered a timeline
        self._proposer = IntervalProposer(
            self._overrides, self.coordinator, self._merger, self._counter, train_state, lambda: owner.total
        )
        self._common_sample: torch.Tensor | None = None  # of the weights, while the model should equal the base
        self._initial_sample = sample_weights(tensors.trained.values())  # of the weights before the training
        self._trained_batches = 0  # since this rank started
        self._step_detector = StepDetector()
        self._is_in_rounds = False
        self._is_drained = False  # the rank has sent everything, because it must stop
        self._saves_optimizers = False  # the job ends, so checkpoints have the optimizers for a job that resumes it
        self.has_unmerged_batches = False
        self._is_lagging = False  # the unmerged batches are set aside, and the model is the base
        self.is_finished = False

    def _connect(self) -> _LeaderParts:
        """Connects to the coordinator, which checks that all ranks have one model. Makes the objects that merge it."""
        layout = BufferLayout(self._tensors)
        self._group.announce_model(len(layout.fragments.base), merges=True)
        shapes = [*map(same_model.checksum_layout, self._train_state.models), len(layout.fragments.base)]
        frozen_checksum, parameter_checksums = self._tensors.checksum_frozen()
        if parameter_checksums:
            frozen_checksum = agree_on_checksum(self._group, frozen_checksum)
        model_hash = _hash_to_64_bits([*shapes, frozen_checksum])
        try:
            coordinator = Coordinator(
                self._group,
                model=model_hash,
                seed=self._owner.seed,
                fragments=len(layout.fragments.trained),
                width=replica.size,
            )
        except NoAggregators:
            raise
        except Invalid as error:
            raise Invalid(
                f"{error}. Compare the sizes and types of the tensors on the ranks. If parameters are frozen, "
                "call torch.manual_seed before the model is made"
            ) from None
        late = LateParameters(self._group, coordinator, self._tensors, parameter_checksums, layout.fragments)
        # The watch gets no overrides: with ``every`` the ranks do not wait, and exchange as often as the link permits.
        link_watch = LinkWatch(Overrides(), lambda: self._proposer.measurements if self.status.is_leader else None)
        upload = FirstModelUpload(layout.fragments)
        merger = Merger(self._group, coordinator, layout.fragments, late, self._overrides, link_watch, upload)
        shapes_hash = _hash_to_64_bits(shapes)
        timeline = Timeline(
            self._group, coordinator, layout, late, model_hash, shapes_hash, self._tensors, self, upload
        )
        return _LeaderParts(coordinator, merger, timeline)

    def _sample_weights(self) -> torch.Tensor:
        """Returns a few values of each trained parameter, which are enough to notice a change of the weights."""
        return sample_weights(self._tensors.trained.values())

    @property
    def timeline(self) -> int:
        """The number of the weights' history, which changes when the group returns to a checkpoint.

        It is 0 while the model still has the weights that the script has made.
        """
        return self._merger.timeline

    def peek_fixed_position(self) -> Snapshot | None:
        """Returns the saved position of a fixed job that this rank will continue, without taking the group's weights.

        The loop needs the position first, because the rank cannot take them before the loop has given it the data.
        """
        if not RESUMED or self.timeline:
            return None
        return self._timeline.peek_fixed_position()

    def load_checkpoint_weights(self) -> None:
        """Gives the model the weights of the newest checkpoint, so that a resumed script sees them before it trains.

        The rank takes the group's current weights only later, when it has its data.
        """
        if path := self._timeline.find_newest_checkpoint():
            load_model(path, self._tensors)
            self._initial_sample = self._sample_weights()

    @activity.exchanging
    def enter_timeline(self) -> bool:
        """Gives the model the parameters of the group, unless it has them. Returns whether the weights have changed."""
        if self.timeline:
            return False
        self._tensors.refresh(self._train_state.models, self._train_state.optimizers)
        sample_before = self._sample_weights()
        self._entry_cycle = self.coordinator.status().cycle
        self._merger.enter_timeline(self._timeline.enter())
        self.status = self.coordinator.status()
        self._is_in_rounds = False
        self.has_unmerged_batches = False
        self._proposer.reset()
        self._counter.take_pending()
        self._copy_base_to_model()
        self._owner.on_timeline_entered()
        return replica.lead("enter", lambda: not torch.equal(sample_before, self._sample_weights()))

    def _join_rounds(self) -> None:
        """Tells the coordinator that this rank takes part in merging the weights from now on, if it does not yet."""
        if self._is_in_rounds:
            return
        self.refresh_status()
        self._is_in_rounds = True
        self.coordinator.train(on=True)
        self._proposer.propose(self.status)

    def join_rounds_with_fresh_base(self) -> None:
        """Lets a rank that is about to train take part in the merges, and first fetches newer weights if its are old.

        Other ranks have trained on while it downloaded the weights (its base) and replayed epochs. So the aggregators
        might reject what the rank learns first.
        """
        if not self._is_in_rounds and self.refresh_status().cycle > self._entry_cycle + _BASE_AGE_MAX_CYCLES:
            self.merge_all(request_cycle=True)
        self._join_rounds()

    def refresh_status(self) -> Status:
        """Refreshes ``status`` and ``record`` from the coordinator, and returns the status.

        If the group has returned to a checkpoint (has a newer timeline), the model gets the group's weights.
        """
        status = self.coordinator.status()
        self.status = status
        if self.timeline and status.timeline != self.timeline:
            self._switch_timeline()
            return self.refresh_status()
        record_key = (status.timeline, status.note_pass)
        if self._record_key != record_key:
            # If decode raises a refusal, the key stays as it is, so that each later call raises too.
            self.record = EpochRecord.decode(status.note) if status.note else None
            self._record_key = record_key
        return status

    def _switch_timeline(self) -> None:
        """Discards this rank's weights and current batch, and follows the group, which has returned to a checkpoint."""
        log.warning("the group returns to a checkpoint, so rank %d gives up its model", self._group.rank)
        self._end_lag(restore_local=False)
        self._merger.abandon()
        self.enter_timeline()
        self._counter.make_void()

    def require_timeline(self, timeline: int) -> None:
        """Raises :class:`Unavailable` if the group has returned to a checkpoint since ``timeline`` was the current one.

        The script cannot go back to the group's checkpoint, but the next attempt of the rank can.
        """
        if self.timeline != timeline:
            self.is_finished = True
            raise Unavailable(
                f"the group has returned to a checkpoint, and the script of rank {self._group.rank} is further: "
                "the rank must start again"
            )

    @activity.exchanging
    def wait_until(self, condition: Callable[[Status], bool], reason: str) -> None:
        """Keeps merging until the condition holds or the group returns to a checkpoint. A long wait logs the reason."""
        wait = LoggedWait(self.coordinator, self._group.rank, reason)
        timeline = self.timeline
        self._counter.stop_clock()
        while not condition(self.refresh_status()) and self.timeline == timeline:
            self.serve_rounds()
            self._wait_briefly(wait)

    def fail_all_ranks(self, reason: str) -> NoReturn:
        """Raises :class:`Refusal` on this rank and all others, because ranks that stay would end with a wrong model."""
        replica.lead("a refusal", lambda: self._publish_refusal(reason))
        raise AssertionError

    def _publish_refusal(self, reason: str) -> None:
        """Tells all ranks of a fatal error, and then raises it as :class:`Refusal`.

        The error travels in an epoch record, which is sent until the coordinator has taken it, or time runs out.
        """
        self._join_rounds()
        offered_number = -1
        deadline = time.monotonic() + _REFUSAL_TIMEOUT_S
        with suppress(Refusal):  # reading the status raises it when the group has the record
            while time.monotonic() < deadline:
                # This holds at first, and again if the record of another rank has taken the offered number.
                if self.refresh_status().note_pass >= offered_number:
                    offered_number = self.status.note_pass + 1
                    self.coordinator.begin_pass(offered_number, 0, EpochRecord(refusal=reason).encode())
                self.coordinator.wait(_REFUSAL_POLL_S)
        raise Refusal(reason)

    # ---- the state ----

    def read_state(self) -> SavedTrainState:
        """Returns what checkpoints have beside the model.

        Schedulers are left out. They travel in the epoch records, because each rank takes them at each epoch.
        """
        named = self._train_state.named
        self._tensors.joined = self._merger.merged_frozen_names
        return SavedTrainState(
            named={name: saved for name, saved in named.read().items() if not has_only_schedulers(named.values[name])},
            untrained=self._train_state.untrained.read(),
            settings=self._train_state.settings,
            optimizers=self._train_state.read_common_optimizers() if self._saves_optimizers else None,
        )

    @property
    def has_loaded_weights(self) -> bool:
        """Whether the script has loaded weights since the model last got the common parameters."""
        return bool(self._weight_loads)

    @property
    def has_final_weights(self) -> bool:
        """Whether the model differs from the merged weights only by what the script has set, not by unmerged steps."""
        return not self.has_unmerged_batches or self.has_loaded_weights

    def _may_lack_state(self, record: EpochRecord) -> bool:
        """Returns whether a joining rank may need the checkpoint, because the small ``record`` lacks some state."""
        if record.has_large_state:
            return True
        # The record of the first epoch cannot know yet whether the training changes frozen parameters.
        if record.number == 0 and (self._tensors.frozen or self._train_state.untrained.other_modules):
            return True
        # The last checkpoint of a former job also has the optimizers.
        return bool(RESUMED) and self._group.attempt == 0

    def fetch_checkpoint_state(self, record: EpochRecord) -> SavedTrainState | None:
        """Returns the train state in the newest checkpoint, or None if there is none or the record has everything."""
        if not self.status.progress or not self._may_lack_state(record):
            return None
        stored = loading.mark_mapped(self._timeline.read_newest_checkpoint())
        if not is_fixed_checkpoint(stored):
            return ElasticCheckpoint.from_dict(stored).state
        snapshot = CheckpointToConvert.from_dict(stored).state
        optimizer_states = snapshot.object_states[: len(self._train_state.optimizers)]
        return SavedTrainState(
            optimizer_states, named=snapshot.named, untrained=snapshot.untrained, settings=snapshot.settings
        )

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the values that the ranks have in common for a tensor of the model, or None if there are none."""
        if not self.timeline:
            return None
        if replica.size == 1:  # otherwise the script may call this in one process only
            self._wait_for_merges()
        return self._merger.find_base(tensor)

    # ---- steps ----

    def before_step(self) -> None:
        """Prepares the model for an optimizer step, and begins to exchange parameters that the script has unfrozen."""
        if not self._counter.is_void:
            if self._weight_loads and self.timeline:
                self._refuse_changed_weights()
            self._end_lag()
        self._tensors.joined = self._merger.merged_frozen_names
        if self.timeline and (unfrozen := self._tensors.find_unfrozen(self._train_state.optimizers)):
            self._call_or_switch_timeline(lambda: self._merger.unfreeze(unfrozen))
            log.info("parameters were unfrozen: rank %d exchanges %d more tensors", self._group.rank, len(unfrozen))
        self._train_state.untrained.begin()
        self._undo_detector.before_step()
        self._step_detector.begin(self._train_state.optimizers)

    def after_step(self, is_last_optimizer: bool, is_known_update: bool) -> bool:
        """Counts an optimizer step, and reports its batches. Returns whether the step counts for the group's model.

        Args:
            is_last_optimizer: No other optimizer follows in this step.
            is_known_update: The loop knows that the step has done more than accumulate gradients.
        """
        is_training = not self._counter.is_void and self.timeline > 0
        self._counter.end_step(
            counts=is_training and is_last_optimizer, has_written=is_known_update or self._step_detector.has_stepped
        )
        if not is_training:
            return False
        self.report_trained()
        self.status = self.coordinator.status()
        self._common_sample = None
        if is_last_optimizer:
            has_undone_exchange = self._undo_detector.after_step()
            if has_undone_exchange:
                self.fail_all_ranks(UNDONE_MESSAGE)
        return True

    @activity.exchanging
    def end_batch(self) -> None:
        """Ends a batch, after its optimizers and schedulers have stepped. If it has trained, lets merges go on."""
        has_changed_model = self._counter.end_batch()
        if has_changed_model:
            self._merger.count_step()
            self.serve_rounds()
        self._counter.start_clock()

    def report_trained(self) -> None:
        """Tells the coordinator which of its assigned batches this rank has trained since its last report."""
        pending = self._counter.take_pending()
        for lease, batches in groupby(pending):
            self.coordinator.trained(lease, len(list(batches)))
        self._trained_batches += len(pending)
        if pending:
            self.has_unmerged_batches = True

    def check_weights_unchanged(self) -> None:
        """Fails on all ranks if the script has changed the weights since the last epoch. Call it as an epoch begins."""
        self._tensors.refresh(self._train_state.models, self._train_state.optimizers)
        if self._common_sample is None:
            return
        common_sample = self._common_sample
        has_changed = replica.lead(
            "the weights", lambda: bool(rows_differ(common_sample, self._sample_weights()).any())
        )
        if has_changed:
            self._refuse_changed_weights()
        self._weight_loads.clear()  # if the script has loaded weights, they were the same

    def _refuse_changed_weights(self) -> NoReturn:
        self.fail_all_ranks(
            "the script has loaded or set weights during the training. With gang.elastic the aggregators have the "
            "model, and a rank that joins would not repeat the change: set weights before the first batch, and "
            "test other weights in a copy of the model; or remove gang.elastic"
        )

    # ---- rounds ----

    def _call_or_switch_timeline(self, action: Callable[[], None]) -> None:
        """Runs an action. If it fails because the group has returned to a checkpoint, takes the group's weights."""
        try:
            action()
        except (Conflict, NotFound):
            self._switch_timeline()

    @activity.exchanging
    def serve_rounds(self) -> None:
        """Applies the merged weights that have arrived, and sends the slices that the coordinator asks for (rounds).

        It waits only if the coordinator says so. If the rank must stop, it sends everything that it has learned.
        """
        self._end_lag()
        if self._is_in_rounds:
            self._call_or_switch_timeline(self._advance_rounds)
        if replica.has_to_stop() and not self._is_drained:
            self._drain()

    def _advance_rounds(self) -> None:
        """Applies finished merges, saves a due checkpoint, starts new merges, and waits for the urgent ones."""
        merger = self._merger
        merger.collect()
        status = self.refresh_status()
        if self._timeline.is_checkpoint_due(status):
            if not merger.is_idle:
                return  # the base must not change while it is saved, so no further merge starts until then
            self._timeline.save_checkpoint(status)
        self._proposer.propose(self.status)
        # Faster ranks may open rounds without end, so the wait below starts no more of them after one cycle.
        sends_before = sum(merger.send_counts)
        sends_after_one_cycle = sends_before + len(merger.send_counts)
        self._proposer.start_rounds(self.status)
        wait = LoggedWait(self.coordinator, self._group.rank, "its exchange is on its way")
        while merger.must_wait:
            self._wait_briefly(wait)
            merger.collect()
            if sum(merger.send_counts) < sends_after_one_cycle:
                self._proposer.start_rounds(self.status)
        if sum(merger.send_counts) > sends_before:
            self.refresh_status()  # if these rounds have closed the epoch, the rank must not train another batch of it

    def _wait_briefly(self, wait: LoggedWait) -> None:
        """Waits a moment for a merge in flight, or else for news from the coordinator."""
        if self._merger.is_idle:
            wait.poll_coordinator()
        else:
            self._merger.wait_briefly()
            wait.log_if_overdue(self.status)

    def _wait_for_merges(self) -> None:
        """Waits for all merges in flight, and applies their results to the model."""
        while not self._merger.is_idle:
            self._merger.wait_briefly()
            self._call_or_switch_timeline(self._merger.collect)

    @activity.exchanging
    def use_common_model(self, request_cycle: bool, may_lag: bool) -> None:
        """Gives the model the weights that are merged over all ranks, so that the script can test or save them.

        Args:
            request_cycle: Ask the coordinator for an exchange, instead of waiting for one. See :meth:`merge_all`.
            may_lag: The last merged weights may suffice, without this rank's newest steps. Merges that the coordinator
                asks for then wait for the next step.
        """
        if may_lag and not self._is_lagging and self.has_unmerged_batches and not self._weight_loads:
            self._try_to_begin_lag()
        if not (may_lag and self._is_lagging):
            self.merge_all(request_cycle)
        self._proposer.record_test(self.status)

    def _try_to_begin_lag(self) -> None:
        """Gives the model the last merged weights for an evaluation, if the policy allows that instead of a new merge.

        This rank's own weights, which have its newest steps, are set aside until :meth:`_end_lag`.
        """
        self._wait_for_merges()
        if not replica.has_to_stop() and replica.lead("a test", lambda: self._proposer.may_lag(self.status)):
            self._is_lagging = self._merger.begin_lag()
        if not self._is_lagging:
            return
        self._copy_base_to_model()
        self._counter.stop_clock()
        if self.status.is_leader and replica.process == 0:
            advice.log_lagging_test()

    def _end_lag(self, restore_local: bool = True) -> None:
        """Ends an evaluation of the last merged weights, for which this rank's own weights were set aside, if any.

        Args:
            restore_local: The model gets its own weights back. Otherwise their unmerged steps are dropped.
        """
        if self._is_lagging:
            self._is_lagging = False
            self._common_sample = None
            self._merger.end_lag(restore_local)

    @activity.exchanging
    def merge_all(self, request_cycle: bool) -> None:
        """Merges all that this rank has trained, gives the model the merged weights, and saves a due checkpoint.

        Args:
            request_cycle: Ask the coordinator for an exchange of all weights (a cycle). A rank that has not taken part
                in the merges always asks, because its weights may be old.
        """
        if self._weight_loads and self.has_unmerged_batches:
            self._refuse_changed_weights()
        self._end_lag()
        if self._tensors.frozen:
            self._call_or_switch_timeline(self._merger.refresh_late_parameters)
        if request_cycle or not self._is_in_rounds:
            self._join_rounds()
            self.coordinator.request_cycle()
        timeline = self.timeline
        self._serve_until_merged(timeline)
        self.reset_model_to_base()
        self.require_timeline(timeline)
        self.has_unmerged_batches = False
        self._counter.stop_clock()

        job_ends = replica.lead("the end of the job", is_job_ending)
        self._saves_optimizers = job_ends
        is_stopping = job_ends or replica.has_to_stop()
        if self._timeline.is_checkpoint_due(self.refresh_status(), is_last=is_stopping):
            self._timeline.save_checkpoint(self.status, is_last=is_stopping)
        if not self._is_drained:
            self._stop_signal.exit_if_fatal()

    def _serve_until_merged(self, timeline: int) -> None:
        """Merges until all that this rank has trained is merged or on its way, or the group returns to a checkpoint."""
        merger = self._merger
        send_counts_before = list(merger.send_counts)
        wait = LoggedWait(self.coordinator, self._group.rank, "the last changes of the model are on their way")
        while not self.refresh_status().merged and self.timeline == timeline:
            is_between_epochs = 0 <= self.status.note_pass < self.status.passes
            has_sent_all = all(current > before for current, before in zip(merger.send_counts, send_counts_before))
            if has_sent_all and not is_between_epochs:
                break  # other ranks may open rounds faster than this link takes them
            self._call_or_switch_timeline(lambda: self._proposer.start_rounds(self.status))
            self._wait_briefly(wait)
            self._call_or_switch_timeline(merger.collect)

    @activity.exchanging
    def reset_model_to_base(self) -> None:
        """Waits for the merges in flight, and overwrites the model with the common parameters."""
        self._wait_for_merges()
        self._copy_base_to_model()

    def _copy_base_to_model(self) -> None:
        """Overwrites the model with the last merged weights, and samples them to notice later changes by the script."""
        self._merger.write_model()
        self._weight_loads.clear()
        self._common_sample = self._sample_weights()

    # ---- the end ----

    def _drain(self) -> None:
        """Stops the rank in order: sends all it has learned, checkpoints if it leads, and exits after SIGTERM."""
        self._is_drained = True
        if self.has_unmerged_batches and not self._weight_loads:
            self.merge_all(request_cycle=True)
            log.info("rank %d stops, and has sent all that it has learned", self._group.rank)
            self._timeline.save_checkpoint(self.status, is_last=True)
        elif self.timeline and not self.is_finished:
            self._wait_for_merges()
            self._saves_optimizers = replica.lead("the end of the job", is_job_ending)
            self._timeline.save_checkpoint(self.status, is_last=True)
        if self._stop_signal.is_fatal:
            self.coordinator.close()
            self._stop_signal.exit_if_fatal()

    def save_last_checkpoint(self) -> None:
        """Saves the merged weights before the rank ends, if it is the rank that writes checkpoints and no merge runs.

        The script may be anywhere, even in a step. Errors of saving are ignored.
        """
        if not self.timeline or self.is_finished or not self._merger.is_idle:
            return
        with suppress(*SAVE_ERRORS):
            # With unmerged batches, an optimizer may be in the middle of its step.
            self._saves_optimizers = is_job_ending() and not self.has_unmerged_batches
            self._timeline.save_checkpoint(self.coordinator.status(), is_last=True)

    def drain_after_error(self) -> None:
        """Rescues this rank's work at the exit, if the script has failed or has been stopped.

        The stop signal also ends the workers of a loader, and that ends the script with an exception.
        """
        if replica.has_to_stop() and not self.is_finished:
            with suppress(Error):
                self._drain()
        elif has_failed():
            self.save_last_checkpoint()

    def merge(self, may_lag: bool = False) -> None:
        """Gives the model the common parameters, if this rank has unmerged batches. See :meth:`use_common_model`."""
        if self._is_lagging and self._weight_loads and not may_lag:  # the script has chosen its final model
            self._drop_unmerged_batches()
        if self.has_unmerged_batches and not self.is_finished:
            self.use_common_model(request_cycle=True, may_lag=may_lag)

    def _drop_unmerged_batches(self) -> None:
        """Drops the steps that were set aside for a test, because the script has ended its training after that test."""
        self._end_lag(restore_local=False)
        self.has_unmerged_batches = False
        if self._group.rank == 0 and replica.process == 0:
            advice.log_lagging_end()

    def merge_at_exit(self) -> None:
        """Merges the batches that are left when the script exits, and warns that its saved model was not merged."""
        if self._is_lagging:
            self._drop_unmerged_batches()
        if self.has_unmerged_batches and not self.is_finished and not self._weight_loads:
            log.warning(
                "the script has ended between two exchanges, so the model that it has saved lacks the last steps "
                "of other ranks: call run.merge() before the model is saved"
            )
            self.merge()

    def count_parameters(self) -> int:
        """Returns the number of elements in the trained parameters."""
        return count_elements(self._tensors.trained)

    def _warn_if_frozen_parameters_differ(self) -> None:
        """Warns if the training has changed frozen parameters, and they differ from those of the first rank that ends.

        The aggregators keep the checksum of that rank.
        """
        changed_names = self._train_state.untrained.list_changed()

        def compare() -> None:
            if not changed_names:
                return
            frozen_checksum, _ = self._tensors.checksum_frozen()
            local_checksum = frozen_checksum % _FLOAT32_EXACT_RANGE
            first_checksum = torch.tensor([local_checksum], dtype=torch.float32, device="cpu")
            with suppress(Error):
                self._group.base(first_checksum, name="frozen at the end", timeline=self.timeline)
            if int(first_checksum) != local_checksum:
                log.warning("%s", explain_drift(changed_names))

        replica.lead("the frozen parameters", compare)

    def has_trained_unseen(self) -> bool:
        """Returns whether the script has trained without Nexus noticing any step.

        That is so if the weights have changed, although they have come neither from the group nor from a load.
        """

        def have_weights_changed() -> bool:
            trained = list(self._tensors.trained.values())
            for initial, current, tensor in zip(self._initial_sample, sample_weights(trained), trained):
                # The script may have converted the model to 16 bits, which is no training.
                rounded_initial = initial.to(as_real(tensor).dtype).float()
                if not torch.equal(rounded_initial, current):
                    return True
            return False

        if self.timeline or self.has_loaded_weights:
            return False
        return replica.lead("unseen steps", have_weights_changed)

    def stop_training(self) -> Status:
        """Marks the training of this rank as finished, and returns the last status. Raises another rank's refusal."""
        self.status = self.coordinator.status()
        self.is_finished = True
        if self.status.note:
            EpochRecord.decode(self.status.note)  # raises if the record is a refusal
        return self.status

    def leave(self, status: Status) -> bool:
        """Stops merging, and writes the final checkpoint. Returns whether this rank has the model of the group.

        Args:
            status: The result of :meth:`stop_training`.
        """
        self._wait_for_merges()
        has_group_model = status.timeline != 0 and self.timeline == status.timeline
        if has_group_model:
            self._warn_if_frozen_parameters_differ()
            self._saves_optimizers = True  # a later job may train on from the final model
            self._timeline.finish(status)
        log.info(
            "the group has trained %d batches, and rank %d has trained %d since it started. %d batches were trained "
            "twice, and %d were dropped",
            status.progress,
            self._group.rank,
            self._trained_batches,
            status.repeated,
            status.dropped,
        )
        return has_group_model
