"""Divides a stream that is equal on all ranks of an elastic job.

The stream may have no known end, so the coordinator gives no leases. Each rank reads the whole stream, and *claims* its
next batches in an epoch record. If several ranks offer the next record, the coordinator keeps the first offer. A record
says how far the stream is taken. It also repeats the open claims of other ranks, because a later record may replace a
record before all ranks have seen it.
"""

from __future__ import annotations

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
#: At the end of the stream, a rank waits for the other ranks as long as so many claims take.
_END_WAIT_CLAIMS = 5


class StreamClaims:
    """The claims by which this rank takes batches of a shared stream during one epoch."""

    def __init__(self, member: GroupMember, epoch: int, write_record: Callable[[int, dict[int, int]], None]):
        """Begins an epoch in which this rank has claimed no batch yet.

        Args:
            write_record: Offers an epoch record, and waits for the next record, which may be that of another rank. Its
                arguments are the number of batches that are taken, and the first batch of each rank's open claim.
        """
        self._learner = member.learner
        self._participant = member.learner.participant
        self._counter = member.counter
        self._rank = member.rank
        self._epoch = epoch
        self._write_record = write_record
        self._claim_end = 0  # the first batch after this rank's claim

    @property
    def _record(self) -> EpochRecord:
        """The newest record of the batches that each rank has claimed. It is empty at the start of an epoch."""
        record = self._participant.record or EpochRecord()
        return record if record.number >= self._epoch else EpochRecord(self._epoch, claims={})

    @property
    def _is_epoch_over(self) -> bool:
        return self._record.is_past(self._epoch)

    def _find_first_free_batch(self, trained_unclaimed: int) -> int:
        """Returns the index of the first batch of the stream that no rank has taken."""
        record = self._record
        if record.claims is not None:
            return record.batches_given
        # The writer of a record without claims trains on until it sees a claim. The group's progress shows how far.
        trained_since = (self._participant.status.progress - record.progress) // replica.size
        return record.batches_given + max(trained_since - trained_unclaimed, 0)

    def _claims_of_other_ranks(self) -> dict[int, int]:
        """Returns the first batch of each other rank's open claim, by rank."""
        claims = self._record.claims or {}
        return {rank: first_batch for rank, first_batch in claims.items() if rank != self._rank}

    def _median_batch_seconds(self) -> float:
        """Returns the usual time of a batch. All processes of the rank get the value of process 0."""
        return replica.lead("a step", lambda: statistics.median(self._counter.batch_seconds or [_CLAIM_S]))

    def _choose_claim_size(self, min_batches: int) -> int:
        """Returns how many batches to claim next: about a second of work, rounded down to whole optimizer steps."""
        batches_per_update = self._counter.batches_per_update
        size = min(int(_CLAIM_S / self._median_batch_seconds()), _CLAIM_BATCHES_MAX)
        rounded_size = size // batches_per_update * batches_per_update
        return max(rounded_size, batches_per_update, min_batches)

    def _wait_while_idle(self) -> None:
        """An idle rank drops its changes, and no other rank would train the batches that it has claimed."""

        def may_go_on(_: Status | None = None) -> bool:
            return self._is_epoch_over or self._learner.coordinator.links().role is not Role.IDLE

        while not may_go_on():
            self._learner.wait_until(may_go_on, "the link of this rank is too slow, so other ranks train all batches")

    def claim(self, batch_index: int, min_batches: int = 1, trained_unclaimed: int = 0) -> bool:
        """Returns whether this rank may train a batch of the stream. If no rank has the batch, tries to claim it.

        Args:
            min_batches: A new claim has at least so many batches.
            trained_unclaimed: The batches that this rank has trained before it knew that the stream is shared.
        """
        while batch_index >= self._claim_end:
            self._wait_while_idle()
            if self._is_epoch_over or self._find_first_free_batch(trained_unclaimed) > batch_index:
                return False
            claim_end = batch_index + self._choose_claim_size(min_batches)
            self._write_record(claim_end, {**self._claims_of_other_ranks(), self._rank: batch_index})
            record = self._record
            is_granted = (record.claims or {}).get(self._rank) == batch_index and record.number == self._epoch
            if is_granted:
                self._claim_end = claim_end
        return True

    def finish(self) -> None:
        """Withdraws this rank's claim at the stream's end, and waits a while for other ranks' last batches."""
        while self._rank in (self._record.claims or {}) and not self._is_epoch_over:
            self._write_record(self._record.batches_given, self._claims_of_other_ranks())
        began = time.monotonic()
        claim_seconds = max(_CLAIM_S, self._median_batch_seconds() * self._counter.batches_per_update)
        deadline = began + _END_WAIT_CLAIMS * claim_seconds

        def may_stop_waiting(_: Status) -> bool:
            if self._is_epoch_over or not self._claims_of_other_ranks():
                return True
            return replica.lead("the claims", lambda: time.monotonic() > deadline)

        self._learner.wait_until(may_stop_waiting, "other ranks have the last batches of the stream")
