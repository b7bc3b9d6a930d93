"""Tells which outputs of a job stay on workers, because they do not fit on the masters."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone

from nexus.api import JobDetail


def describe(detail: JobDetail) -> Iterator[str]:
    """Yields a sentence for each run that has such outputs."""
    for task in detail.tasks:
        latest = {run.worker: run for run in task.runs if run.outputs or run.kept.files}
        for run in latest.values():
            kept = run.kept
            if kept.files:
                until = datetime.fromtimestamp(kept.until_ms / 1000, timezone.utc)
                yield (
                    f"job {detail.job.id}, rank {task.rank}: {kept.names} ({kept.bytes / 2**20:.1f} MiB) "
                    f"stay{'s' if kept.files == 1 else ''} on worker {run.worker_name} until "
                    f"{until:%Y-%m-%d %H:%M} UTC, and fetch() needs that worker: {kept.why}"
                )
