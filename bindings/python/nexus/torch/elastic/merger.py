"""Merges the fragments of a rank's model in the rounds that the coordinator opens."""

from __future__ import annotations

import os
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise

import torch

from nexus.elastic import Coordinator, LinkClass, Role, Round
from nexus.errors import Error
from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange import (
    CommonValues,
    Fragment,
    Fragments,
    LinkWatch,
    Measurements,
    MergeRule,
    Overrides,
    Push,
    outliers,
    policy,
)
from nexus.torch.core.rank import replica
from nexus.torch.elastic.costs import ExchangeCosts
from nexus.torch.elastic.first_upload import FirstModelUpload
from nexus.torch.elastic.job_warning import JobWarning
from nexus.torch.elastic.late_parameters import LateParameters
from nexus.torch.elastic.role_report import RoleReport
from nexus.torch.elastic.roles import Plan, are_measured, propose_rates

#: So many fragments travel at the same time. Each needs a buffer.
_IN_FLIGHT_MAX = 2
#: A rank makes so many steps before it waits for a result. Each step of delay costs some quality.
_STEPS_AHEAD = 2
#: While this rank waits for a result, it looks for new rounds at this interval.
_POLL_S = 0.02
#: A rank may be alone in a round, and then a low weight does not protect the model. So the rank refuses to send an
#: outlier that exceeds the bound by this factor.
_OUTLIER_EXCESS_MAX = 4.0
#: In so many first cycles, a model may still be far from its scale.
_FIRST_CYCLES = 8

#: The attributes of a merger that all processes of a rank know. Only the leader has the merger itself.
MIRRORED_ATTRIBUTES = (
    *("timeline", "send_counts", "is_idle", "must_wait", "merged_frozen_names", "rounds_in_flight"),
    *("steps", "settled_steps", "rejected_steps"),
)


@dataclass
class _RoundInFlight:
    """A round whose pushes are sent, and whose results the model has not got yet."""

    round: Round
    rule: MergeRule
    pushes: list[Push]  # of the fragment, and perhaps of buffers and unfrozen parameters
    has_data: bool  # otherwise its time says nothing about the link
    drops_batches: bool
    sent_steps: int  # of the rank, before the round
    steps: int = 0  # since the round began


