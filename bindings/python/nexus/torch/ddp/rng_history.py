"""The random generators of one rank at earlier moments. No other rank has them, so they are in files beside the task's."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any

#: The newest checkpoint on the masters may be older than the one that rank 0 has written last.
KEPT_MAX = 16

Entries = list[tuple[int, bytes]]


def _write(path: Path, entries: Entries) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_bytes(pickle.dumps(entries))
    temporary.replace(path)


def _read(path: Path) -> Entries:
    try:
        return list(pickle.loads(path.read_bytes()))
    except (OSError, EOFError, pickle.UnpicklingError):  # the files are not flushed, so a power failure may cut them
        return []


class RngHistory:
    """Has the generators after the last two steps that have changed them, because the last one may not count, and after
    the steps of the last checkpoints."""

    def __init__(self, path: Path):
        self._path, self._kept_path = path, path.with_name(f"{path.name}-kept")
        self._entries: Entries = []

    def write(self, step: int, generators: dict[str, Any]) -> None:
        state = pickle.dumps(generators)
        if self._entries and self._entries[-1][1] == state:
            return
        self._entries = [*[entry for entry in self._entries if entry[0] < step][-1:], (step, state)]
        _write(self._path, self._entries)

    def keep(self, step: int) -> None:
        """Keeps the generators after one of the last two steps for a checkpoint."""
        found = [(step, state) for number, state in self._entries if number <= step]
        if found:
            earlier = [entry for entry in _read(self._kept_path) if entry[0] < step]
            _write(self._kept_path, [*earlier, found[-1]][-KEPT_MAX:])

    def read(self, step: int) -> dict[str, Any] | None:
        """Returns the generators after a step, or None if this rank was on another worker then."""
        self._entries = [entry for entry in _read(self._kept_path) if entry[0] == step] or [
            entry for entry in _read(self._path) if entry[0] <= step
        ]
        return pickle.loads(self._entries[-1][1]) if self._entries else None
