"""Keeps earlier states of a rank's random generators. No other rank has them, so they are in the task's folder."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any

#: The generators of so many checkpoints are kept, because the newest checkpoint on the masters may be older than the
#: checkpoint that rank 0 has written last.
KEPT_MAX = 16

#: Pairs of a step and the pickled generators after that step, oldest first. The files have this form.
Entries = list[tuple[int, bytes]]


def _write_entries(path: Path, entries: Entries) -> None:
    """Replaces the file atomically."""
    temporary = path.with_suffix(".new")
    temporary.write_bytes(pickle.dumps(entries))
    temporary.replace(path)


def _read_entries(path: Path) -> Entries:
    """Returns the entries in the file, or an empty list if the file is missing or damaged."""
    try:
        return list(pickle.loads(path.read_bytes()))
    except (OSError, EOFError, pickle.UnpicklingError):
        # The files are not flushed, so a power failure may truncate them.
        return []


class RngHistory:
    """The states of a rank's random generators after recent steps, in two files, for a restart of the rank.

    The first file has the last two steps that have changed the generators: two, because the last step may not count.
    The second file has the steps of the last checkpoints.
    """

    def __init__(self, path: Path):
        """Uses ``path`` for the last steps, and a second file beside it for the steps of checkpoints."""
        self._recent_path = path
        self._checkpoints_path = path.with_name(f"{path.name}-kept")
        self._entries: Entries = []
        self._step_written_once = -1

    def write(self, step: int, generators: dict[str, Any]) -> None:
        """Records the generators after a step, if they have changed. Keeps one earlier entry beside the new entry."""
        state = pickle.dumps(generators)
        if self._entries:
            _, newest_state = self._entries[-1]
            if newest_state == state:
                return
        earlier = [(old_step, old_state) for old_step, old_state in self._entries if old_step < step]
        self._entries = [*earlier[-1:], (step, state)]
        _write_entries(self._recent_path, self._entries)

    def write_once(self, step: int, generators: dict[str, Any]) -> None:
        """Does what ``write`` does, but only in the first of several calls with the same step."""
        if step != self._step_written_once:
            self._step_written_once = step
            self.write(step, generators)

    def keep(self, step: int) -> None:
        """Keeps the generators after a step for longer, because a checkpoint is written at that step.

        The step must be one of the last two steps.
        """
        states = [state for entry_step, state in self._entries if entry_step <= step]
        if not states:
            return
        kept = [(kept_step, state) for kept_step, state in _read_entries(self._checkpoints_path) if kept_step < step]
        kept.append((step, states[-1]))
        _write_entries(self._checkpoints_path, kept[-KEPT_MAX:])

    def read(self, step: int) -> dict[str, Any] | None:
        """Returns the generators after a step, or None if this rank ran on another worker at that step.

        The history continues from that step: it forgets the later entries.
        """
        entries = [(number, state) for number, state in _read_entries(self._checkpoints_path) if number == step]
        if not entries:
            entries = [(number, state) for number, state in _read_entries(self._recent_path) if number <= step]
        self._entries = entries
        if not entries:
            return None
        _, newest_state = entries[-1]
        generators: dict[str, Any] = pickle.loads(newest_state)
        return generators
