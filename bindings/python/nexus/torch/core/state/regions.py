"""The regions of a checkpoint: the aggregators can supply one, and the worker can leave out another.

    description | base | other tensors | optional | index

Each region begins with a chunk of the masters, and so does each part of the base. docs/internals/disk-format.md
describes the bytes, and actors/chunks/worker/group_plan.h their way.
"""

from __future__ import annotations

import os
import struct
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

CHUNK_BYTES = 256 << 10

#: These end the description: the size of the first pickle, the offsets of the last three regions, the number of parts,
#: ``suffices``, and the checksums of the base and the optional region. Then come that of the rest, and the magic.
_FIELDS, _END, _MAGIC = struct.Struct("<QQQQI?3xII"), struct.Struct("<I8s"), b"NXPARTS\n"
_PART = struct.Struct("<QQ")
_CHECKED = 16  # the checksum of the rest begins at this offset of the header
_PIECE_BYTES = 1 << 20


def round_up(size: int) -> int:
    return size + -size % CHUNK_BYTES


def _read_range(file: IO[bytes], start: int, end: int) -> Iterator[bytes]:
    file.seek(start)
    while start < end and (piece := file.read(min(end - start, _PIECE_BYTES))):
        start += len(piece)
        yield piece


def _checksum(file: IO[bytes], start: int, end: int, checksum: int = 0) -> int:
    for piece in _read_range(file, start, end):
        checksum = zlib.crc32(piece, checksum)
    return checksum


@dataclass
class Regions:
    """Offsets are those of the whole file, also if a copy lacks the optional region."""

    described: int = 0  # bytes of the first pickle. The second one, if there is any, names no optional tensor
    base: int = 0
    others: int = 0
    optional: int = 0
    index: int = 0
    parts: list[tuple[int, int]] = field(default_factory=list)  # offset without the gaps of its array, and bytes
    suffices: bool = False  # a restart does not prefer an older file that has its optional region
    has_newer_base: bool = False  # the aggregators have supplied a later version than the rank has written
    is_lean: bool = False  # this copy lacks the optional region
    _checksums: list[int] = field(default_factory=list)  # of the base and the optional region

    @staticmethod
    def measure(parts: int) -> int:
        """Returns the bytes that end the description."""
        return parts * _PART.size + _FIELDS.size + _END.size

    def _list_moves(self) -> list[tuple[int, int, int]]:
        """Returns for each part where the file has it, its offset, and its bytes."""
        found, stored = [], self.base
        for offset, size in self.parts:
            found.append((stored, offset, size))
            stored += round_up(size)
        return found

    @property
    def has_gaps(self) -> bool:
        return any(stored != offset for stored, offset, _ in self._list_moves())

    def _checksum_rest(self, file: IO[bytes]) -> int:
        checksum = _checksum(file, self.others, self.optional, _checksum(file, _CHECKED, self.base - _END.size))
        return _checksum(file, self.optional if self.is_lean else self.index, file.seek(0, os.SEEK_END), checksum)

    def seal(self, file: IO[bytes]) -> None:
        """Writes the end of the description into a file that has its content and the sizes in its header."""
        checksums = _checksum(file, self.base, self.others), _checksum(file, self.optional, self.index)
        file.seek(self.base - self.measure(len(self.parts)))
        file.write(b"".join(_PART.pack(*part) for part in self.parts))
        offsets = self.others, self.optional, self.index
        file.write(_FIELDS.pack(self.described, *offsets, len(self.parts), self.suffices, *checksums))
        end = _END.pack(self._checksum_rest(file), _MAGIC)
        file.seek(self.base - _END.size)
        file.write(end)

    @classmethod
    def read(cls, file: IO[bytes], base: int, whole_size: int) -> Regions | None:
        """Reads all but the base and the optional region. base: the end of the description. Returns None if the file
        has no regions. Raises ValueError if it is damaged."""
        size = file.seek(0, os.SEEK_END)
        if not CHUNK_BYTES <= base <= size:
            return None
        file.seek(base - cls.measure(0))
        described, others, optional, index, count, suffices, *checksums = _FIELDS.unpack(file.read(_FIELDS.size))
        checksum, magic = _END.unpack(file.read(_END.size))
        if magic != _MAGIC:
            return None
        if size not in (whole_size, whole_size - (index - optional)):
            raise ValueError(f"it has {size} bytes instead of {whole_size}")
        found = cls(described, base, others, optional, index, [], suffices, False, size < whole_size, checksums)
        is_ordered = cls.measure(count) <= base <= others <= optional <= index <= whole_size
        if not is_ordered or found._checksum_rest(file) != checksum:
            raise ValueError("its checksum is wrong")
        file.seek(base - cls.measure(count))
        found.parts = [(offset, size) for offset, size in _PART.iter_unpack(file.read(count * _PART.size))]
        return found

    def verify(self, file: IO[bytes]) -> None:
        """Reads the other two regions. The worker has compared each chunk of a newer base with its name, so that only
        needs to be on the disk."""
        if self.has_newer_base:
            os.fsync(file.fileno())
        elif _checksum(file, self.base, self.others) != self._checksums[0]:
            raise ValueError("its checksum is wrong")
        if not self.is_lean and _checksum(file, self.optional, self.index) != self._checksums[1]:
            raise ValueError("its checksum is wrong")

    @contextmanager
    def closing_gaps(self, file: IO[bytes], folder: Path) -> Iterator[IO[bytes]]:
        """Yields a file that has each tensor before the optional region in one piece. It is no copy in memory, because
        that could be too much for the rank."""
        if not self.has_gaps:
            yield file
            return
        with tempfile.TemporaryFile(dir=folder) as closed:
            for stored, offset, size in [*self._list_moves(), (self.others, self.others, self.optional - self.others)]:
                closed.seek(offset)
                closed.writelines(_read_range(file, stored, stored + size))
            closed.flush()
            yield closed
