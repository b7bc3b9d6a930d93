"""Chooses the codec, the interval, the overlap and the outer step of DiLoCo, where the script leaves them open.

All functions are pure, so ranks with the same measurements make the same choice. Each rule is judged by the time that a
training needs to reach a given loss; ``tests/bench/accuracy/candidates.py`` measures that time. The *cost* of an
exchange is its duration, counted in training steps.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from nexus.group import FLOAT32_BYTES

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
#: A worker sends the model twice in an exchange: as a rank, and as an aggregator.
MODEL_COPIES = 2
#: So many fragments share the link at a time, each in its own staging buffer.
FRAGMENTS_IN_FLIGHT = 2
#: The assumed rate, in bytes a second, of a link that was never full.
FAST_LINK = 125e6
#: The CPU time of an exchange: a fixed part, and a part for each parameter.
FIXED_WORK_S = 0.02
ELEMENT_WORK_S = 70e-9
#: A smaller model waits for round trips, not for bandwidth.
ELEMENTS_MIN = 1 << 14
#: A link is slow if it needs so many steps to carry the model in float32.
SLOW_RATIO = 8
#: The CPU work of an exchange may take this share of a cycle.
WORK_SHARE = 0.15
#: Waiting for an exchange for this share of a cycle costs less than a late result.
LATENESS_SHARE = 0.08
#: A long training repays waiting for this share of its first cycles.
START_SHARE = 0.25
#: A single wait is costly if it takes this share of its epoch, or of the training.
WAITING_SHARE = 0.03
#: The further bits of a closing exchange may take this share of the time since the last one.
FINE_CODEC_SHARE = 0.01
#: The codecs that a closing exchange may take instead, the coarsest first. They send what earlier exchanges have lost.
FINE_CODECS = ("int4", "int8")
#: Later exchanges do not repair what ranks lose by drifting apart early. So a cycle has one step for each GROWTH steps
#: so far, up to STEADY_STEPS. Only the cost of its exchange makes a cycle longer, up to STEPS_MAX of the optimizer.
GROWTH = 50
STEADY_STEPS = 20
STEPS_MAX = 500
#: The last steps change the model little if the learning rate has fallen to this share of its peak.
DECAYED = 1 / 3
#: The first steps allocate memory, and may compile kernels for a minute.
WARM_UP_STEPS = 3
#: The default outer rate and momentum, for a script that gives only one of the two.
OUTER_LR = 0.8
OUTER_MOMENTUM = 0.5
#: ``fit_to_cycle`` compares a cycle with so many cycles before it.
RECENT_CYCLES = 3

#: With many exchanges, N ranks learn as much from a step as one machine from N ** _GAIN_EXPONENT steps. A training with
#: _HALF_GAIN_EXCHANGES gets half of that gain. Both values are fitted to tests/bench/speedup/published.csv.
_GAIN_EXPONENT = 0.6
_HALF_GAIN_EXCHANGES = 13
#: The most that the estimate of a step may be during the warm-up.
_WARM_UP_ESTIMATE_MAX_S = 0.5
#: A rest of the epoch gets one more cycle if it lacks at most this share of a cycle.
_CYCLE_ROUNDING = 0.35
#: The outer momentum rises from this step, for so many steps, and for at least so many cycles. In a training that is
#: shorter than _RAMP_TRAINING_STEPS it rises earlier, in proportion.
_RAMP_START_STEP = 100
_RAMP_STEPS = 600
_RAMP_CYCLES_MIN = 12
_RAMP_TRAINING_STEPS = 1500
#: Near the end of a training, the limit of the outer momentum is 1/2 when so many cycles are left, and never lower than
#: _FADED_MOMENTUM.
_FADE_CYCLES = 6
_FADED_MOMENTUM = 0.3
#: The most that the first cycles of a slow link add to the outer rate and momentum.
_HEAD_START_MAX = 0.3
#: A cycle was cut short if it has less than this share of the steps of the longest recent cycle.
_FULL_CYCLE_SHARE = 0.75


@dataclass(frozen=True)
class Overrides:
    """The settings that the script has passed to ``diloco``. The policy chooses each one that is None or "auto"."""

    every: int | None = None
    overlap: int | None = None
    outer_lr: float | None = None
    outer_momentum: float | None = None
    codec: str = "auto"
    job_codec: str = "auto"  # The codec in the job file.

    @property
    def is_cycle_automatic(self) -> bool:
        """Whether the script lets Nexus choose the sync interval and the overlap."""
        return self.every is None and self.overlap is None


@dataclass(frozen=True)
class Measurements:
    """What the ranks know when a cycle begins. Steps are the batches of one rank. A value of 0 is not known.

    Attributes:
        elements: The number of values that an exchange carries.
        steps: The steps so far.
        total: The steps of the whole training.
        epoch_end: The step at which the current epoch ends.
        exchange_seconds: The measured duration of an exchange of all fragments.
        link_rate: The rate of the link, in bytes a second.
        cores: The CPU cores of a machine.
        rate_share: The learning rate at the last exchange, as a share of the highest learning rate.
        period: The batches in one step of the inner optimizer.
        limits_batches: ``STEPS_MAX`` counts batches, as it does in the replay of a journal of release 0.5.0.
    """

    ranks: int
    elements: int
    fragments: int = 1
    is_elastic: bool = False
    steps: float = 0
    total: float = 0
    epoch_end: float = 0
    step_seconds: float = 0
    exchange_seconds: float = 0
    link_rate: float = 0
    cores: int = 0
    rate_share: float = 1
    period: int = 1
    inner_momentum: float = 0.9
    limits_batches: bool = False

    @property
    def longest_cycle(self) -> int:
        return STEPS_MAX if self.limits_batches else STEPS_MAX * max(self.period, 1)

    @property
    def float32_seconds(self) -> float:
        """The time in which the link carries the model in float32. It is 0 for a model too small to need bandwidth."""
        if self.elements < ELEMENTS_MIN:
            return 0
        return FLOAT32_BYTES * self.elements / (self.link_rate or FAST_LINK)

    @property
    def work_seconds(self) -> float:
        """The time that the CPU work of an exchange takes on the cores that the training thread leaves free."""
        return ELEMENT_WORK_S * self.elements / max(self.cores - 1, 1)

    @property
    def is_training_long(self) -> bool:
        """Whether the training is known to be so long that its growing sync interval reaches ``STEADY_STEPS``."""
        return self.total >= GROWTH * STEADY_STEPS

    @property
    def is_link_slow(self) -> bool:
        """Whether the link is known to need at least ``SLOW_RATIO`` steps to carry the model in float32."""
        is_measured = self.link_rate > 0 and self.step_seconds > 0
        return is_measured and self.float32_seconds >= SLOW_RATIO * self.step_seconds


@dataclass(frozen=True)
class Choice:
    """The settings that the policy has chosen for one cycle.

    Attributes:
        every: The steps of the cycle.
        overlap: The steps that the ranks train during the cycle's exchange. It is less than ``every``.
        last_steps: The ranks skip an exchange that is due less than so many steps before the end of the training.
        lag_steps: The most steps by which the model that a test sees may be behind; see ``may_lag``.
    """

    every: int
    overlap: int
    outer_lr: float
    outer_momentum: float
    codec: str = "auto"
    last_steps: int = 0
    lag_steps: int = 0


def _choose_codec(overrides: Overrides, measurements: Measurements) -> str:
    """Returns how to compress the updates: as the script or the job file says, or else as suits the link's speed."""
    for named_codec in (overrides.codec, overrides.job_codec):
        if named_codec != "auto":
            return named_codec
    # 2 bits pay only where they buy more exchanges, so the policy must be free to choose the interval.
    if measurements.is_link_slow and overrides.every is None:
        return "int2"
    # A byte costs less to encode than to encrypt, so only a model that travels in a moment stays unencoded.
    return "int4" if measurements.float32_seconds > FIXED_WORK_S else "none"


