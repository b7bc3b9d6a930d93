"""Remembers how long a script's files were at each snapshot of a fixed job.

A restarted rank trains again from its snapshot, and so writes the later rows of its logs again.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from nexus.torch.auto import writes
from nexus.torch.core.outcome import list_files

#: The sizes of so many files are kept for so many snapshots, in both cases the newest ones.
_FILES_MAX, _PLACES_MAX = 100, 8


def _read(marks: Path) -> dict[str, dict[str, int]]:
    with suppress(OSError, ValueError):
        return dict(json.loads(marks.read_text()))
    return {}


def add(marks: Path, place: str, uncut: dict[str, int]) -> None:
    """Adds the present sizes to the file ``marks``. If that is interrupted, rows are repeated, but none is lost.

    Args:
        uncut: The result of :func:`cut_when_appended`.
    """
    places = _read(marks)
    places.pop(place, None)
    places[place] = {file.path: uncut.get(file.path, file.size) for file in sorted(list_files())[-_FILES_MAX:]}
    with suppress(OSError):
        marks.write_text(json.dumps(dict(list(places.items())[-_PLACES_MAX:])))


def _truncate(path: str, size: int) -> None:
    with suppress(OSError), open(path, "r+b") as file:
        # Otherwise the file is binary, or the script has begun it anew.
        if not size or os.pread(file.fileno(), 1, size - 1) == b"\n":
            file.truncate(size)


def cut(marks: Path, place: str, paths: Iterable[str]) -> None:
    """Removes the lines that these files have got after a place."""
    sizes = _read(marks).get(place, {})
    for path in sizes.keys() & paths:
        _truncate(path, sizes[path])


def cut_when_appended(marks: Path, place: str, task_file: Path) -> dict[str, int]:
    """Does the same for each file of an earlier attempt in the rank's folder, if its next change is an append.

    A script that is early in its training has not touched its logs when it has caught up.

    Returns:
        The sizes to which files are still to be cut. A file leaves this dict when it changes.
    """
    sizes = _read(marks).get(place)
    if sizes is None:
        return {}
    began, home = task_file.stat().st_mtime, os.path.realpath(task_file.parent) + "/"
    grown = {
        file.path: sizes.get(file.path, 0)
        for file in list_files()
        if file.modified_time <= began and file.path.startswith(home) and file.size > sizes.get(file.path, 0)
        if file.path in sizes or len(sizes) < _FILES_MAX
    }

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        for path, access in writes.list_accesses(event, arguments, with_reads=False) if os.getpid() == pid else ():
            if (size := grown.pop(path, None)) is not None and access is writes.Access.APPEND:
                _truncate(path, size)
        if not grown:
            stop()

    if grown:
        pid, stop = os.getpid(), writes.listen(on_event)
    return grown
