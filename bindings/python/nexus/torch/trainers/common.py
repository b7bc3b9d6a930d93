"""What the callbacks of all trainers have in common."""

from __future__ import annotations

import functools
import math
import time
from collections.abc import Iterable, Mapping
from typing import Any

import torch

from nexus.torch.explicit import DiLoCo, Refusal, Run

#: The callbacks name these objects of a trainer in ``run.state``.
SCHEDULERS, SCALER = "trainer.schedulers", "trainer.scaler"
_NAME_MAX = 63  # bytes


def wrap(owner: Any, name: str, hook: Any) -> None:
    """Lets a hook run in place of a method for which a trainer has no event. The hook gets that method first.

    A subclass may have given the method more arguments, so the hook must take any, and pass them on."""
    method = getattr(owner, name)
    setattr(owner, name, functools.update_wrapper(functools.partial(hook, method), method))


def find_step(old: int, reached: int, intervals: Iterable[float]) -> int:
    """Returns the next step of a trainer, which an elastic group moves by many steps at once. Trainers log, test and save
    at the multiples of their intervals, so the step stops at one that it would pass."""
    multiples = (reached - reached % int(interval) for interval in intervals if interval and interval >= 1)
    return min([multiple for multiple in multiples if multiple > old], default=max(reached, old))


def refuse_resuming(run: DiLoCo, argument: str) -> None:
    """A rank that comes later ignores the argument: scripts pass it if an earlier attempt has left a checkpoint."""
    if not run.rank and not run.attempt:
        raise Refusal(
            f"with gang.elastic the group knows the position of the training, so {argument} cannot set it: load "
            "the weights into the model and remove the argument; or remove gang.elastic"
        )


class Meter:
    """Reports the mean loss once a second: more often, reading it would keep a GPU waiting."""

    def __init__(self, run: Run):
        self._run = run
        self._total: Any = 0.0
        self._count = 0.0
        self._due = 0.0

    def add(self, loss: Any, weight: float = 1.0) -> None:
        """Takes a loss. weight: how many steps it stands for; 0 if it is a part of a sum."""
        if isinstance(loss, torch.Tensor) and not self._run.is_void:
            self._total = self._total + loss.detach().float().mean()
            self._count += weight

    def count(self) -> None:
        """The parts that were added are the loss of a step."""
        self._count += not self._run.is_void

    def report_loss(self, now: bool = False) -> None:
        """Reports the mean since the last report, if it is time or ``now`` is set."""
        if self._count and (now or time.monotonic() >= self._due):
            self.report({"loss": self._total / self._count})
            self._total, self._count, self._due = 0.0, 0.0, time.monotonic() + 1

    def report(self, values: Mapping[str, Any]) -> None:
        """Reports the finite numbers among the values. Trainers also log texts and tables."""
        for name, value in values.items():
            is_number = value.numel() == 1 if isinstance(value, torch.Tensor) else hasattr(value, "__float__")
            if is_number and getattr(value, "ndim", 0) <= 1 and math.isfinite(value):
                short = " ".join(str(name).split()).encode()[:_NAME_MAX].decode(errors="ignore")
                if short not in ("", "self", "step") and short.isprintable():
                    self._run.report(**{short: value})
