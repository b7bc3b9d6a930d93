"""Divides a stream, or the steps of a loop without a loader, among the ranks of an elastic job.

There may be no known end, so the coordinator gives no leases. Each rank passes through all batches, and *claims* its
next ones in an epoch record. If several ranks offer the next record, the coordinator keeps the first offer. A record
says how far the stream is taken. It also repeats the open claims of other ranks, because a later record may replace a
record before all ranks have seen it.
"""

from __future__ import annotations

import math
import statistics
import time
from collections.abc import Callable

from nexus.elastic import Role, Status
from nexus.torch.core.rank import replica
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

    def __init__(self, member: GroupMember, epoch: int, write_record: Callable[[int, dict[int, int], bool], None]):
        """Begins an epoch in which this rank has claimed no batch yet.

        Args:
            write_record: Offers an epoch record, and waits for the next record, which may be that of another rank. Its
                arguments are the number of batches that are taken, the first batch of each rank's open claim, and
                whether this rank makes a new claim.
        """
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._rank = member.rank
        self._epoch = epoch
        self._write_record = write_record
        self._claim_end = 0  # the first batch after this rank's claim
        self._shortest_wait_s = math.inf

    @property
    def _record(self) -> EpochRecord:
        """The newest record of the batches that each rank has claimed. It is empty at the start of an epoch."""
        record = self._participant.record or EpochRecord()
        return record if record.number >= self._epoch else EpochRecord(self._epoch, claims={})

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

    def claim(self, batch_index: int, block: int = 1) -> bool:
        """Returns whether this rank may train a batch. If no rank has the batch, tries to claim it with its step."""
        while batch_index >= self._claim_end:
            if self._is_epoch_over or self.first_free_batch > batch_index:
                return False
            self._wait_while_idle()
            if self._is_epoch_over or self.first_free_batch > batch_index:
                return False
            claim_end = batch_index + (self._choose_claim_size(block) if self._shortest_wait_s < math.inf else block)
            began = time.monotonic()
            self._write_record(claim_end, {**self._claims_of_other_ranks(), self._rank: batch_index}, True)
            self._shortest_wait_s = min(self._shortest_wait_s, time.monotonic() - began)
            record = self._record
            is_granted = (record.claims or {}).get(self._rank) == batch_index and record.number == self._epoch
            if is_granted:
                self._claim_end = claim_end
        return True

    def _withdraw(self, position: int, ranks: set[int]) -> None:
        """Removes claims from the record. If this rank has the last one, its batches from a position on are free."""
        while not ranks.isdisjoint(claims := self._record.claims or {}) and not self._is_epoch_over:
            taken = self._record.batches_given
            frees_rest = self._rank in ranks and taken == self._claim_end > position
            rest = {rank: first for rank, first in claims.items() if rank not in ranks}
            self._write_record(position if frees_rest else taken, rest, False)
            if frees_rest and self._rank not in (self._record.claims or {}):
                self._claim_end = position

    def _shorten(self, position: int) -> None:
        """Lets this rank's claim begin at a position, so that other ranks wait for it only from there on."""
        while (claims := self._record.claims or {}).get(self._rank, position) < position and not self._is_epoch_over:
            self._write_record(self._record.batches_given, {**claims, self._rank: position}, False)

    def finish(self, position: int, goes_on: bool) -> None:
        """Waits a while for the batches of other ranks before a position. Withdraws a claim that is not needed."""
        if goes_on and self._claim_end > position:
            self._shorten(position)
        else:
            self._withdraw(position, {self._rank})
        claim_seconds = max(_CLAIM_S, self._median_batch_seconds() * self._counter.batches_per_update)
        deadline = time.monotonic() + _END_WAIT_CLAIMS * claim_seconds

        def list_awaited() -> set[int]:
            return {rank for rank, first in self._claims_of_other_ranks().items() if first < position}

        def may_stop_waiting(_: Status) -> bool:
            if self._is_epoch_over or not list_awaited():
                return True
            return replica.lead("the claims", lambda: time.monotonic() > deadline)

        self._learner.wait_until(may_stop_waiting, "other ranks have the last batches of the stream")
        self._withdraw(position, list_awaited())  # these ranks may be lost
