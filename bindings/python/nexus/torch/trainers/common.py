"""What the callbacks of all trainers have in common."""

from __future__ import annotations

import functools
from collections.abc import Iterable
from typing import Any

from nexus.torch.explicit import DiLoCo, Refusal

#: The callbacks name these objects of a trainer in ``run.state``.
SCHEDULERS, SCALER = "trainer.schedulers", "trainer.scaler"


def wrap(owner: Any, name: str, hook: Any) -> None:
    """Lets a hook run in place of a method for which a trainer has no event. The hook gets that method first."""
    method = getattr(owner, name)
    setattr(owner, name, functools.update_wrapper(functools.partial(hook, method), method))


def find_length(loader: Any) -> int | None:
    try:
        return len(loader)
    except (TypeError, NotImplementedError):
        return None


def find_step(old: int, reached: int, intervals: Iterable[float]) -> int:
    """Returns the next step of a trainer, which an elastic group moves by many steps at once. Trainers log, test and save
    at the multiples of their intervals, so the step stops at one that it would pass."""
    multiples = (reached - reached % int(interval) for interval in intervals if interval and interval >= 1)
    return min([multiple for multiple in multiples if multiple > old], default=max(reached, old))


def refuse_resuming(run: DiLoCo, argument: str) -> None:
    """A rank that comes later ignores the argument: scripts pass it if an earlier attempt has left a checkpoint."""
    if not run.rank and not run.attempt:
        raise Refusal(f"with gang.elastic the group knows the position of the training, so {argument} cannot set it: load "
                      "the weights into the model and remove the argument; or remove gang.elastic")
