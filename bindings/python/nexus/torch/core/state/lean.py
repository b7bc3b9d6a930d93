"""Leaves out what a checkpoint can do without, so that the model need not wait for it on a slow uplink."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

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
    is_optimizer = (
        isinstance(state_dict, dict) and isinstance(state_dict.get("state"), dict) and "param_groups" in state_dict
    )
    return {**state_dict, "state": None} if is_optimizer else state_dict


def make_lean(stored: State) -> State:
    """Returns a lean copy of a stored snapshot, which a slow uplink can send sooner.

    The copy lacks the moments of the optimizers, accumulated gradients, and the models of earlier epochs.
    """
    large = _LargeFields.from_dict(stored)
    if large.object_states:
        large.object_states = [_drop_moments(state) for state in large.object_states]
    if large.optimizers:
        large.optimizers = [_drop_moments(state) for state in large.optimizers]
    if large.gradients:
        large.gradients = {}
    if large.script:
        large.script = replace(large.script, history={})
    if large.followers:
        large.followers = [make_lean(follower) for follower in large.followers]
    return {**stored, **large.to_dict()}
