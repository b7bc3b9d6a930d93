"""The cycles that a rank's model includes, and those that a restarted rank repeats without the other ranks.

REPLAYING ---- the journal ends ----> REPEATING ---- that cycle ends ----> LIVE
"""

from __future__ import annotations

from enum import Enum, auto

import torch

from nexus.torch.core.exchange import Fragment
from nexus.torch.core.state import loading
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.journal import CycleResult, Journal, ReplayRange
from nexus.torch.fixed.sync_header import SyncHeaders


class _Phase(Enum):
    #: The journal has the sync headers and the result of the next cycle.
    REPLAYING = auto()
    #: The group had begun the next cycle when this rank joined. Some of its fragments may be merged already.
    REPEATING = auto()
    #: The next cycle is new.
    LIVE = auto()


class CycleHistory:
    """Counts the cycles of a rank, and knows the result of the last one.

    Attributes:
        version: The number of the last cycle.
        headers: Its sync headers. They are empty until this process has completed a cycle.
        replayed: Its result, if that comes from the journal. The base may then be ahead of this rank.
        has_momentum: The momentum on the aggregators comes from training.
        seed: The seed for the order of the data, which each cycle passes on to the next.
    """

    def __init__(self, base: BaseParameters, journal: Journal):
        self._base = base
        self._journal = journal
        self.version = 0
        self.headers = SyncHeaders({})
        self.replayed: CycleResult | None = None
        self.has_momentum = False
        self.seed = 0
        self._seconds = 0.0
        # The last cycle in the journal when this rank joined, and the headers of the next if the group had begun it.
        self._journal_end = 0
        self._open_headers: SyncHeaders | None = None
        # The cycle of the group when this rank joined.
        self._group_cycle = 0

    @property
    def _phase(self) -> _Phase:
        if self.version < self._journal_end:
            return _Phase.REPLAYING
        return _Phase.REPEATING if self._open_headers else _Phase.LIVE

    def _check(self) -> None:
        if self._phase is not _Phase.LIVE:
            assert self.replayed
        if self.replayed:
            assert self.version <= self._journal_end
        if self._open_headers:
            assert self._open_headers.leader_header.cycle == self._journal_end + 1

    def start(self, replay_range: ReplayRange | None, headers: SyncHeaders) -> None:
        """Goes to the snapshot of the range, if there is one. ``headers`` are the last sync headers of the group."""
        self.has_momentum = headers.has_momentum
        self.seed = headers.leader_header.seed if headers.is_cycle else headers.ranks[0].seed
        if replay_range:
            self.version = replay_range.first
            self.replayed = self._journal.read_result(replay_range.first)
            self._journal_end = replay_range.last
            self._group_cycle = headers.leader_header.cycle if headers.is_cycle else replay_range.last + 1
            if headers.is_cycle and self._group_cycle > replay_range.last:
                self._open_headers = headers
        self._check()

    def find_next(self) -> tuple[SyncHeaders | None, CycleResult | None]:
        """Returns the sync headers and the result of the next cycle, where they are known from before a restart."""
        if self._phase is _Phase.REPLAYING:
            result = self._journal.read_result(self.version + 1)
            return result.headers, result
        return self._open_headers, None

    def record_growth(self) -> None:
        """Records that unfrozen parameters have joined the base, so that no result of the journal fits it."""
        self.replayed = None
        self._check()

    def complete(self, headers: SyncHeaders, replayed: CycleResult | None, seconds: float) -> None:
        """Counts a cycle for which the script has needed so many seconds. ``replayed`` comes from ``find_next``."""
        assert bool(replayed) == (self._phase is _Phase.REPLAYING)
        self.version += 1
        self.headers = headers
        self.replayed = replayed
        self._seconds = seconds
        if replayed:
            loading.release_pages(replayed.base)
        else:
            self._open_headers = None
            self._base.version = headers.version_after
            self.has_momentum = headers.has_momentum
        self._check()

    @property
    def has_caught_up(self) -> bool:
        """Whether the last cycle is also that of the group, so that its lost ranks may still wait."""
        return self.version >= self._group_cycle

    @property
    def result(self) -> CycleResult:
        """The result of the last cycle. It is no copy, so the next transfer may change it."""
        return self.replayed or self._base.as_result(self.headers, self._seconds)

    def read_base(self, fragment: Fragment) -> torch.Tensor:
        """Returns the base of a fragment after the last cycle."""
        return self._base.slice_result(self.replayed, fragment) if self.replayed else fragment.base
