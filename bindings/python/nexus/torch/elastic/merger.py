"""Merges the fragments of a rank's model in the rounds that the coordinator opens."""

from __future__ import annotations

import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import torch

from nexus.elastic import Coordinator, Round
from nexus.errors import Error
from nexus.group import Group
from nexus.torch.core import outliers
from nexus.torch.core.fragments import Fragment, Fragments

BUFFERS = 2  # fragments that travel at the same time
_AHEAD = 2  # steps that a rank makes before it waits for a result; each step of delay costs some quality
_POLL_S = 0.02  # while this rank waits for a result, it looks for new rounds so often
#: A rank may be alone in a round, and then its weight does not matter. So it refuses a jump of so many times the bound.
_EXCESS_MAX = 4.0
_FIRST_CYCLES = 8  # in these, a model may still be far from its scale


@dataclass
class _Flight:
    """A round on its way. parts: the fragment, its buffer ``sent``, and the call."""

    round: Round
    began: float
    parts: list[tuple[Fragment, torch.Tensor, Any]]
    jumps: list[tuple[outliers.Jump, float]] = field(default_factory=list)  # each with its outer rate
    ended: float = 0.0  # the rank itself notices that only after its next step
    steps: int = 0  # since it began

    def end(self, _: Any) -> None:
        self.ended = time.monotonic()


class Merger:
    """Calls change the model, so they belong between two steps.

    timeline: whose parameters the base has; 0: none. sends: how often each fragment was sent.
    """

    def __init__(self, group: Group, coordinator: Coordinator, fragments: Fragments, codec: str):
        self._group, self._coordinator, self._fragments, self._codec = group, coordinator, fragments, codec
        self._flights: list[_Flight] = []
        self._seconds: deque[float] = deque(maxlen=5)
        self.timeline = 0
        self.sends = [0] * len(fragments.trained)

    @property
    def is_idle(self) -> bool:
        """Whether no call changes the base."""
        return not self._flights

    @property
    def must_wait(self) -> bool:
        """Whether a result is needed now. A model with more fragments than buffers would delay the other fragments."""
        ahead = _AHEAD if len(self.sends) <= BUFFERS else 0
        return any(flight.round.waits and flight.steps >= ahead for flight in self._flights)

    def count_step(self) -> None:
        for flight in self._flights:
            flight.steps += 1

    @property
    def exchange_seconds(self) -> float:
        """The time of all exchanges of a cycle; 0: unknown. The shortest recent one has waited least for other ranks.
        The first one opens connections."""
        return min(self._seconds) * len(self.sends) if len(self._seconds) > 1 else 0.0

    def start(self) -> None:
        """Sends the fragments of open rounds, as far as buffers are free."""
        while len(self._flights) < BUFFERS and (round := self._coordinator.next_round()):
            fragments = self._fragments
            parts = [(fragments.trained[round.fragment], round.learning_rate, round.momentum, self._codec)]
            if round.fragment == len(self.sends) - 1 and len(fragments.buffers.base):
                parts.append((fragments.buffers, 1.0, 0.0, "none"))
            taken = [self._take(fragment) for fragment, *_ in parts]
            weight, flight = self._coordinator.send(round), _Flight(round, time.monotonic(), [])
            self._flights.append(flight)
            self.sends[round.fragment] += 1
            for (fragment, rate, momentum, codec), (sent, jump) in zip(parts, taken):
                if jump:
                    flight.jumps.append((jump, rate))
                flight.parts.append((fragment, sent, self._group.merge(
                    fragment.base, sent, name=fragment.name, learning_rate=rate, momentum=momentum,
                    weight=weight * outliers.JUMP_WEIGHT if jump else weight, codec=codec, timeline=self.timeline,
                    round=round.number, grace=round.grace, expected=round.expected)))
            flight.parts[0][2].add_done_callback(flight.end)

    def _take(self, fragment: Fragment) -> tuple[torch.Tensor, outliers.Jump | None]:
        sent, jump = outliers.take(self._fragments, fragment, self._group.rank)
        if jump and jump.excess > _EXCESS_MAX:
            is_plausible = fragment is self._fragments.buffers or self._coordinator.status().cycle < _FIRST_CYCLES
            if not (is_plausible and self._group.attempt):  # a jump that comes again after a restart is no accident
                raise jump.refusal()
        return sent, jump

    def collect(self) -> None:
        """Gives the model the results that have arrived."""
        for flight in [one for one in self._flights if all(call.done() for _, _, call in one.parts)]:
            results = [call.wait() for _, _, call in flight.parts]
            for jump, rate in flight.jumps:
                jump.check_result(rate)
            self._seconds.append((flight.ended or time.monotonic()) - flight.began)
            self._flights.remove(flight)
            for fragment, sent, _ in flight.parts:
                self._fragments.apply(fragment, sent)
            self._coordinator.sent(flight.round, not any(one.rejected for one in results), any(one.late for one in results))

    def wait(self) -> None:
        """Waits a moment for the oldest result."""
        for _, _, call in self._flights[0].parts:
            with suppress(TimeoutError):  # if the call itself has failed so, collect raises that
                call.wait(_POLL_S)

    def abandon(self) -> None:
        """Ends the calls of a timeline that is over."""
        for flight in self._flights:
            for fragment, sent, call in flight.parts:
                with suppress(Error):
                    call.wait()
                self._fragments.release(fragment, sent)
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
        self._flights, self.timeline = [], 0
