"""Checks that the training loss falls as the baseline's does. A rank makes fewer steps, so it may learn less."""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from statistics import fmean, pstdev

from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import Finding, failed, not_judged, passed
from nexus._rehearsal.checks.rates import list_rates
from nexus._rehearsal.plan import RANKS
from nexus._rehearsal.records import Process

#: Of what the baseline has learned in as many steps as a rank has made.
_GAIN_MIN = 0.5
_WINDOW_SHARE, _WINDOW_MIN = 0.2, 4


def _list_losses(process: Process) -> list[float]:
    return [step.loss for step in process.steps if step.loss is not None]


def _find_equal_step(comparison: Comparison) -> int:
    """Returns the baseline's step at which the sum of its learning rates is that of a rank at the end."""
    wanted = sum(sum(list_rates(process)) for process in comparison.calm.leaders) / RANKS
    sums = list(itertools.accumulate(list_rates(comparison.baseline.leaders[0])))
    if not wanted > 0:
        return min(comparison.calm.rank_steps, len(sums))
    return next((number for number, total in enumerate(sums, 1) if total >= wanted), len(sums))


def _estimate_noise(losses: Sequence[float]) -> float:
    """Returns the standard deviation of one step's loss, without the trend."""
    return pstdev(after - before for before, after in itertools.pairwise(losses)) / math.sqrt(2)


def check_loss(comparison: Comparison) -> Finding:
    trial, baseline = comparison.trial, comparison.baseline.leaders[0]
    wanted = _list_losses(baseline)
    if len(wanted) < len(baseline.steps) or not all(map(math.isfinite, wanted)):
        return not_judged("the baseline does not call backward with one finite loss in each step")
    if len({step.optimizer for step in baseline.steps}) > 1:
        return not_judged("the program has several losses, as a GAN has")
    window = max(int(_WINDOW_SHARE * comparison.calm.rank_steps), _WINDOW_MIN)
    last_attempts = [attempts[-1] for rank in range(RANKS) if (attempts := trial.list_attempts(rank))]
    ends = [loss for process in last_attempts for loss in _list_losses(process)[-window:]]
    for process in last_attempts:
        finite = [math.isfinite(loss) for loss in _list_losses(process)]
        if not all(finite[-window:]):
            return failed(
                f"from step {finite.index(False) + 1} of rank {process.rank} on, the loss is not finite",
                "Lower the learning rate, and check divisions by the length of the loader",
            )
    equal_step = max(_find_equal_step(comparison), window)
    start, reached = fmean(wanted[:_WINDOW_MIN]), fmean(wanted[equal_step - window : equal_step])
    noise = _estimate_noise(wanted) / math.sqrt(_WINDOW_MIN)
    if not ends or start - reached <= max(4 * noise, 0.05 * abs(start)):
        return not_judged(
            f"the baseline's loss falls too little in its first {equal_step} steps: from {start:.3g} to {reached:.3g}"
        )
    end = fmean(ends)
    text = (
        f"it falls from {start:.3g} to {end:.3g}. The baseline has {reached:.3g} after {equal_step} steps, and "
        f"{fmean(wanted[-window:]):.3g} at its end"
    )
    if end <= start - _GAIN_MIN * (start - reached) + 2 * noise:
        return passed(text)
    return failed(text, "Check that the script does not set weights or reset its optimizer after the call of diloco")
