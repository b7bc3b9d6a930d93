"""What a rank has from its worker: a folder that its next attempt finds there too, and a limit for waiting."""

from __future__ import annotations

import os
from pathlib import Path

from nexus.group import Group

_DEFAULT_TIMEOUT_S = 300
OWN_FOLDER = ".nexus-group"
#: The job that this job resumes, or an empty string.
RESUMED = os.environ.get("NEXUS_RESUMED", "")


def may_have_trained_before(group: Group) -> bool:
    """Returns whether the training may have begun before this process, in an earlier attempt or in a resumed job."""
    return bool(group.attempt or RESUMED)


def is_job_ending() -> bool:
    """Returns whether the worker stops this rank because the whole job ends."""
    return (own_folder() / "job-ends").exists()


def task_path(group: Group, name: str) -> Path:
    """Returns the path for a named file of this job, beside the task file. The rank's next attempt finds it there."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(f"{name}-{group.job}")


def patience_s() -> float:
    """Returns the seconds for which a rank may keep the other ranks waiting: half of the job's timeout."""
    return 0.5 * float(os.environ.get("NEXUS_TIMEOUT") or _DEFAULT_TIMEOUT_S)


def own_folder() -> Path:
    """Returns a folder of this rank that its worker deletes when the job has ended."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(OWN_FOLDER)
