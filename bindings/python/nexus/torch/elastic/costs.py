"""What an exchange costs a rank of an elastic job, and which codec follows from that."""

from __future__ import annotations

from collections import deque
from dataclasses import replace

from nexus.torch.core.exchange import Choice, Measurements, Overrides, policy

_TIMED_ROUNDS = 5
_FIRST_GRACE_MAX_S = 600.0


class ExchangeCosts:
    """Keeps the measured speeds of a rank's link and rounds, and asks the policy with them."""

    def __init__(self, overrides: Overrides):
        self._overrides = overrides
        self._link_rate = 0
        self._round_seconds: deque[float] = deque(maxlen=_TIMED_ROUNDS)
        self._slow_exchange_seconds = 0.0  # the estimated time of an exchange, or 0 if the link is not slow
        self.codec = overrides.codec

    def reset_rate(self, link_rate: int) -> None:
        self._link_rate = link_rate

    def record_rate(self, link_rate: int) -> None:
        """Keeps the last known rate: a link that is not full reports 0."""
        self._link_rate = link_rate or self._link_rate

    def record_round(self, seconds: float) -> None:
        self._round_seconds.append(seconds)

    @property
    def grace_min_s(self) -> float:
        """How long a round must wait at least. The coordinator knows the time of a push only after the first push."""
        return 0.0 if self._round_seconds else min(self._slow_exchange_seconds, _FIRST_GRACE_MAX_S)

    def add_to(self, measurements: Measurements) -> Measurements:
        # The first round also opens connections. The quickest recent round has waited least for other ranks.
        round_seconds = min(self._round_seconds) if len(self._round_seconds) > 1 else 0.0
        return replace(measurements, link_rate=self._link_rate, exchange_seconds=round_seconds * measurements.fragments)

    def choose(self, measurements: Measurements) -> Choice:
        """Chooses the sync interval and ``codec``."""
        # Once chosen, 2 bits stay: at each change of the codec, the aggregators drop the changes that they keep for a
        # rank that catches up.
        codec = "int2" if self.codec == "int2" else self._overrides.codec
        overrides = replace(self._overrides, overlap=None, codec=codec)
        choice = policy.choose(overrides, measurements)
        self.codec = choice.codec
        exchange_seconds = policy.estimate_cost(overrides, measurements) * measurements.step_seconds
        self._slow_exchange_seconds = exchange_seconds if measurements.is_link_slow else 0
        return choice
