"""Follows the floats in the variables of the script. Some are schedules, such as the weight of a loss.

It only reads them, and only in a rehearsal. No effect shows such a schedule: a smaller weight even lowers the loss.
"""

from __future__ import annotations

import inspect
import weakref
from collections.abc import Iterator
from typing import Any

import torch

from nexus._rehearsal.records import Variable

_VARIABLES_MAX = 200
_CHANGES_MAX = 200


def _read_variables(cls: type) -> dict[str, Any]:
    values: dict[str, Any] = {}
    frame = inspect.currentframe()
    while frame:
        if frame.f_globals.get("__name__") == "__main__":
            values = {name: value for name, value in frame.f_locals.items() if type(value) is cls} | values
        frame = frame.f_back
    return values


class Variables:
    """Keeps the values at the steps 1, 2, 4, 8 and so on, and the last ones."""

    def __init__(self) -> None:
        self._early: dict[str, list[float]] = {}
        self._last: dict[str, float] = {}
        self._changes: dict[str, list[int]] = {}
        self._tensors: dict[str, weakref.ref[torch.Tensor]] = {}  # at the last step

    def find_at_last_step(self, tensor: Any) -> str:
        """Returns the name of the variable that has had this tensor at the last step, or an empty string."""
        names = (name for name, get_tensor in self._tensors.items() if get_tensor() is tensor)
        return "" if tensor is None else next(names, "")

    def note_step(self, number: int) -> None:
        self._tensors = {name: weakref.ref(tensor) for name, tensor in _read_variables(torch.Tensor).items()}
        former, self._last = self._last, _read_variables(float)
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
