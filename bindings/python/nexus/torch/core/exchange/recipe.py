"""Chooses the length of the next cycle and the outer optimizer, where the arguments of ``diloco`` leave them open.

All functions are pure, so ranks that know the same make the same choice.

Six observations shape the rules (``tests/bench/run accuracy language`` measures the result):
- What ranks lose by drifting apart early in a training, later exchanges do not repair. So cycles begin short.
- A result that arrives some steps late costs about as much as a much longer cycle. So ranks wait during the start.
- The mean of the ranks' changes is less noisy than each, and allows longer steps. Outer momentum makes them, but it
  harms while the model changes quickly. So it begins at 0.
- In cycles of a few steps it adds to the momentum of the inner optimizer, and the model oscillates. So it stays low there.
- A whole step of momentum after a cycle that was cut short, as at the end of an epoch, overshoots. So the step is cut too.
- On a slow link, more exchanges gain more than exact ones (``accuracy/candidates.py``). So they have 2 bits, and follow each other
  without a pause. Long cycles are too few to build up momentum, so the outer optimizer begins with longer steps. And no
  later cycle corrects what the last ones overshoot, so the momentum fades before the end.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

#: The possible numbers of steps in a cycle, after the start.
INTERVALS = (20, 30, 50, 70, 100, 150, 200, 300, 500)
#: Ranks wait for exchanges if that takes at most this share of the time, with so many steps or fewer.
WAITING_MAX, WAITING_STEPS_MAX = 0.05, 50
#: Otherwise exchanges run in the background, and take at most this share.
BACKGROUND_MAX = 0.25
#: The start has a step in a cycle for every START_GROWTH steps so far, but so many that the ranks wait at most
#: START_WAITING_MAX of the time. It ends when a cycle has START_STEPS_MAX.
START_GROWTH, START_WAITING_MAX, START_STEPS_MAX = 50, 0.2, 30
#: A cycle is at most so many times as long as all before it. The first times include the opening of connections.
LEAP_MAX = 4
#: The outer momentum rises between these steps of a training with at least RISE_TOTAL, and earlier in a shorter one.
#: It needs at least RISE_CYCLES.
RISE_STEPS, RISE_TOTAL, RISE_CYCLES = (100, 700), 1500, 12
#: The outer rate and momentum, if the script gives only the other one.
OUTER_LR, OUTER_MOMENTUM = 0.8, 0.5
#: A cycle is short if it has less than this share of the steps of the longest among so many cycles before it.
SHORT_SHARE, RECENT_CYCLES = 0.75, 3
#: A link is slow if it needs so many steps to carry the model in float32.
SLOW_RATIO = 8
#: Its cycles are at least so many times as long as an exchange.
SLOW_MARGIN = 1.1
#: There, the first outer rate and momentum are higher by up to HEAD_START. That rises between these steps of a cycle.
HEAD_START, LONG_STEPS = 0.3, (10, 40)
#: With so many cycles left, the momentum is at most 0.5. This limit never falls below HEAD_START.
FADE_CYCLES = 6
#: Ranks wait for so many exchanges on any link: two that measure it, and the last one.
AWAITED_EXCHANGES = 3
#: A shorter exchange may be due to a busy machine, and gets no warning.
SLOW_SECONDS = 5
REMEDIES = ("train fewer parameters, as with LoRA; make longer steps, with larger batches or accumulated gradients; or use machines "
            "with a faster uplink")


@dataclass(frozen=True)
class Margins:
    """The room that a cycle leaves on a slow link."""

    exchanges: float  # a cycle is at least so many times as long as an exchange
    away_max: float  # a fragment travels for at most this share of a cycle


ELASTIC_MARGINS = Margins(exchanges=SLOW_MARGIN, away_max=2 / 3)
#: The ranks of a fixed job wait for each fragment that is late. So their cycles leave room for jitter and checkpoints.
FIXED_MARGINS = Margins(exchanges=1.5, away_max=2 / 3)


@dataclass(frozen=True)
class Choice:
    """One cycle. overlap: the steps that a rank trains while a fragment travels; less than ``every``."""

    every: int
    overlap: int
    outer_lr: float
    outer_momentum: float

    @property
    def first_step(self) -> tuple[float, float]:
        """The rate and momentum that make Nesterov's first step, and replace the momentum on the aggregators."""
        return self.outer_lr * (1 + self.outer_momentum), 0.0


