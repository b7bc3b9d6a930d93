"""An epoch of the group over data with leases, as one rank sees it.

An epoch that the group has finished gives one void batch, because scripts use the variables of their loop after the
loop. So a rank that comes late soon reaches the open epoch.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing
from dataclasses import replace
from typing import Any

from nexus.torch.core.data import loaders
from nexus.torch.core.model import drop_gradients
from nexus.torch.core.rank import activity, log, replica
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches
from nexus.torch.elastic.data_check import DataCheck
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.learner import Cycle
from nexus.torch.elastic.leases import LeaseQueue
from nexus.torch.elastic.member import GroupMember
from nexus.torch.elastic.units import Batching, Credit, Grid

#: A rank fills an epoch with void steps up to this number of steps, to learn how the script calls its schedulers.
_VOID_STEPS_MAX = 3
LAST_BATCHES = "other ranks have the last batches of the epoch"


class GroupEpoch:
    """One epoch that all ranks train together. It gives this rank the batches that the coordinator leases to it."""

    _end_reason = "the coordinator has not ended the epoch"

    def __init__(
        self,
        member: GroupMember,
        batches: LeasedBatches | StreamBatches,
        number: int,
        variables: SavedVariables | None = None,
        on_replayed: Callable[[EpochRecord], None] = lambda _: None,
        total_steps: float = 0,
    ):
        """Prepares the epoch. :meth:`open` enters it.

        Args:
            variables: The variables of the script at the beginning of the epoch.
            on_replayed: Is called with the newest epoch record if the script ends this epoch while it is catching up.
            total_steps: Of the whole training, if a trainer tells them.
        """
        self._member = member
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._rates = member.rates
        self._batches = batches
        self.number = number
        self._variables = variables
        self._on_replayed = on_replayed
        self._planned_epochs = total_steps / len(batches)
        self._units = batches.steps
        self._leases = self._make_queue(batches.steps)
        self._timeline = 0  # the timeline in which the epoch was opened
        self._steps_made = 0  # by this rank in this epoch, void steps included
        self.origin = 0  # the progress of the group at the beginning of the epoch, in steps of this rank
        self._proposed_record: EpochRecord | None = None  # it counts only if this rank is the first in the epoch
        self._has_merged_at_end = False
        self.is_closed = False  # this rank has ended the epoch

    @property
    def is_over(self) -> bool:
        """Whether the group has ended this epoch, or has begun a later epoch."""
        status = self._participant.status
        return max(status.passes, status.note_pass) > self.number

    def is_open_at_coordinator(self) -> bool:
        self._participant.read_status()
        return not self.is_over

    @property
    def progress(self) -> int:
        """What all ranks together have trained, in steps of this rank, and up to the end of this epoch at most."""
        if self._participant.record and self._participant.record.number == self.number + 1:
            return self._counter.scale.to_own(self._participant.record.progress)
        return min(self._member.progress, self.origin + len(self._batches))

    def _make_queue(self, units: Grid) -> LeaseQueue:
        return LeaseQueue(self._learner.coordinator, self.number, units, self._batches.steps.size, self._count_trained)

    def _use_units(self, batching: Batching | None) -> Grid:
        """Returns the units of an epoch record, and tells the coordinator how many of them a step takes."""
        steps = self._batches.steps
        units = (
            Grid(batching.unit, batching.samples) if batching and self._batches.batching.can_cut(batching) else steps
        )
        self._learner.coordinator.set_step(loaders.divide_rounding_up(steps.size * replica.size, units.size))
        return units

    @activity.exchanging
    def open(self) -> bool:
        """Enters the epoch; again in a new timeline. Returns whether that has changed the model or the data's order."""
        learner = self._learner
        batches = self._batches
        if self._participant.timeline and not self._member.is_catching_up:
            learner.check_weights_unchanged()
        has_changed = self._participant.enter_timeline()
        while self._timeline != self._participant.timeline:
            status = self._participant.refresh_status()
            if max(status.passes, status.note_pass) < self.number:
                learner.require_timeline(0)  # raises: the group has returned to an epoch that the script has left
            self._timeline = self._participant.timeline
            if batches.seed != status.seed:
                has_changed = True
            batches.seed = status.seed
            self._leases = self._make_queue(batches.steps)
            self._has_merged_at_end = False
            if status.note_pass <= self.number:
                self._begin_at_coordinator()
        self.origin = self.number * len(batches)
        if self._participant.record and self._participant.record.number == self.number:
            self._adopt_record(self._participant.record)
        elif self._member.is_catching_up:
            recorded_progress = 0
            if newest := self._participant.record:
                self._counter.scale.adopt(batches.batching, newest.batching)
                recorded_progress = self._counter.scale.to_own(newest.progress)
            self._member.replay_epoch(min(self.origin, recorded_progress))
        return has_changed

    def _make_record(self) -> EpochRecord:
        """Returns the state and data checksums that all ranks go by if this rank is the first to begin the epoch."""
        batches = self._batches
        self._rates.find_schedulers()
        order_checksum = zlib.crc32(repr(batches.identify_order(self.number)).encode())
        if isinstance(batches, StreamBatches) and self.number == 0:
            process_checksums = set(replica.gather("the stream", order_checksum))
            if len(process_checksums) > 1:
                log.warning(
                    "the processes of rank %d read different streams, so an epoch misses samples: give each process "
                    "all the data, because Nexus divides it",
                    self._member.rank,
                )
        return self._member.make_record(
            self.number,
            self._participant.status.progress,
            variables=self._variables,
            data_checksum=batches.identity,
            fingerprint=batches.fingerprint,
            order_checksum=order_checksum,
            batching=replace(self._member.propose_batching(batches.batching), epochs=self._planned_epochs),
        )

    def _leave_pass(self) -> None:
        self._learner.coordinator.end_pass(self.number)

    def _begin_at_coordinator(self) -> None:
        """Asks the coordinator to begin the epoch, and waits for that. The first rank's record counts."""
        learner = self._learner
        if not self._proposed_record:
            self._proposed_record = self._make_record()
        if self.is_over:
            return
        learner.join_rounds_with_fresh_base()
        units = self._use_units(self._proposed_record.batching)
        learner.coordinator.begin_pass(self.number, units.pieces, self._proposed_record.encode())
        learner.wait_until(lambda status: status.note_pass >= self.number, "the coordinator has not begun the epoch")

    def _adopt_record(self, record: EpochRecord) -> None:
        """Takes the progress and the learning rates from the group's record of this epoch, and checks the data.

        A rank that was catching up has reached the group here, and also gets the script's state from the record.
        """
        member = self._member
        check = DataCheck(member, self._batches, record)
        check.compare_data()
        if self._proposed_record:
            check.compare_plans(self._proposed_record)
        member.adopt_batching(self._batches.batching, record)
        self._units = self._use_units(record.batching)
        self._leases = self._make_queue(self._units)
        self.origin = self._counter.scale.to_own(record.progress)
        self._take_state(record, check.step_ratio)

    def _take_state(self, record: EpochRecord, step_ratio: float) -> None:
        self._member.finish_catching_up(record if self._member.is_catching_up else None)
        self._member.recorded_rates.load(record, step_ratio)
        ahead = self._counter.scale.to_own(record.rates_ahead)
        self._rates.begin_epoch(self.origin + ahead, len(self._batches) - ahead)

    def count_unleased_step(self, batches_given: int, is_unchanged: bool) -> None:
        """Accounts for a step that the loop makes with the epoch's first batches, before any were leased to it.

        The step counts only if the coordinator then leases the beginning of the epoch to this rank.

        Args:
            batches_given: The batches that each process has given the loop for this step.
            is_unchanged: Opening the epoch has changed neither the model nor the order, so the gradients are valid.
        """
        self._counter.begin_batch(leases=None, void=True)
        if is_unchanged and self._wait_for_lease():
            self._leases.skip_first_steps(batches_given * replica.size)
        self._steps_made += 1

    def _count_trained(self, credits: list[Credit]) -> None:
        """Counts a batch that the loop has trained before it was leased."""
        self._counter.make_valid([credits])

    def _wait_for_lease(self) -> bool:
        """Waits until the coordinator has leased batches to this rank. Returns False if the epoch is over instead."""
        while not self.is_over and not self._leases.fill():
            # The epoch cannot end without the batches whose gradients are only accumulated so far.
            self._learner.report_trained()
            self._learner.wait_until(lambda _: self.is_over or self._leases.fill(), LAST_BATCHES)
            if self._timeline != self._participant.timeline:
                self.open()
        return not self.is_over

    def iterate_batches(self) -> Generator[list[Any], None, None]:
        """Yields the leased batches, as a list for each step, then void batches if needed, and ends the epoch."""
        batches = self._batches
        while self._wait_for_lease():
            activity.begin_steps()
            with closing(batches.load(self._leases)) as loaded:
                for step_batches in loaded:
                    self._leases.starts.popleft()
                    self._counter.begin_batch(self._leases.steps.popleft())
                    yield step_batches
                    self._end_batch()
                    if self.is_over or self._timeline != self._participant.timeline:
                        break
                    # If the sampler has ended, the next sampler begins with enough steps for the loader's workers.
                    self._leases.fill(batches.prefetched_steps * replica.size)
            if self._timeline != self._participant.timeline:
                self.open()
        if not self._member.is_catching_up:
            self._end_at_coordinator_and_merge()

        if self._needs_void_batch():
            void_steps = ([batches.steps.find_span(self.number, position)] for position in range(len(batches)))
            with closing(batches.load(void_steps)) as loaded:
                for step_batches in loaded:
                    self._counter.begin_batch(leases=None, void=True)
                    yield step_batches
                    self._end_batch()
                    if self._member.is_catching_up or not self._needs_void_batch():
                        break
            drop_gradients(self._member.train_state.optimizers)
        self.end()

    def _end_batch(self) -> None:
        """Counts the step of the finished batch, if it had one, and lets the exchange of weights go on."""
        if self._counter.has_stepped:
            self._steps_made += 1
        self._learner.end_batch()

    def _needs_void_batch(self) -> bool:
        """Returns whether the loop must get another void batch, although the epoch is over."""
        if self._steps_made == 0:  # scripts use the variables of their loop after the loop
            return True
        if self._member.is_catching_up:
            return False
        # This rank may be the first in the next epoch. Then the state of its schedulers counts for all ranks, so it
        # must have seen how often the script steps them.
        return self._steps_made < _VOID_STEPS_MAX and not self._rates.knows_periods

    def _end_at_coordinator_and_merge(self) -> None:
        """Ends the epoch for all ranks, waits for that, and gives the model the base. Does so once."""
        learner = self._learner
        activity.end_steps()
        if self._has_merged_at_end:
            return
        learner.report_trained()
        if not self.is_over:
            self._leave_pass()
        learner.wait_until(lambda _: self.is_over, self._end_reason)
        learner.require_timeline(self._timeline)
        learner.use_base(Cycle.AWAIT, may_lag=True)
        self._has_merged_at_end = True

    @activity.exchanging
    def end(self) -> None:
        """Ends the epoch for all ranks, unless it is over. The model gets the base."""
        if self.is_closed:
            return
        self.is_closed = True
        self._counter.leave_batch()
        self._batches.end_epoch()
        if self._member.is_catching_up:
            drop_gradients(self._member.train_state.optimizers)
        else:
            self._end_at_coordinator_and_merge()
            self._member.recorded_rates.end_epoch()
        self._learner.reset_model_to_base()
        self._rates.end_epoch(self.progress)
        if self._member.is_catching_up and self._participant.record:
            self._on_replayed(self._participant.record)


