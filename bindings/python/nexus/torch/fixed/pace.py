"""Asks the recipe for each cycle."""

from __future__ import annotations

import statistics
from dataclasses import astuple, dataclass, replace
from typing import Any

from nexus.torch import release_0_4
from nexus.torch.core.exchange import RECENT_CYCLES, Choice, Situation, Wishes, choose, describe, fit_to_cycle
from nexus.torch.core.exchange.recipe import FIXED_MARGINS, Margins
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import Record
from nexus.torch.fixed.notes import Notes
from nexus.torch.fixed.window import Timing

_SMOOTHED = 5  # cycles


@dataclass
class _SavedPace(Record):
    choice: tuple[Any, ...]
    batches: int
    times: list[tuple[float, float]]
    recent: list[int] | None = None


def continue_pace(choice: Choice, batches: int) -> dict[str, Any]:
    """Returns the state with which a training goes on after so many batches. It measures its times anew."""
    return _SavedPace(astuple(choice), batches, []).to_dict()


def skip_pace(state: dict[str, Any] | None, batches: int) -> dict[str, Any] | None:
    """Returns the state after so many batches that no exchange will get."""
    if not state:
        return state
    saved = _SavedPace.from_dict(state)
    return replace(saved, batches=saved.batches + batches).to_dict()


def resize_pace(state: dict[str, Any] | None, batches: int) -> dict[str, Any]:
    """Returns the state with which a job of another size begins."""
    return continue_pace(Choice(*_SavedPace.from_dict(state).choice) if state else Choice(1, 0, 1, 0), batches)


class Pace:
    """The present choice. Its steps follow from the notes alone, so all ranks have the same. Its outer optimizer counts on the leader."""

    def __init__(self, wishes: Wishes, ranks: int, oldest_release: int = RELEASE_0_5):
        self._wishes, self._ranks = wishes, ranks
        self._has_older_rank = oldest_release < RELEASE_0_5
        self.choice = choose(wishes, Situation(0, None, ranks, 0.0, 0.0, 1))
        self.is_fixed = wishes.every is not None
        self.batches = 0  # before the last exchange
        self._times: list[tuple[float, float]] = []  # of a step and of an exchange, in the last cycles
        self._recent: list[int] = []  # the batches of the last cycles
        self._described: Choice | None = None

    @property
    def every(self) -> int:
        return self.choice.every

    @property
    def state(self) -> dict[str, Any]:
        return _SavedPace(astuple(self.choice), self.batches, self._times, self._recent).to_dict()

    @state.setter
    def state(self, state: dict[str, Any]) -> None:
        saved = _SavedPace.from_dict(state)
        self.choice, self.batches, self._times, self._recent = Choice(*saved.choice), saved.batches, saved.times, saved.recent or []

    def fit(self, batches: int) -> tuple[float, float]:
        """Returns the outer rate and momentum, if the present cycle ends after so many batches."""
        recent = [min(one, self.every) for one in self._recent]
        return fit_to_cycle(self._wishes, self.choice.outer_lr, self.choice.outer_momentum, batches, recent)

    @property
    def awaits_notes(self) -> bool:
        """Whether the notes of an exchange may change its own overlap: at the start, and on a slow link."""
        return self._wishes.leave_cycle_open and not self._times

    @property
    def may_delay(self) -> bool:
        """Whether a rank on a slow link may train on before it has the notes of an exchange."""
        return self.awaits_notes and not self._has_older_rank

    def choose_first_step(self, situation: Situation, delay: int) -> tuple[float, float]:
        """Returns the outer rate and momentum of the first exchange, if that leaves after so many batches."""
        wishes = replace(self._wishes, every=delay)
        return (choose(wishes, replace(situation, is_slow=True)) if delay else self.choice).first_step

    def find_timing(self, notes: Notes, fragments: int) -> Timing:
        """Returns that of the exchange with these notes. Call it only if ``awaits_notes``."""
        if not notes.is_slow:
            return Timing(self.choice.overlap, notes.delay)
        choice = choose(self._wishes, self._describe(notes, fragments))
        if self._has_older_rank:
            return Timing(choice.overlap)
        return Timing(choice.every - 1, notes.delay, is_eager=True)

    def _describe(self, notes: Notes, fragments: int, inner: tuple[int, float] = (1, 0.9)) -> Situation:
        step, exchange = (statistics.median(times) for times in zip(*self._times or [(0.0, 0.0)]))
        if notes.is_slow:
            said = notes.training.values()
            step = max(note.step_seconds for note in said)
            exchange = min(note.exchange_seconds for note in said if note.is_slow)
        margins = Margins(**release_0_4.MARGINS) if self._has_older_rank else FIXED_MARGINS
        return Situation(notes.first.batches + notes.delay, notes.first.total or None, self._ranks, step, exchange,
                         fragments, *inner, notes.is_slow, notes.first.epoch_end or None, margins)

    def choose(self, notes: Notes, fragments: int, inner: tuple[int, float]) -> str | None:
        """Chooses the cycle after these notes. Returns a line for the log, if the choice deserves one."""
        said = notes.training.values()
        exchange = min(note.exchange_seconds for note in said)  # the last rank to arrive does not wait
        if notes.is_slow:
            self._times = []
        elif exchange and len(said) == self._ranks:
            self._times = [*self._times, (max(note.step_seconds for note in said), exchange)][-_SMOOTHED:]
        self._recent = [*self._recent, max(notes.first.batches - self.batches, 0)][-RECENT_CYCLES:]
        self.batches = notes.first.batches
        situation = self._describe(notes, fragments, inner)
        choice = choose(self._wishes, situation)
        self.choice = replace(choice, every=notes.delay + choice.every)
        line = describe(choice, self._described, situation)
        if line:
            self._described = choice
        return line
