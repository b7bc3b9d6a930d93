"""Tells whether a model still has the weights that its last step has left."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

from nexus.torch.core.model.step_detector import StepHook
from nexus.torch.core.model.tensors import TensorsByName
from nexus.torch.core.model.weights import WeightSample


class LastStepWeights:
    """A record of the weights after the last step, which tells whether the model still has these weights.

    A rank may have to save its model between any two instructions of the script. An optimizer may be writing the
    weights at that moment, or an evaluation may have swapped in other weights.

    Attributes:
        is_in_batch: Whether the loop is still in the batch of the last step. Scripts evaluate their model there too.
    """

    def __init__(self, tensors: TensorsByName):
        self.follow(tensors)
        self._version_sum = -1
        self._hook = StepHook(lambda: self.record(is_in_batch=True))
        self.is_in_batch = False
        # The version counters miss a write through ``data``, so some values of the largest tensor are kept too.
        self._sample: WeightSample | None = None

    def follow(self, tensors: TensorsByName) -> None:
        """Sets the tensors to observe. The script may have replaced or unfrozen tensors since the last call."""
        self._tensors = list(tensors.values())
        # A list with the largest tensor, or an empty list.
        self._largest = sorted(self._tensors, key=lambda tensor: tensor.numel())[-1:]

    def watch(self, optimizers: Sequence[Any]) -> None:
        """Installs a hook that records the weights after each step of these optimizers."""
        self._hook.watch(optimizers)

    def _sum_versions(self) -> int:
        """Adds up the version counters of the tensors. A write in place raises the sum."""
        return sum(tensor._version for tensor in self._tensors)

    def record(self, is_in_batch: bool = False) -> None:
        """Records the versions and some values of the weights after a step or a batch. Does not wait for a GPU."""
        self.is_in_batch = is_in_batch
        version_sum = self._sum_versions()
        sample = WeightSample(self._largest)
        self._version_sum = version_sum
        self._sample = sample

    def forget(self) -> None:
        """Discards the record, so that ``is_in_model`` is false until the next step or batch is recorded."""
        self._sample = None

    @property
    def is_in_model(self) -> bool:
        """Whether the model still has the weights that were recorded after the last step."""
        if not self._sample or self._version_sum != self._sum_versions():
            return False
        return torch.equal(self._sample.read(), WeightSample(self._largest).read())
