"""The epochs of a loop over a stream, or without a loader.

There are no leases. In ``SharedEpochs`` the script makes every step on each rank, and the ranks claim theirs: see
claims.py. In ``OwnSteps`` each rank counts its own steps, and the furthest one writes epoch records.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace

from nexus.torch.core.data import DIFFERENT_DATA_MESSAGE
from nexus.torch.core.data.duplicates import DuplicateBatchCheck
from nexus.torch.core.rank import activity, replica
from nexus.torch.core.state import SavedClock, SavedVariables
from nexus.torch.elastic.backlog import Backlog, Place
from nexus.torch.elastic.batches import UNKNOWN_ORDER
from nexus.torch.elastic.claims import StreamClaims
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.learner import Cycle
from nexus.torch.elastic.member import GroupMember
from nexus.torch.elastic.units import Batching

#: The furthest rank publishes its position at this interval.
_RECORD_INTERVAL_S = 1.0
#: Reading the script's state for claims takes at most this share of the time.
_DESCRIBING_SHARE = 0.02


class _Unleased:
    """What both kinds have in common: the coordinator takes a record only at the beginning of a pass."""

    def __init__(self, member: GroupMember):
        self._member = member
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._timeline = 0  # of the first step
        self._offered_pass = -1

    def _enter_timeline(self) -> bool:
        """Returns whether the model has changed."""
        if self._participant.timeline and not self._member.is_catching_up:
            self._learner.check_weights_unchanged()
        has_model_changed = self._participant.enter_timeline()
        self._participant.refresh_status()
        self._timeline = self._timeline or self._participant.timeline
        return has_model_changed

    def _offer_and_wait(self, record: EpochRecord) -> None:
        """Offers a record, and waits until it or that of another rank has won."""
        self._offered_pass = self._participant.offer_pass(record.encode())
        self._wait_for_offer()

    def _wait_for_offer(self) -> None:
        number = self._offered_pass
        self._learner.wait_until(lambda _: self._participant.next_pass > number, "the coordinator has not taken a note")
        self._learner.require_timeline(self._timeline)


class SharedEpochs(_Unleased):
    """Says which batches this rank computes. An iteration becomes an epoch at its first step: it may only be a test.

    Attributes:
        number: The current epoch.
        is_in_epoch: Whether the loop has made a step in the current iteration.
        target: The record of the open epoch to which a late script is skipping.
    """

    def __init__(
        self,
        member: GroupMember,
        batching: Batching,
        describe: Callable[[int], tuple[SavedVariables, SavedClock | None]],
        on_replayed: Callable[[EpochRecord], None],
    ):
        """``describe`` returns the script's state before the batch at a position."""
        super().__init__(member)
        self._batching = batching
        self._describe = describe
        self._on_replayed = on_replayed
        self.number = 0
        self.is_in_epoch = False
        self.target: EpochRecord | None = None
        self._checksum = 0  # of the first batch
        self._merged_place = 0, 0  # the epoch and the position
        self._next_description_time = 0.0
        self._claims = StreamClaims(member, 0, self._write_record)
        self._learner.watch_claims(self)

    @property
    def is_over(self) -> bool:
        """Whether any rank has finished the current epoch."""
        record = self._participant.record
        return record is not None and record.is_past(self.number)

    @property
    def first_free_batch(self) -> int:
        return self._claims.first_free_batch

    @property
    def end(self) -> int | None:
        """The position at which another rank has ended the current epoch, if that is known."""
        record = self._participant.record
        return record.batches_given if record and record.number == self.number and record.has_ended else None

    @activity.exchanging
    def enter(self) -> bool:
        """Makes the current iteration an epoch, in its first step. Returns whether that has changed the model."""
        self._counter.take_pending()
        has_model_changed = self._enter_timeline()
        self.is_in_epoch = True
        self._claims = StreamClaims(self._member, self.number, self._write_record)
        record = self._participant.record
        if self._member.is_catching_up and record and record.number >= self.number:
            self.target = record if record.number == self.number else None
        else:
            self.join()
        return has_model_changed

    @activity.exchanging
    def join(self) -> None:
        """Lets the rank take part in the epoch. A late script gets the state of ``target``."""
        record, self.target = self.target, None
        self._learner.join_rounds_with_fresh_base()
        self._member.finish_catching_up(record)

    def set_first_batch(self, checksum: int) -> None:
        self._checksum = checksum

    def _check_data(self) -> None:
        record = self._participant.record
        if not (record and record.clock and record.number == self.number):
            return
        if self._checksum and record.order_checksum not in (0, UNKNOWN_ORDER, self._checksum):
            self._participant.fail_all_ranks(f"{DIFFERENT_DATA_MESSAGE}. A stream needs one batch size on all ranks")

    @activity.exchanging
    def take(self, position: int, block: int = 1) -> Place | None:
        """Returns the batch that this rank computes at a position. It stays in touch with the group while it skips."""
        if self._member.is_catching_up:
            return None
        self._check_data()
        knew_of_closing = self._participant.is_between_passes
        place = self._claims.claim(position, block)
        if not place:
            self._learner.serve_rounds()
            self._learner.require_timeline(self._timeline)
            self._check_data()
            self._counter.start_clock()
            return None
        self._learner.require_timeline(self._timeline)
        if record := self._participant.record:
            self._member.adopt_batching(self._batching, record)
        if knew_of_closing and self._participant.is_between_passes and not self.is_over:
            self._participant.offer_pass(self._participant.status.note)  # the training goes on after a closing cycle
        return place

    def give_back(self) -> None:
        if self.is_in_epoch and not self._member.is_catching_up:
            self._wait_for_offer()  # The signal may have come during that wait.
            self._claims.give_back()

    def count_dropped(self) -> int:
        backlog = self._participant.record.backlog if self._participant.record else None
        end = Place(*max(self._merged_place, (self.number, 0)))
        return len(backlog.list_lost(end)) * replica.size if backlog else 0

    def _make_record(self, position: int) -> EpochRecord:
        variables, clock = self._describe(position)
        return self._member.make_record(
            self.number,
            self._participant.status.progress,
            variables=variables,
            clock=clock,
            order_checksum=self._checksum,
            rank=self._member.rank,
            batching=self._member.propose_batching(self._batching),
        )

    def _write_record(
        self, taken: int, claims: dict[int, int], backlog: Backlog, is_claim: bool, has_ended: bool = False
    ) -> None:
        """Only a new claim has the script's state: elsewhere the script is at a place where none can continue.

        Long lists take a while to read. Then the former state stays, because a late script can skip on from its clock.
        """
        record = self._participant.record
        began = time.monotonic()
        is_due = is_claim and replica.lead("the state", lambda: began >= self._next_description_time)
        if is_due or not record or record.number != self.number or (is_claim and not record.clock):
            record = self._make_record(claims.get(self._member.rank, 0))
            self._next_description_time = began + (time.monotonic() - began) / _DESCRIBING_SHARE
        self._offer_and_wait(replace(record, batches_given=taken, claims=claims, backlog=backlog, has_ended=has_ended))

    @activity.exchanging
    def wait_for_others(self, position: int, goes_on: bool = False) -> None:
        """Waits until the other ranks have trained their batches before a position."""
        if self.is_in_epoch and not self._member.is_catching_up:
            self._learner.report_trained()
            self._claims.finish(position, goes_on)

    def prepare_merge(self, position: int, goes_on: bool) -> None:
        """Waits for the other ranks. One that has only skipped has nothing to merge, but needs their steps.

        With ``goes_on`` the script is within its loop, so the rank keeps the steps that it has claimed.
        """
        self.wait_for_others(position, goes_on)
        place, model = (self.number, position), self._learner.model
        is_due = self.is_in_epoch and not self._member.is_catching_up and place != self._merged_place
        self._merged_place = place
        if is_due and not (model.unmerged_batches or model.has_loaded_weights):
            self._learner.use_base(Cycle.CLOSE, may_lag=False)

    @activity.exchanging
    def end_epoch(self, position: int) -> None:
        """Ends an iteration. If it has trained, ends the epoch for all ranks, and merges the model."""
        learner = self._learner
        self._counter.leave_batch()
        if not self.is_in_epoch:
            self._counter.take_pending()  # the script has only tested the model with these batches
            return
        if self.target:
            self.join()
        self.wait_for_others(position)
        self.is_in_epoch = False
        while self._participant.refresh_status().timeline == self._timeline and not self.is_over:
            self._write_record(position, {}, self._claims.close_backlog(position), is_claim=False, has_ended=True)
        learner.require_timeline(self._timeline)
        record = self._participant.record
        if self._member.is_catching_up and record:
            learner.reset_model_to_base()
            self._on_replayed(record)
        else:
            is_newest_epoch = record and record.number == self.number
            learner.use_base(Cycle.CLOSE if is_newest_epoch else Cycle.REQUEST, may_lag=True)
        self.number += 1


