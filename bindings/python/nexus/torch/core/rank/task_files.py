"""What a rank has from its worker: a folder that its next attempt finds there too, and a limit for waiting."""

from __future__ import annotations

import os
from pathlib import Path

from nexus.group import Group

OWN_FOLDER = ".nexus-group"
#: The job that this one continues, if any.
RESUMED = os.environ.get("NEXUS_RESUMED", "")


def has_past(group: Group) -> bool:
    """Returns whether the training may have begun before this process."""
    return bool(group.attempt or RESUMED)


def job_ends() -> bool:
    """Returns whether the worker stops this rank because the whole job ends."""
    return (own_folder() / "job-ends").exists()


def task_path(group: Group, name: str) -> Path:
    """Returns a path beside the task file."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(f"{name}-{group.job}")


def patience_s() -> float:
    """Returns for how long a rank may keep the others waiting."""
    return 0.5 * float(os.environ.get("NEXUS_TIMEOUT") or 300)


def own_folder() -> Path:
    """Returns a folder of this rank that its worker deletes when the job has ended."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(OWN_FOLDER)
