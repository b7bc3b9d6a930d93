"""Tells that a job has not written the files that its outputs name, as cli/client/missing_outputs.h describes."""

from __future__ import annotations

from nexus.api import JobDetail

REMARK = 'no file matches "'


def describe(detail: JobDetail) -> str:
    """Returns a sentence if every rank has missed an output, else an empty text."""
    elastic = detail.job.spec.gang.elastic  # it ends without the ranks that are vacant or late
    tasks = [task for task in detail.tasks if not elastic or task.rank == 0 or task.phase == "succeeded"]
    if not tasks or not all(REMARK in task.reason for task in tasks):
        return ""
    reason = detail.tasks[0].reason
    return f"an output of {detail.job.id} is missing: on rank 0, {reason[reason.index(REMARK) :]}"


def describe_place(detail: JobDetail, rank: int = 0) -> str:
    """Returns the end of a sentence that says where the files of a rank still are, or an empty text."""
    runs = [run for task in detail.tasks if task.rank == rank for run in task.runs]
    if not runs or runs[-1].not_started or detail.job.spec.workdir:
        return ""
    return (
        f"; what rank {rank} has written stays on worker {runs[-1].worker_name} for up to a week (files.keep), "
        f"in tasks/{detail.job.id}.{rank} of the worker's folder, unless that worker is ephemeral"
    )
