"""Merges the fragments of a rank's model in the rounds that the coordinator opens."""

from __future__ import annotations

import os
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise

import torch

from nexus.elastic import Coordinator, Round
from nexus.errors import Error
from nexus.group import Group
from nexus.torch.core.exchange import (
    Choice,
    CommonValues,
    Fragment,
    Fragments,
    LinkWatch,
    Measurements,
    MergeRule,
    Overrides,
    Push,
    UnsentUpdate,
    outliers,
    policy,
)
from nexus.torch.elastic.first_offer import FirstOffer
from nexus.torch.elastic.late_parameters import LateParameters

BUFFERS = 2  # fragments that travel at the same time
_AHEAD = 2  # steps that a rank makes before it waits for a result; each step of delay costs some quality
_FIRST_GRACE_MAX_S = 600.0
_POLL_S = 0.02  # while this rank waits for a result, it looks for new rounds so often
#: A rank may be alone in a round, and then its weight does not matter. So it refuses a jump of so many times the bound.
_EXCESS_MAX = 4.0
_FIRST_CYCLES = 8  # in these, a model may still be far from its scale


@dataclass
class _Flight:
    """A round on its way. pushes: of its fragment, and perhaps of buffers and thawed parameters. steps: since it began."""

    round: Round
    rule: MergeRule
    pushes: list[Push]
    steps: int = 0


#: Those of a merger. All processes of a rank know them, and only the leader has the merger itself.
ATTRIBUTES = ("timeline", "sends", "is_idle", "must_wait", "joined", "results")


