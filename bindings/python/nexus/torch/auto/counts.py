"""Finds the variables that count steps.

A restarted script gets them back. But a ``for`` loop gives its variable the next value of its range, whatever the
variable was set to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from nexus.torch.auto import frames
from nexus.torch.auto.scopes import format_names, is_nested, strip_scope
from nexus.torch.auto.variables import Values
from nexus.torch.core.rank import Refusal
from nexus.torch.core.state import SavedVariables

#: A step variable may differ by so many steps from the count of Nexus.
_TOLERANCE_STEPS = 2


class RestoredInteger(NamedTuple):
    """An integer variable of the script, just before and after Nexus has restored it."""

    before: int
    restored: int


def find_counters(saved: SavedVariables, totals: Sequence[int]) -> Iterator[str]:
    """Yields the integers that have grown by about one of the totals."""
    for key, value in saved.numbers.items():
        growth = value - saved.first.get(key, 0) if type(value) is int else 0
        if growth and any(abs(growth - total) <= _TOLERANCE_STEPS for total in totals):
            yield key


def find_loop_counters(saved: SavedVariables, totals: Sequence[int]) -> list[str]:
    """Returns the counters that a ``for`` statement assigns. A script reaches their values only step by step."""
    names = frames.find_loop_variables()
    return [key for key in find_counters(saved, totals) if not is_nested(key) and strip_scope(key) in names]


class StepVariableCheck:
    """A check that the loop of a script that counts its own rank's steps does not begin anew after a restart."""

    def __init__(self, before: Values, saved: SavedVariables, steps: int, checks: int):
        """``before`` has the variables as the restarted script has set them. Only so many checks read them again."""
        self._counters = {
            key: RestoredInteger(before[key], saved.numbers[key])
            for key in find_loop_counters(saved, [steps])
            if type(before.get(key)) is int
        }
        self._checks_left = checks

    def check(self, read_variables: Callable[[], Values]) -> None:
        """Raises :class:`Refusal` if a counter has fallen back, unless the script has reset it on purpose."""
        if not (self._counters and self._checks_left):
            return
        self._checks_left -= 1
        present = read_variables()
        for key, (before, restored) in self._counters.items():
            if isinstance(value := present.get(key), int) and before < value < restored:
                raise Refusal(
                    f"the loop over {format_names([key])[0]} has begun anew, and repeats its steps: begin its range "
                    "at run.steps. Then continue with nexus job resume and --files"
                )
