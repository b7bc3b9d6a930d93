"""Compares the trials of a rehearsal by their effects. No module here runs a job, or prints."""

from __future__ import annotations

from collections.abc import Callable

from nexus._rehearsal.checks import batches, course, loss, rates, schedules, weights
from nexus._rehearsal.checks.comparison import Comparison
from nexus._rehearsal.checks.finding import Finding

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
    "schedules": schedules.check_schedules,
    "buffers": weights.check_buffers,
}
