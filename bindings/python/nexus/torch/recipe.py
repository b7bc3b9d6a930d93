"""Chooses the length of the next cycle and the outer optimizer, where the arguments of ``diloco`` leave them open.

All functions are pure, so ranks that know the same make the same choice.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

#: The possible numbers of steps in a cycle, after the start.
INTERVALS = (20, 30, 50, 70, 100, 150, 200, 300, 500)
#: Ranks wait for exchanges if that takes at most this share of the time, with so many steps or fewer.
WAITING_MAX, WAITING_STEPS_MAX = 0.05, 50
#: Otherwise exchanges run in the background, and take at most this share.
BACKGROUND_MAX = 0.25
#: During the start, a cycle has this share of the steps so far.
GROWTH = 1 / 50
#: The outer rate and momentum, if the script gives only the other one.
OUTER_LR, OUTER_MOMENTUM = 0.8, 0.5


@dataclass(frozen=True)
class Choice:
    """One cycle. overlap: the steps that a rank trains while a fragment travels; less than ``every``."""

    every: int
    overlap: int
    outer_lr: float
    outer_momentum: float


@dataclass(frozen=True)
class Wishes:
    """The arguments of ``diloco``. None: not given."""

    every: int | None = None
    overlap: int | None = None
    outer_lr: float | None = None
    outer_momentum: float | None = None


@dataclass(frozen=True)
class Situation:
    """What all ranks know when a cycle begins.

    steps: the batches of one rank so far. total: those of the whole training, if known.
    step_seconds, exchange_seconds: of one batch, and of the exchanges of a whole cycle. 0: not measured yet.
    """

    steps: float
    total: float | None
    ranks: int
    step_seconds: float
    exchange_seconds: float
    fragments: int


def _steady(cost: float) -> tuple[int, int]:
    for every in INTERVALS:
        if every <= WAITING_STEPS_MAX and cost <= WAITING_MAX * every:
            return every, 0
    every = next((every for every in INTERVALS if cost <= BACKGROUND_MAX * every), INTERVALS[-1])
    return every, math.ceil(1.5 * cost)


def choose(wishes: Wishes, situation: Situation) -> Choice:
    """Returns the next cycle. With ``wishes.every`` it does not depend on times."""
    if wishes.every is not None:
        every, overlap = wishes.every, 0
    else:
        cost = situation.exchange_seconds / situation.step_seconds if situation.step_seconds else 0
        steady, overlap = _steady(cost)
        every = min(steady, max(1, int(GROWTH * situation.steps), math.ceil(cost), (wishes.overlap or 0) + 1))
        overlap = overlap if every == steady else 0
    overlap = min(overlap if wishes.overlap is None else wishes.overlap, every - 1)
    if wishes.outer_lr is None and wishes.outer_momentum is None:
        return Choice(every, overlap, 1.0, 0.7 * min(1.0, situation.steps / every / 50))
    return Choice(every, overlap, OUTER_LR if wishes.outer_lr is None else wishes.outer_lr,
                  OUTER_MOMENTUM if wishes.outer_momentum is None else wishes.outer_momentum)


def _duration(seconds: float) -> str:
    return f"{seconds * 1000:.3g} ms" if seconds < 0.999 else f"{seconds:.1f} s"


def describe(choice: Choice, before: Choice | None, situation: Situation) -> str | None:
    """Returns a line for the log, if the choice differs enough from ``before``: the last choice that got a line."""
    if not situation.exchange_seconds or before and before.every / 4 < choice.every < before.every * 4:
        return None
    return (f"a step takes {_duration(situation.step_seconds)} and an exchange "
            f"{_duration(situation.exchange_seconds)}, so the ranks exchange every {choice.every} steps"
            + (", in the background" if choice.overlap else ""))
