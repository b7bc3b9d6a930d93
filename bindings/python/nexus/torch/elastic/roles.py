"""Chooses which links set the cycle of an elastic job, and what a rank on a slower link adds.

A *prompt* rank takes part in each round. A *late* one exchanges as often as its link permits, with a lower weight. An
*idle* one trains nothing. The coordinator gives each rank its role, by the rates of a :class:`Plan`.

All functions are pure, and all ranks get the same link classes. So the cycle does not depend on the rank that leads.
``tests/bench/accuracy/clusters.py`` measures these rules.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import accumulate

from nexus.elastic import LinkClass
from nexus.group import FLOAT32_BYTES
from nexus.torch.core.exchange import Choice, Measurements, Overrides, policy

#: A change no longer helps the model if its exchange takes more cycles, or a larger share of the training.
_LATE_CYCLES_MAX = 2
_LATE_TRAINING_SHARE_MAX = 0.07
#: A late change moves the model by this share of an ordinary one, however many steps it has.
_LATE_SHARE = 0.5
#: The assumed rate of a downlink, as a multiple of its uplink.
_DOWNLINK_FACTOR = 5
#: A training of unknown length is assumed to have so many steps, or twice its steps so far.
_ASSUMED_STEPS = 300
#: Some trainings need so many times the exchanges of a usual one. A slower link must not harm them either.
_EXCHANGES_MARGIN = 1.25
#: Measurements vary. So other ranks become the prompt ones only if that promises so much more speed.
_SWITCHING_GAIN = 1.04
#: Equal links measure unequal rates. So a link is slower than others only if it falls below them by this factor.
_RATE_TOLERANCE = 2
#: 2 bits stay until the link is so many times as fast as a slow one. At each change of the codec, the aggregators drop
#: the changes that they keep for a rank that catches up.
_CODEC_HYSTERESIS = 2


@dataclass(frozen=True)
class Plan:
    """The next cycle of a group. Rates are in bytes a second, and 0 if no link can be too slow.

    Attributes:
        measurements: Those of the prompt ranks. Steps are those of the fastest one, here and in ``choice``.
        step_size: The group's batches in such a step of one process.
        batches_per_step: The batches that all prompt ranks train meanwhile.
        cycle_rate: On this uplink, the exchange of a late rank takes one cycle.
    """

    measurements: Measurements
    choice: Choice
    step_size: float
    batches_per_step: float
    prompt_rate: int = 0
    late_rate: int = 0
    cycle_rate: float = 0


def _find_rate(link: LinkClass) -> float:
    return link.rate or policy.FAST_LINK


def _find_median_rate(classes: Sequence[LinkClass]) -> float:
    """Returns the rate that the ranks with more than half of the batches have at least."""
    speeds = list(accumulate(link.speed for link in classes))
    return next(_find_rate(link) for link, speed in zip(classes, speeds) if 2 * speed > speeds[-1])


def _find_fastest(classes: Sequence[LinkClass]) -> LinkClass:
    """Returns the class of the rank that opens the rounds, or any class if no step is measured."""
    return max(classes, key=lambda link: link.step_size / (link.step_seconds or math.inf))


def are_measured(classes: Sequence[LinkClass]) -> bool:
    """Returns whether any rank has told the coordinator the time of its steps."""
    return any(link.step_seconds for link in classes)


def fill_in(classes: Sequence[LinkClass], own: LinkClass) -> list[LinkClass]:
    """Returns the classes with a time for each step and exchange. What no rank has measured comes from ``own``."""
    fastest = _find_fastest(classes)
    if not any(link.exchange_seconds for link in classes):
        classes = [link._replace(exchange_seconds=own.exchange_seconds) for link in classes]
    if not fastest.step_seconds:
        fastest = own
        classes = [link._replace(speed=link.ranks * own.speed) for link in classes]
    return [
        link
        if link.step_seconds
        else fastest._replace(
            rate=link.rate, ranks=link.ranks, speed=link.speed, exchange_seconds=link.exchange_seconds
        )
        for link in classes
    ]


def _count_batches_per_step(classes: Sequence[LinkClass]) -> float:
    return sum(link.speed for link in classes) * _find_fastest(classes).step_seconds


def _measure(classes: Sequence[LinkClass], training: Measurements) -> Measurements:
    """Returns the measurements of a job with these ranks alone. ``training`` counts the batches of the group."""
    fastest = _find_fastest(classes)
    batches_per_step = _count_batches_per_step(classes)
    return replace(
        training,
        ranks=sum(link.ranks for link in classes),
        steps=training.steps / batches_per_step,
        total=training.total / batches_per_step,
        step_seconds=fastest.step_seconds,
        exchange_seconds=max(link.exchange_seconds for link in classes),
        link_rate=min((link.rate for link in classes if link.rate), default=0),
        cores=fastest.cores,
        period=fastest.period,
    )


def _estimate_speed(overrides: Overrides, classes: Sequence[LinkClass], training: Measurements) -> float:
    """Returns how fast these ranks alone would learn, in the batches that one machine would need for it in a second."""
    measurements = replace(_measure(classes, training), exchange_seconds=0)  # that time belongs to the present ranks
    cost = policy.estimate_cost(overrides, measurements)
    speed = sum(link.speed for link in classes)
    single_speed = _find_fastest(classes).step_size / measurements.step_seconds
    exchanges = measurements.total / cost
    gain = policy.estimate_gain(max(speed / single_speed, 1), exchanges / _EXCHANGES_MARGIN)
    return single_speed * gain * exchanges / (exchanges + 1)


def _with_length(classes: Sequence[LinkClass], training: Measurements) -> Measurements:
    assumed_batches = max(_ASSUMED_STEPS * _count_batches_per_step(classes), 2 * training.steps)
    return replace(training, total=training.total or assumed_batches)


def _count_prompt(overrides: Overrides, classes: Sequence[LinkClass], training: Measurements, prompt_rate: int) -> int:
    """Returns how many of the first classes learn fastest together. ``prompt_rate`` has divided them so far."""
    training = _with_length(classes, training)
    present_count = sum(_find_rate(link) >= prompt_rate for link in classes)

    def judge(count: int) -> float:
        speed = _estimate_speed(overrides, classes[:count], training)
        return speed * _SWITCHING_GAIN if prompt_rate and count == present_count else speed

    counts = [
        count
        for count in range(len(classes) - 1, 0, -1)
        if _RATE_TOLERANCE * _find_rate(classes[count]) <= _find_median_rate(classes[:count])
    ]
    return max([len(classes), *counts], key=judge)


def choose_late_codec(overrides: Overrides) -> str:
    """Returns the codec of a rank that is not prompt: the smallest, unless the script or the job file names one."""
    return next((codec for codec in (overrides.codec, overrides.job_codec) if codec != "auto"), "int2")


def _choose(overrides: Overrides, measurements: Measurements, previous: Plan | None) -> Choice:
    slower = replace(measurements, link_rate=measurements.link_rate / _CODEC_HYSTERESIS)
    if previous and previous.choice.codec == "int2" and slower.is_link_slow:
        overrides = replace(overrides, codec="int2")
    return policy.choose(overrides, measurements)


def make_plan(
    overrides: Overrides, classes: Sequence[LinkClass], training: Measurements, previous: Plan | None = None
) -> Plan:
    """Chooses the prompt ranks and their cycle.

    Args:
        classes: From :func:`fill_in`, the fastest links first.
        training: Its ``steps`` and ``total`` count the batches of the group. What the classes tell is ignored.
    """
    overrides = replace(overrides, overlap=None)
    needs_bandwidth = training.elements >= policy.ELEMENTS_MIN
    prompt_rate = previous.prompt_rate if previous else 0
    count = _count_prompt(overrides, classes, training, prompt_rate) if needs_bandwidth else len(classes)
    prompt = classes[:count]
    measurements = _measure(prompt, training)
    choice = _choose(overrides, measurements, previous)
    plan = Plan(measurements, choice, _find_fastest(prompt).step_size, _count_batches_per_step(prompt))
    if not needs_bandwidth:
        return plan

    cycle_seconds = max(choice.every, policy.estimate_cost(overrides, measurements)) * measurements.step_seconds
    share = policy.CODEC_SHARES[choose_late_codec(overrides)] + policy.CODEC_SHARES[choice.codec] / _DOWNLINK_FACTOR
    cycle_rate = share * FLOAT32_BYTES * training.elements / cycle_seconds
    lowest_rate = _find_rate(prompt[-1])
    if count < len(classes):
        prompt_rate = math.ceil(math.sqrt(lowest_rate * _find_rate(classes[count])))
    else:
        prompt_rate = math.ceil(min(lowest_rate / _RATE_TOLERANCE, cycle_rate))
    cycles = _with_length(classes, training).total / sum(link.speed for link in prompt) / cycle_seconds
    late_rate = min(prompt_rate, math.ceil(cycle_rate / min(_LATE_CYCLES_MAX, _LATE_TRAINING_SHARE_MAX * cycles)))
    return replace(plan, prompt_rate=prompt_rate, late_rate=late_rate, cycle_rate=cycle_rate)


def propose_rates(plan: Plan, served_share: float) -> tuple[int, int]:
    """Returns the uplinks that a prompt and a late rank need, if this rank's worker serves that share of the model.

    Where homes serve the model, their second job sets the cycle. A slower link serves nothing, and may fit into it.
    """
    prompt_rate = min(plan.prompt_rate, math.ceil(plan.cycle_rate)) if 0 < served_share < 1 else plan.prompt_rate
    return prompt_rate, min(plan.late_rate, prompt_rate)


def find_needed_rate(
    overrides: Overrides, classes: Sequence[LinkClass], training: Measurements, plan: Plan, own: LinkClass
) -> int:
    """Returns an uplink with which a rank that is not prompt would be so. It is at most 1.4 times the least one."""
    prompt = [link for link in classes if _find_rate(link) >= plan.prompt_rate] or classes[:1]
    training = _with_length(classes, training)
    speed_to_beat = _SWITCHING_GAIN * _estimate_speed(overrides, prompt, training)
    rate = math.sqrt(2) * _find_rate(own)
    enough = min(_find_rate(prompt[-1]), math.sqrt(2) * _find_median_rate(prompt) / _RATE_TOLERANCE)
    while rate < enough:
        if _estimate_speed(overrides, [*prompt, own._replace(rate=round(rate))], training) > speed_to_beat:
            return round(rate)
        rate *= math.sqrt(2)
    return round(enough)


def count_late_cycles(plan: Plan, link_rate: int) -> float:
    """Returns the cycles in which a late rank exchanges once."""
    return max(plan.cycle_rate / (link_rate or policy.FAST_LINK), 1)


def find_late_share(cycles: float) -> float:
    """Returns how much each step counts in a change that has the steps of so many cycles."""
    return _LATE_SHARE / cycles


def weigh_late(batches: float, cycles: float) -> float:
    """Returns the weight of a late change with the batches of so many cycles.

    The change is that many times as long as an ordinary one, and the prompt ranks have gone most of that way already.
    With the weight of its batches, the model would overshoot.
    """
    return batches / cycles * find_late_share(cycles)