class Merger:
    """Calls change the model, so they belong between two steps.

    timeline: whose parameters the base has; 0: none. sends: how often each fragment was sent.
    """

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        fragments: Fragments,
        late: LateParameters,
        wishes: Overrides,
        watch: LinkWatch,
        offer: FirstOffer,
    ):
        self._late, self.thaw, self.follow_late = late, late.thaw, partial(late.follow, waits=True)
        self._group, self._coordinator, self._fragments = group, coordinator, fragments
        self._flights: list[_Flight] = []
        self._offer = offer
        self._unsent: UnsentUpdate | None = None
        self._seconds: deque[float] = deque(maxlen=5)
        self._wishes, self._watch, self._steps = wishes, watch, 0
        self._sent_at = [deque([0], maxlen=policy.RECENT_CYCLES + 1) for _ in fragments.trained]  # steps, for each
        self.timeline = 0
        self._slow_seconds = 0.0  # of an exchange; 0: the link is not slow
        self._codec = wishes.codec
        self._rate = 0  # the last known one of the link. A link that is not full has no rate.
        self.sends = [0] * len(fragments.trained)

    @property
    def joined(self) -> set[str]:
        """The frozen parameters that are merged, because some have thawed."""
        return self._late.joined

    def enter(self, timeline: int) -> None:
        self.timeline = timeline
        self._rate = self._group.measure_link(4 * len(self._fragments.base))

    @property
    def is_idle(self) -> bool:
        """Whether no call changes the base."""
        return not self._flights and not self._offer.is_open

    @property
    def must_wait(self) -> bool:
        """Whether a result is needed now. A model with more fragments than buffers would delay the other fragments."""
        ahead = _AHEAD if len(self.sends) <= BUFFERS else 0
        return any(flight.round.waits and flight.steps >= ahead for flight in self._flights)

    def count_step(self) -> None:
        self._steps += 1
        for flight in self._flights:
            flight.steps += 1

    @property
    def results(self) -> int:
        """How many rounds this rank has ended."""
        return sum(self.sends) - len(self._flights)

    def add_costs(self, situation: Measurements) -> Measurements:
        """Adds what this rank has measured. The quickest recent round has waited least for other ranks, and the first
        round opens connections."""
        self._rate = self._group.link_rate or self._rate
        return replace(
            situation,
            elements=sum(len(lot.base) for lot in (self._fragments, *self._late.thawed)),
            step_seconds=policy.estimate_step(situation.step_seconds, self._steps),
            link_rate=self._rate,
            cores=len(os.sched_getaffinity(0)),
            exchange_seconds=min(self._seconds) * len(self.sends) if len(self._seconds) > 1 else 0.0,
        )

    def choose(self, situation: Measurements) -> Choice:
        """Asks the policy. The next rounds get its codec. 2 bits stay: at each change of the codec, the aggregators
        drop the changes that they keep for a rank that catches up."""
        wishes = replace(self._wishes, overlap=None, codec="int2" if self._codec == "int2" else self._wishes.codec)
        choice = policy.choose(wishes, situation)
        self._codec = choice.codec
        seconds = policy.estimate_cost(wishes, situation) * situation.step_seconds
        self._slow_seconds = seconds if situation.is_slow else 0
        return choice

    def start(self, is_empty: bool = False) -> None:
        """Sends the fragments of open rounds, as far as buffers are free. is_empty: the rounds get no bytes."""
        if self._offer.is_open:
            return
        while len(self._flights) < BUFFERS and (round := self._coordinator.next_round()):
            parts = [(self._fragments, self._fragments.trained[round.fragment])]
            if round.fragment == len(self.sends) - 1:
                parts.append((self._fragments, self._fragments.buffers))
            parts += [
                (lot, fragment)
                for lot in self._late.thawed
                for fragment in lot.trained[round.fragment :: len(self.sends)]
            ]
            pushes = [
                Push(owner, fragment, partial(self._check, fragment)) for owner, fragment in parts if len(fragment.base)
            ]  # all parameters may have been frozen at the start
            weight, rule = self._coordinator.send(round), self._make_rule(round)
            self._flights.append(_Flight(round, rule, pushes))
            self.sends = [count + (number == round.fragment) for number, count in enumerate(self.sends)]
            # The coordinator knows how long a push takes only after the first one.
            grace = round.grace if self._seconds else max(round.grace, min(self._slow_seconds, _FIRST_GRACE_MAX_S))
            for push in pushes:
                push.start(
                    self._group,
                    push.fragment.name,
                    rule,
                    0 if is_empty else weight,
                    timeline=self.timeline,
                    round=round.number,
                    grace=grace,
                    expected=round.expected,
                )

    def _check(self, fragment: Fragment, sent: torch.Tensor) -> outliers.Outlier | None:
        jump = outliers.check(self._fragments, fragment, sent, self._group.rank)
        if jump and jump.excess > _EXCESS_MAX:
            is_plausible = fragment is self._fragments.buffers or self._coordinator.status().cycle < _FIRST_CYCLES
            if not (is_plausible and self._group.attempt):  # a jump that comes again after a restart is no accident
                raise jump.refusal()
        return jump

    def _make_rule(self, round: Round) -> MergeRule:
        """The first push of a round sets its rule. A cycle that is short for one rank is short for all."""
        sent_at = self._sent_at[round.fragment]
        *recent, steps = (later - earlier for earlier, later in pairwise([*sent_at, self._steps]))
        sent_at.append(self._steps)
        return MergeRule(
            *policy.fit_to_cycle(self._wishes, round.learning_rate, round.momentum, steps, recent), self._codec
        )

    def collect(self) -> None:
        """Gives the model the results that have arrived."""
        self._offer.collect()
        self._late.follow(waits=False)
        for flight in [one for one in self._flights if all(push.done() for push in one.pushes)]:
            results = [push.wait() for push in flight.pushes]
            for push in flight.pushes:
                push.check_result(flight.rule)
            self._rate = self._group.link_rate or self._rate
            if flight.pushes:
                began, ended = flight.pushes[0].span
                self._seconds.append(ended - began)
                self._watch.note_arrival(ended - began)
            self._flights.remove(flight)
            for push in flight.pushes:
                push.fragments.apply(push.fragment, push.sent)
            self._coordinator.sent(
                flight.round, not any(one.rejected for one in results), any(one.late for one in results)
            )

    def wait(self) -> None:
        """Waits a moment for the oldest result."""
        with suppress(Error):  # collect raises it
            self._offer.wait(_POLL_S)
        for push in self._flights[0].pushes if self._flights else ():
            with suppress(TimeoutError):  # if the call itself has failed so, collect raises that
                push.wait(_POLL_S)

    def find(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Waits until nothing writes into the base, and returns that of a tensor. The model stays as it is."""
        self._offer.wait()
        for push in (push for flight in self._flights for push in flight.pushes):
            push.wait()
        found = (fragments.find(tensor) for fragments in (self._fragments, *self._late.thawed))
        return next((base for base in found if base is not None), None)

    def write_model(self) -> None:
        """While the first model travels, the trained parameters have its values already."""
        for fragment in [self._fragments.buffers] if self._offer.is_open else list(self._fragments):
            self._fragments.write(fragment, fragment.base)
        for fragments in self._late.thawed:
            fragments.write_model()

    def show_common(self) -> bool:
        """Gives the model the base until ``end_lag``. Returns False if the disk has no room for the rank's own values.
        No merge may be on its way."""
        lots = self._fragments, *self._late.thawed
        with suppress(OSError):
            self._unsent = UnsentUpdate([CommonValues(lot, one, one.base) for lot in lots for one in lot])
        return self._unsent is not None

    def end_lag(self, gives_back: bool) -> None:
        if self._unsent and gives_back:
            self._unsent.give_back()
        self._unsent = None

    def abandon(self) -> None:
        """Ends the calls of a timeline that is over."""
        self._offer.abandon()
        self._fragments.background.wait()
        for push in (push for flight in self._flights for push in flight.pushes):
            with suppress(Error):
                push.wait()
            push.fragments.release(push.fragment, push.sent)
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
        self._late.abandon()
        self._flights, self.timeline = [], 0
