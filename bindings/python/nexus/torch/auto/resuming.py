"""Notices a restarted script that has loaded a checkpoint of its own, and skips the epochs before it."""

from __future__ import annotations

from nexus.torch.auto.variables import Values


def find_epochs(variables: Values) -> dict[str, int]:
    """Returns the variables that may count epochs, such as ``start_epoch``."""
    return {name: value for name, value in variables.items()
            if type(value) is int and "epoch" in name.rpartition(":")[2].lower()}


def skips_epochs(first: dict[str, int], now: dict[str, int]) -> bool:
    """first, now: those variables as the first pass of the training began, and as that of the restarted script does."""
    return any(now.get(name, value) != value for name, value in first.items())
