"""Deals out a stream that is equal on the ranks of an elastic job. It may have no known end, so the coordinator has no leases.

Each rank reads all of it, and *claims* its next batches with a note. Of the notes with one number the coordinator keeps the first.
A note says how far the stream is taken, and repeats the open claims, because a later one may replace it before all have seen it.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable

from nexus.torch.core.rank import replica
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.member import Member

#: A claim has the batches of so many seconds, and at most so many.
_SECONDS, _BATCHES_MAX = 1.0, 32


class StreamClaims:
    """Those of one pass. write: offers a note with these batches and claims, and waits for the next note."""

    def __init__(self, member: Member, number: int, write: Callable[[int, dict[int, int]], None]):
        self._learner, self._tally, self._rank, self._number, self._write = (
            member.learner,
            member.tally,
            member.rank,
            number,
            write,
        )
        self._until = 0  # the end of this rank's claim

    @property
    def _note(self) -> EpochRecord:
        note = self._learner.note or EpochRecord()
        return note if note.number >= self._number else EpochRecord(self._number, claims={})

    @property
    def _is_over(self) -> bool:
        return self._note.number + self._note.ended > self._number

    def _find_free(self, own: int) -> int:
        """Returns the first batch that no rank has taken. The writer of a note without claims trains on until it sees one."""
        note = self._note
        return note.given + (
            max((self._learner.status.progress - note.progress) // replica.size - own, 0) if note.claims is None else 0
        )

    def _list_others(self) -> dict[int, int]:
        return {rank: first for rank, first in (self._note.claims or {}).items() if rank != self._rank}

    def _measure(self) -> float:
        return replica.lead("a step", lambda: statistics.median(self._tally.seconds or [_SECONDS]))

    def take(self, place: int, count: int = 1, own: int = 0) -> bool:
        """Returns whether this rank has so many batches from a place on. own: those that it has trained without a claim."""
        while place >= self._until and not self._is_over and self._find_free(own) <= place:
            period = self._tally.period
            size = max(min(int(_SECONDS / self._measure()), _BATCHES_MAX) // period * period, period, count)
            self._write(place + size, {**self._list_others(), self._rank: place})
            if (self._note.claims or {}).get(self._rank) == place and self._note.number == self._number:
                self._until = place + size
        return place < self._until

    def finish(self) -> None:
        """The stream has ended. Waits until the other ranks have trained their claims, or have not for long."""
        while self._rank in (self._note.claims or {}) and not self._is_over:
            self._write(self._note.given, self._list_others())
        deadline = time.monotonic() + 5 * max(_SECONDS, self._measure() * self._tally.period)
        self._learner.wait_until(
            lambda _: (
                self._is_over
                or not self._list_others()
                or replica.lead("the claims", lambda: time.monotonic() > deadline)
            ),
            "other ranks have the last batches of the stream",
        )
