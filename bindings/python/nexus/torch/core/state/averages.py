"""Saves a moving average that has no ``state_dict``, such as ``ModelEMA`` of Ultralytics, by its attributes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.core.rank import log
from nexus.torch.core.state.named_state import NamedState, count_bytes, flatten
from nexus.torch.core.state.snapshots import State

#: The usual names of the attribute that holds the decay of a moving average.
_DECAY_NAMES = ("decay", "beta", "momentum", "alpha", "tau", "mu")


def _refers_to(value: Any, object_ids: set[int]) -> bool:
    """Returns whether the value, an item in it, or a parameter of a module in it has one of these ``id`` values."""
    items = flatten(value)
    parameters: list[torch.Tensor] = []
    for item in items:
        if isinstance(item, torch.nn.Module):
            parameters.extend(item.parameters())
    return any(id(item) in object_ids for item in (*items, *parameters))


def _read_attributes(average: Any, saved_elsewhere: set[int]) -> State:
    """Returns the attributes of a moving average that can be saved, in the form of :class:`NamedState`.

    An average often keeps the model that it follows. So objects whose ``id`` is in ``saved_elsewhere`` are left out.
    """
    state: State = {}
    for name, value in vars(average).items():
        with suppress(Invalid):  # The attribute cannot be saved. It may be a function.
            if not _refers_to(value, saved_elsewhere):
                state.update(NamedState({name: value}).read())
    return state


def _read_in_stable_order(averages: Sequence[Any], saved_elsewhere: Sequence[Any]) -> list[tuple[Any, State]]:
    """Returns each moving average with its state, in an order that is the same after a restart."""

    def size_and_decays(pair: tuple[Any, State]) -> tuple[int, list[float]]:
        _, state = pair
        decays = [state[name] for name in _DECAY_NAMES if type(state.get(name)) is float]
        return count_bytes(state), decays

    object_ids = set(map(id, saved_elsewhere))
    pairs = [(average, _read_attributes(average, object_ids)) for average in averages]
    return sorted(pairs, key=size_and_decays)


def read_averages(averages: Sequence[Any], saved_elsewhere: Sequence[Any]) -> list[tuple[str, State]]:
    """Returns the class name and the attributes of each moving average, for a snapshot."""
    return [(type(average).__name__, state) for average, state in _read_in_stable_order(averages, saved_elsewhere)]


def write_averages(averages: Sequence[Any], saved_elsewhere: Sequence[Any], saved: Sequence[tuple[str, State]]) -> None:
    """Restores the moving averages from a result of :func:`read_averages`.

    Each saved state goes to the next average of the same class. A state that cannot be restored causes only a warning,
    because earlier releases have trained on without it.
    """
    unrestored = [average for average, _ in _read_in_stable_order(averages, saved_elsewhere)]
    for class_name, state in saved:
        matches = [index for index, average in enumerate(unrestored) if type(average).__name__ == class_name]
        try:
            if not matches:
                raise Invalid("the restarted script has not made it yet: make it before the training loop")
            attributes = vars(unrestored.pop(matches[0]))
            named = NamedState({name: attributes[name] for name in state if name in attributes})
            named.write(state)
            attributes.update(named.values)
        except Invalid as error:
            log.warning("the moving average %s is not restored: %s", class_name, error)
