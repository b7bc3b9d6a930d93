"""Files that the next attempt of a rank finds if it runs on the same worker."""

from __future__ import annotations

import os
from pathlib import Path

from nexus.group import Group


def task_path(group: Group, name: str) -> Path:
    """Returns a path beside the task file."""
    return Path(os.environ["NEXUS_TASK_FILE"]).with_name(f"{name}-{group.job}")