@dataclass(frozen=True)
class Wishes:
    """The arguments of ``diloco``. None: not given."""

    every: int | None = None
    overlap: int | None = None
    outer_lr: float | None = None
    outer_momentum: float | None = None

    @property
    def leave_cycle_open(self) -> bool:
        return self.every is None and self.overlap is None


@dataclass(frozen=True)
class Situation:
    """What all ranks know when a cycle begins.

    steps: the batches of one rank so far. total: those of the whole training, if known.
    step_seconds, exchange_seconds: of one batch, and of the exchanges of a whole cycle. 0: not measured yet.
    period: the batches of a step of the inner optimizer. inner_momentum: of that. is_slow: the link is, and the cycle is left open.
    epoch_end: the batches at the next end of an epoch, if known.
    """

    steps: float
    total: float | None
    ranks: int
    step_seconds: float
    exchange_seconds: float
    fragments: int
    period: int = 1
    inner_momentum: float = 0.9
    is_slow: bool = False
    epoch_end: float | None = None
    margins: Margins = ELASTIC_MARGINS


def _steady_cycle(cost: float, fragments: int) -> tuple[int, int]:
    """Returns the steps and the overlap after the start. An exchange takes as long as ``cost`` steps."""
    for every in INTERVALS:
        if every <= WAITING_STEPS_MAX and cost <= WAITING_MAX * every:
            return every, 0
    every = next((every for every in INTERVALS if cost <= BACKGROUND_MAX * every), INTERVALS[-1])
    return every, max(math.ceil(1.5 * cost), fragments // 2 + 1)  # two fragments travel at a time


def _slow_cycle(cost: float, situation: Situation) -> tuple[int, int]:
    """Returns the steps and the overlap on a slow link.

    The last cycle ends with the epoch or the training, so the ranks wait only for one exchange there.
    """
    slots = situation.fragments + 1
    # With fewer steps than slots, some pairs of fragments must return within one step.
    shortest, away = max(math.ceil(slots / 2), min(math.ceil(1.75 * cost), slots)), 2 * cost / slots
    for_link = math.ceil(max(situation.margins.exchanges * cost + 1, away / situation.margins.away_max))
    for_age = min(int(situation.steps / START_GROWTH), INTERVALS[0])
    every = max(for_link, shortest + 1, for_age)
    ends = [end for end in (situation.epoch_end, situation.total) if end]
    rest = min(ends, default=0) - situation.steps
    if (cycles := int(rest / every + SLOW_MARGIN - 1)) > 0:
        every = round(rest / cycles)
    return min(every, INTERVALS[-1]), max(math.ceil(1.5 * cost), shortest)


def _cycle(wishes: Wishes, situation: Situation) -> tuple[int, int]:
    """Returns the steps of the next cycle, and its overlap."""
    if wishes.every is not None:
        return wishes.every, wishes.overlap or 0
    cost = situation.exchange_seconds / situation.step_seconds if situation.step_seconds else 0
    if situation.is_slow:
        return _slow_cycle(cost, situation)
    steady, overlap = _steady_cycle(cost, situation.fragments)
    if wishes.overlap:  # the script does not want to wait
        return steady, wishes.overlap
    start = max(int(situation.steps / START_GROWTH), math.ceil(cost / START_WAITING_MAX - cost))
    every = min(start if start < START_STEPS_MAX else steady, steady, int(LEAP_MAX * situation.steps))
    return max(every, 1), overlap if every == steady and wishes.overlap is None else 0


def _full_momentum(situation: Situation) -> float:
    """Without a known end the inner rate may never fall. Then the noise that momentum adds stays in the result."""
    return 0.8 if situation.total else 0.7


def _head_start(situation: Situation, every: int, later_cycles: float) -> float:
    """A step that overshoots needs a later one to correct it. And the mean of few ranks is hardly less noisy than each."""
    first, last = LONG_STEPS
    shares = ((every / max(situation.period, 1) - first) / (last - first), later_cycles, (situation.ranks - 1) / 3)
    return HEAD_START * math.prod(max(0.0, min(1.0, share)) for share in shares)


def _outer(wishes: Wishes, situation: Situation, every: int) -> tuple[float, float]:
    """Returns the outer rate and momentum."""
    if wishes.outer_lr is not None or wishes.outer_momentum is not None:
        return (OUTER_LR if wishes.outer_lr is None else wishes.outer_lr,
                OUTER_MOMENTUM if wishes.outer_momentum is None else wishes.outer_momentum)
    first, last = RISE_STEPS
    steps = situation.steps * max(1, RISE_TOTAL / (situation.total or RISE_TOTAL))
    risen = max(0, min(1, (steps - first) / (last - first), situation.steps / every / RISE_CYCLES))
    lag = situation.period * round(0.02 / (1 - min(max(situation.inner_momentum, 0.9), 0.99))**2)  # steps: 2 for 0.9, 8 for 0.95
    momentum = min(_full_momentum(situation) * risen, every / (every + lag))
    if not (situation.is_slow and situation.total):
        return 1 - momentum / 4, momentum
    later_cycles = max((situation.total - situation.steps) / every - 1, 0)
    momentum = min(momentum, max(later_cycles / (later_cycles + FADE_CYCLES), HEAD_START))
    more = _head_start(situation, every, later_cycles) * (1 - risen)
    return min(1, 4 * (1 - momentum)) + more, momentum + more  # the full momentum has the same rate on all links


def choose(wishes: Wishes, situation: Situation) -> Choice:
    """Returns the next cycle. With ``wishes.every`` it does not depend on times."""
    every, overlap = _cycle(wishes, situation)
    return Choice(every, min(overlap, every - 1), *_outer(wishes, situation, every))


def fit_to_cycle(wishes: Wishes, rate: float, momentum: float, steps: int, recent: Sequence[int]) -> tuple[float, float]:
    """Returns the outer rate and momentum for a cycle that has turned out to have so many steps. recent: those of the cycles before.

    After a short one the model moves less, and the momentum fades less. ``rate / (1 - momentum)`` stays the same, and so does
    the speed of a steady training. Without momentum, nothing changes.
    """
    share = steps / max(recent) if any(recent) else 1
    if share >= SHORT_SHARE or wishes.outer_lr is not None or wishes.outer_momentum is not None:
        return rate, momentum
    cut = (1 - share) * (1 - (1 - momentum)**2)
    return rate * (1 - cut), momentum + cut * (1 - momentum)


def format_duration(seconds: float) -> str:
    return f"{seconds * 1000:.3g} ms" if seconds < 0.999 else f"{seconds:.1f} s"


def describe(choice: Choice, before: Choice | None, situation: Situation) -> str | None:
    """Returns a line for the log, if the choice differs enough from ``before``: the last choice that got a line."""
    is_similar = (before is not None and before.every / 4 < choice.every < before.every * 4
                  and (before.overlap or not choice.overlap)
                  and not before.outer_momentum < _full_momentum(situation) <= choice.outer_momentum)
    if is_similar or not situation.exchange_seconds:
        return None
    often = "after each step" if choice.every == 1 else f"every {choice.every} steps"
    share = situation.exchange_seconds / (situation.exchange_seconds + choice.every * situation.step_seconds)
    return (f"a step takes {format_duration(situation.step_seconds)} and an exchange "
            f"{format_duration(situation.exchange_seconds)}; from step {situation.steps:.0f} the ranks exchange {often}"
            + " over a slow link" * situation.is_slow + (", in the background" if choice.overlap else f" ({share:.1%} of the time)")
            + f", with outer rate {choice.outer_lr:.2g} and momentum {choice.outer_momentum:.2g}")


def explain_slow_link(wishes: Wishes, situation: Situation) -> str | None:
    """Returns a warning if exchanges delay the training by as much as its steps take. One machine would then make twice the
    steps, and that is about what rare exchanges gain."""
    if situation.ranks < 2 or not situation.step_seconds or situation.exchange_seconds < SLOW_SECONDS:
        return None
    cost = situation.exchange_seconds / situation.step_seconds

    def count_delay(tried: Wishes) -> float:
        """As a multiple of the time of the steps."""
        choice = choose(tried, replace(situation, steps=START_GROWTH * START_STEPS_MAX, is_slow=False))
        return max(cost - choice.overlap, 0) / choice.every + AWAITED_EXCHANGES * cost / (situation.total or math.inf)

    if count_delay(wishes) < 1:
        return None
    remedy = REMEDIES if count_delay(Wishes()) >= 1 else "remove every and overlap from the call of diloco"
    return (f"the link is too slow to gain from further machines: an exchange takes {format_duration(situation.exchange_seconds)}, "
            f"as long as {cost:,.0f} steps" + (f", and the training has {situation.total:,.0f}" if situation.total else "")
            + f". What helps: {remedy}")
