"""Brings a rank that comes late to where the group is, and makes the epoch records that other late ranks need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from nexus.torch.core.model import shards
from nexus.torch.core.rank import RESUMED, activity, log
from nexus.torch.core.state import SavedTrainState, TrainState, count_bytes, flatten, loading, log_restored
from nexus.torch.core.state.revision import Revision
from nexus.torch.elastic.checkpoints import ElasticCheckpoint
from nexus.torch.elastic.conversion import CheckpointToConvert
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.late_moments import LateMoments
from nexus.torch.elastic.learner import ElasticLearner
from nexus.torch.elastic.rates import GroupLearningRates
from nexus.torch.elastic.recorded_rates import RecordedRates
from nexus.torch.elastic.step_counter import StepCounter
from nexus.torch.elastic.timeline import is_fixed_checkpoint
from nexus.torch.elastic.units import Batching

#: A value of the named state goes into an epoch record only up to this size.
_RECORDED_VALUE_BYTES_MAX = 16 << 10


def _fits_in_record(saved: Any) -> bool:
    """Returns whether a value of ``run.state`` is small enough to send to joining ranks, and has no sharded tensor."""
    if count_bytes(saved) > _RECORDED_VALUE_BYTES_MAX:
        return False
    return not any(map(shards.is_distributed, flatten(saved)))


class GroupMember:
    """This rank as the group's epochs see it: its learner, step counter and learning rates, and how far it has come.

    Attributes:
        is_catching_up: True until the script is where the group is.
        replayed_progress: While the script catches up, the progress at the epoch that it replays, in its own batches.
    """

    def __init__(
        self,
        learner: ElasticLearner,
        counter: StepCounter,
        rates: GroupLearningRates,
        train_state: TrainState,
        rank: int,
        attempt: int,
        on_caught_up: Callable[[EpochRecord | None], None],
        revision: Revision,
    ):
        self.learner = learner
        self._participant = learner.participant
        self.counter = counter
        self.rates = rates
        self.recorded_rates = RecordedRates(rates, train_state, revision)
        self.train_state = train_state
        self.rank = rank
        self._attempt = attempt  # in this job
        self.is_catching_up = attempt > 0 or bool(RESUMED) or self._participant.status.note_pass > 0
        self.replayed_progress = 0
        self._on_caught_up = on_caught_up
        self._revision = revision
        self._has_warned_of_stream = False
        self.late_moments = LateMoments(rank, learner.connection.timeline, train_state, revision, rates.end_warm_up)
        # The state in the checkpoint is fetched at most once while the rank catches up.
        self._has_fetched_state = False
        self._checkpoint_state: SavedTrainState | None = None

    @property
    def progress(self) -> int:
        """The progress of the group, in the batches of this rank."""
        return self.counter.scale.to_own(self._participant.status.progress)

    def propose_batching(self, own: Batching) -> Batching:
        """Returns the batching that an epoch record of this rank would have. ``own`` is that of its data."""
        newest = self._participant.record
        return replace(self.counter.scale.propose(own, newest.batching if newest else None), periods=self.rates.periods)

    def adopt_batching(self, own: Batching, record: EpochRecord) -> None:
        """Counts the steps of this rank in the unit of a record from now on."""
        scale = self.counter.scale
        scale.adopt(own, record.batching)
        unit = record.batching.unit if record.batching else 0
        activity.set_step_size(own.step / unit if own.step and unit else 1)
        if scale.stream_weight != 1 and not self._has_warned_of_stream:
            self._has_warned_of_stream = True
            log.warning(
                "rank %d has steps of %d samples, and another rank of %d. Its changes count by their samples, but the "
                "progress of a stream counts steps. If the ranks read the stream in the same order, they repeat some "
                "samples and miss others: give them steps of equal size, or a dataset with an index",
                self.rank,
                own.step,
                round(own.step / scale.stream_weight),
            )

    def is_of_former_job(self, record: EpochRecord) -> bool:
        return self._revision.is_of_former_job(record.settings)

    def make_record(self, epoch: int, progress: int, **fields: Any) -> EpochRecord:
        """Returns what a joining rank needs to continue here: this rank's steps, learning rates and small state."""
        state = self.learner.state.read()
        small_values = {name: saved for name, saved in state.named.items() if _fits_in_record(saved)}
        return EpochRecord(
            number=epoch,
            progress=progress,
            steps=self.counter.steps,
            rates=self.rates.read(),
            named_state=small_values,
            unsaved=self.train_state.find_unsaved(),
            unfrozen=self.train_state.read_unfrozen(),
            has_large_state=len(small_values) < len(state.named) or bool(state.untrained),
            settings=self.train_state.settings,
            **fields,
        )

    def _may_lack_state(self, record: EpochRecord) -> bool:
        """Returns whether a joining rank may need the checkpoint, because the small ``record`` lacks some state."""
        if record.has_large_state or (record.variables and record.variables.sums):
            return True
        # The record of the first epoch cannot know yet whether the training changes frozen parameters.
        is_partly_frozen = self.learner.model.tensors.frozen or self.train_state.untrained.other_modules
        return record.number == 0 and bool(is_partly_frozen)

    def _fetch_checkpoint_state(self, record: EpochRecord) -> SavedTrainState | None:
        """Returns the train state in the newest checkpoint, or None if there is none or the record has everything."""
        needs_newest = self._may_lack_state(record)
        has_former_optimizers = bool(RESUMED) and self._attempt == 0  # in the checkpoint that it has begun with
        if not self._participant.status.progress or not (needs_newest or has_former_optimizers):
            return None
        may_be_lean = self.late_moments.is_possible and not record.unfrozen
        stored = loading.mark_mapped(self.learner.connection.timeline.read_state_to_join(may_be_lean, needs_newest))
        if not is_fixed_checkpoint(stored):
            return ElasticCheckpoint.from_dict(stored).state
        snapshot = CheckpointToConvert.from_dict(stored).state
        optimizer_states = snapshot.object_states[: len(self.train_state.optimizers)]
        return SavedTrainState(
            optimizer_states,
            named=snapshot.named,
            untrained=snapshot.untrained,
            settings=snapshot.settings,
            large_variables=snapshot.find_variables(),
        )

    def _get_checkpoint_state(self, record: EpochRecord) -> SavedTrainState:
        if not self._has_fetched_state:
            self._checkpoint_state = self._fetch_checkpoint_state(record)
            self._has_fetched_state = True
        return self._checkpoint_state or SavedTrainState()

    def load_state(self, record: EpochRecord) -> SavedTrainState:
        """Gives a joining rank the group's step count, ``run.state``, and the model's state beside the trained weights.

        Small values come from the record, which another rank has published, and large values from the newest
        checkpoint. Returns the combined state.
        """
        checkpoint_state = self._get_checkpoint_state(record)
        state = replace(checkpoint_state, named={**checkpoint_state.named, **record.named_state})
        self.counter.set_steps(record.steps)
        self.train_state.named.write(state.named)
        self.train_state.untrained.write(state.untrained)
        return state

    def skip_to_newest_epoch(self) -> int:
        """Gives a loop that can begin anywhere the model and the state of the newest epoch. Returns that epoch."""
        self._participant.enter_timeline()
        progress = self._participant.refresh_status().progress
        record = self._participant.record
        if not record or not progress:
            self.is_catching_up = False
            return 0
        self.is_catching_up = True
        # The state is loaded again at the first batch, because the record was made after the epoch had begun.
        self.load_state(record)
        self.recorded_rates.load(record)
        return record.number

    def replay_epoch(self, progress: int) -> None:
        """Records that the script replays a finished epoch, which began at this progress of the group."""
        self.replayed_progress = progress
        # Counted from the group's current progress, the schedulers have nothing to make up for in this epoch.
        self.rates.begin_epoch(self.progress)

    def finish_catching_up(self, record: EpochRecord | None) -> None:
        """Marks the script as being where the group is, and gives it the state of the record, without the rates."""
        self._on_caught_up(record and record.add_large_variables(self._get_checkpoint_state(record).large_variables))
        self.is_catching_up = False
        if not record:
            return
        self.train_state.write_unfrozen(record.unfrozen)
        state = self.load_state(record)
        can_restore_optimizers = state.optimizers and self.train_state.read_common_optimizers()
        if can_restore_optimizers and self._revision.write_optimizers(state, bool(record.unfrozen)):
            self.rates.end_warm_up()
        if self._participant.status.progress:
            self._log_restored_state(record, state)
        self.late_moments.begin()
        self._has_fetched_state = False
        self._checkpoint_state = None

    def _log_restored_state(self, record: EpochRecord, state: SavedTrainState) -> None:
        """Tells the user which state this rank has got from the group, and which state it lacks."""
        scheduler_classes = [type(scheduler).__name__ for scheduler in self.rates.schedulers]
        unsaved = list(record.unsaved)
        if self.train_state.also:
            unsaved.append("the objects of also")
        log_restored(self.rank, replace(state, found_classes=scheduler_classes, unsaved=unsaved), has_generators=False)
        if record.has_large_state and not self._checkpoint_state:
            log.warning(
                "the group has no checkpoint yet, so rank %d has not got the large parts of its state", self.rank
            )
