"""An epoch with leases, for a script that makes every step on each rank.

The rank computes a leased batch when the script has come to the place of that batch, and lets it skip the others.
A batch that comes later, such as one of a lost rank, takes the next place that the script would have skipped. A script
cannot go back, so a rank computes a batch before its place if it needs the places between for its share of the rest.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import replace
from typing import Any, Protocol

from nexus.torch.core.rank import activity, replica
from nexus.torch.core.state import SavedClock, SavedVariables
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.epochs import LAST_BATCHES, GroupEpoch
from nexus.torch.elastic.member import GroupMember

#: A rank keeps places for this part of its share. The rest is left for errors in the speeds, at no cost in exactness.
_RESERVE = 0.8


class ScriptClock(Protocol):
    """What an epoch must know of the script's steps."""

    pending: int  # the batches since the last step
    block: int  # the batches in a step

    @property
    def has_gradients(self) -> bool:
        """Whether this rank has computed gradients that no step has used yet."""

    @property
    def unused_batches(self) -> int:
        """This rank's own batches that wait in the script's prefetcher."""


class ClockedEpoch(GroupEpoch):
    """One epoch of the group, of which the script gets ``saved.length`` batches.

    Attributes:
        position: How many of them it has got.
    """

    _end_reason = LAST_BATCHES

    def __init__(
        self,
        member: GroupMember,
        batches: LeasedBatches | StreamBatches,
        number: int,
        variables: SavedVariables,
        on_replayed: Callable[[EpochRecord], None],
        clock: ScriptClock,
        saved: SavedClock,
        block: int,
    ):
        """``saved`` is the clock at the beginning of the epoch. A step of the script has ``block`` batches."""
        super().__init__(member, batches, number, variables, on_replayed)
        self._clock = clock
        self._saved = saved
        self._block = block
        self.length = saved.length
        self.position = 0

    def _make_record(self) -> EpochRecord:
        """The first epoch makes each unit a step of the script, so that leases consist of whole steps."""
        record = replace(super()._make_record(), clock=self._saved)
        batching = record.batching
        is_first = not self._participant.record and not self._batches.has_order_by_batch
        if batching and is_first and 1 < self._block < len(self._batches):
            record.batching = replace(batching, unit=batching.unit * self._block)
        return record

    def _take_state(self, record: EpochRecord, step_ratio: float) -> None:
        """The script's schedulers make all steps, so only a rank that joins needs those of another one."""
        activity.set_step_size(self._block * self._batches.steps.size / self._units.size)
        self._member.finish_catching_up(record if self._member.is_catching_up else None)

    @property
    def group_position(self) -> int:
        """How many batches of the script the group has trained in this epoch."""
        return (self.progress - self.origin) * self.length // len(self._batches)

    @property
    def has_open_work(self) -> bool:
        """Whether the script has batches of this rank that no step has used. The epoch cannot end without them."""
        return self._clock.has_gradients or self._clock.unused_batches > 0

    def _find_place(self, start: int) -> int:
        """Returns the position for the batch that begins with this sample."""
        place = start // self._batches.steps.size * self.length // len(self._batches)
        if place <= self.position:
            return place
        reserve = _RESERVE * self._learner.coordinator.share() * (self.length - self.group_position)
        return min(place, self.length - int(reserve))

    def _is_early(self, place: int) -> bool:
        """Returns whether the script must skip a batch before it gets the one for a place. A step is never cut."""
        clock = self._clock
        return not clock.has_gradients and self.position + (1 if clock.pending else clock.block) <= place

    def _skip(self) -> Generator[None, None, None]:
        self.position += 1
        yield None
        if self._counter.has_batch or self._has_merged_at_end:
            return
        self._learner.serve_rounds()
        self._counter.start_clock()
        if self._timeline != self._participant.timeline:
            self.open()

    def _iterate_leases(self) -> Generator[list[Any] | None, None, None]:
        """Yields the batches that are leased now, each at its place."""
        leases = self._leases
        with closing(self._batches.load(leases)) as loaded:
            for step_batches in loaded:
                place = self._find_place(leases.starts.popleft())
                while self._is_early(place) and not self.is_over and leases is self._leases:
                    yield from self._skip()
                if self.is_over or leases is not self._leases:
                    return
                self._counter.begin_batch(leases.steps.popleft())
                self.position += 1
                yield step_batches
                if not self._has_merged_at_end:
                    self._end_batch()
                if self.position >= self.length or self.is_over or self._timeline != self._participant.timeline:
                    return
                leases.fill(self._batches.prefetched_steps * replica.size)

    def iterate(self) -> Generator[list[Any] | None, None, None]:
        """Yields the remaining batches of the script: a leased one in a list, or None for one to skip."""
        while self.position < self.length:
            if self._timeline != self._participant.timeline:
                self.open()
            if self._member.is_catching_up or self._has_merged_at_end:
                self.position += 1
                yield None
            elif self.has_open_work and (self.is_over or not self._leases.fill()):
                yield from self._skip()
            elif self._wait_for_lease():
                yield from self._iterate_leases()
            else:
                self.merge()

    def _leave_pass(self) -> None:
        self._learner.coordinator.leave_pass(self.number, self.position * self._units.pieces // self.length)

    @property
    def is_merged(self) -> bool:
        return self._has_merged_at_end

    @activity.exchanging
    def merge(self) -> None:
        """Waits until the group has trained the epoch as far as the script has come, and gives the model the base."""
        if not (self._has_merged_at_end or self._member.is_catching_up):
            self._counter.leave_batch()
            self._end_at_coordinator_and_merge()
