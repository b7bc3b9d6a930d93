"""What a rank has from its worker: a folder that its next attempt finds there too, and a limit for waiting."""

from __future__ import annotations

import os
from pathlib import Path

from nexus.group import Group

OWN_FOLDER = ".nexus-group"


def task_path(group: Group, name: str) -> Path:
    """Returns a path beside the task file."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(f"{name}-{group.job}")


def patience_s() -> float:
    """Returns for how long a rank may keep the others waiting."""
    return 0.5 * float(os.environ.get("NEXUS_TIMEOUT") or 300)


def own_folder() -> Path:
    """Returns a folder of this rank that its worker deletes when the job has ended."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(OWN_FOLDER)
