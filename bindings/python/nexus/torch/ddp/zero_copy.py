"""Lets libnexus keep the results of large exchanges where they are.

If an aggregator is lost, a rank may have to hand a result to the other ranks. So libnexus keeps the results of the
last two steps, which for gradients is twice the size of the model. A tensor that is registered here needs no such
copy, but must not change until all ranks have the result.
"""

from __future__ import annotations

import os

import torch

from nexus import _library
from nexus.group import Group

#: For a smaller model, copies cost less than the time to confirm the results.
BYTES_MIN = 32 << 20


class ZeroCopyResults:
    """The result tensors that libnexus refers to, instead of keeping a copy for the loss of an aggregator.

    Attributes:
        enabled: If false, libnexus keeps copies, except of a large model.
    """

    def __init__(self, group: Group, enabled: bool):
        self._group = group
        self.enabled = enabled
        self._tensors: list[torch.Tensor] = []

    def register(self, tensor: torch.Tensor, even_if_disabled: bool = False) -> None:
        """Tells libnexus not to copy the result of the next collective on this tensor, if the tensor is on the CPU.

        The tensor must then stay unchanged until :meth:`release_all`.
        """
        if (self.enabled or even_if_disabled) and tensor.device.type == "cpu":
            _library.call("nexus_lend", self._group._live(), tensor.data_ptr())
            self._tensors.append(tensor)

    def register_model(self, data: torch.Tensor) -> None:
        """Tells libnexus to keep no backup copy of a broadcast model. ``data`` must not change until ``release_all``.

        A large model is registered even if ``enabled`` is false, because a model with few gradients can be large too.
        """
        self.register(data, even_if_disabled=len(data) >= BYTES_MIN)

    def release_all(self) -> None:
        """Tells libnexus to stop using the registered tensors as backups, so that they may change again.

        Call it only when all ranks are known to have received the results in these tensors.
        """
        # A closed group has no handle, and a forked child process must not use the handle of its parent.
        while self._tensors and self._group._handle and self._group._pid == os.getpid():
            _library.call("nexus_reclaim", self._group._handle, self._tensors[-1].data_ptr())
            self._tensors.pop()

    def __del__(self) -> None:
        self.release_all()
