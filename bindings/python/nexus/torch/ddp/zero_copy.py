"""Lets libnexus keep the results of large exchanges where they are.

If an aggregator is lost, a rank may have to hand a result to the others. So libnexus keeps the results of the last two
steps, which for gradients is twice the size of the model. A tensor that is lent needs no such copy, but must not change
until all ranks have the result.
"""

from __future__ import annotations

import os

import torch

from nexus import _library
from nexus.group import Group

#: For a smaller model, copies cost less than the time to confirm the results.
BYTES_MIN = 32 << 20


class ZeroCopyResults:
    """The tensors that are lent. While ``enabled`` is false, libnexus keeps copies."""

    def __init__(self, group: Group, enabled: bool):
        self._group, self.enabled = group, enabled
        self._tensors: list[torch.Tensor] = []

    def lend(self, tensor: torch.Tensor, even_if_disabled: bool = False) -> None:
        """Lends a tensor for its next call."""
        if (self.enabled or even_if_disabled) and tensor.device.type == "cpu":
            _library.call("nexus_lend", self._group._live(), tensor.data_ptr())
            self._tensors.append(tensor)

    def lend_model(self, data: torch.Tensor) -> None:
        """Lends the bytes of a whole model until the next exchange. A model with few gradients can be large, too."""
        self.lend(data, len(data) >= BYTES_MIN)

    def end(self) -> None:
        """Takes all tensors back. Call it after an exchange that each rank has begun after it had the results."""
        while self._tensors and self._group._handle and self._group._pid == os.getpid():
            _library.call("nexus_reclaim", self._group._handle, self._tensors[-1].data_ptr())
            self._tensors.pop()

    def __del__(self) -> None:
        self.end()
