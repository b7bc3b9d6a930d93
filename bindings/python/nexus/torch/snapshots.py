"""The state of a rank on the disk of its worker, from which it continues after a failure."""

from __future__ import annotations

import io
import pickle
import struct
from collections import deque
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from enum import Enum
from pathlib import PurePath
from typing import IO, Any

import torch

from nexus.errors import Error, NotFound
from nexus.group import Group
from nexus.torch.messages import log

_HEADER = struct.Struct("<QQQ")  # version, bytes of the progress, number of tensors

_CONSTANTS = (torch.dtype, torch.device, Enum, range, PurePath)
_warned: set[str] = set()  # of these kinds of values


def plain(value: Any) -> Any:
    """Returns a copy of a state without functions and objects: some schedulers have these in their
    state. What is missing stays as the script has made it."""
    if isinstance(value, dict):
        copy = {key: plain(item) for key, item in value.items()}
        return {key: item for key, item in copy.items() if item is not plain}
    if isinstance(value, (list, tuple)):
        items = [plain(item) for item in value]
        return plain if any(item is plain for item in items) else items if isinstance(value, list) else tuple(items)
    if type(value).__module__ == "numpy" and not callable(value) and hasattr(value, "item"):
        return value if type(value).__name__ == "ndarray" else value.item()
    if isinstance(value, torch.Tensor) or type(value) in (bool, int, float, str, bytes, type(None), set, deque):
        return value
    kind = type(value).__name__
    if not (callable(value) or hasattr(value, "state_dict") or isinstance(value, _CONSTANTS) or kind in _warned):
        _warned.add(kind)
        log.warning("a state contains an object of type %s, which is not saved: a restarted rank has it as the script "
                    "has made it", kind)
    return plain


class _Pickler(pickle.Pickler):
    """Encodes a state, and leaves its tensors to torch."""

    def __init__(self, out: io.BytesIO):
        super().__init__(out)
        self.tensors: list[torch.Tensor] = []

    def persistent_id(self, thing: Any) -> Any:
        if isinstance(thing, deque):
            return "deque", plain(list(thing)), thing.maxlen
        if type(thing).__name__ == "ndarray":
            return "array", torch.tensor(thing)
        if not isinstance(thing, torch.Tensor):
            return None
        self.tensors.append(thing)
        return len(self.tensors) - 1


class _Unpickler(pickle.Unpickler):
    """Decodes plain values only. So data from another rank can't run code here."""

    def __init__(self, data: io.BytesIO, tensors: list[torch.Tensor]):
        super().__init__(data)
        self.tensors = tensors

    def persistent_load(self, name: Any) -> Any:
        if isinstance(name, int):
            return self.tensors[name]
        return name[1].numpy() if name[0] == "array" else deque(*name[1:])

    def find_class(self, module: str, name: str) -> Any:
        raise pickle.UnpicklingError(f"the state of a rank contains {module}.{name}")


def pack_into(state: dict[str, Any], file: IO[bytes]) -> None:
    """Writes a state of plain values and tensors, without a copy of the tensors."""
    out = io.BytesIO()
    pickler = _Pickler(out)
    pickler.dump(plain(state))
    file.write(len(out.getvalue()).to_bytes(8, "little") + out.getvalue())
    torch.save(pickler.tensors, file)


def pack(state: dict[str, Any]) -> bytes:
    """Encodes such a state."""
    data = io.BytesIO()
    pack_into(state, data)
    return data.getvalue()


def unpack(data: bytes) -> dict[str, Any]:
    """Decodes a state."""
    end = 8 + int.from_bytes(data[:8], "little")
    tensors = torch.load(io.BytesIO(data[end:]), map_location="cpu", weights_only=True)
    state: dict[str, Any] = _Unpickler(io.BytesIO(data[8:end]), tensors).load()
    return state


@dataclass
class Snapshot:
    """A rank after an exchange."""

    version: int
    progress: bytes  # packed; other ranks can use it too
    agreed: list[torch.Tensor]  # the same on all ranks; float32, one dimension

    def encode(self) -> bytearray:
        data = bytearray(_HEADER.pack(self.version, len(self.progress), len(self.agreed)))
        data += self.progress
        for tensor in self.agreed:
            data += tensor.numel().to_bytes(8, "little")
            data += memoryview(tensor.numpy()).cast("B")
        return data

    @staticmethod
    def decode(data: bytearray) -> Snapshot:
        version, size, count = _HEADER.unpack_from(data)
        end = _HEADER.size + size
        snapshot = Snapshot(version, bytes(data[_HEADER.size:end]), [])
        for _ in range(count):
            start = end + 8
            end = start + 4 * int.from_bytes(data[end:start], "little")
            snapshot.agreed.append(torch.frombuffer(data[start:end] or bytearray(4), dtype=torch.float32)
                                   [:(end - start) // 4].clone())
        return snapshot


class Snapshots:
    """Writes snapshots in the background, one at a time."""

    def __init__(self, group: Group):
        self._group = group
        self._writer = ThreadPoolExecutor(1, "nexus-snapshots")
        self._open: Future[None] | None = None

    def newest(self) -> Snapshot | None:
        """Reads the newest snapshot of this rank on this worker."""
        try:
            _, data = self._group.load_checkpoint()
            return Snapshot.decode(data)
        except NotFound:
            return None

    def write(self, snapshot: Snapshot) -> None:
        """Begins to write a snapshot. The next exchange may only begin when it is on disk."""
        self.wait()
        arguments = snapshot.version, snapshot.encode()
        try:
            self._open = self._writer.submit(self._save, *arguments)
        except RuntimeError:  # the program is ending, and Python starts no thread
            self._save(*arguments)

    def _save(self, version: int, data: bytearray) -> None:
        try:
            self._group.save_checkpoint(version, data)
        except Error as error:
            log.warning("cannot save the state of rank %d: %s. If the rank fails, it continues with the state of "
                        "another one", self._group.rank, error)

    def wait(self) -> None:
        """Waits until the last snapshot is on disk."""
        writing, self._open = self._open, None
        if writing:
            writing.result()
