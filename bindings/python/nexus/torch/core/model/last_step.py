"""Tells whether a model still has the weights that its last step has left."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch

from nexus.torch.core.model.tensors import ByName
from nexus.torch.core.model.weights import Sample
from nexus.torch.core.model.writes import StepHook


class LastStep:
    """A rank may have to save its model between any two instructions of the script. An optimizer may be writing the
    weights then, or a test may have swapped in other ones.

    is_in_batch: the loop has not ended the batch of that step. Scripts test their model there too.
    """

    def __init__(self, tensors: ByName):
        self.follow(tensors)
        self._writes = -1
        self._hook = StepHook(lambda: self.note(is_in_batch=True))
        self.is_in_batch = False
        self._sample: Sample | None = None  # a write through ``data`` is not counted

    def follow(self, tensors: ByName) -> None:
        """The script may have replaced or thawed some."""
        self._tensors = list(tensors.values())
        self._largest = sorted(self._tensors, key=lambda tensor: tensor.numel())[-1:]

    def watch(self, optimizers: Sequence[Any]) -> None:
        """Notes each of their steps."""
        self._hook.watch(optimizers)

    def _count_writes(self) -> int:
        return sum(tensor._version for tensor in self._tensors)

    def note(self, is_in_batch: bool = False) -> None:
        """A step or a batch has ended. This does not wait for a GPU."""
        self.is_in_batch = is_in_batch
        self._writes, self._sample = self._count_writes(), Sample(self._largest)

    def forget(self) -> None:
        self._sample = None

    @property
    def is_in_model(self) -> bool:
        if not self._sample or self._writes != self._count_writes():
            return False
        return torch.equal(self._sample.read(), Sample(self._largest).read())
