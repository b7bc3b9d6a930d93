"""Support for Accelerate, which leaves the loop to the script: saves its ``Accelerator``, and reports the loss."""

from __future__ import annotations

import functools
import gc
import sys
from typing import Any

from nexus.torch.core.state import TrainState
from nexus.torch.explicit import Run
from nexus.torch.trainers.common import MetricReporter


class _AcceleratorState:
    """The state of an ``Accelerator``: its count of steps, and the objects of ``register_for_checkpointing``."""

    def __init__(self, accelerator: Any):
        self._accelerator = accelerator

    def state_dict(self) -> dict[str, Any]:
        return {
            "step": self._accelerator.step,
            "objects": [registered.state_dict() for registered in self._accelerator._custom_objects],
        }

    def load_state_dict(self, state: dict[str, Any]) -> None:
        self._accelerator.step = state["step"]
        for registered, saved in zip(self._accelerator._custom_objects, state["objects"]):
            registered.load_state_dict(saved)


def _find_accelerator(optimizers: list[Any]) -> Any:
    """Returns the ``Accelerator`` that has prepared one of the optimizers, or None.

    It searches the heap, because no reference leads from an optimizer to its accelerator.
    """
    accelerator_class = getattr(sys.modules.get("accelerate"), "Accelerator", None)
    if accelerator_class is None:
        return None
    optimizer_ids = {id(getattr(optimizer, "optimizer", optimizer)) for optimizer in optimizers}
    for candidate in gc.get_objects():
        if not issubclass(type(candidate), accelerator_class):
            continue
        if any(id(wrapper.optimizer) in optimizer_ids for wrapper in candidate._optimizers):
            return candidate
    return None


def connect(run: Run, train_state: TrainState) -> None:
    """Adds the script's ``Accelerator`` to the train state, and reports its losses and logged values to the job.

    Does nothing if the script uses no accelerator.
    """
    accelerator = _find_accelerator(train_state.optimizers)
    if accelerator is None:
        return
    train_state.libraries["accelerate"] = _AcceleratorState(accelerator)
    reporter = MetricReporter(run)
    original_backward = accelerator.backward
    original_log = accelerator.log

    @functools.wraps(original_backward)
    def backward_and_report(loss: Any, *arguments: Any, **options: Any) -> None:
        original_backward(loss, *arguments, **options)
        reporter.add_loss(loss)
        reporter.report_loss(now=accelerator.gradient_state.end_of_dataloader)

    @functools.wraps(original_log)
    def log_and_report(values: dict[str, Any], *arguments: Any, **options: Any) -> None:
        original_log(values, *arguments, **options)
        reporter.report({name: value for name, value in values.items() if name != "loss"})

    accelerator.backward = backward_and_report
    accelerator.log = log_and_report