def choose_closing_codec(overrides: Overrides, measurements: Measurements, codec: str, seconds: float) -> str:
    """Returns the codec of an exchange after which the model becomes the base, so that its rounding error stays.

    That is the finest one for which the link has room, so many ``seconds`` after the last such exchange. ``codec`` is
    that of other exchanges. A script that names a codec or a cycle gets a result that does not depend on time.
    """
    if (overrides.codec, overrides.job_codec) != ("auto", "auto") or not overrides.is_cycle_automatic:
        return codec
    for finer in reversed(FINE_CODECS):
        further_share = CODEC_SHARES[finer] - CODEC_SHARES[codec]
        if 0 < MODEL_COPIES * further_share * measurements.float32_seconds <= FINE_CODEC_SHARE * seconds:
            return finer
    return codec


def estimate_step(seconds: float, steps: int) -> float:
    """Predicts the duration of the next steps from the measured ``seconds``, after this process has made ``steps``.

    The first steps allocate memory and may compile kernels, so later steps are assumed to be much faster.
    """
    if steps <= WARM_UP_STEPS:
        return min(seconds / 2, _WARM_UP_ESTIMATE_MAX_S)
    return seconds


def estimate_cost(overrides: Overrides, measurements: Measurements) -> float:
    """Returns the cost of an exchange, or 0 if no step is measured yet.

    A measured time may include a network outage, the opening of connections or a late rank. So a time that is
    calculated from the link and the CPU limits it.
    """
    if not measurements.step_seconds:
        return 0
    sending_seconds = MODEL_COPIES * CODEC_SHARES[_choose_codec(overrides, measurements)] * measurements.float32_seconds
    calculated_cost = max(sending_seconds, measurements.work_seconds) / measurements.step_seconds
    if not measurements.exchange_seconds:
        return calculated_cost
    limit = calculated_cost if measurements.is_elastic else 2 * calculated_cost
    if not measurements.is_link_slow:  # Round trips may take longer than the bytes.
        limit = max(limit, measurements.steps)
    measured_cost = measurements.exchange_seconds / measurements.step_seconds
    return min(measured_cost, limit)


