"""Reports what a trainer measures to ``nexus job metrics``."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from typing import Any

import torch

from nexus.torch.explicit import Run

_NAME_MAX = 63  # bytes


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
