"""Checks that a job has reached its end, with its fault and with the right number of steps."""

from __future__ import annotations

import math

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import CONTINUE_THE_LOOP, Finding, failed, not_judged, passed
from nexus._rehearsal.plan import RANKS
from nexus._rehearsal.trial import Trial, count_samples

STEPS_MIN = 20  # of the baseline
#: The ranks of an elastic job may repeat this share of the samples, because a short epoch has few leases.
ELASTIC_REPEATS_MAX = 0.5
#: The last turn of each epoch is filled up, or left out.
_PADDING_MAX, _DROPPED_MAX = 0.35, 0.15
#: A job that was stopped after this share of its samples may have nothing left to train.
_STOPPED_SHARE_MAX = 0.9
_IGNORE_REPLAYED_EPOCHS = (
    "What ends the loop must not count the epochs that a restarted script runs through. Loop over run.epochs(count)"
)


def check_baseline(baseline: Trial) -> Finding:
    if baseline.error:
        return failed(baseline.error, "Fix this error first. It happens without Nexus's training")
    if not baseline.steps:
        return failed(
            "no process has reported a step",
            "A rehearsal needs a training with PyTorch, and workers of release 0.5.0 or later. The command "
            "must not replace PYTHONPATH, or hide the output of the process that trains",
        )
    if baseline.rank_steps < STEPS_MIN:
        return failed(
            f"it makes {baseline.rank_steps} steps, too few for two ranks and a fault",
            f"Give it arguments for at least {STEPS_MIN} steps",
        )
    return passed(f"{baseline.rank_steps} steps in {baseline.seconds:.0f} s")


def _have_same_model(trial: Trial) -> bool:
    first, *others = ([tensor.last for tensor in process.tensors] for process in trial.leaders)
    return all(other == first for other in others)


def check_calm(calm: Trial) -> Finding:
    if calm.error:
        return failed(calm.error)
    if idle := [rank for rank in range(RANKS) if not calm.list_attempts(rank)]:
        return failed(f"rank {idle[0]} has made no step", "Give the training more batches")
    if not calm.has_fact("joined") and not _have_same_model(calm):
        return failed(
            "each rank trains a model of its own, and they exchange nothing",
            "Add the two lines to the script, or the option --diloco for a trainer",
        )
    return passed(f"the job has succeeded in {calm.seconds:.0f} s")


def check_fault(calm: Trial, trial: Trial) -> Finding:
    if trial.error:
        return failed(trial.error)
    attempts = trial.list_attempts(trial.victim)
    done, wanted = count_samples(trial.steps), count_samples(calm.steps)
    if len(trial.jobs) > 1 and not trial.interrupted_steps and done < _STOPPED_SHARE_MAX * wanted:
        return failed(
            f"the resumed job succeeds without a step, after {done} samples. Without the fault, it trains {wanted}",
            _IGNORE_REPLAYED_EPOCHS,
        )
    if len(attempts) < 2:
        return not_judged(
            f"rank {trial.victim} has not trained both before and after the fault: make the training longer"
        )
    event = {"kill": "was killed", "stop": "was stopped", "drain": "was moved"}[trial.fault]
    return passed(f"rank {trial.victim} {event} after step {len(attempts[0].steps)}, and has trained on to the end")


def _find_bounds(comparison: Comparison) -> tuple[float, float]:
    """Returns the least and the most samples of a job without a fault."""
    calm, wanted = comparison.calm, comparison.amount * count_samples(comparison.baseline.steps)
    turn = RANKS * calm.step_samples
    if calm.is_elastic and comparison.amount == RANKS:  # the job ends with rank 0
        return wanted / RANKS, wanted + turn
    if calm.is_elastic:
        return wanted * (1 - _DROPPED_MAX) - turn, wanted * (1 + ELASTIC_REPEATS_MAX) + turn
    if comparison.trial is not calm:
        return count_samples(calm.steps) - turn, count_samples(calm.steps) + turn
    return wanted * (1 - _DROPPED_MAX) - turn, wanted * (1 + _PADDING_MAX) + turn


def _describe_steps(trial: Trial) -> str:
    def describe(rank: int) -> str:
        return " + ".join(str(len(process.steps)) for process in trial.list_attempts(rank))

    return "the ranks make " + " and ".join(map(describe, range(RANKS))) + " steps"


def check_steps(comparison: Comparison) -> Finding:
    trial, baseline = comparison.trial, comparison.baseline
    least, most = _find_bounds(comparison)
    samples = count_samples(trial.steps)
    is_calm = trial is comparison.calm
    reference = f"the baseline {baseline.rank_steps}" if is_calm else f"{comparison.calm.rank_steps} without the fault"
    text = f"{_describe_steps(trial)}, and {reference}"
    if samples < least - trial.skipped_samples:
        advice = "Let either Nexus or the script divide the data" if is_calm else _IGNORE_REPLAYED_EPOCHS
        return failed(f"{text}: {math.ceil(least - samples)} samples or more are missing", advice)
    if samples > most + trial.repeatable_samples:
        advice = "Give Nexus the loader that the loop uses" if is_calm else CONTINUE_THE_LOOP
        return failed(f"{text}: {math.ceil(samples - most)} samples or more are too many", advice)
    if is_calm and comparison.amount == RANKS:
        text += ". Each rank counts its own steps, so the job trains more samples, and does not end sooner"
    return passed(text)
