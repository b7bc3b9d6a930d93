"""The epochs of a loop over a stream, or without a loader.

There are no leases: the ranks differ in their random numbers. Each rank counts its own steps, as in a fixed job. The
furthest rank writes epoch records. So a rank that joins continues at that step, and the first rank that ends an epoch
ends it for all. Ranks that find their streams equal share the stream: see claims.py.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterable
from functools import partial
from typing import Any

from nexus.torch.core.data import identify_batch
from nexus.torch.core.data.duplicates import DuplicateBatchCheck
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.claims import StreamClaims
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.learner import Cycle
from nexus.torch.elastic.member import GroupMember
from nexus.torch.elastic.units import Batching

#: The furthest rank publishes its position at this interval.
_RECORD_INTERVAL_S = 1.0


class UnleasedEpochs:
    """Keeps the ranks at the same epoch and step in a loop whose batches the coordinator cannot lease.

    An iteration over the stream becomes an epoch only at its first step, because the script may just test the model.

    Attributes:
        number: The current epoch.
        has_begun: Whether the loop has ever made a step.
        is_in_epoch: Whether the loop has made a step in the current iteration.
    """

    def __init__(
        self,
        member: GroupMember,
        batching: Batching,
        duplicate_check: DuplicateBatchCheck,
        read_variables: Callable[[], SavedVariables],
        on_replayed: Callable[[EpochRecord], None],
    ):
        """``on_replayed`` gets the newest epoch record if the script ends an epoch while it is catching up."""
        self._member = member
        self._batching = batching
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._rates = member.rates
        self._duplicate_check = duplicate_check
        self._read_variables = read_variables
        self._on_replayed = on_replayed
        self.number = 0
        self.has_begun = False
        self.is_in_epoch = False
        self._is_late = member.is_catching_up
        self._timeline = 0  # the timeline of the first step
        self._batches_read = 0  # from the stream, in this iteration
        self._batches_given = 0  # to the loop, in this epoch
        self._batches_to_skip = 0
        self._first_batch_checksum = 0
        self._counts_group_steps = False  # the loop and its schedulers count the steps of all ranks
        self._next_record_time = 0.0
        self._start_record: EpochRecord | None = None  # the record from which the script has got its position
        self._claims: StreamClaims | None = None  # of this epoch, if the ranks share the stream
        self._trained_unclaimed = 0  # the batches that this rank has trained before it knew of the sharing

    @property
    def _is_epoch_over(self) -> bool:
        """Whether any rank has finished the current epoch."""
        record = self._participant.record
        return record is not None and record.is_past(self.number)

    def follow_progress(self) -> None:
        """Lets the schedulers count the steps of all ranks, if the script reads ``run.progress`` before any step."""
        if not self.has_begun:
            self._counts_group_steps = True

    def enter(self) -> None:
        """Gives the script the group's model, step and state, when a loop without a loader asks where to begin."""
        self._participant.enter_timeline()
        if self._participant.refresh_status().progress:
            # The loop may be over, and then the script saves this model.
            self._learner.merge_all()
        self._start_record = self._participant.record
        self._member.finish_catching_up(self._start_record)

    def _begin_epoch(self) -> None:
        """Makes the current iteration an epoch of the group, at its first step.

        That step is void if the model changes now, if the epoch is over, or if another rank has claimed its batches.
        """
        is_first_epoch = not self.has_begun
        pending = self._counter.take_pending()
        if self._participant.timeline and not self._member.is_catching_up:
            self._learner.check_weights_unchanged()
        has_model_changed = self._participant.enter_timeline()
        self._participant.refresh_status()
        self.has_begun = True
        self.is_in_epoch = True
        if not self._timeline:
            self._timeline = self._participant.timeline
        if has_model_changed or self._is_epoch_over:
            self._counter.make_void()
        else:
            self._counter.make_valid(pending)
        if self._is_epoch_over:
            return

        self._learner.join_rounds_with_fresh_base()
        record = self._start_record or self._participant.record
        self._share_stream_if_equal()
        record_of_epoch = record if record and record.number == self.number else None
        self._adopt_position(record_of_epoch, is_first_epoch)
        if self._claims and not self._claims.claim(batch_index=0, min_batches=self._batches_read):
            self._counter.take_pending()
            self._counter.make_void()

    def _has_same_first_batch(self, record: EpochRecord) -> bool:
        """Returns whether the rank that has published ``record`` is known to have read the same first batch."""
        return self._first_batch_checksum != 0 and record.order_checksum == self._first_batch_checksum

    def _share_stream_if_equal(self) -> bool:
        """Begins to divide the stream with other ranks if they do so already, or turn out to read the same stream.

        Returns whether the sharing has begun with this call.
        """
        record = self._participant.record
        if self._claims or not record:
            return False
        is_shared_already = record.claims is not None
        is_of_other_rank = record.number == self.number and record.rank != self._member.rank
        is_same_stream = is_of_other_rank and self._has_same_first_batch(record)
        if not is_shared_already and not is_same_stream:
            return False
        if not is_shared_already or self._member.is_catching_up:
            log.info(
                "the ranks share the stream: each reads all of it, and the schedulers count the batches of all. Those "
                "that a lost rank has not merged are not trained again"
            )
        self._claims = StreamClaims(self._member, self.number, self._write_record_and_wait)
        self._counts_group_steps = True
        self._trained_unclaimed = self._batches_read - 1
        return True

    def _adopt_position(self, record: EpochRecord | None, is_first_epoch: bool) -> None:
        """Takes the step count, position and learning rates of the furthest rank. A joining rank also takes its state.

        Args:
            record: The newest record of the current epoch, if there is one.
            is_first_epoch: This process has made no step before.
        """
        is_joining = is_first_epoch or self._member.is_catching_up
        self._rates.find_schedulers()
        if record:
            self._member.recorded_rates.load(record)
            repeats_own_stream = record.rank == self._member.rank and self._has_same_first_batch(record)
            if is_joining and not self._claims and repeats_own_stream:
                # An earlier attempt of this rank has trained these batches.
                self._batches_to_skip = max(record.batches_given - self._batches_given, 0)
            self._counter.set_steps(record.steps)
            self._batches_given = max(self._batches_given, record.batches_given)
        self._member.finish_catching_up(record if is_joining else None)
        if not self._counts_group_steps:
            return
        if record:
            origin = record.progress
        elif is_first_epoch:
            origin = self._participant.status.progress
        else:
            origin = self._rates.scheduler_progress
        self._rates.begin_epoch(origin)

    def _write_record(self, batches_given: int, claims: dict[int, int] | None, has_ended: bool = False) -> int:
        """Offers an epoch record with this rank's position. Returns the number of its pass."""
        self._next_record_time = time.monotonic() + _RECORD_INTERVAL_S
        if self._counts_group_steps and self._rates.schedulers:
            progress = self._rates.scheduler_progress
        else:
            progress = self._participant.status.progress
        record = self._member.make_record(
            self.number,
            progress,
            has_ended=has_ended,
            variables=self._read_variables(),
            order_checksum=self._first_batch_checksum,
            batches_given=batches_given,
            rank=self._member.rank,
            claims=claims,
            batching=self._member.propose_batching(self._batching),
        )
        return self._participant.offer_pass(record.encode())

    def _write_record_and_wait(
        self, batches_given: int, claims: dict[int, int] | None, has_ended: bool = False
    ) -> None:
        """Publishes this rank's position with :meth:`_write_record`, and waits until it or another rank's has won."""
        number = self._write_record(batches_given, claims, has_ended)
        self._learner.wait_until(lambda _: self._participant.next_pass > number, "the coordinator has not taken a note")
        self._learner.require_timeline(self._timeline)

    def before_step(self, has_loader: bool) -> None:
        """Begins the epoch at the first step of an iteration, and lets the furthest rank publish its position.

        Args:
            has_loader: The loop takes its batches from a stream. Otherwise each step counts as a batch.
        """
        if not self._counter.has_batch:
            if has_loader:
                return
            self._counter.begin_batch(leases=None)
        knew_of_closing = self._participant.is_between_passes  # when the loop decided on this step
        if not self.is_in_epoch:
            self._begin_epoch()
        if not has_loader:
            self._compare_batches()
        self._learner.require_timeline(self._timeline)
        record = self._participant.record
        if record:
            self._member.adopt_batching(self._batching, record)
        if self._share_stream_if_equal() and record:
            self._member.recorded_rates.load(record)
            self._rates.begin_epoch(record.progress)
        if self._participant.is_between_passes:
            if knew_of_closing and not self._is_epoch_over:
                self._reopen_pass()
        elif self._has_position_to_publish and replica.lead("a note", self._is_record_due):
            self._write_record(self._batches_given, claims=None)

    def _compare_batches(self) -> None:
        """A late rank has got the generators of another one in its first step, so only its first batch tells.

        Ranks that begin together may have drawn their first batch before they got different seeds.
        """
        state = self._member.train_state
        if state.batch_checksum:
            offers_first = self._is_late or not self._member.rank
            self._duplicate_check.compare(state.batch_checksum, state.first_batch_checksum * offers_first)

    def _is_record_due(self) -> bool:
        return time.monotonic() >= self._next_record_time

    def _reopen_pass(self) -> None:
        """Tells the group that the training goes on after a closing cycle."""
        if self._has_position_to_publish:
            self._write_record(self._batches_given, claims=None)
        else:
            self._participant.offer_pass(self._participant.status.note)

    @property
    def _has_position_to_publish(self) -> bool:
        """Whether this rank is ahead of the last published position, in an open epoch whose stream is not shared."""
        record = self._participant.record
        is_further = not record or (record.number, record.steps) < (self.number, self._counter.steps)
        return is_further and not self._claims and not self._is_epoch_over

    def publish_position(self) -> None:
        """Publishes this rank's position at once if it is the furthest, because the loop may have ended.

        A rank or a job that comes later must not repeat the last steps.
        """
        if (
            self.is_in_epoch
            and self._participant.refresh_status().timeline == self._timeline
            and self._has_position_to_publish
            and not self._participant.is_between_passes
        ):
            self._write_record_and_wait(self._batches_given, claims=None)

    def _claim_current_batch(self) -> bool:
        """Returns whether this rank may train the batch just read. In a shared stream, it must claim the batch."""
        if not self._claims or not self.is_in_epoch:
            return True
        return self._claims.claim(self._batches_read - 1, trained_unclaimed=self._trained_unclaimed)

    def iterate_batches(self, batches: Iterable[Any], length: int | None) -> Generator[Any, None, None]:
        """Yields the batches of a stream that this rank must train, until the stream or the group's epoch ends.

        Args:
            length: The batches of an epoch, if the stream tells them. A rank that has joined in the middle of the epoch
                gives only the rest.
        """
        self._batches_given = 0
        self._batches_to_skip = 0
        self._batches_read = 0
        for batch in batches:
            self._batches_read += 1
            if self._batches_to_skip:
                self._batches_to_skip -= 1
                continue
            if not self._claim_current_batch():
                # The rank stays in touch with the group while it skips the batches of other ranks.
                if self._counter.has_stepped:
                    self._learner.serve_rounds()
                else:
                    self._participant.refresh_status()
                if self._is_epoch_over:
                    return
                continue
            if not self._batches_given:
                self._first_batch_checksum = replica.lead("the first batch", partial(identify_batch, batch))
            self._batches_given += 1
            self._counter.begin_batch(leases=None)
            yield batch
            self._learner.end_batch()
            has_given_all = length and self._batches_given >= length and not self._claims
            if self.is_in_epoch and (self._is_epoch_over or has_given_all):
                return
        if self._claims and self.is_in_epoch:
            self._learner.report_trained()
            self._claims.finish()

    def end_epoch(self) -> None:
        """Ends an iteration. If it has trained, ends the epoch for all ranks, and merges the model."""
        learner = self._learner
        self._counter.leave_batch()
        if not self.is_in_epoch:
            self._counter.take_pending()  # the script has only tested the model with these batches
            return
        self.is_in_epoch = False
        learner.report_trained()
        while self._participant.refresh_status().timeline == self._timeline and not self._is_epoch_over:
            claims: dict[int, int] | None = {} if self._claims else None
            self._write_record_and_wait(self._batches_given, claims, has_ended=True)
        learner.require_timeline(self._timeline)
        record = self._participant.record
        if record and record.number == self.number:
            self._adopt_position(record, is_first_epoch=False)
        if self._member.is_catching_up and record:
            learner.reset_model_to_base()
            self._on_replayed(record)
        else:
            is_newest_epoch = record and record.number == self.number
            learner.use_base(Cycle.CLOSE if is_newest_epoch else Cycle.REQUEST, may_lag=True)
        self._rates.end_epoch(self._participant.status.progress)
        self.number += 1
        self._next_record_time = 0.0
        if self._claims:
            self._claims = StreamClaims(self._member, self.number, self._write_record_and_wait)