def estimate_gain(ranks: float, exchanges: float) -> float:
    """Returns the steps of one machine that a step of so many ranks is worth, if there is time for these exchanges."""
    full_gain: float = ranks**_GAIN_EXPONENT
    return 1 + (full_gain - 1) * exchanges**2 / (exchanges**2 + _HALF_GAIN_EXCHANGES**2)


def _may_skip_last_exchange(overrides: Overrides, measurements: Measurements, cost: float) -> bool:
    """Returns whether the last exchange is so slow that it may be skipped."""
    is_costly = measurements.is_link_slow and measurements.total > 0 and cost >= WAITING_SHARE * measurements.total
    # With a single fragment, too many steps would be lost without the last exchange.
    return is_costly and overrides.is_cycle_automatic and measurements.fragments > 1


def _count_lag_steps(overrides: Overrides, measurements: Measurements, cost: float) -> int:
    """Returns the steps of the longest epoch after which waiting for an exchange is too expensive, or 0."""
    if measurements.is_link_slow and overrides.is_cycle_automatic and measurements.total:
        return int(cost / WAITING_SHARE)
    return 0


def may_lag(lag_steps: int, unseen_steps: float, remaining_steps: float) -> bool:
    """Returns whether the script may evaluate the base, instead of waiting for an exchange.

    Ask only if the script has not seen that base yet. It saw the last one ``unseen_steps`` ago.
    """
    return unseen_steps <= min(lag_steps, 2 * remaining_steps)


def _align_with_epoch(overrides: Overrides, measurements: Measurements, every: int, cost: float) -> int:
    """Adjusts ``every`` so that a cycle ends with the epoch or the training, and no fragment is in flight there."""
    training_end = measurements.total
    if _may_skip_last_exchange(overrides, measurements, cost):
        training_end -= cost  # The exchange before the skipped exchange then arrives with the last step.
    epoch_end = measurements.epoch_end
    if epoch_end and _count_lag_steps(overrides, measurements, cost):
        epoch_end += 1  # The exchange begins after the test.
    known_ends = [end for end in (epoch_end, training_end) if end]
    remaining_steps = min(known_ends, default=0) - measurements.steps
    cycles = int(remaining_steps / every + _CYCLE_ROUNDING)
    return round(remaining_steps / cycles) if cycles > 0 else every


