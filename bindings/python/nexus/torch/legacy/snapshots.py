"""The snapshots of release 0.1.0: the whole state of a rank after each exchange, as a checkpoint of libnexus."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from functools import partial

import torch

from nexus.errors import Error, NotFound
from nexus.group import Group
from nexus.torch.core.rank import log
from nexus.torch.core.state import Background

_HEADER = struct.Struct("<QQQ")  # version, bytes of the progress, number of tensors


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
        self._writer = Background("snapshots")
        self.wait = self._writer.wait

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
        self._writer.submit(partial(self._save, snapshot.version, snapshot.encode()))

    def _save(self, version: int, data: bytearray) -> None:
        try:
            self._group.save_checkpoint(version, data)
        except Error as error:
            log.warning("cannot save the state of rank %d: %s. If the rank fails, it continues with the state of "
                        "another one", self._group.rank, error)
