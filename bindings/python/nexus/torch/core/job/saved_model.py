"""Tells the user if the file that a script has saved is not the final model. Only the times and sizes of files show that."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from nexus.torch.core.job.messages import log

_FILES_MAX = 20_000  # in the working directory
_CLOCK_S = 0.02  # the times of files follow a coarse clock


class File(NamedTuple):
    changed: float
    path: str
    size: int


def _walk() -> Iterator[File]:
    job = os.environ.get("NEXUS_JOB_ID")
    skipped = ".", "__", f"state-{job}", f"history-{job}", f"trained-{job}", os.path.basename(os.environ.get("NEXUS_TASK_FILE", "."))
    for folder, folders, names in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith(skipped)]
        for name in (name for name in names if not name.startswith(skipped)):
            with suppress(OSError):
                status = os.stat(path := os.path.abspath(os.path.join(folder, name)))
                yield File(status.st_mtime, path, status.st_size)


def list_files() -> set[File]:
    """Returns those of the working directory, without hidden ones and those of Nexus."""
    return set(islice(_walk(), _FILES_MAX))


def explain(files: Iterable[File], began: float, changed: float, parameters: int, has_returned: bool) -> str:
    """Returns what is wrong with the files, or nothing. A model has a byte or more for each trained parameter.

    began, changed: the times at which the training has begun on this worker, and has last changed the model.
    has_returned: rank 0 has joined again, so it may have missed the line that saves.
    """
    newest = max((file for file in files if file.changed >= began and file.size >= parameters), default=None)
    if newest and newest.changed < changed - _CLOCK_S:
        return (f"the script has saved {os.path.relpath(newest.path)} before the training has ended, so that is not the final "
                "model. If it should be, save after the loop")
    if has_returned and not newest:
        return "rank 0 has started again, and its script has saved no model in its folder. Save the model after the loop"
    return ""


class SavedModel:
    """marker: a file that keeps the beginning of the training for later attempts."""

    def __init__(self, marker: Path):
        self._began = self._changed = time.time()
        with suppress(OSError):
            marker.parent.mkdir(exist_ok=True)
            marker.open("a").close()
            self._began = marker.stat().st_mtime

    def note_change(self) -> None:
        self._changed = time.time()

    def tell(self, parameters: int, has_returned: bool = False) -> None:
        """The script has ended."""
        if text := explain(list_files(), self._began, self._changed, parameters, has_returned):
            log.warning("%s", text)
