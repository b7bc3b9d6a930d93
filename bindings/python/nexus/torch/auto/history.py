"""The model after each pass, on the disk of the worker.

A restarted script runs again what stands between its passes: it tests the model, saves the best one, and may stop
early. With the model of each pass, it does the same as before.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import torch

from nexus.errors import Corrupt
from nexus.torch.core import mapped
from nexus.torch.core.budget import Budget
from nexus.torch.core.state_file import write_state
from nexus.torch.core.tensors import Named

#: Writing takes at most this share of the time, and so many seconds more.
SHARE, FREE_SECONDS = 0.005, 5.0
#: Bytes on disk, and bytes that a rank sends to one that has moved.
KEPT_MAX, SENT_MAX = 4 << 30, 256 << 20


class History:
    def __init__(self, models: Sequence[torch.nn.Module], folder: Path):
        self._models, self._folder = models, folder
        self._size = sum(path.stat().st_size for path in folder.glob("*"))
        self._time = Budget(SHARE, FREE_SECONDS)

    def _tensors(self) -> Named:
        return {f"{index}.{name}": tensor for index, model in enumerate(self._models)
                for name, tensor in (*model.named_parameters(), *model.named_buffers())
                if tensor.requires_grad or not isinstance(tensor, torch.nn.Parameter)}

    def _put(self, number: int, tensors: Named) -> None:
        path = self._folder / str(number)
        with suppress(OSError):  # a restarted rank says what is missing
            write_state(path, tensors, flush=False)
            self._size += path.stat().st_size

    def _read(self, number: int) -> Named | None:
        try:
            return mapped.read(self._folder / str(number))
        except (OSError, Corrupt):
            return None

    def write(self, number: int) -> None:
        """Keeps the present model as that of a pass, if there is room and time."""
        tensors = self._tensors()
        size = sum(tensor.numel() * tensor.element_size() for tensor in tensors.values())
        if self._size + size <= KEPT_MAX and self._time.has_room:
            with self._time.spending():
                self._put(number, tensors)

    def load(self, number: int) -> bool:
        """Gives the models the weights of a pass. Returns False if they were not kept."""
        saved = self._read(number)
        if saved is None:
            return False
        for name, tensor in self._tensors().items():
            if name in saved and saved[name].shape == tensor.shape:
                mapped.copy(tensor, saved[name])
        return True

    def send(self) -> dict[int, Named]:
        """Returns the history for a rank that has moved."""
        paths = self._folder.glob("*") if self._size <= SENT_MAX else ()
        found = {int(path.name): self._read(int(path.name)) for path in paths if path.name.isdecimal()}
        return {number: tensors for number, tensors in found.items() if tensors is not None}

    def receive(self, passes: dict[int, Named]) -> None:
        for number, tensors in passes.items():
            if not (self._folder / str(int(number))).exists():
                self._put(int(number), tensors)
            mapped.release(tensors)

    def delete(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)
