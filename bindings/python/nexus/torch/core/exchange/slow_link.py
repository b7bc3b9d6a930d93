"""Finds out whether the link is slow, and tells the user if it is so slow that further machines gain nothing.

On such a link one exchange can take an hour. So the estimate comes from the first fragments, and does not wait for the rest.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from nexus.group import Group
from nexus.torch.core.exchange.recipe import REMEDIES, SLOW_RATIO, Situation, Wishes, explain_slow_link, format_duration
from nexus.torch.core.rank import log

_TRAVELLING = 2  # fragments that share the link
_RECENT = 6  # fragments for an estimate. The first ones leave before a codec is chosen.
#: A smaller model waits for round trips, not for bandwidth.
ELEMENTS_MIN = 1 << 14
_INT2_SHARE = 2.25 / 32
_COPIES = 2  # of the model that a worker sends in an exchange: one as a rank, and one as an aggregator
_UNKNOWN_STEP_S, _NOTICE_S = 0.1, 20.0
#: The first steps allocate memory, and may compile kernels for a minute. So they count half, and no longer than this.
_WARM_UP_STEPS, _WARM_UP_STEP_S = 3, 0.5


def estimate_step(seconds: float, steps: int) -> float:
    """Returns the seconds of the next steps. steps: that this process has made."""
    return min(seconds / 2, _WARM_UP_STEP_S) if steps <= _WARM_UP_STEPS else seconds


def estimate_slow_exchange(link_rate: int, elements: int, step_seconds: float) -> float:
    """Returns the seconds of an exchange with 2 bits, or 0 if the link is not slow.

    The time of an exchange cannot tell that: it may be due to the processor.
    """
    plain = 4 * elements / link_rate if link_rate and elements >= ELEMENTS_MIN else 0.0
    return _COPIES * _INT2_SHARE * plain if plain >= SLOW_RATIO * (step_seconds or _UNKNOWN_STEP_S) else 0.0


def choose_codec(wanted: str, is_slow: bool) -> str:
    return "int2" if is_slow and wanted == "auto" else wanted


@contextmanager
def giving_model(group: Group, elements: int) -> Iterator[None]:
    """While a model travels to the ranks, no step is measured yet. If that takes long, this says what to expect."""
    def tell() -> None:
        if rate := group.link_rate:
            seconds = _COPIES * 4 * elements / rate
            log.warning("the first model travels unencoded: %.0f MB at %.3g Mbit/s take up to %.0f min, and each later exchange at least %s. "
                        "Further machines gain little if the training takes less than %.0f min. What helps: %s", elements * 4e-6,
                        rate * 8e-6, max(seconds / 60, 1), format_duration(seconds * _INT2_SHARE), max(2 * seconds / 60, 1), REMEDIES)

    timer = threading.Timer(_NOTICE_S, tell)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


class LinkWatch:
    """situation: returns the present one; its ``exchange_seconds`` are not used. None: another rank does the telling."""

    def __init__(self, wishes: Wishes, situation: Callable[[], Situation | None]):
        self._wishes, self._situation = wishes, situation
        self._seconds: deque[float] = deque(maxlen=_RECENT)
        self._has_warned = False

    def note_arrival(self, seconds: float) -> None:
        """A fragment has returned so long after it has left."""
        self._seconds.append(seconds)
        situation = None if len(self._seconds) < 2 or self._has_warned else self._situation()
        if situation and len(self._seconds) >= min(situation.fragments, _RECENT):
            # Slower ones have opened connections, were not encoded yet, or have waited for a rank.
            exchange = min(self._seconds) * max(situation.fragments / _TRAVELLING, 1)
            if line := explain_slow_link(self._wishes, replace(situation, exchange_seconds=exchange)):
                self._has_warned = True
                log.warning("%s", line)
