"""Compares the trials of a rehearsal by their effects. No module here runs a job, or prints."""

from __future__ import annotations

from collections.abc import Callable

from nexus._rehearsal.checks import batches, course, loss, rates, weights
from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import FAILED, Finding, not_judged

#: What is compared with the baseline, by the name in the report.
WITH_BASELINE: dict[str, Callable[[Comparison], Finding]] = {
    "steps": course.check_steps,
    "batches": batches.check_batches,
    "learning rate": rates.check_rates,
    "loss": loss.check_loss,
    "model": weights.check_model,
    "saved files": weights.check_saved_files,
}
#: A fault changes nothing of these.
ONLY_WHEN_CALM: dict[str, Callable[[Comparison], Finding]] = {
    "buffers": weights.check_buffers,
}
#: These fail for a sound script if it has stopped at another place.
_NEED_SAME_LENGTH = ("steps", "learning rate", "loss")


def compare(name: str, comparison: Comparison) -> Finding:
    """Runs a check of ``WITH_BASELINE``."""
    finding = WITH_BASELINE[name](comparison)
    if finding.result == FAILED and name in _NEED_SAME_LENGTH and comparison.may_have_stopped_elsewhere:
        advice = f"If it has no early stopping: {finding.advice}" if finding.advice else ""
        return not_judged(
            f"{finding.text.partition(': ')[0]}. The script may have stopped early at another place", advice
        )
    return finding
