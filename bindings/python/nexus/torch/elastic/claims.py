"""Divides a stream, or the steps of a loop without a loader, among the ranks of an elastic job.

There may be no known end, so the coordinator gives no leases. Each rank passes through all batches, and *claims* its
next ones in an epoch record. If several ranks offer the next record, the coordinator keeps the first offer. A record
says how far the stream is taken. It also repeats the open claims of other ranks, because a later record may replace a
record before all ranks have seen it.

A rank takes lost batches out of the record's backlog with its claim, and computes them in steps that it would skip.
"""

from __future__ import annotations

import math
import statistics
import time
from collections import deque
from collections.abc import Callable

from nexus.elastic import Role, Status
from nexus.torch.core.rank import replica
from nexus.torch.elastic.backlog import Backlog, Place
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.member import GroupMember

#: A claim has the batches that a rank trains in this time, but at most ``_CLAIM_BATCHES_MAX``.
_CLAIM_S = 1.0
_CLAIM_BATCHES_MAX = 32
#: It is longer if the wait for the coordinator would otherwise take more than this share of the time.
_WAIT_SHARE = 0.02
#: At the end of the stream, a rank waits for the other ranks as long as so many claims take.
_END_WAIT_CLAIMS = 5


class StreamClaims:
    """The claims by which this rank takes batches of a shared stream during one epoch."""

    def __init__(
        self, member: GroupMember, epoch: int, write_record: Callable[[int, dict[int, int], Backlog, bool], None]
    ):
        """Begins an epoch in which this rank has claimed no batch yet.

        Args:
            write_record: Offers an epoch record, and waits for the next record, which may be that of another rank. Its
                arguments are the number of batches that are taken, the first batch of each rank's open claim, the
                backlog, and whether this rank makes a new claim.
        """
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._rank = member.rank
        self._epoch = epoch
        self._write_record = write_record
        self._claim_end = 0  # the first batch after this rank's claim
        self._shortest_wait_s = math.inf
        self._merger = member.learner.connection.merger
        self._position = 0  # after the last batch for which the loop has asked
        self._unmerged: deque[tuple[int, Place]] = deque()  # each with the steps that the merger had counted before it
        self._rejected: list[Place] = []  # no record has them as lost yet
        self._repeats: deque[Place] = deque()  # taken out of the backlog, and not computed yet
        self._offer: tuple[int, int, list[Place]] | None = None  # the start, the end and the repeats of an open offer

    @property
    def _record(self) -> EpochRecord:
        """The newest record of the batches that each rank has claimed. It is empty at the start of an epoch."""
        record = self._participant.record or EpochRecord()
        return record if record.number >= self._epoch else EpochRecord(self._epoch, claims={}, backlog=record.backlog)

    @property
    def _is_epoch_over(self) -> bool:
        return self._record.is_past(self._epoch)

    @property
    def first_free_batch(self) -> int:
        """A record without claims is one of release 0.6.0, and each rank has skipped to its place."""
        return 0 if self._record.claims is None else self._record.batches_given

    def _claims_of_other_ranks(self) -> dict[int, int]:
        """Returns the first batch of each other rank's open claim, by rank."""
        claims = self._record.claims or {}
        return {rank: first_batch for rank, first_batch in claims.items() if rank != self._rank}

    def _median_batch_seconds(self) -> float:
        """Returns the usual time of a batch. All processes of the rank get the value of process 0."""
        return replica.lead("a step", lambda: statistics.median(self._counter.batch_seconds or [_CLAIM_S]))

    def _choose_claim_size(self, block: int) -> int:
        """Returns how many batches to claim next: about a second of work, in whole steps of ``block`` batches."""
        batch_s = self._median_batch_seconds()
        wait_s = replica.lead("a claim", lambda: self._shortest_wait_s if self._counter.batch_seconds else 0)
        size = max(min(_CLAIM_S / batch_s, _CLAIM_BATCHES_MAX), min(wait_s, _CLAIM_S) / _WAIT_SHARE / batch_s)
        return max(int(size) // block, 1) * block

    def _wait_while_idle(self) -> None:
        """An idle rank drops its changes, and no other rank would train the batches that it has claimed."""

        def may_go_on(_: Status | None = None) -> bool:
            return self._is_epoch_over or self._learner.coordinator.links().role is not Role.IDLE

        while not may_go_on():
            self._learner.wait_until(may_go_on, "the link of this rank is too slow, so other ranks train all batches")

    def _settle(self) -> None:
        while self._unmerged and self._unmerged[0][0] < self._merger.rejected_steps:
            self._rejected.append(self._unmerged.popleft()[1])
        while self._unmerged and self._unmerged[0][0] < self._merger.settled_steps:
            self._unmerged.popleft()

    def _list_places(self, start: int, stop: int) -> list[Place]:
        return [Place(self._epoch, position) for position in range(start, stop)]

    def _read_backlog(self) -> Backlog:
        """Returns the newest backlog with the losses that this rank knows of, such as those of its former process."""
        backlog = (self._record.backlog or Backlog()).add_lost(self._rejected)
        if not self._claim_end:  # The status may not count the ranks that have just begun.
            return backlog.lose([self._rank])
        return backlog.lose_silent(self._rank, self._participant.status.ranks)

    def _try_to_claim(self, position: int, size: int) -> None:
        backlog, repeats = self._read_backlog(), list(self._repeats)
        if self._record.backlog:  # A rank may have given back batches that this one had skipped.
            backlog = backlog.add_lost(self._list_places(self.first_free_batch, position))
        if not repeats and self._participant.status.ranks > 1:
            backlog, repeats = backlog.take_lost(size, Place(self._epoch, position))
        held = [*(place for _, place in self._unmerged), *self._list_places(position, position + size), *repeats]
        claims = {**self._claims_of_other_ranks(), self._rank: position}
        began, self._offer = time.monotonic(), (position, position + size, repeats)
        self._write_record(position + size, claims, backlog.hold(self._rank, held), True)
        self._shortest_wait_s = min(self._shortest_wait_s, time.monotonic() - began)
        self._end_offer()

    def _end_offer(self) -> None:
        if self._offer and self._record.number == self._epoch:
            start, end, repeats = self._offer
            if (self._record.claims or {}).get(self._rank) == start:
                self._claim_end, self._repeats, self._rejected = end, deque(repeats), []
        self._offer = None

    def _choose_batch(self, position: int, block: int) -> Place | None:
        while position >= self._claim_end:
            if not self._is_epoch_over and self.first_free_batch <= position:
                self._wait_while_idle()
            if self._is_epoch_over:
                return None
            if self.first_free_batch > position:
                return self._repeats.popleft() if self._repeats else None
            self._try_to_claim(position, self._choose_claim_size(block) if self._shortest_wait_s < math.inf else block)
        return Place(self._epoch, position)

    def claim(self, position: int, block: int = 1) -> Place | None:
        """Returns the batch that this rank trains at a position: that of the position, a lost one, or none.

        If no rank has the batch of the position, this one tries to claim it with its step.
        """
        self._settle()
        place = self._choose_batch(position, block)
        self._position = position + 1
        if place:
            self._unmerged.append((self._merger.steps, place))
        return place

    def _give_back(self, position: int) -> None:
        """Ends this rank's claim, before it merges all. If it is the last claim, it is free from a position on."""
        if self._unmerged and self._unmerged[-1][0] == self._merger.steps and self._claim_end < self._position:
            self._repeats.append(self._unmerged[-1][1])  # The loop has ended before the step that would repeat it.
        while not self._is_epoch_over and self._is_in_record:
            taken, rest = self._record.batches_given, self._list_places(position, self._claim_end)
            if rest and taken == self._claim_end:
                taken, rest = position, []
            backlog = self._read_backlog().hold(self._rank, []).add_lost([*rest, *self._repeats])
            self._write_record(taken, self._claims_of_other_ranks(), backlog, False)
        self._claim_end = min(self._claim_end, position)
        self._unmerged.clear()
        self._repeats.clear()
        self._rejected = []

    @property
    def _is_in_record(self) -> bool:
        return self._rank in (*(self._record.claims or ()), *(self._record.backlog or Backlog()).ranks)

    def give_back(self) -> None:
        """Leaves the rest of the claim to other ranks, because this one stops. An open offer must be decided."""
        self._end_offer()
        self._give_back(self._position)

    def _shorten(self, position: int) -> None:
        """Lets this rank's claim begin at a position, so that other ranks wait for it only from there on."""
        while (claims := self._record.claims or {}).get(self._rank, position) < position and not self._is_epoch_over:
            backlog = self._record.backlog or Backlog()
            self._write_record(self._record.batches_given, {**claims, self._rank: position}, backlog, False)

    def _give_up_on(self, ranks: set[int], are_lost: bool) -> None:
        """Removes the claims of other ranks from the record."""
        while not ranks.isdisjoint(claims := self._record.claims or {}) and not self._is_epoch_over:
            rest = {rank: first for rank, first in claims.items() if rank not in ranks}
            backlog = (self._record.backlog or Backlog()).lose(ranks if are_lost else ())
            self._write_record(self._record.batches_given, rest, backlog, False)

    def close_backlog(self, length: int) -> Backlog:
        """Returns what a later epoch can repeat."""
        return Backlog().add_lost(self._read_backlog().list_lost(Place(self._epoch, length)))

    def finish(self, position: int, goes_on: bool) -> None:
        """Waits a while for the batches of other ranks before a position. Withdraws a claim that is not needed."""
        if goes_on and self._claim_end > position:
            self._shorten(position)
        else:
            self._give_back(position)
        claim_seconds = max(_CLAIM_S, self._median_batch_seconds() * self._counter.batches_per_update)
        deadline = time.monotonic() + _END_WAIT_CLAIMS * claim_seconds

        def list_awaited() -> set[int]:
            return {rank for rank, first in self._claims_of_other_ranks().items() if first < position}

        def may_stop_waiting(_: Status) -> bool:
            if self._is_epoch_over or not list_awaited():
                return True
            return replica.lead("the claims", lambda: time.monotonic() > deadline)

        self._learner.wait_until(may_stop_waiting, "other ranks have the last batches of the stream")
        self._give_up_on(list_awaited(), are_lost=not goes_on)
