"""Follows the floats in the variables of the script. Some are schedules, such as the weight of a loss.

It only reads them, and only in a rehearsal. No effect shows such a schedule: a smaller weight even lowers the loss.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator

from nexus._rehearsal.records import Variable

_VARIABLES_MAX = 200
_CHANGES_MAX = 200


def _read_floats() -> dict[str, float]:
    floats: dict[str, float] = {}
    frame = inspect.currentframe()
    while frame:
        if frame.f_globals.get("__name__") == "__main__":
            floats = {name: value for name, value in frame.f_locals.items() if type(value) is float} | floats
        frame = frame.f_back
    return floats


class Variables:
    """Keeps the values at the steps 1, 2, 4, 8 and so on, and the last ones."""

    def __init__(self) -> None:
        self._early: dict[str, list[float]] = {}
        self._last: dict[str, float] = {}
        self._changes: dict[str, list[int]] = {}

    def note_step(self, number: int) -> None:
        former, self._last = self._last, _read_floats()
        for name, value in self._last.items() if number > 1 else ():
            changes = self._changes.setdefault(name, [])
            if former.get(name) != value and len(changes) < _CHANGES_MAX:
                changes.append(number)
        if number.bit_count() == 1:
            for name, value in self._last.items():
                self._early.setdefault(name, []).append(value)

    def describe(self) -> Iterator[Variable]:
        for name in list(self._last)[:_VARIABLES_MAX]:
            yield Variable(name, self._early.get(name, []), self._last[name], self._changes.get(name, []))
