"""Accelerate leaves the loop to the script. This adds the state of its ``Accelerator``, and reports the loss."""

from __future__ import annotations

import functools
import gc
import sys
from typing import Any

from nexus.torch.core.state import TrainState
from nexus.torch.explicit import Run
from nexus.torch.trainers.common import Meter


class _State:
    """What an accelerator counts, and the objects of ``register_for_checkpointing``."""

    def __init__(self, accelerator: Any):
        self._accelerator = accelerator

    def state_dict(self) -> dict[str, Any]:
        return {
            "step": self._accelerator.step,
            "objects": [thing.state_dict() for thing in self._accelerator._custom_objects],
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self._accelerator.step = state["step"]
        for thing, saved in zip(self._accelerator._custom_objects, state["objects"]):
            thing.load_state_dict(saved)


def _find(optimizers: list[Any]) -> Any:
    """Returns the accelerator that has prepared one of the optimizers. Nothing leads from them to it."""
    kind = getattr(sys.modules.get("accelerate"), "Accelerator", None)
    if kind is None:
        return None
    ours = {id(getattr(optimizer, "optimizer", optimizer)) for optimizer in optimizers}
    return next(
        (
            thing
            for thing in gc.get_objects()
            if issubclass(type(thing), kind) and any(id(optimizer.optimizer) in ours for optimizer in thing._optimizers)
        ),
        None,
    )


def connect(run: Run, holders: TrainState) -> None:
    """Does nothing if the script uses no accelerator."""
    accelerator = _find(holders.optimizers)
    if accelerator is None:
        return
    holders.libraries["accelerate"] = _State(accelerator)
    meter, backward, log = Meter(run), accelerator.backward, accelerator.log

    @functools.wraps(backward)
    def measure(loss: Any, *arguments: Any, **options: Any) -> None:
        backward(loss, *arguments, **options)
        meter.add(loss)
        meter.report_loss(now=accelerator.gradient_state.end_of_dataloader)

    @functools.wraps(log)
    def report(values: dict[str, Any], *arguments: Any, **options: Any) -> None:
        log(values, *arguments, **options)
        meter.report({name: value for name, value in values.items() if name != "loss"})

    accelerator.backward, accelerator.log = measure, report
