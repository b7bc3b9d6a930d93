"""The claimed batches that the group's model lacks, so that other ranks can repeat those of a lost rank.

A backlog travels in the epoch record, and is a value: each change returns a new one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from nexus.torch.core.state import Record

#: Each claim sends the backlog to all ranks. Beyond so many ranges, the oldest ones keep only their length.
_RANGES_MAX = 64

_Ranges = list[list[int]]  # epoch, start and stop


class Place(NamedTuple):
    """A batch of a stream, or a step of a loop without a loader."""

    epoch: int
    position: int


def _expand(ranges: _Ranges) -> list[Place]:
    return [Place(epoch, position) for epoch, start, stop in ranges for position in range(start, stop)]


def _compress(places: Iterable[Place]) -> _Ranges:
    ranges: _Ranges = []
    for epoch, position in places:
        if ranges and ranges[-1][0] == epoch and ranges[-1][2] == position:
            ranges[-1][2] += 1
        else:
            ranges.append([epoch, position, position + 1])
    while len(ranges) > _RANGES_MAX:
        _, start, stop = ranges.pop(1)
        ranges[0][2] += stop - start
    return ranges


@dataclass
class Backlog(Record):
    """Each unmerged batch is held by a rank, or is lost.

    Attributes:
        ranks: Those that hold batches. The one that has been silent for longest is first.
        held: The batches of each.
        lost: The batches that any rank may take.
    """

    ranks: list[int] = field(default_factory=list)
    held: list[_Ranges] = field(default_factory=list)
    lost: _Ranges = field(default_factory=list)

    def list_lost(self, end: Place) -> list[Place]:
        """Returns the lost batches before a place. A claim may reach beyond the end of the data."""
        return [place for place in _expand(self.lost) if place < end]

    def hold(self, rank: int, places: list[Place]) -> Backlog:
        """Replaces what a rank holds."""
        holders = [(other, held) for other, held in zip(self.ranks, self.held) if other != rank]
        holders += [(rank, _compress(places))] * bool(places)
        return Backlog([other for other, _ in holders], [held for _, held in holders], self.lost)

    def add_lost(self, places: Iterable[Place]) -> Backlog:
        return Backlog(self.ranks, self.held, _compress([*_expand(self.lost), *places]))

    def take_lost(self, count: int, end: Place) -> tuple[Backlog, list[Place]]:
        taken = self.list_lost(end)[:count]
        rest = Counter(_expand(self.lost)) - Counter(taken)
        return Backlog(self.ranks, self.held, _compress(rest.elements())), taken

    def lose(self, ranks: Iterable[int]) -> Backlog:
        """Frees what these ranks hold."""
        backlog, held = self, dict(zip(self.ranks, self.held))
        for rank in ranks:
            backlog = backlog.hold(rank, []).add_lost(_expand(held.get(rank, [])))
        return backlog

    def lose_silent(self, own_rank: int, living_ranks: int) -> Backlog:
        """If more ranks hold batches than live, frees those of the ranks that have been silent for longest."""
        others = [rank for rank in self.ranks if rank != own_rank]
        return self.lose(others[: max(len(others) + 1 - living_ranks, 0)])
