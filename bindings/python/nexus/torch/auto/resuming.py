"""Notices a restarted script that has loaded a checkpoint of its own, and skips the epochs before it."""

from __future__ import annotations

from typing import Any

Values = dict[str, Any]


def find_epochs(variables: Values) -> dict[str, int]:
    """Returns the variables that may count epochs, such as ``start_epoch``."""
    return {name: value for name, value in variables.items()
            if type(value) is int and "epoch" in name.rpartition(":")[2].lower()}


def skips_epochs(first: dict[str, int], now: dict[str, int]) -> bool:
    """first, now: those variables as the first pass of the training began, and as that of the restarted script does."""
    return any(now.get(name, value) != value for name, value in first.items())


def find_counters(saved: Values, passes: int) -> dict[str, int]:
    """Returns the first values of the variables that have grown by one in each of so many passes.

    saved: a result of ``Variables.describe``. Before the second pass, only a name tells such a variable.
    """
    counters = {name: first for name, first in saved.get("first", {}).items() if saved["numbers"].get(name, first) == first + passes}
    return find_epochs(counters) or (counters if passes > 1 else {})
