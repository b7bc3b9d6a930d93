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

_DECAYS = ("decay", "beta", "momentum", "alpha", "tau", "mu")


def _refers_to(value: Any, others: set[int]) -> bool:
    parts = flatten(value)
    tensors = [tensor for part in parts if isinstance(part, torch.nn.Module) for tensor in part.parameters()]
    return any(id(part) in others for part in (*parts, *tensors))


def _read(average: Any, others: set[int]) -> State:
    """others: the ``id`` of all that is saved elsewhere. An average often keeps the model that it follows."""
    state: State = {}
    for name, value in vars(average).items():
        with suppress(Invalid):  # such as a function
            state.update({} if _refers_to(value, others) else NamedState({name: value}).read())
    return state


def _sort(averages: Sequence[Any], others: Sequence[Any]) -> list[tuple[Any, State]]:
    """Returns each with its state, in an order that is the same after a restart."""

    def describe(pair: tuple[Any, State]) -> tuple[int, list[float]]:
        state = pair[1]
        return count_bytes(state), [state[name] for name in _DECAYS if type(state.get(name)) is float]

    known = set(map(id, others))
    return sorted(((average, _read(average, known)) for average in averages), key=describe)


def read_averages(averages: Sequence[Any], others: Sequence[Any]) -> list[tuple[str, State]]:
    """Returns the class and the state of each. others: the objects and parameters that are saved elsewhere."""
    return [(type(average).__name__, state) for average, state in _sort(averages, others)]


def write_averages(averages: Sequence[Any], others: Sequence[Any], saved: Sequence[tuple[str, State]]) -> None:
    """Takes a result of :func:`read_averages`."""
    left = [average for average, _ in _sort(averages, others)]
    for kind, state in saved:
        place = next((place for place, average in enumerate(left) if type(average).__name__ == kind), None)
        try:
            if place is None:
                raise Invalid("the restarted script has not made it yet: make it before the training loop")
            attributes = vars(left.pop(place))
            named = NamedState({name: attributes[name] for name in state if name in attributes})
            named.write(state)
            attributes.update(named.values)
        except Invalid as error:  # earlier releases have trained on without it
            log.warning("the moving average %s is not restored: %s", kind, error)