def _count_steps_for_background_exchange(measurements: Measurements, cost: float) -> int:
    """Returns the shortest sync interval that hides an exchange behind the training."""
    slots = measurements.fragments + 1
    # Two fragments travel at a time. The ranks of a fixed job wait for a late fragment, so they leave more room.
    margin = 1.1 if measurements.is_elastic else 1.5
    steps_for_link = max(margin, 3 / slots) * cost
    steps_for_fragments = max(slots / 2, min(1.75 * cost, slots))
    steps_for_jitter = min(4 * cost, 10)  # With late results, cycles of fewer steps gain nothing.
    return math.ceil(max(steps_for_link, steps_for_fragments, steps_for_jitter)) + 1


def _choose_cycle(overrides: Overrides, measurements: Measurements, cost: float) -> tuple[int, int]:
    """Returns the sync interval and the overlap.

    The intervals begin short and grow with the training. They get longer if an exchange would take too large a share of
    them. The ranks wait for a cheap exchange, and overlap an expensive one with steps.
    """
    if overrides.every is not None:
        return overrides.every, overrides.overlap or 0
    cpu_cost = min(cost, (FIXED_WORK_S + measurements.work_seconds) / (measurements.step_seconds or 1))
    every = max(min(int(measurements.steps / GROWTH), STEADY_STEPS), 1)
    waits_when_steady = cost <= LATENESS_SHARE * STEADY_STEPS and overrides.overlap is None
    if waits_when_steady and measurements.is_training_long:
        return max(every, math.ceil(cost / START_SHARE)), 0

    every = max(every, math.ceil(cpu_cost / WORK_SHARE))
    if overrides.overlap is not None:
        waiting_steps = cost - overrides.overlap
        return max(every, overrides.overlap + 1, math.ceil(waiting_steps / WORK_SHARE)), overrides.overlap

    every_with_overlap = max(every, _count_steps_for_background_exchange(measurements, cost))
    is_waiting_cheap = cost <= LATENESS_SHARE * every_with_overlap
    if is_waiting_cheap:
        return max(every, math.ceil(cost / LATENESS_SHARE)), 0

    overlap = max(math.ceil(3 * cost), measurements.fragments + 1)
    if measurements.total > measurements.steps:
        overlap = min(overlap, math.ceil(measurements.total - measurements.steps))
    return _align_with_epoch(overrides, measurements, every_with_overlap, cost), overlap


def _clamp(share: float) -> float:
    """Limits a share to the range from 0 to 1."""
    return max(0.0, min(1.0, share))


def full_momentum(measurements: Measurements) -> float:
    """Returns the highest outer momentum that the policy lets a training build up.

    It is lower if the end of the training is not known. Then the inner learning rate may never fall, and the noise that
    momentum adds stays in the result.
    """
    return 0.8 if measurements.total else 0.7


def _find_momentum_ramp(measurements: Measurements, every: int) -> float:
    """Returns how far the warm-up of the outer optimizer's momentum is, from 0 to 1, for the sync interval ``every``.

    Momentum harms while the model changes quickly. So it rises from step 100 to 700, or earlier in a short training.
    """
    speed_up = max(1, _RAMP_TRAINING_STEPS / (measurements.total or _RAMP_TRAINING_STEPS))
    age = measurements.steps * speed_up
    ramp_by_steps = (age - _RAMP_START_STEP) / _RAMP_STEPS
    ramp_by_cycles = measurements.steps / every / _RAMP_CYCLES_MIN
    return _clamp(min(ramp_by_steps, ramp_by_cycles))


def _find_stable_momentum(measurements: Measurements, every: int) -> float:
    """Returns the highest momentum of DiLoCo's outer optimizer that is stable with a sync interval of ``every`` steps.

    With short intervals, the outer momentum adds to the inner optimizer's momentum, and the model oscillates.
    """
    inner_momentum = min(max(measurements.inner_momentum, 0.9), 0.99)
    # This is 2 optimizer steps for an inner momentum of 0.9, and 8 for 0.95.
    inner_lag = measurements.period * round(0.02 / (1 - inner_momentum) ** 2)
    return every / (every + inner_lag)


