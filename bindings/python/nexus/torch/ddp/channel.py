"""Names and numbers the all-reduces of one model."""

from __future__ import annotations

import itertools
from typing import Any

import torch

from nexus._call import Call
from nexus.group import Group
from nexus.torch.core.rank import task_path
from nexus.torch.ddp.rounds import Rounds
from nexus.torch.ddp.spikes import SpikeDetector

#: Numbers the models. All ranks create them in the same order.
_model_numbers = itertools.count()


def zeros(size: int, device: torch.device | str = "cpu") -> torch.Tensor:
    """Returns float32 zeros on this device, even if the script has set another default type or device."""
    return torch.zeros(size, dtype=torch.float32, device=device)


class Channel:
    """The way of one model's arrays to the aggregators. ``rounds`` is None if ranks cannot restart."""

    def __init__(self, group: Group, rounds: Rounds | None):
        self.group = group
        self.rounds = rounds
        self._name = f"gradients {next(_model_numbers)}"

    def start_average(self, name: str, array: torch.Tensor, codec: str = "none") -> Call[Any]:
        """Starts to average an array in place. If ranks can restart, the call is numbered, so that they can join it."""
        step = self.rounds.ended_rounds + 1 if self.rounds else None
        name = f"{self._name}.{name}"
        call: Call[Any] = self.group.all_reduce(array, name=name, codec=codec, async_op=True, step=step)
        return call

    def make_spike_detector(self, description: str) -> SpikeDetector:
        """Returns a detector with a file of its own that survives a restart of this rank."""
        path = task_path(self.group, f"spike of {description} in {self._name}")
        return SpikeDetector(description, self.group.rank, self.group.world_size, path)
