"""Asks the policy for each cycle of a fixed job."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from nexus.torch import release_0_4
from nexus.torch.core.exchange import Choice, ChoiceLog, Measurements, Overrides, policy
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import Record
from nexus.torch.fixed.sync_header import SyncHeaders
from nexus.torch.fixed.transfer import Timing

_SMOOTHED = 5  # cycles


@dataclass
class _SavedInterval(Record):
    choice: tuple[Any, ...]
    batches: int
    times: list[tuple[float, float]]
    recent: list[int] | None = None
    skipped: tuple[int, int] = (0, 0)
    is_slow: bool = False
    lag: tuple[int, float, int] = (0, 0.0, 0)  # lag_steps, total and seen, as in Pace


def _encode(choice: Choice) -> tuple[Any, ...]:
    """Release 0.4.0 reads only these fields. The others follow from the next notes."""
    return choice.every, choice.overlap, choice.outer_lr, choice.outer_momentum


def continue_pace(choice: Choice, batches: int) -> dict[str, Any]:
    """Returns the state with which a training goes on after so many batches. It measures its times anew."""
    return _SavedInterval(_encode(choice), batches, []).to_dict()


def skip_pace(state: dict[str, Any] | None, batches: int) -> dict[str, Any] | None:
    """Returns the state after so many batches that no exchange will get."""
    if not state:
        return state
    saved = _SavedInterval.from_dict(state)
    return replace(saved, batches=saved.batches + batches).to_dict()


def resize_pace(state: dict[str, Any] | None, batches: int) -> dict[str, Any]:
    """Returns the state with which a job of another size begins."""
    return continue_pace(Choice(*_SavedInterval.from_dict(state).choice) if state else Choice(1, 0, 1, 0), batches)


class SyncInterval:
    """The present choice. Its steps follow from the notes alone, so all ranks have the same. Its outer optimizer counts
    on the leader. model: returns what is known without notes."""

    def __init__(self, wishes: Overrides, model: Callable[[], Measurements], oldest_release: int):
        self._wishes, self._model, self._log = wishes, model, ChoiceLog(wishes)
        self._has_older_rank = oldest_release < RELEASE_0_5
        self.choice = self._choose(model(), None)
        self.is_fixed = wishes.every is not None
        self.batches = 0  # before the last exchange
        self._times: list[tuple[float, float]] = []  # of a step and of an exchange, in the last cycles
        self._recent: list[int] = []  # the batches of the last cycles
        self._skipped = 0, 0  # an exchange after so many batches is left out: the bounds of a range
        self._is_slow = False  # in the last notes
        self._lag_steps, self._total = 0, 0.0  # of the last choice
        self._seen = 0  # the batches after which the script last had a common model

    @property
    def every(self) -> int:
        return self.choice.every

    @property
    def skipped(self) -> range:
        first, stop = self._skipped
        return range(first - self.batches, stop - self.batches)

    @property
    def state(self) -> dict[str, Any]:
        return _SavedInterval(
            _encode(self.choice),
            self.batches,
            self._times,
            self._recent,
            self._skipped,
            self._is_slow,
            (self._lag_steps, self._total, self._seen),
        ).to_dict()

    @state.setter
    def state(self, state: dict[str, Any]) -> None:
        saved = _SavedInterval.from_dict(state)
        self.choice, self.batches, self._times = Choice(*saved.choice), saved.batches, saved.times
        self._recent, self._skipped, self._is_slow = saved.recent or [], saved.skipped, saved.is_slow
        self._lag_steps, self._total, self._seen = saved.lag

    def note_test(self, since: int) -> bool:
        """The script gets a common model, so many batches after the last exchange has begun. Returns whether the model
        of that exchange suffices. A restarted rank may ask again, and gets the same answer."""
        now, seen = self.batches + since, self._seen
        self._seen = now
        is_new = self.batches > seen
        return now == seen or is_new and policy.may_lag(self._lag_steps, now - seen, self._total - now)

    # ---- before the notes of an exchange ----

    def fit(self, batches: int) -> tuple[float, float]:
        """Returns the outer rate and momentum, if the present cycle ends after so many batches."""
        recent = [min(one, self.every) for one in self._recent]
        return policy.fit_to_cycle(self._wishes, self.choice.outer_lr, self.choice.outer_momentum, batches, recent)

    def choose_first_step(self, situation: Measurements, batches: int) -> tuple[float, float]:
        """Returns the rate and momentum that make Nesterov's first step, and replace the momentum on the aggregators.
        batches: that the exchange carries."""
        rate, momentum = self.choice.outer_lr, self.choice.outer_momentum
        if not self.batches:
            rate, momentum = policy.choose_outer_step(self._wishes, situation, batches)
        return rate * (1 + momentum), 0.0

    @property
    def awaits_notes(self) -> bool:
        """Whether the notes of an exchange choose its own overlap: at the start, and on a slow link. Otherwise the
        overlap of the last choice holds, so that no rank waits for the notes of a later one."""
        return self._wishes.leave_cycle_open and (self._is_slow or not self._times)

    @property
    def may_delay(self) -> bool:
        """Whether a rank may train on before it has the notes of an exchange."""
        return self.awaits_notes and not self._has_older_rank

    @property
    def timing(self) -> Timing:
        """The timing of an exchange that does not wait for its notes."""
        return Timing(self.choice.overlap, is_eager=self._wishes.leave_cycle_open and not self._has_older_rank)

    def tell_seconds(self, situation: Measurements) -> float:
        """Returns the seconds of an exchange for this rank's note. Older ranks expect an estimate for a slow link."""
        if self._has_older_rank and situation.is_slow and self._wishes.leave_cycle_open:
            return policy.estimate_cost(self._wishes, situation) * situation.step_seconds
        return situation.exchange_seconds

    # ---- with the notes ----

    def _add_times(self, notes: SyncHeaders) -> list[tuple[float, float]]:
        said = notes.training.values()
        exchange = min(note.exchange_seconds for note in said)  # the last rank to arrive does not wait
        if notes.is_slow and not notes.first.release:
            return []
        if not exchange or len(said) < self._model().ranks:
            return self._times
        return [*self._times, (max(note.step_seconds for note in said), exchange)][-_SMOOTHED:]

    def _describe(self, notes: SyncHeaders) -> Measurements:
        first, said, times = notes.first, notes.training.values(), self._add_times(notes)
        step, exchange = max(note.step_seconds for note in said), 0.0
        if times:
            step, exchange = (statistics.median(column) for column in zip(*times))
        elif not first.release:
            exchange = min((note.exchange_seconds for note in said if note.is_slow), default=0.0)
        model = self._model()
        return replace(
            model,
            fragments=first.fragments or model.fragments,
            steps=first.batches + notes.delay,
            total=first.total,
            epoch_end=first.epoch_end,
            step_seconds=step,
            exchange_seconds=exchange,
            cores=min(note.cores for note in said),
            link_rate=min((note.link_rate for note in said if note.link_rate), default=0),
            rate_share=max(note.rate_share for note in said) if first.release else 1,
        )

    def _choose(self, situation: Measurements, notes: SyncHeaders | None) -> Choice:
        """Notes in the form of 0.4.0 get the cycles of that release, also if they come from the log."""
        wishes = self._wishes
        is_older = not notes.first.release if notes else self._has_older_rank
        if not is_older:
            return policy.choose(wishes, situation)
        is_slow = bool(notes and notes.is_slow)
        if wishes.every is None:
            every, overlap = release_0_4.choose_cycle(wishes.overlap, situation, is_slow)
            wishes = replace(wishes, every=every, overlap=overlap)
        codec = "int2" if is_slow and wishes.codec == "auto" else wishes.codec
        return replace(policy.choose(wishes, situation), codec=codec)

    def find_codec(self, notes: SyncHeaders) -> str:
        """A rank that has lost its state finds the same, so no earlier time counts."""
        step_seconds = max(note.step_seconds for note in notes.training.values())
        return self._choose(replace(self._describe(notes), step_seconds=step_seconds), notes).codec

    def find_timing(self, notes: SyncHeaders) -> Timing:
        """Returns that of the exchange with these notes. Call it only if ``awaits_notes``."""
        if not (notes.first.release or notes.is_slow):
            return Timing(self.choice.overlap)
        overlap = self._choose(self._describe(notes), notes).overlap
        return Timing(overlap, notes.delay, is_eager=notes.first.release > 0)

    def choose(self, notes: SyncHeaders, inner: tuple[int, float], timing: Timing) -> str | None:
        """Chooses the cycle after these notes. Returns a line for the log, if the choice deserves one.

        timing: of the exchange with these notes. An eager rank may have ended that exchange early. It must not begin
        the next one before the last rank can, or the ranks would make different numbers of exchanges.
        """
        period, inner_momentum = inner
        situation = replace(self._describe(notes), period=period, inner_momentum=inner_momentum)
        choice = self._choose(situation, notes)
        earliest = timing.overlap + 1 if timing.is_eager else 0
        self.choice = replace(choice, every=notes.delay + max(choice.every, earliest))
        self._times = self._add_times(notes)
        self._recent = [*self._recent, max(notes.first.batches - self.batches, 0)][-policy.RECENT_CYCLES :]
        self._skipped = round(situation.total) - choice.last_steps + 1, round(situation.total) + choice.last_steps
        self._lag_steps, self._total = choice.lag_steps, situation.total
        self.batches, self._is_slow = notes.first.batches, notes.is_slow
        return self._log.describe(choice, situation)
