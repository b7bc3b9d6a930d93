"""Chooses the codec, the interval, the overlap and the outer step of DiLoCo, where the script leaves them open.

All functions are pure, so ranks that know the same make the same choice. The judge of each rule is the time to a loss;
``tests/bench/accuracy/candidates.py`` measures that.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

#: The bytes of each codec, as a share of those of float32.
CODEC_SHARES = {
    "none": 1,
    "bfloat16": 1 / 2,
    "float16": 1 / 2,
    "int8": 0.254,
    "int4": 0.133,
    "int2": 0.07,
    "top_k": 0.07,
}
#: Bytes a second of a link that was never full.
FAST_LINK = 125e6
#: The processor time of an exchange: in any case, and for each parameter.
FIXED_WORK_S, ELEMENT_WORK_S = 0.02, 70e-9
#: A smaller model waits for round trips, not for bandwidth.
ELEMENTS_MIN = 1 << 14
#: A link is slow if it needs so many steps to carry the model in float32.
SLOW_RATIO = 8
#: The shares of a cycle: for the work of its exchange, and for waiting that costs less than a late result.
WORK_SHARE, LATENESS_SHARE = 0.15, 0.08
#: A long training repays waiting for this share of its first cycles.
START_SHARE = 0.25
#: A single wait is costly if it takes this share of its epoch, or of the training.
WAITING_SHARE = 0.03
#: Later exchanges do not repair what ranks lose by drifting apart early. So a cycle has one step for so many steps so
#: far, up to STEADY_STEPS. Only its cost makes a cycle longer.
GROWTH, STEADY_STEPS, STEPS_MAX = 50, 20, 500
#: The last steps change the model little if the learning rate has fallen to this share of its peak.
DECAYED = 1 / 3
#: These steps allocate memory, and may compile kernels for a minute.
WARM_UP_STEPS = 3
#: The outer rate and momentum, if the script gives only the other one.
OUTER_LR, OUTER_MOMENTUM = 0.8, 0.5
#: The cycles with which ``fit_to_cycle`` compares one.
RECENT_CYCLES = 3


@dataclass(frozen=True)
class Overrides:
    """The arguments of ``diloco``. None or "auto": not given."""

    every: int | None = None
    overlap: int | None = None
    outer_lr: float | None = None
    outer_momentum: float | None = None
    codec: str = "auto"
    job_codec: str = "auto"  # that of the job file

    @property
    def leave_cycle_open(self) -> bool:
        return self.every is None and self.overlap is None


@dataclass(frozen=True)
class Measurements:
    """What the ranks know when a cycle begins. Steps are the batches of one rank. 0 means: not known."""

    ranks: int
    elements: int  # that an exchange carries
    fragments: int = 1
    is_elastic: bool = False
    steps: float = 0  # so far
    total: float = 0  # of the whole training
    epoch_end: float = 0  # the steps at the next end of an epoch
    step_seconds: float = 0
    exchange_seconds: float = 0  # as measured, for all fragments
    link_rate: float = 0  # bytes a second
    cores: int = 0  # of a machine
    rate_share: float = 1  # the learning rate at the last exchange, as a share of the highest one
    period: int = 1  # the batches in a step of the inner optimizer
    inner_momentum: float = 0.9

    @property
    def plain_seconds(self) -> float:
        """The time in which the link carries the model in float32."""
        return 4 * self.elements / (self.link_rate or FAST_LINK) if self.elements >= ELEMENTS_MIN else 0

    @property
    def work_seconds(self) -> float:
        """The time in which the cores beside the training thread do the work for all parameters."""
        return ELEMENT_WORK_S * self.elements / max(self.cores - 1, 1)

    @property
    def is_long(self) -> bool:
        """Whether the training is known to reach steady cycles."""
        return self.total >= GROWTH * STEADY_STEPS

    @property
    def is_slow(self) -> bool:
        return self.link_rate > 0 and self.plain_seconds >= SLOW_RATIO * self.step_seconds > 0


@dataclass(frozen=True)
class Choice:
    """One cycle."""

    every: int
    overlap: int  # the steps that the ranks train during its exchange; less than ``every``
    outer_lr: float
    outer_momentum: float
    codec: str = "auto"
    last_steps: int = 0  # the ranks leave out an exchange that is due less than so many steps from the end
    lag_steps: int = 0  # see ``may_lag``


def _choose_codec(wishes: Overrides, situation: Measurements) -> str:
    """A byte costs less to encode than to encrypt. 2 bits pay only where they buy more exchanges."""
    for named in (wishes.codec, wishes.job_codec):
        if named != "auto":
            return named
    if situation.is_slow and wishes.every is None:
        return "int2"
    return "int4" if situation.plain_seconds > FIXED_WORK_S else "none"


def estimate_step(seconds: float, steps: int) -> float:
    """Returns the seconds of the next steps, after this process has made so many."""
    return min(seconds / 2, 0.5) if steps <= WARM_UP_STEPS else seconds


def estimate_cost(wishes: Overrides, situation: Measurements) -> float:
    """Returns the steps that an exchange takes. A measured time may include a break of the network, the opening of
    connections or a late rank, so a calculated time limits it."""
    if not situation.step_seconds:
        return 0
    sending = 2 * CODEC_SHARES[_choose_codec(wishes, situation)] * situation.plain_seconds  # as rank and as aggregator
    calculated = max(sending, situation.work_seconds) / situation.step_seconds
    if not situation.exchange_seconds:
        return calculated
    limit = calculated if situation.is_elastic else 2 * calculated
    if not situation.is_slow:  # round trips may take longer than the bytes
        limit = max(limit, situation.steps)
    return min(situation.exchange_seconds / situation.step_seconds, limit)


def _may_skip_last(wishes: Overrides, situation: Measurements, cost: float) -> bool:
    """Whether the last exchange takes long. With a single fragment, too many steps would be lost without it."""
    is_costly = situation.is_slow and cost >= WAITING_SHARE * situation.total > 0
    return is_costly and wishes.leave_cycle_open and situation.fragments > 1


def _count_lag_steps(wishes: Overrides, situation: Measurements, cost: float) -> int:
    """Returns the longest epoch for which the wait for an exchange is too costly."""
    return int(cost / WAITING_SHARE) if situation.is_slow and wishes.leave_cycle_open and situation.total else 0


def may_lag(lag_steps: int, unseen: float, rest: float) -> bool:
    """Whether a test may see the model of the last exchange. Ask only if the script has not seen that model yet.

    unseen: the steps since the script last had a common model. rest: the steps until the end of the training.
    """
    return unseen <= min(lag_steps, 2 * rest)


def _align(wishes: Overrides, situation: Measurements, every: int, cost: float) -> int:
    """Lets a cycle end with the epoch, so that no exchange is on its way there. If the last exchange may be left out,
    the one before arrives with the last step."""
    last = situation.total - cost if _may_skip_last(wishes, situation, cost) else situation.total
    epoch_end = situation.epoch_end
    if epoch_end and _count_lag_steps(wishes, situation, cost):
        epoch_end += 1  # the exchange begins after the test
    rest = min((end for end in (epoch_end, last) if end), default=0) - situation.steps
    cycles = int(rest / every + 0.35)
    return round(rest / cycles) if cycles > 0 else every


def _choose_cycle(wishes: Overrides, situation: Measurements, cost: float) -> tuple[int, int]:
    """Returns the steps of the next cycle, and its overlap."""
    if wishes.every is not None:
        return wishes.every, wishes.overlap or 0
    work = min(cost, (FIXED_WORK_S + situation.work_seconds) / (situation.step_seconds or 1))
    every = max(min(int(situation.steps / GROWTH), STEADY_STEPS), 1)
    waits_when_steady = cost <= LATENESS_SHARE * STEADY_STEPS and wishes.overlap is None
    if waits_when_steady and situation.is_long:
        return max(every, math.ceil(cost / START_SHARE)), 0
    every = max(every, math.ceil(work / WORK_SHARE))
    if wishes.overlap is not None:
        return max(every, wishes.overlap + 1, math.ceil((cost - wishes.overlap) / WORK_SHARE)), wishes.overlap
    # Two fragments travel at a time. The ranks of a fixed job wait for a late one, so their cycles leave more room.
    slots = situation.fragments + 1
    for_link = max(1.1 if situation.is_elastic else 1.5, 3 / slots) * cost
    for_fragments = max(slots / 2, min(1.75 * cost, slots))
    for_jitter = min(4 * cost, 10)  # with late results, cycles of fewer steps gain nothing
    background = max(every, math.ceil(max(for_link, for_fragments, for_jitter)) + 1)
    if cost <= LATENESS_SHARE * background:
        return max(every, math.ceil(cost / LATENESS_SHARE)), 0
    overlap = max(math.ceil(3 * cost), slots)
    if situation.total > situation.steps:
        overlap = min(overlap, math.ceil(situation.total - situation.steps))
    return _align(wishes, situation, background, cost), overlap


def _clamp(share: float) -> float:
    return max(0.0, min(1.0, share))


def choose_outer_step(wishes: Overrides, situation: Measurements, every: int) -> tuple[float, float]:
    """Returns the outer rate and momentum. The mean of the ranks' changes is less noisy than each, and allows longer
    steps. Momentum makes them."""
    if wishes.outer_lr is not None or wishes.outer_momentum is not None:
        return (
            OUTER_LR if wishes.outer_lr is None else wishes.outer_lr,
            OUTER_MOMENTUM if wishes.outer_momentum is None else wishes.outer_momentum,
        )
    # Momentum harms while the model changes quickly. It rises from step 100 to 700, or earlier in a short training.
    age = situation.steps * max(1, 1500 / (situation.total or 1500))
    risen = _clamp(min((age - 100) / 600, situation.steps / every / 12))
    # In cycles of a few steps it adds to the inner momentum, and the model oscillates. lag: 2 for 0.9, 8 for 0.95.
    lag = situation.period * round(0.02 / (1 - min(max(situation.inner_momentum, 0.9), 0.99)) ** 2)
    # Without a known end the inner rate may never fall. Then the noise that momentum adds stays in the result.
    momentum = min((0.8 if situation.total else 0.7) * risen, every / (every + lag))
    has_long_cycles = situation.is_slow and wishes.every is None
    if not situation.total or (risen < 1 and situation.is_long and not has_long_cycles):
        return 1 - momentum / 4, momentum
    # No later cycle corrects what the last ones overshoot, so the momentum fades.
    later_cycles = max((situation.total - situation.steps) / every - 1, 0)
    momentum = min(momentum, max(later_cycles / (later_cycles + 6), 0.3))
    rate = min(1, 4 * (1 - momentum))
    if not has_long_cycles:
        return rate, momentum
    # The cycles of a slow link are too few to build up momentum, so they begin with longer steps.
    shares = (every / max(situation.period, 1) - 10) / 30, later_cycles, (situation.ranks - 1) / 3
    head_start = 0.3 * math.prod(map(_clamp, shares)) * (1 - risen)
    return rate + head_start, momentum + head_start


def choose(wishes: Overrides, situation: Measurements) -> Choice:
    """Returns the next cycle. With ``wishes.every`` and a codec, no time counts."""
    cost = estimate_cost(wishes, situation)
    every, overlap = _choose_cycle(wishes, situation, cost)
    every = wishes.every or min(every, STEPS_MAX)
    last_steps = math.ceil(cost / 2)
    has_decayed = situation.rate_share <= DECAYED and situation.steps + last_steps <= situation.total
    if not (has_decayed and _may_skip_last(wishes, situation, cost)):
        last_steps = 0
    return Choice(
        every,
        min(overlap, every - 1),
        *choose_outer_step(wishes, situation, every),
        _choose_codec(wishes, situation),
        last_steps,
        _count_lag_steps(wishes, situation, cost),
    )


def fit_to_cycle(
    wishes: Overrides, rate: float, momentum: float, steps: int, recent: Sequence[int]
) -> tuple[float, float]:
    """Returns the outer rate and momentum for a cycle that has had so many steps. recent: those of the cycles before.

    A whole step of momentum overshoots after a cycle that was cut short, as at the end of an epoch. So the model moves
    less, and the momentum fades less. ``rate / (1 - momentum)`` stays the same, and so does the speed of the training.
    """
    share = steps / max(recent) if any(recent) else 1
    if share >= 0.75 or wishes.outer_lr is not None or wishes.outer_momentum is not None:
        return rate, momentum
    cut = (1 - share) * (1 - (1 - momentum) ** 2)
    return rate * (1 - cut), momentum + cut * (1 - momentum)
