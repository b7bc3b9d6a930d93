"""What a checkpoint can do without. The model must not wait for that on a slow uplink."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from nexus.torch.core.state.snapshots import Record, SavedScript, State


@dataclass
class _Large(Record):
    """The fields of a snapshot of any kind that can be as large as the model."""

    holders: list[Any] | None = None
    optimizers: list[Any] | None = None
    gradients: State | None = None
    script: SavedScript | None = None
    followers: list[State] | None = None


def _empty_optimizer(saved: Any) -> Any:
    """The settings stay, because they have the learning rate. None tells train_state.py that the moments begin anew."""
    is_optimizer = isinstance(saved, dict) and isinstance(saved.get("state"), dict) and "param_groups" in saved
    return {**saved, "state": None} if is_optimizer else saved


def shorten(stored: State) -> State:
    """Returns a stored snapshot without the moments of its optimizers, accumulated gradients, and the models of earlier
    epochs."""
    found = _Large.from_dict(stored)
    lean = _Large(
        holders=found.holders and [_empty_optimizer(one) for one in found.holders],
        optimizers=found.optimizers and [_empty_optimizer(one) for one in found.optimizers],
        gradients=found.gradients and {},
        script=found.script and replace(found.script, history={}),
        followers=found.followers and [shorten(one) for one in found.followers],
    )
    return {**stored, **lean.to_dict()}
