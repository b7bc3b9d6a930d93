"""Leaves out what a checkpoint can do without, so that the model need not wait for it on a slow uplink."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from nexus.torch.core.state.moments import is_optimizer_state
from nexus.torch.core.state.snapshots import Record, SavedScript, State


@dataclass
class _LargeFields(Record):
    """The fields that can be as large as the model, in the snapshot of any kind of training."""

    KEYS = {"object_states": "holders"}

    object_states: list[Any] | None = None
    optimizers: list[Any] | None = None
    gradients: State | None = None
    script: SavedScript | None = None
    followers: list[State] | None = None


def _drop_moments(state_dict: Any) -> Any:
    """Returns the ``state_dict`` of an optimizer without its moments. Returns that of any other object unchanged.

    The parameter groups stay, because they have the learning rate. The None in place of the moments tells
    train_state.py that they begin anew.
    """
    return {**state_dict, "state": None} if is_optimizer_state(state_dict) else state_dict


def map_object_states(stored: State, function: Callable[[Any], Any]) -> State:
    """Returns a stored snapshot with ``function(state_dict)`` for each optimizer and other object of its process."""
    large = _LargeFields.from_dict(stored)
    if large.object_states:
        large.object_states = list(map(function, large.object_states))
    if large.optimizers:
        large.optimizers = list(map(function, large.optimizers))
    return {**stored, **large.to_dict()}


def make_lean(stored: State) -> State:
    """Returns a lean copy of a stored snapshot, which a slow uplink can send sooner.

    The copy lacks the moments of the optimizers, accumulated gradients, and the models of earlier epochs.
    """
    large = _LargeFields.from_dict(map_object_states(stored, _drop_moments))
    if large.gradients:
        large.gradients = {}
    if large.script:
        large.script = replace(large.script, history={})
    if large.followers:
        large.followers = [make_lean(follower) for follower in large.followers]
    return {**stored, **large.to_dict()}
