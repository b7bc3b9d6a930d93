"""The model after each pass, on the disk of the worker.

A restarted script runs again what stands between its passes: it tests the model, saves the best one, and may stop
early. With the model of each pass, it does the same as before.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import methodcaller
from pathlib import Path
from typing import IO

import torch

from nexus.torch.snapshots import pack_into, unpack

#: Bytes on disk, and bytes that a rank sends to one that has moved.
KEPT_MAX, SENT_MAX = 4 << 30, 256 << 20


class History:
    def __init__(self, models: Sequence[torch.nn.Module], folder: Path):
        self._models, self._folder = models, folder
        self._size = sum(path.stat().st_size for path in folder.glob("*"))

    def _tensors(self) -> dict[str, torch.Tensor]:
        return {f"{index}.{name}": tensor for index, model in enumerate(self._models)
                for name, tensor in (*model.named_parameters(), *model.named_buffers())
                if tensor.requires_grad or not isinstance(tensor, torch.nn.Parameter)}

    def _put(self, name: str, write: Callable[[IO[bytes]], object]) -> None:
        with suppress(OSError, RuntimeError):  # torch has its own error for a full disk. A restarted rank says what is missing
            self._folder.mkdir(exist_ok=True)
            with open(self._folder / "new", "wb") as file:
                write(file)
            os.replace(self._folder / "new", self._folder / name)
            self._size += (self._folder / name).stat().st_size

    def write(self, number: int) -> None:
        """Keeps the present model as that of a pass, if there is room."""
        tensors = {name: tensor.detach() for name, tensor in self._tensors().items()}
        if self._size + sum(tensor.numel() * tensor.element_size() for tensor in tensors.values()) <= KEPT_MAX:
            self._put(str(number), partial(pack_into, tensors))

    def load(self, number: int) -> bool:
        """Gives the models the weights of a pass. Returns False if they were not kept."""
        try:
            saved = unpack((self._folder / str(number)).read_bytes())
        except (OSError, EOFError, RuntimeError):  # the last two: the machine has failed while it wrote the file
            return False
        with torch.no_grad():
            for name, tensor in self._tensors().items():
                if name in saved and saved[name].shape == tensor.shape:
                    tensor.copy_(saved[name])
        return True

    def send(self) -> dict[str, bytes]:
        """Returns the history for a rank that has moved."""
        paths = sorted(self._folder.glob("[0-9]*")) if self._size <= SENT_MAX else []
        return {path.name: path.read_bytes() for path in paths}

    def receive(self, files: dict[str, bytes]) -> None:
        for name, data in files.items():
            if not (self._folder / str(int(name))).exists():
                self._put(str(int(name)), methodcaller("write", data))

    def delete(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)
