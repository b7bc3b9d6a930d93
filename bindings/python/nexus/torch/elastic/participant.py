"""Where the group is, and how this rank takes part in its timeline.

    OUTSIDE ---- enter_timeline ----> ENTERED ---- join_rounds ----> IN_ROUNDS
       ^                                 |                               |
       +---------------------------------+-------------------------------+
                        the group returns to a checkpoint

A rank that loses its timeline enters the next one in the same call.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from typing import NoReturn

import torch

from nexus.elastic import Status
from nexus.errors import Conflict, NotFound
from nexus.torch.core.rank import Refusal, activity, log, replica
from nexus.torch.elastic.connection import Connection
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.interval import IntervalProposer
from nexus.torch.elastic.model import LocalModel, Weights
from nexus.torch.elastic.step_counter import StepCounter

#: A rank whose base is older than so many cycles fetches a new base before it begins to train.
_BASE_AGE_MAX_CYCLES = 2
#: A rank tries so long to tell the other ranks of its refusal.
_REFUSAL_TIMEOUT_S = 10
_REFUSAL_POLL_S = 0.1
#: A rank that closes a pass also ends so many further ones, which other ranks may be offering at that moment.
_RACING_PASSES = 8


class _Phase(Enum):
    OUTSIDE = auto()  # the rank has no base
    ENTERED = auto()  # it has a base, which ages: no round expects the rank
    IN_ROUNDS = auto()


class Participant:
    """Follows the group's timeline. ``status`` and ``record`` are the newest that this rank has seen."""

    def __init__(
        self,
        rank: int,
        connection: Connection,
        model: LocalModel,
        proposer: IntervalProposer,
        counter: StepCounter,
        on_entered: Callable[[], None],
    ):
        self._rank = rank
        self._connection = connection
        self._model = model
        self._proposer = proposer
        self._counter = counter
        self._on_entered = on_entered
        self._phase = _Phase.OUTSIDE
        self._entry_cycle = 0
        self.status = connection.coordinator.status()
        self.record: EpochRecord | None = None
        self._record_key = (0, -1)  # the timeline and the coordinator's number of ``record``
        self._offered_pass = -1
        self._closed_pass = -1

    def _check(self) -> None:
        if self._phase is _Phase.OUTSIDE:
            assert not self.timeline and not self._model.is_lagging
        if self._phase is _Phase.ENTERED:
            assert self.timeline and self._model.weights is not Weights.INITIAL
        if self._phase is not _Phase.IN_ROUNDS:
            assert not self._connection.merger.rounds_in_flight, "only a rank in the rounds pushes"

    @property
    def timeline(self) -> int:
        """The timeline of this rank's base, or 0 if it has none."""
        return self._connection.merger.timeline

    @property
    def is_in_rounds(self) -> bool:
        return self._phase is _Phase.IN_ROUNDS

    @activity.exchanging
    def enter_timeline(self) -> bool:
        """Gives the model the group's base, unless the rank has a timeline. Returns whether the weights changed."""
        if self.timeline:
            return False
        model = self._model
        model.refresh()
        sample_before = model.sample()
        timeline, self._entry_cycle = self._connection.timeline.enter()
        self._connection.merger.enter_timeline(timeline)
        self._phase = _Phase.ENTERED
        self._offered_pass = -1
        self._closed_pass = -1
        self.read_status()
        self._proposer.reset()
        self._counter.take_pending()
        model.clear_unmerged()
        model.take_base()
        self._check()
        self._on_entered()
        return replica.lead("enter", lambda: not torch.equal(sample_before, model.sample()))

    def has_stale_base(self) -> bool:
        """Returns whether the group has trained on so far since the entry that the aggregators might reject a push."""
        return not self.is_in_rounds and self.refresh_status().cycle > self._entry_cycle + _BASE_AGE_MAX_CYCLES

    def join_rounds(self) -> None:
        if self.is_in_rounds:
            return
        self.refresh_status()
        self._check()
        self._phase = _Phase.IN_ROUNDS
        self._connection.coordinator.train(on=True)
        self._proposer.propose(self.status)

    def _switch_timeline(self) -> None:
        """Discards this rank's weights and current batch, and enters the group's new timeline."""
        log.warning("the group returns to a checkpoint, so rank %d gives up its model", self._rank)
        self._model.end_lag(restore=False)
        self._connection.merger.abandon()
        self._phase = _Phase.OUTSIDE
        self._check()
        self.enter_timeline()
        self._counter.make_void()

    def call_or_switch_timeline(self, action: Callable[[], None]) -> None:
        """Runs an action. If the aggregators no longer have this rank's timeline, enters the next one."""
        try:
            action()
        except (Conflict, NotFound):
            self._switch_timeline()

    def read_status(self) -> Status:
        """Updates only ``status``, so the model stays as it is."""
        self.status = self._connection.coordinator.status()
        return self.status

    def refresh_status(self) -> Status:
        """Updates ``status`` and ``record``, and follows the group into a newer timeline."""
        status = self.read_status()
        if self.timeline and status.timeline != self.timeline:
            self._switch_timeline()
            return self.refresh_status()
        record_key = (status.timeline, status.note_pass)
        if self._record_key != record_key:
            # If decode raises a refusal, the key stays as it is, so that each later call raises too.
            self.record = EpochRecord.decode(status.note) if status.note else None
            self._record_key = record_key
        return status

    # ---- passes without leases: the coordinator takes a record only at the beginning of a pass ----

    @property
    def next_pass(self) -> int:
        return max(self.status.note_pass + 1, self.status.passes)

    @property
    def is_between_passes(self) -> bool:
        """Whether the last pass has ended with a closing cycle, and this rank knows of no offer for the next one."""
        return self.status.passes > max(self.status.note_pass, self._offered_pass, 0)

    @property
    def expects_closing(self) -> bool:
        return self.is_between_passes or self.status.passes <= self._closed_pass

    def offer_pass(self, record: bytes) -> int:
        """Offers the next pass, and returns its number. Of simultaneous offers, the coordinator keeps one."""
        self._offered_pass = self.next_pass
        self._connection.coordinator.begin_pass(self._offered_pass, 0, record)
        return self._offered_pass

    def close_pass(self) -> None:
        """Asks for a closing cycle, unless there is one. Its result stays until a rank that knows of it trains on."""
        self.refresh_status()
        if not self.is_between_passes:
            self._closed_pass = self.next_pass + _RACING_PASSES
            self._connection.coordinator.end_pass(self._closed_pass)

    def fail_all_ranks(self, reason: str) -> NoReturn:
        """Raises :class:`Refusal` on this rank and all others, because ranks that stay would end with a wrong model."""
        replica.lead("a refusal", lambda: self._publish_refusal(reason))
        raise AssertionError

    def _publish_refusal(self, reason: str) -> None:
        """Offers the refusal in an epoch record until the coordinator has taken it or time runs out, and raises it."""
        coordinator = self._connection.coordinator
        self.join_rounds()
        offered_number = -1
        deadline = time.monotonic() + _REFUSAL_TIMEOUT_S
        with suppress(Refusal):  # reading the status raises it when the group has the record
            while time.monotonic() < deadline:
                self.refresh_status()
                # This holds at first, and again if the record of another rank has taken the offered number.
                if self.next_pass > offered_number:
                    offered_number = self.offer_pass(EpochRecord(refusal=reason).encode())
                coordinator.wait(_REFUSAL_POLL_S)
        raise Refusal(reason)
