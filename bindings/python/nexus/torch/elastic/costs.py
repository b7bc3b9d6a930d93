"""What an exchange costs a rank of an elastic job, and which plan, codec and weight follow from that."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from nexus.elastic import LinkClass, Links, Role
from nexus.torch.core.exchange import Measurements, Overrides, policy
from nexus.torch.elastic import roles
from nexus.torch.elastic.roles import Plan

_TIMED_ROUNDS = 5
#: The plan of the last cycle is made at most so many cycles before the end of the training.
_LAST_CYCLES = 3
_FIRST_GRACE_MAX_S = 600.0
#: Links change during a long cycle, so older measurements of a plan are made anew.
_MEASUREMENTS_AGE_MAX_S = 1.0


class ExchangeCosts:
    """Keeps the measured speeds of a rank's link and rounds, and the last plan.

    Attributes:
        needed_rate: The uplink with which this rank would be prompt, or 0 if it is.
    """

    def __init__(self, overrides: Overrides):
        self._overrides = overrides
        self._link_rate = 0  # it serves until the coordinator has told the links
        self._round_seconds: deque[float] = deque(maxlen=_TIMED_ROUNDS)
        self._plan: Plan | None = None
        self._planned_for: tuple[LinkClass, Measurements] | None = None  # the arguments of the last plan
        self._typical: Measurements | None = None
        self._measured_at = 0.0
        self.needed_rate = 0

    def reset_rate(self, link_rate: int) -> None:
        self._link_rate = link_rate

    def record_rate(self, link_rate: int) -> None:
        """Keeps the last known rate: a link that is not full reports 0."""
        self._link_rate = link_rate or self._link_rate

    def record_round(self, seconds: float) -> None:
        self._round_seconds.append(seconds)

    def measure_exchange(self, fragments: int) -> float:
        """Returns the seconds of an exchange, or 0."""
        # The first round also opens connections. The quickest recent round has waited least for other ranks.
        return min(self._round_seconds) * fragments if len(self._round_seconds) > 1 else 0.0

    @property
    def grace_min_s(self) -> float:
        """How long a round must wait at least. The coordinator knows the time of a push only after the first push."""
        if self._round_seconds or not self._plan or not self._plan.measurements.is_link_slow:
            return 0.0
        measurements = self._plan.measurements
        cost = policy.estimate_cost(replace(self._overrides, codec=self._plan.choice.codec), measurements)
        return min(cost * measurements.step_seconds, _FIRST_GRACE_MAX_S)

    def _list_classes(self, links: Links, own: LinkClass, training: Measurements) -> list[LinkClass]:
        """Without classes from the coordinator, all ranks are taken to be like this one."""
        all_alike = LinkClass(self._link_rate, training.ranks)
        return roles.fill_in(links.classes or [all_alike], own)

    def make_plan(self, links: Links, own: LinkClass, training: Measurements) -> Plan:
        """Plans the next cycle."""
        classes = self._list_classes(links, own, training)
        self._plan = roles.make_plan(self._overrides, classes, training, self._plan)
        self._planned_for = own, training
        self._keep_if_typical(links, self._plan)
        self.needed_rate = 0
        if links.role is not Role.PROMPT and 0 < links.rate < self._plan.prompt_rate:
            own = own._replace(rate=links.rate)
            self.needed_rate = roles.find_needed_rate(self._overrides, classes, training, self._plan, own)
        return self._plan

    def _keep_if_typical(self, links: Links, plan: Plan) -> None:
        self._typical = plan.measurements if links.role is Role.PROMPT and roles.are_measured(links.classes) else None
        self._measured_at = time.monotonic()

    def measure_if_typical(self, read_links: Callable[[], Links]) -> Measurements | None:
        """Returns the present measurements of the prompt ranks, or None if this rank is not one or knows no links."""
        is_outdated = time.monotonic() - self._measured_at > _MEASUREMENTS_AGE_MAX_S
        if is_outdated and self._planned_for:
            links = read_links()
            own, training = self._planned_for
            classes = self._list_classes(links, own, training)
            self._keep_if_typical(links, roles.make_plan(self._overrides, classes, training, self._plan))
        return self._typical

    def choose_codec(self, role: Role) -> str:
        if role is not Role.PROMPT:
            return roles.choose_late_codec(self._overrides)
        return self._plan.choice.codec if self._plan else self._overrides.codec

    def choose_closing_codec(self, links: Links, seconds: float) -> str:
        """Returns the codec of a round that ends an epoch, so many seconds after the last such round.

        At a change of the codec, the aggregators drop the changes that they keep, and a rank that is behind gets
        the whole model. So the codec stays beside a slow link, and if the training is known to go on.
        """
        codec = self.choose_codec(links.role)
        plan = self._plan
        if not plan or links.role is not Role.PROMPT or any(0 < link.rate < plan.prompt_rate for link in links.classes):
            return codec
        goes_on = plan.measurements.steps + _LAST_CYCLES * plan.choice.every < plan.measurements.total
        return codec if goes_on else policy.choose_closing_codec(self._overrides, plan.measurements, codec, seconds)

    def weigh(self, links: Links, batches: float, cycles: int) -> float:
        """Returns the weight of a push with these batches, so many cycles after the last push of its fragment."""
        if links.role is Role.PROMPT or not self._plan:
            return batches
        return roles.weigh_late(batches, max(cycles, roles.count_late_cycles(self._plan, links.rate)))
