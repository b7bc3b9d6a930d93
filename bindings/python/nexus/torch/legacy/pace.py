"""Chooses how many steps lie between two exchanges, from what they cost."""

from __future__ import annotations

import math

from nexus.torch.core.exchange import format_duration
from nexus.torch.legacy.agreed import Notes

#: The possible numbers of steps.
CHOICES = (20, 30, 50, 70, 100, 150, 200, 300, 500)
#: Ranks wait for exchanges if that takes at most this share of the time, with so many steps or fewer.
WAITING_MAX, WAITING_STEPS_MAX = 0.05, 50
#: Otherwise exchanges run in the background, and take at most this share.
BACKGROUND_MAX = 0.25


def choose(step: float, exchange: float) -> tuple[int, int]:
    """Returns the steps between two exchanges, and during how many of them an exchange runs in the background.
    Takes the seconds of a step and of an exchange."""
    for every in CHOICES:
        if every <= WAITING_STEPS_MAX and exchange <= WAITING_MAX * every * step:
            return every, 0
    every = next((every for every in CHOICES if exchange <= BACKGROUND_MAX * every * step), CHOICES[-1])
    return every, min(math.ceil(1.5 * exchange / step), every - 1)


class Pace:
    """The steps between two exchanges, and those during an exchange: what the user wants, or what the times of all
    ranks require. These are compared at the 2nd, 4th, 8th exchange and so on. All ranks have the same notes, so they
    make the same choice.
    """

    def __init__(self, every: int | None, overlap: int | None):
        self._fixed, self._fixed_overlap = every is not None, overlap
        self.every, self.overlap = every or CHOICES[0], overlap or 0
        self._said = False

    @property
    def state(self) -> tuple[int, int]:
        """What a restarted rank needs."""
        return self.every, self.overlap

    @state.setter
    def state(self, state: tuple[int, int]) -> None:
        self.every, self.overlap = state

    def choose(self, notes: Notes) -> str | None:
        """Chooses from what the ranks have measured. Returns a sentence about a new choice."""
        known = [seconds for seconds in notes.exchange_seconds if seconds > 0]
        is_time = notes.version > 1 and not notes.version & notes.version - 1
        if self._fixed or not is_time or len(known) < len(notes.exchange_seconds):
            return None
        step = max(notes.step_seconds)
        exchange = min(known)  # the last rank to arrive does not wait
        every, overlap = choose(step, exchange)
        if self._fixed_overlap is not None:
            overlap = min(self._fixed_overlap, every - 1)
        if self._said and self.state == (every, overlap):
            return None
        self._said, self.state = True, (every, overlap)
        share = exchange / (exchange + every * step)
        how = f"every {every} steps" + (", in the background" if overlap else f" ({share:.1%} of the time)")
        return (f"a step takes {format_duration(step)} and an exchange {format_duration(exchange)}, so the "
                f"ranks exchange {how}")
