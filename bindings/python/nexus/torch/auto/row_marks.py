"""Remembers how long a script's files were at each snapshot of a fixed job.

A restarted rank trains again from its snapshot, and so writes the later rows of its logs again.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from nexus.torch.core.outcome import list_files

#: The sizes of so many files are kept for so many snapshots, in both cases the newest ones.
_FILES_MAX, _PLACES_MAX = 100, 8


def _read(marks: Path) -> dict[str, dict[str, int]]:
    with suppress(OSError, ValueError):
        return dict(json.loads(marks.read_text()))
    return {}


def add(marks: Path, place: str) -> None:
    """Adds the present sizes to the file ``marks``. If that is interrupted, rows are repeated, but none is lost."""
    places = _read(marks)
    places.pop(place, None)
    places[place] = {file.path: file.size for file in sorted(list_files())[-_FILES_MAX:]}
    with suppress(OSError):
        marks.write_text(json.dumps(dict(list(places.items())[-_PLACES_MAX:])))


def cut(marks: Path, place: str, paths: Iterable[str]) -> None:
    """Removes the lines that these files have got after a place."""
    sizes = _read(marks).get(place, {})
    for path in sizes.keys() & paths:
        with suppress(OSError), open(path, "r+b") as file:
            # Otherwise the file is binary, or the script has begun it anew.
            if not sizes[path] or os.pread(file.fileno(), 1, sizes[path] - 1) == b"\n":
                file.truncate(sizes[path])
