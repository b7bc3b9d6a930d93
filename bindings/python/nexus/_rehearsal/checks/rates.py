"""Checks that the learning rate follows the baseline's curve.

With one clock, a step has the rate of the script's same step. Otherwise the curve is stretched to the steps of a rank.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import fmean

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import Finding, failed, not_judged, passed
from nexus._rehearsal.plan import RANKS
from nexus._rehearsal.records import Process

#: In the mean, as a share of the highest rate.
_ERROR_MAX = 0.04
#: A step may be early or late by this share of the training.
_FIXED_SLACK, _ELASTIC_SLACK = 0.03, 0.12
#: A rank that joins an elastic job warms up for at most so many steps.
_WARM_UP_STEPS_MAX = 30
_FIT_TO_RANK = "Here a rank makes only its own steps. Make the schedule from len(loader) after the loader is divided"


def list_rates(process: Process) -> list[float]:
    return [step.rate or 0.0 for step in process.steps]


@dataclass(frozen=True)
class _Alignment:
    """Where the steps of one attempt of a rank are in the training, from 0 to 1."""

    places: list[float]
    slack: float


def _align_by_clock(comparison: Comparison, process: Process) -> Iterator[_Alignment]:
    """The baseline may have several steps for one of the script, as in a GAN. Or it has stopped at another place."""
    script_steps = 1 + max(step.script_step or 0 for step in comparison.calm.steps)
    slack = _ELASTIC_SLACK if comparison.trial.is_elastic else 0  # a rank that is ahead gets the group's warm-up
    for length in (len(comparison.baseline.leaders[0].steps), script_steps):
        yield _Alignment([((step.script_step or 0) + 0.5) / length for step in process.steps], slack + 1 / length)


def _align(comparison: Comparison, process: Process) -> Iterator[_Alignment]:
    """Yields the ways in which the steps of a process may lie in the training."""
    trial, count = comparison.trial, len(process.steps)

    def follow_own_steps(first: int, length: int) -> _Alignment:
        return _Alignment([(first + at + 0.5) / length for at in range(count)], _FIXED_SLACK + 1 / length)

    if not trial.is_elastic:  # a restarted rank ends with the others
        length = comparison.calm.rank_steps
        is_last = process is trial.list_attempts(process.rank)[-1]
        yield follow_own_steps(length - count if process.attempt and is_last else 0, length)
    elif comparison.counts_own_steps:  # a rank joins at the step of another one
        length = comparison.baseline.rank_steps
        yield from (follow_own_steps(first, length) for first in range(max(length - count, 0) + 1))
    if trial.is_elastic:
        times = sorted(step.time for one in trial.leaders for step in one.steps)
        order = {time: at for at, time in enumerate(times)}
        yield _Alignment(
            [(order[step.time] + 0.5) / len(times) for step in process.steps], _ELASTIC_SLACK + RANKS / len(times)
        )


def _keep_warm_up(curve: Sequence[float], steps: int) -> list[float]:
    """Returns the curve of a training with so many steps, if its warm-up has as many steps as the baseline's."""
    warm_up = curve.index(max(curve))
    if not 0 < warm_up < steps - 1:
        return list(curve)
    stride = (len(curve) - 1 - warm_up) / (steps - 1 - warm_up)
    return [*curve[:warm_up], *(curve[warm_up + round(at * stride)] for at in range(steps - warm_up))]


def _measure(curve: Sequence[float], rates: Sequence[float], alignment: _Alignment, warm_ups: range) -> list[float]:
    """Returns how far each rate is from those that the curve has near its place."""

    def find_near(place: float) -> Sequence[float]:
        ends = (place - alignment.slack, place + alignment.slack)
        first, last = (min(max(int(end * len(curve)), 0), len(curve) - 1) for end in ends)
        return curve[first : last + 1]

    ranges = [(min(near), max(near)) for near in map(find_near, alignment.places)]

    def measure_after(warm_up: int) -> list[float]:
        errors = []
        for number, (rate, (low, high)) in enumerate(zip(rates, ranges), 1):
            full_rate = rate * warm_up / min(number, warm_up)
            errors.append(min(max(low - one, one - high, 0) for one in (rate, full_rate)))
        return [error if math.isfinite(rate) else math.inf for error, rate in zip(errors, rates)]

    return min(map(measure_after, warm_ups), key=sum)


def _follows_steps(comparison: Comparison) -> bool:
    """Whether a rank has the rate of the baseline's step with the same number."""
    curve, rates = list_rates(comparison.baseline.leaders[0]), list_rates(comparison.calm.leaders[0])
    return all(math.isclose(one, other, rel_tol=1e-3) for one, other in zip(curve, rates))


def _advise(comparison: Comparison, process: Process) -> str:
    if comparison.has_one_clock and not process.attempt:
        return "Each rank makes all steps of the script. Keep the schedule of one machine, without the number of ranks"
    if process.attempt:
        return (
            'A restarted rank must continue its schedule. Name the scheduler, as in diloco(..., state={"scheduler": '
            "scheduler}), or compute the rate from run.steps"
        )
    if comparison.trial.is_elastic:
        return "In an elastic job, compute the rate from run.progress, or use a scheduler for all batches"
    if _follows_steps(comparison):
        return f"The schedule is made for the steps of one machine. {_FIT_TO_RANK}"
    return f"{_FIT_TO_RANK}, and without the number of ranks"


def check_rates(comparison: Comparison) -> Finding:
    trial = comparison.trial
    curve = list_rates(comparison.baseline.leaders[0])
    peak = max(curve)
    if not 0 < peak < math.inf:
        return not_judged("the program has no optimizer of PyTorch with a learning rate")
    if trial.has_fact("plateau"):
        return not_judged("ReduceLROnPlateau follows the loss, which differs on two ranks")
    steps = comparison.calm.rank_steps
    has_one_clock = comparison.has_one_clock
    if not has_one_clock and curve.index(peak) >= steps - 1 and _follows_steps(comparison):
        return not_judged(f"the {steps} steps of a rank end within the warm-up: shorten the warm-up for a rehearsal")
    curves = [curve] if trial.is_elastic or has_one_clock else [curve, _keep_warm_up(curve, steps)]
    warm_ups = range(1, _WARM_UP_STEPS_MAX + 1 if trial.is_elastic else 2)
    for process in trial.leaders:
        rates = list_rates(process)
        fits = [
            (_measure(one, rates, alignment, warm_ups), one, alignment)
            for one in curves
            for alignment in (_align_by_clock if has_one_clock else _align)(comparison, process)
        ]
        errors, nearest, alignment = min(fits, key=lambda fit: sum(fit[0]))
        if fmean(errors) > _ERROR_MAX * peak:
            at = next(at for at, error in enumerate(errors) if error > _ERROR_MAX * peak)
            place = min(max(alignment.places[at], 0), 0.999)
            number = (process.steps[at].script_step or 0) if has_one_clock else at
            return failed(
                f"at step {number + 1} of rank {process.rank}{' after its restart' if process.attempt else ''}, the "
                f"rate is {rates[at]:.3g}. After {place:.0%} of its steps, the baseline has "
                f"{nearest[int(place * len(nearest))]:.3g}",
                _advise(comparison, process),
            )
    return passed("it follows the baseline's curve")
