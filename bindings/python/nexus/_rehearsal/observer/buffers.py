"""Finds the buffers that something other than the model's own code replaces, such as an exchange."""

from __future__ import annotations

import math
from collections import Counter

import torch

from nexus._rehearsal.observer.weights import sample

#: A change counts if it is this share of the buffer's norm.
_CHANGE_MIN = 0.3
_CHANGES_MIN = 3
_BUFFERS_MAX = 100


def _sample_buffers(model: torch.nn.Module) -> dict[str, list[float]]:
    """The mean of a batch norm may be near zero, and is meant to be averaged."""
    named = [(name, buffer) for name, buffer in model.named_buffers() if "running_" not in name]
    return {name: sample(buffer) for name, buffer in named[:_BUFFERS_MAX] if buffer.is_floating_point()}


class Buffers:
    """Compares the buffers after a backward pass with those before the next forward pass."""

    def __init__(self) -> None:
        self._after_backward: dict[str, list[float]] = {}
        self._changes: Counter[str] = Counter()

    def note_backward(self, model: torch.nn.Module) -> None:
        self._after_backward = _sample_buffers(model)

    def note_forward(self, model: torch.nn.Module) -> None:
        before, self._after_backward = self._after_backward, {}
        for name, values in _sample_buffers(model).items() if before else ():
            old = before.get(name, [])
            if len(old) == len(values) and math.dist(old, values) > _CHANGE_MIN * math.hypot(*old):
                self._changes[name] += 1

    def list_replaced(self) -> list[str]:
        return [name for name, count in self._changes.items() if count >= _CHANGES_MIN]
