"""A rank of an elastic job trains at its own speed. Its learner says what a step, a test and the end need of the group.

    TRAINING ---- the rank must stop ----> DRAINED
        |                                     |
        +-------------> LEAVING <-------------+
                           |
                        FINISHED

docs/internals/elastic.md lists the parts that it calls.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from itertools import chain
from typing import NoReturn, Protocol

import torch

from nexus.elastic import Status
from nexus.errors import Error, Unavailable
from nexus.group import Group
from nexus.torch.core.exchange import copies
from nexus.torch.core.model import UNDONE_MESSAGE, ModelTensors, StepDetector, UndoDetector, wait_for_gpus
from nexus.torch.core.model.frozen import FrozenChanges, find_unfrozen
from nexus.torch.core.rank import activity, is_job_ending, log, replica
from nexus.torch.core.rank.ending import has_failed
from nexus.torch.core.rank.last_model import SAVE_ERRORS
from nexus.torch.core.rank.stop_signal import StopSignal, exit_by_stop_signal
from nexus.torch.core.start import Options
from nexus.torch.core.state import Snapshot, TrainState
from nexus.torch.elastic.checkpoints import StateReader
from nexus.torch.elastic.connection import connect
from nexus.torch.elastic.conversion import Conversion
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.interval import IntervalProposer
from nexus.torch.elastic.late_parameters import compare_frozen_at_end
from nexus.torch.elastic.model import LocalModel, Weights
from nexus.torch.elastic.participant import Participant
from nexus.torch.elastic.rounds import Rounds
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.timeline import LoggedWait


class _Stage(Enum):
    TRAINING = auto()
    DRAINED = auto()  # the rank must stop, and sends or has sent everything; its script may still train on
    LEAVING = auto()  # the training is over, and the rank writes the final checkpoint
    FINISHED = auto()  # the script may do anything with its model


class Cycle(Enum):
    """How a rank gets the cycle in which it merges everything."""

    AWAIT = auto()  # an epoch with leases has ended, so its closing cycle comes
    REQUEST = auto()  # the other ranks train on
    CLOSE = auto()  # a loop without leases may have ended, so all ranks must get one result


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
        """Is called when the model has got the base of a new timeline."""


class Claims(Protocol):
    """What the coordinator does for leases, a loop without them does itself."""

    def give_back(self) -> None:
        """Frees the batches that this rank has not trained, because it stops."""

    def count_dropped(self) -> int: ...


class ElasticLearner:
    """Keeps the model of one rank in step with the group. The script may load weights until it enters a timeline."""

    def __init__(self, group: Group, options: Options, train_state: TrainState, owner: ElasticLearnerOwner):
        self._group = group
        self._train_state = train_state
        self._counter = owner.counter
        self._stop_signal = owner.stop_signal
        self._stage = _Stage.TRAINING
        self._claims: Claims | None = None
        overrides = options.make_overrides(group)

        # Other ranks may join at any time, so even a single rank treats its tensors as one of several.
        tensors = ModelTensors.find(
            train_state.models, world=2, average_buffers=True, optimizers=train_state.optimizers
        )
        tensors.exclude_masks()
        train_state.untrained.watch(tensors)
        copies.register_follower_handlers(tensors)
        self._undo_detector = UndoDetector(tensors.trained)
        self._step_detector = StepDetector()

        self.state = StateReader(train_state, before_read=self._update_joined)
        connection = connect(group, tensors, self.state, overrides, owner.seed, owner.convert_snapshot)
        self.connection = connection
        self.coordinator = connection.coordinator
        self.model = LocalModel(group.rank, tensors, train_state, connection.merger)
        self._proposer = IntervalProposer(
            overrides, self.coordinator, connection.merger, self._counter, train_state, lambda: owner.total
        )
        self.participant = Participant(
            group.rank, connection, self.model, self._proposer, self._counter, owner.on_timeline_entered
        )
        self._rounds = Rounds(group.rank, connection, self.participant, self._proposer)

    def watch_claims(self, claims: Claims) -> None:
        self._claims = claims

    def _update_joined(self) -> None:
        """Tells the tensors of this process which frozen parameters the merger in process 0 exchanges."""
        self.model.tensors.joined = self.connection.merger.merged_frozen_names

    @property
    def is_finished(self) -> bool:
        return self._stage in (_Stage.LEAVING, _Stage.FINISHED)

    @property
    def is_leaving(self) -> bool:
        return self._stage is _Stage.LEAVING

    # ---- steps ----

    def before_step(self) -> None:
        """Prepares the model for an optimizer step, and begins to exchange parameters that the script has unfrozen."""
        if not self._counter.is_void:
            if self.model.has_loaded_weights and self.participant.timeline:
                self._refuse_changed_weights()
            self.model.end_lag()
        self._exchange_unfrozen()
        self._train_state.untrained.begin()
        self._undo_detector.before_step()
        self._step_detector.begin(self._train_state.optimizers)

    def _exchange_unfrozen(self) -> None:
        self._update_joined()
        if self.participant.timeline and (unfrozen := find_unfrozen(self.model.tensors, self._train_state.optimizers)):
            self.participant.call_or_switch_timeline(lambda: self.connection.merger.unfreeze(unfrozen))
            log.info("parameters were unfrozen: rank %d exchanges %d more tensors", self._group.rank, len(unfrozen))

    def after_step(self, is_last_optimizer: bool, is_known_update: bool) -> bool:
        """Counts an optimizer step, and reports its batches. Returns whether the step counts for the group's model.

        Args:
            is_last_optimizer: No other optimizer follows in this step.
            is_known_update: The loop knows that the step has done more than accumulate gradients.
        """
        is_training = not self._counter.is_void and self.participant.timeline > 0
        self._counter.end_step(
            counts=is_training and is_last_optimizer, has_written=is_known_update or self._step_detector.has_stepped
        )
        if not is_training:
            return False
        if not is_known_update:  # the step has begun with its batch, so the script may have unfrozen parameters since
            self._exchange_unfrozen()
        self.report_trained()
        self.participant.read_status()
        self.model.record_step()
        if is_last_optimizer:
            has_undone_exchange = self._undo_detector.after_step()
            if has_undone_exchange:
                self.participant.fail_all_ranks(UNDONE_MESSAGE)
        return True

    @activity.exchanging
    def end_batch(self) -> None:
        """Ends a batch, after its optimizers and schedulers have stepped. If it has trained, lets merges go on."""
        if self._proposer.rounds_hide_steps:  # The wait for a round would hide the time of a GPU's last step.
            wait_for_gpus(self.model.tensors.learned.values())
        has_changed_model = self._counter.end_batch()
        if has_changed_model:
            self.connection.merger.count_step()
            self.serve_rounds()
        self._counter.start_clock()

    def report_trained(self) -> None:
        """Tells the coordinator which of its assigned batches this rank has trained since its last report."""
        pending = self._counter.take_pending()
        self.coordinator.report(list(chain.from_iterable(pending)), self._counter.scale.stream_weight)
        self.model.record_batches(len(pending))

    def check_weights_unchanged(self) -> None:
        """Fails on all ranks if the script has changed the weights since the last epoch. Call it as an epoch begins."""
        if self.model.has_script_changed_base():
            self._refuse_changed_weights()

    def _refuse_changed_weights(self) -> NoReturn:
        self.participant.fail_all_ranks(
            "the script has loaded or set weights during the training. With gang.elastic the aggregators have the "
            "model, and a rank that joins would not repeat the change: set weights before the first batch, and "
            "test other weights in a copy of the model; or remove gang.elastic"
        )

    # ---- merges ----

    def join_rounds_with_fresh_base(self) -> None:
        """Joins the rounds. Other ranks have trained on while this rank downloaded its base and replayed epochs."""
        if self.participant.has_stale_base():
            self.merge_all()
        self.participant.join_rounds()

    @activity.exchanging
    def serve_rounds(self) -> None:
        """Lets the rounds go on, and waits only if the coordinator says so. A rank that must stop sends everything."""
        self.model.end_lag()
        if self.participant.is_in_rounds:
            self.participant.call_or_switch_timeline(self._rounds.advance)
        if replica.has_to_stop() and self._stage is not _Stage.DRAINED:
            self._drain()

    @activity.exchanging
    def wait_until(self, condition: Callable[[Status], bool], reason: str) -> None:
        """Keeps merging until the condition holds or the group returns to a checkpoint. A long wait logs the reason."""
        wait = LoggedWait(self.coordinator, self._group.rank, reason)
        timeline = self.participant.timeline
        self._counter.stop_clock()
        while not condition(self.participant.refresh_status()) and self.participant.timeline == timeline:
            self.serve_rounds()
            self._rounds.wait_briefly(wait)

    def merge(self, cycle: Cycle = Cycle.REQUEST, may_lag: bool = False) -> None:
        """Calls :meth:`use_base`, if this rank has unmerged batches, or may lack the last ones of other ranks."""
        if self.model.is_lagging and self.model.has_loaded_weights and not may_lag:
            self.model.end_training_in_lag()  # the script has chosen its final model
        if not self.is_finished and (self.model.unmerged_batches or (cycle is Cycle.CLOSE and self._follows_base())):
            self.use_base(cycle, may_lag)

    def _follows_base(self) -> bool:
        """Returns whether the model has no weights that the script has chosen."""
        model = self.model
        if not self.participant.is_in_rounds or model.weights is not Weights.BASE or model.has_loaded_weights:
            return False
        return not model.has_script_changed_base()

    @activity.exchanging
    def use_base(self, cycle: Cycle, may_lag: bool) -> None:
        """Gives the model the base for a test or a save: by :meth:`merge_all`, or by a lag, in which rounds wait."""
        if may_lag and not self.model.is_lagging and self.model.has_work_to_send:
            self._try_to_begin_lag()
        if not (may_lag and self.model.is_lagging):
            self.merge_all(cycle)
        self._proposer.record_test(self.participant.status)

    def _try_to_begin_lag(self) -> None:
        self._rounds.wait_for_merges()
        status = self.participant.status
        if not replica.has_to_stop() and replica.lead("a test", lambda: self._proposer.may_lag(status)):
            self.model.begin_lag(tells_user=status.is_leader)
        if self.model.is_lagging:
            self._counter.stop_clock()

    @activity.exchanging
    def merge_all(self, cycle: Cycle = Cycle.REQUEST) -> None:
        """Merges all that this rank has trained, gives the model the base, and saves a due checkpoint."""
        participant = self.participant
        timeline = participant.timeline
        if self.model.has_loaded_weights and self.model.unmerged_batches:
            self._refuse_changed_weights()
        self.model.end_lag()
        self._refresh_unfrozen()
        if cycle is not Cycle.AWAIT or not participant.is_in_rounds:
            participant.join_rounds()
            if cycle is Cycle.CLOSE and not replica.has_to_stop():  # a rank that stops does not end the training
                participant.close_pass()
            self.coordinator.request_cycle()
        self._rounds.serve_until_merged(timeline)
        self._rounds.wait_for_merges()
        self._refresh_unfrozen()  # Another rank may have unfrozen parameters during this wait.
        self.reset_model_to_base()
        self.require_timeline(timeline)
        self.model.clear_unmerged()
        self._counter.stop_clock()
        assert self.model.weights is Weights.BASE and self.connection.merger.is_idle

        is_stopping = replica.lead("the end of the job", is_job_ending) or replica.has_to_stop()
        if self.connection.checkpoints.is_due(participant.refresh_status(), is_last=is_stopping):
            self.connection.checkpoints.save(participant.status, is_last=is_stopping)
        if self._stage is not _Stage.DRAINED and self._must_exit:
            exit_by_stop_signal()

    def _refresh_unfrozen(self) -> None:
        if self.model.tensors.frozen:
            self.participant.call_or_switch_timeline(self.connection.merger.refresh_late_parameters)

    @activity.exchanging
    def reset_model_to_base(self) -> None:
        self._rounds.wait_for_merges()
        self.model.take_base()

    @activity.exchanging
    def find_base(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the base of a tensor of the model, or None if it has none."""
        if not self.participant.timeline:
            return None
        if replica.size == 1:  # otherwise the script may call this in one process only
            self._rounds.wait_for_merges()
        return self.connection.merger.find_base(tensor)

    # ---- the end ----

    def require_timeline(self, timeline: int) -> None:
        """Raises :class:`Unavailable` if the group has returned to a checkpoint since ``timeline`` was the current one.

        The script cannot go back to the group's checkpoint, but the next attempt of the rank can.
        """
        if self.participant.timeline != timeline:
            self._stage = _Stage.FINISHED
            raise Unavailable(
                f"the group has returned to a checkpoint, and the script of rank {self._group.rank} is further: "
                "the rank must start again"
            )

    @property
    def _must_exit(self) -> bool:
        return self._stop_signal.is_fatal and replica.process == 0  # a follower ends with its leader

    def _drain(self) -> None:
        """Stops the rank in order: sends all it has learned, checkpoints if it leads, and exits after SIGTERM."""
        if self._stage is _Stage.TRAINING:
            self._stage = _Stage.DRAINED
            if self._claims:
                self._claims.give_back()
        if self.model.has_work_to_send:
            self.merge_all()
            log.info("rank %d stops, and has sent all that it has learned", self._group.rank)
            self.connection.checkpoints.save(self.participant.status, is_last=True)
        elif self.participant.timeline and not self.is_finished:
            self._rounds.wait_for_merges()
            self.connection.checkpoints.save(self.participant.status, is_last=True)
        assert not self.model.has_work_to_send
        if self._must_exit:
            self.coordinator.close()
            exit_by_stop_signal()

    def save_last_checkpoint(self) -> None:
        """Saves the base if this rank leads and no merge runs. The script may be anywhere. Errors are ignored."""
        if not self.participant.timeline or self.is_finished or not self.connection.merger.is_idle:
            return
        with suppress(*SAVE_ERRORS):
            may_be_in_step = self.model.unmerged_batches > 0
            self.connection.checkpoints.save(self.coordinator.status(), is_last=True, may_be_in_step=may_be_in_step)

    def drain_after_error(self) -> None:
        """Rescues this rank's work at the exit, if the script has failed or has been stopped.

        The stop signal also ends the workers of a loader, and that ends the script with an exception.
        """
        if replica.has_to_stop() and not self.is_finished:
            with suppress(Error):
                self._drain()
        elif has_failed():
            self.save_last_checkpoint()

    def merge_at_exit(self) -> None:
        """Merges the batches that are left when the script exits, and warns that its saved model was not merged."""
        if self.model.is_lagging:
            self.model.end_training_in_lag()
        if self.model.has_work_to_send and not self.is_finished:
            log.warning(
                "the script has ended between two exchanges, so the model that it has saved lacks the last steps "
                "of other ranks: call run.merge() before the model is saved"
            )
            self.merge()

    def give_up(self) -> None:
        """Ends this rank's training without a last merge or checkpoint."""
        self._rounds.wait_for_merges()
        self._stage = _Stage.FINISHED

    def stop_training(self) -> Status:
        """Finishes the training, and returns the last status for :meth:`leave`. Raises another rank's refusal."""
        status = self.participant.read_status()
        self._stage = _Stage.LEAVING
        if status.note:
            EpochRecord.decode(status.note)  # raises if the record is a refusal
        return status

    @activity.exchanging
    def leave(self, status: Status) -> bool:
        """Stops merging, and writes the final checkpoint. Returns whether this rank has the model of the group."""
        assert self.is_leaving
        self._rounds.wait_for_merges()
        has_group_model = status.timeline != 0 and self.participant.timeline == status.timeline
        if has_group_model:
            changes = FrozenChanges(self.model.tensors, self._train_state.untrained.list_changed())
            replica.lead("the frozen checksum", lambda: compare_frozen_at_end(self._group, status.timeline, changes))
            self.connection.checkpoints.finish(status, has_final_weights=not self.model.has_work_to_send)
        log.info(
            "the group has trained %d batches, and rank %d has trained %d since it started. %d batches were trained "
            "twice, and %d were dropped",
            status.progress,
            self._group.rank,
            self._counter.scale.to_units(self.model.trained_batches),
            status.repeated,
            status.dropped + (self._claims.count_dropped() if self._claims else 0),
        )
        self._stage = _Stage.FINISHED
        if self._must_exit:
            exit_by_stop_signal()
        return has_group_model