class Merger:
    """Pushes the fragments of the model to the aggregators in the open rounds, and applies the results to the model.

    Its calls change the model, so they belong between two steps.
    """

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        fragments: Fragments,
        late: LateParameters,
        overrides: Overrides,
        upload: FirstModelUpload,
    ):
        self._group = group
        self._coordinator = coordinator
        self._fragments = fragments
        self._late = late
        self._overrides = overrides
        self._upload = upload
        self._in_flight: list[_RoundInFlight] = []
        self._costs = ExchangeCosts(overrides)
        self._role_report = RoleReport(group.rank)
        # The watch gets no cycle: with ``every`` the ranks do not wait, and exchange as often as the link permits.
        codecs = Overrides(codec=overrides.codec, job_codec=overrides.job_codec)
        read_measurements = partial(self._costs.measure_if_typical, coordinator.links)
        warning = JobWarning(group, "slow link warning", lambda: coordinator.status().is_leader)
        self._link_watch = LinkWatch(group, codecs, read_measurements, warning.log)
        self._last_rounds = [0] * len(fragments.trained)  # by fragment
        self._closed_at = [time.monotonic()] * len(fragments.trained)  # the last closing round of each fragment
        self.steps = 0
        self._settled_steps = [0] * len(fragments.trained)  # by fragment
        self.rejected_steps = 0  # the steps before the last push that the base lacks
        # For each fragment, the values of ``steps`` at its last sends.
        self._steps_at_sends = [deque([0], maxlen=policy.RECENT_CYCLES + 1) for _ in fragments.trained]
        self.timeline = 0  # of the base, or 0 if there is none
        self.send_counts = [0] * len(fragments.trained)  # by fragment
        coordinator.propose_roles(LinkClass(), 0, 0)  # on a slow link, its first download must not delay the others

    @property
    def merged_frozen_names(self) -> set[str]:
        return self._late.merged_names

    def unfreeze(self, names: list[str]) -> None:
        self._late.unfreeze(names)

    def refresh_late_parameters(self) -> None:
        self._late.refresh(waits=True)

    def enter_timeline(self, timeline: int) -> None:
        """Records that this rank has just got the base of a timeline, and measures its link."""
        self.timeline = timeline
        self._costs.reset_rate(self._group.measure_link(FLOAT32_BYTES * len(self._fragments.base)))

    @property
    def is_idle(self) -> bool:
        """Whether no merge and no upload is in flight, so that nothing changes the base."""
        return not self._in_flight and not self._upload.is_open

    @property
    def must_wait(self) -> bool:
        """Whether the rank must wait for the result of a round before it makes another optimizer step."""
        # With more fragments than buffers, steps ahead would delay the fragments that wait for a buffer.
        steps_ahead = _STEPS_AHEAD if len(self.send_counts) <= _IN_FLIGHT_MAX else 0
        return any(flight.round.waits and flight.steps >= steps_ahead for flight in self._in_flight)

    @property
    def settled_steps(self) -> int:
        """The first steps, which each fragment has sent, and for which it has got an answer."""
        return min(self._settled_steps)

    def count_step(self) -> None:
        """Counts a training step, also in each unfinished merge, which limits how far the rank may run ahead."""
        self.steps += 1
        for flight in self._in_flight:
            flight.steps += 1
        # Without ``every``, each early step renews the measurements. The first exchange may come minutes later.
        if self.steps > policy.WARM_UP_STEPS + 1 and not self._overrides.every:
            self._link_watch.update()

    @property
    def rounds_in_flight(self) -> int:
        return len(self._in_flight)

    def make_plan(self, own: LinkClass, training: Measurements) -> Plan:
        """Plans the next cycle, and proposes its roles. It adds the model's size and its own times to the arguments."""
        self._costs.record_rate(self._group.link_rate)
        step_seconds = policy.estimate_step(own.step_seconds, self.steps)
        own = own._replace(
            speed=replica.size * own.step_size / step_seconds,
            exchange_seconds=self._costs.measure_exchange(len(self.send_counts)),
            step_seconds=step_seconds,
            cores=len(os.sched_getaffinity(0)),
        )
        elements = sum(len(lot.base) for lot in (self._fragments, *self._late.unfrozen_lots))
        links = self._coordinator.links()
        plan = self._costs.make_plan(links, own, replace(training, elements=elements))
        is_measured = self.steps > policy.WARM_UP_STEPS
        rates = propose_rates(plan, self._group.served_share)
        self._coordinator.propose_roles(own if is_measured else LinkClass(), *rates)
        if are_measured(links.classes):
            self._role_report.update(links, plan, self._costs.needed_rate)
        return plan

    def start(self, is_empty: bool = False) -> None:
        """Starts the open rounds, as far as buffers are free. An empty push has the weight 0, and no data."""
        if self._upload.is_open:
            return
        while len(self._in_flight) < _IN_FLIGHT_MAX and (round := self._coordinator.next_round()):
            self._start_round(round, is_empty)

    def _make_pushes(self, fragment_index: int, drops_change: bool) -> list[Push]:
        """Returns the pushes of a fragment's round, not started yet.

        The buffers travel with the last fragment, and unfrozen parameters are spread over the rounds of all fragments.
        """
        fragment_count = len(self.send_counts)
        parts = [(self._fragments, self._fragments.trained[fragment_index])]
        if fragment_index == fragment_count - 1:
            parts.append((self._fragments, self._fragments.buffers))
        for lot in self._late.unfrozen_lots:
            parts.extend((lot, fragment) for fragment in lot.trained[fragment_index::fragment_count])
        # A fragment is empty if there are no buffers, or if all parameters were frozen at the start.
        parts = [(owner, fragment) for owner, fragment in parts if len(fragment.base)]
        for owner, fragment in parts if drops_change else []:
            owner.write(fragment, fragment.base)
        return [Push(owner, fragment, partial(self._check_for_outlier, fragment)) for owner, fragment in parts]

    def _start_round(self, round: Round, is_empty: bool) -> None:
        """Starts to merge a fragment. This rank counts by the batches trained since it last sent it."""
        links = self._coordinator.links()
        # An epoch ends without the batches of a late rank, so the other ranks have trained them too.
        drops_change = links.role is Role.IDLE or (links.role is Role.LATE and round.closing)
        pushes = self._make_pushes(round.fragment, drops_change)
        batches = self._coordinator.send(round)
        cycles = (round.number - (self._last_rounds[round.fragment] or round.number)) // len(self.send_counts)
        self._last_rounds[round.fragment] = round.number
        weight = 0 if is_empty or drops_change else self._costs.weigh(links, batches, cycles)
        rule = self._make_rule(round, links.role)
        if round.closing:
            now = time.monotonic()
            rule = rule._replace(codec=self._costs.choose_closing_codec(links, now - self._closed_at[round.fragment]))
            self._closed_at[round.fragment] = now
        self._in_flight.append(
            _RoundInFlight(round, rule, pushes, weight > 0, drops_change and batches > 0, self.steps)
        )
        send_counts = list(self.send_counts)  # the replica's mirror holds the former list
        send_counts[round.fragment] += 1
        self.send_counts = send_counts
        for push in pushes:
            push.start(
                self._group,
                push.fragment.name,
                rule,
                weight,
                timeline=self.timeline,
                round=round.number,
                grace=max(round.grace, self._costs.grace_min_s),
                expected=round.expected,
            )

    def _check_for_outlier(self, fragment: Fragment, sent: torch.Tensor) -> outliers.Outlier | None:
        """Returns the outlier in the values that are about to be sent, if any. Raises if it is too large to send."""
        outlier = outliers.check(self._fragments, fragment, sent, self._group.rank)
        if outlier and outlier.excess > _OUTLIER_EXCESS_MAX:
            is_plausible = fragment is self._fragments.buffers or self._coordinator.status().cycle < _FIRST_CYCLES
            # A plausible outlier that comes again after a restart is no accident, so it is sent.
            if not is_plausible or not self._group.attempt:
                raise outlier.make_error()
        return outlier

    def _make_rule(self, round: Round, role: Role) -> MergeRule:
        """Returns the rule for one merge, fitted to the steps since its fragment was last sent. Records the send.

        The first rank that sends a change sets the rule. A cycle that is short for one rank is short for all.
        """
        steps_at_sends = self._steps_at_sends[round.fragment]
        cycle_lengths = [later - earlier for earlier, later in pairwise([*steps_at_sends, self.steps])]
        *recent_lengths, current_length = cycle_lengths
        steps_at_sends.append(self.steps)
        outer_lr, outer_momentum = policy.fit_to_cycle(
            self._overrides, round.learning_rate, round.momentum, current_length, recent_lengths
        )
        return MergeRule(outer_lr, outer_momentum, self._costs.choose_codec(role))

    def collect(self) -> None:
        """Gives the model the results that have arrived, without waiting for unfinished merges."""
        self._upload.collect()
        self._late.refresh(waits=False)
        arrived = [flight for flight in self._in_flight if all(push.done() for push in flight.pushes)]
        for flight in arrived:
            self._finish_round(flight)

    def _finish_round(self, flight: _RoundInFlight) -> None:
        """Checks and times a completed merge, applies it to the model, and tells the coordinator."""
        results = [push.wait() for push in flight.pushes]
        for push in flight.pushes:
            push.check_result(flight.rule)
        self._costs.record_rate(self._group.link_rate)
        if flight.pushes and flight.has_data:
            began, ended = flight.pushes[0].merge_times
            self._costs.record_round(ended - began)
            self._link_watch.record_round_trip(ended - began)
        else:  # the leader may have trained nothing
            self._link_watch.update()
        self._in_flight.remove(flight)
        for push in flight.pushes:
            push.fragments.apply(push.fragment, push.sent)
        is_accepted = not flight.drops_batches and not any(result.rejected for result in results)
        is_late = any(result.late for result in results)
        self._coordinator.sent(flight.round, is_accepted, is_late)
        self._settled_steps[flight.round.fragment] = flight.sent_steps
        if not is_accepted:
            self.rejected_steps = flight.sent_steps

    def wait_briefly(self) -> None:
        """Waits a moment for the upload of the first model, and for the oldest round in flight."""
        with suppress(Error):  # collect raises it
            self._upload.wait(_POLL_S)
        if not self._in_flight:
            return
        for push in self._in_flight[0].pushes:
            with suppress(TimeoutError):  # if the call itself has timed out, collect raises that
                push.wait(_POLL_S)

    def find_base(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Waits until no transfer writes the base, and returns that of a tensor, if any. The model stays as it is."""
        self._upload.wait()
        for flight in self._in_flight:
            for push in flight.pushes:
                push.wait()
        for fragments in (self._fragments, *self._late.unfrozen_lots):
            base = fragments.find(tensor)
            if base is not None:
                return base
        return None

    def write_model(self) -> None:
        """Overwrites the parameters and buffers of the model with the base."""
        # While the first model is uploaded, the trained parameters have its values already.
        written = [self._fragments.buffers] if self._upload.is_open else list(self._fragments)
        for fragment in written:
            self._fragments.write(fragment, fragment.base)
        for lot in self._late.unfrozen_lots:
            lot.write_model()

    def list_base(self) -> list[CommonValues]:
        lots = (self._fragments, *self._late.unfrozen_lots)
        return [CommonValues(lot, fragment, fragment.base) for lot in lots for fragment in lot]

    def abandon(self) -> None:
        """Leaves the timeline: waits for all unfinished merges, discards them, and releases the base."""
        self._upload.abandon()
        self._fragments.background.wait()
        for flight in self._in_flight:
            for push in flight.pushes:
                with suppress(Error):
                    push.wait()
                push.fragments.release_buffer(push.fragment, push.sent)
        for fragment in self._fragments:
            self._group.release_base(fragment.name)
        self._late.abandon()
        self._in_flight = []
        self.timeline = 0