def choose_outer_step(overrides: Overrides, measurements: Measurements, every: int) -> tuple[float, float]:
    """Returns the learning rate and momentum of DiLoCo's outer optimizer, for a sync interval of ``every`` steps.

    The mean of the ranks' changes is less noisy than each rank's change, and so allows longer steps. Momentum makes
    these longer steps. It rises early in the training, and fades towards a known end.
    """
    if overrides.outer_lr is not None or overrides.outer_momentum is not None:
        return (
            OUTER_LR if overrides.outer_lr is None else overrides.outer_lr,
            OUTER_MOMENTUM if overrides.outer_momentum is None else overrides.outer_momentum,
        )
    ramp = _find_momentum_ramp(measurements, every)
    momentum = min(full_momentum(measurements) * ramp, _find_stable_momentum(measurements, every))
    has_long_cycles = measurements.is_link_slow and overrides.every is None
    is_early_in_long_training = ramp < 1 and measurements.is_training_long
    if not measurements.total or (is_early_in_long_training and not has_long_cycles):
        return 1 - momentum / 4, momentum

    # No later cycle corrects what the last cycles overshoot, so the momentum fades.
    later_cycles = max((measurements.total - measurements.steps) / every - 1, 0)
    momentum = min(momentum, max(later_cycles / (later_cycles + _FADE_CYCLES), _FADED_MOMENTUM))
    rate = min(1, 4 * (1 - momentum))
    if not has_long_cycles:
        return rate, momentum

    # The cycles of a slow link are too few to build up momentum, so they begin with longer steps. That head start is
    # full with 40 optimizer steps in a cycle, one later cycle, and 4 ranks.
    optimizer_steps = every / max(measurements.period, 1)
    length_share = _clamp((optimizer_steps - 10) / 30)
    ranks_share = _clamp((measurements.ranks - 1) / 3)
    head_start_share = length_share * _clamp(later_cycles) * ranks_share
    head_start = _HEAD_START_MAX * head_start_share * (1 - ramp)
    return rate + head_start, momentum + head_start


def choose(overrides: Overrides, measurements: Measurements) -> Choice:
    """Chooses the next cycle. If the script sets ``every`` and a codec, the choice depends on no measured time."""
    cost = estimate_cost(overrides, measurements)
    every, overlap = _choose_cycle(overrides, measurements, cost)
    every = overrides.every or min(every, measurements.longest_cycle)
    # The last exchange is skipped only if it is slow, and if the learning rate is so low that little is lost.
    last_steps = math.ceil(cost / 2)
    has_decayed = measurements.rate_share <= DECAYED and measurements.steps + last_steps <= measurements.total
    if not (has_decayed and _may_skip_last_exchange(overrides, measurements, cost)):
        last_steps = 0
    outer_lr, outer_momentum = choose_outer_step(overrides, measurements, every)
    return Choice(
        every=every,
        overlap=min(overlap, every - 1),
        outer_lr=outer_lr,
        outer_momentum=outer_momentum,
        codec=_choose_codec(overrides, measurements),
        last_steps=last_steps,
        lag_steps=_count_lag_steps(overrides, measurements, cost),
    )


def fit_to_cycle(
    overrides: Overrides, rate: float, momentum: float, steps: int, recent_steps: Sequence[int]
) -> tuple[float, float]:
    """Returns the outer rate and momentum for a cycle with fewer ``steps`` than recent ones, as at an epoch's end.

    A whole step of momentum would overshoot after so few steps. So the model moves less, and the momentum fades less.
    ``rate / (1 - momentum)`` stays the same, and so does the speed of the training. Values that the script has set stay
    unchanged.
    """
    share = steps / max(recent_steps) if any(recent_steps) else 1
    is_set_by_script = overrides.outer_lr is not None or overrides.outer_momentum is not None
    if share >= _FULL_CYCLE_SHARE or is_set_by_script:
        return rate, momentum
    reduction = (1 - share) * (1 - (1 - momentum) ** 2)
    return rate * (1 - reduction), momentum + reduction * (1 - momentum)
