"""Tells the user if the link is so slow that further machines gain nothing.

On such a link one exchange can take an hour. So the estimate comes from the first fragments, and does not wait for the rest.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import replace

from nexus.torch.core.exchange.recipe import Situation, Wishes, explain_slow_link
from nexus.torch.core.rank import log

_TRAVELLING = 2  # fragments that share the link
_RECENT = 6  # fragments for an estimate. The first ones leave before a codec is chosen.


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