class OwnSteps(_Unleased):
    """A loop without a loader in which each rank counts its own steps. One that joins continues at the furthest."""

    def __init__(
        self, member: GroupMember, duplicate_check: DuplicateBatchCheck, read_variables: Callable[[], SavedVariables]
    ):
        super().__init__(member)
        self._duplicate_check = duplicate_check
        self._read_variables = read_variables
        self.has_begun = False
        self._is_late = member.is_catching_up
        self._next_record_time = 0.0
        self._start_record: EpochRecord | None = None  # from which the script has got its position

    def enter(self) -> None:
        """Gives the script the group's model, step and state, when its loop asks where to begin."""
        self._participant.enter_timeline()
        if self._participant.refresh_status().progress:
            # The loop may be over, and then the script saves this model.
            self._learner.merge_all()
        self._start_record = self._participant.record
        self._member.finish_catching_up(self._start_record)

    def _begin(self) -> None:
        """Joins the group in the first step. That step is void if the model changes now."""
        pending = self._counter.take_pending()
        if self._enter_timeline():
            self._counter.make_void()
        else:
            self._counter.make_valid(pending)
        self.has_begun = True
        self._learner.join_rounds_with_fresh_base()
        record = self._start_record or self._participant.record
        self._member.rates.find_schedulers()
        if record:
            self._member.recorded_rates.load(record)
        self._member.finish_catching_up(record)

    def _make_record(self) -> EpochRecord:
        self._next_record_time = time.monotonic() + _RECORD_INTERVAL_S
        member = self._member
        progress = self._participant.status.progress
        return member.make_record(0, progress, variables=self._read_variables(), rank=member.rank, batching=Batching())

    def before_step(self) -> None:
        """Joins the group at the first step, and lets the furthest rank publish its position."""
        if not self._counter.has_batch:
            self._counter.begin_batch(leases=None)
        knew_of_closing = self._participant.is_between_passes  # when the loop decided on this step
        if not self.has_begun:
            self._begin()
        self._compare_batches()
        self._learner.require_timeline(self._timeline)
        if not self._participant.is_between_passes:
            if self._is_furthest and replica.lead("a note", lambda: time.monotonic() >= self._next_record_time):
                self._participant.offer_pass(self._make_record().encode())
        elif knew_of_closing:  # the training goes on after a closing cycle
            note = self._make_record().encode() if self._is_furthest else self._participant.status.note
            self._participant.offer_pass(note)

    def _compare_batches(self) -> None:
        """A late rank has got the generators of another one in its first step, so only its first batch tells.

        Ranks that begin together may have drawn their first batch before they got different seeds.
        """
        state = self._member.train_state
        if state.batch_checksum:
            offers_first = self._is_late or not self._member.rank
            self._duplicate_check.compare(state.batch_checksum, state.first_batch_checksum * offers_first)

    @property
    def _is_furthest(self) -> bool:
        record = self._participant.record
        return not record or record.steps < self._counter.steps

    def publish_position(self) -> None:
        """Publishes this rank's position at once if it is the furthest, because the loop may have ended.

        A rank or a job that comes later must not repeat the last steps.
        """
        if (
            self.has_begun
            and self._participant.refresh_status().timeline == self._timeline
            and self._is_furthest
            and not self._participant.is_between_passes
        ):
            self._offer_and_wait(self._make_record())