class Epoch(GroupEpoch):
    """The steps of one rank in an epoch of the group, for a framework. ``len`` counts the steps of all ranks.

    The progress counts steps of the size that this rank makes, so it is the step of the framework.

    Attributes:
        origin: The progress at the beginning of the epoch.
        joined: The progress at which this rank has begun to take part, or None if that was not in this epoch.
        is_over: Whether the group has ended the epoch.
        is_closed: Whether this rank has ended the epoch too, so that ``progress`` is final.
    """

    def __init__(
        self,
        member: GroupMember,
        batches: LeasedBatches | StreamBatches,
        number: int,
        batches_per_step: int,
        total_steps: float,
        step_context: ExitStack,
    ):
        """Enters the epoch. Closing ``step_context`` ends the trainer's current step, and advances the schedulers."""
        super().__init__(member, batches, number, total_steps=total_steps)
        self._batches_per_step = batches_per_step
        self._length = len(batches)
        self._step_context = step_context
        self._has_left_alone = False
        is_new_rank = member.is_catching_up or not member.counter.batches
        self.open()
        joins_here = is_new_rank and not member.is_catching_up
        self.joined = member.progress if joins_here else None
        self._step_batches = self.iterate_batches()

    def __len__(self) -> int:
        return self._length

    def next_step(self) -> list[Any]:
        """Returns the batches of the next step, or an empty list if the epoch is over.

        The last step of the data may have too few batches, but need not be the last step of this rank. Its batches are
        repeated up to the usual number, because frameworks count batches to find the end of a step.
        """
        batches: list[Any] = next(self._step_batches, [])
        repeated = batches * self._batches_per_step
        return repeated[: self._batches_per_step]

    def close(self, for_all: bool = True) -> None:
        """Leaves the epoch, and gives the model the base.

        Args:
            for_all: The other ranks leave the epoch too. Otherwise they train on, also after later calls.
        """
        self._step_context.close()
        self._step_batches.close()
        self._counter.take_pending()
        if not for_all:
            self._has_left_alone = True
        if self._has_left_alone and not self.is_over:
            self._counter.leave_batch()
            self._learner.merge()
        else:
            self.end()
