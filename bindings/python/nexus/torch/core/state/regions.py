"""The regions of a checkpoint: the aggregators can supply the base, and the worker can leave out the optional one.

    description | base | other tensors | optional | index

Each region begins with a chunk of the masters, and so does each part of the base. docs/internals/disk-format.md
describes the bytes, and actors/chunks/worker/group_plan.h how they travel.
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
from typing import IO, NamedTuple

#: The masters store a file in chunks of this size.
CHUNK_BYTES = 256 << 10

# The description ends with a footer: one _PART for each part of the base, then _FIELDS, and then _TRAILER.
#: The offset of a part without the gaps in its array, and its bytes.
_PART = struct.Struct("<QQ")
#: The size of the first pickle, the offsets of the last three regions, the number of parts, ``lean_suffices``, and the
#: checksums of the base and of the optional region.
_FIELDS = struct.Struct("<QQQQI?3xII")
#: The checksum of the rest of the file, and the magic.
_TRAILER = struct.Struct("<I8s")
_MAGIC = b"NXPARTS\n"
#: The checksum of the rest begins at this offset of the file's header.
_CHECKSUM_START = 16
_PIECE_BYTES = 1 << 20


def round_up_to_chunk(size: int) -> int:
    """Rounds a number of bytes up to whole chunks of the masters."""
    padding = -size % CHUNK_BYTES
    return size + padding


def _read_range(file: IO[bytes], start: int, end: int) -> Iterator[bytes]:
    """Yields the bytes from ``start`` to ``end`` in small pieces. Stops early at the end of the file."""
    file.seek(start)
    while start < end:
        piece = file.read(min(end - start, _PIECE_BYTES))
        if not piece:
            return
        start += len(piece)
        yield piece


def _checksum_range(file: IO[bytes], start: int, end: int, checksum: int = 0) -> int:
    """Returns the CRC-32 of the bytes from ``start`` to ``end``. It continues ``checksum``."""
    for piece in _read_range(file, start, end):
        checksum = zlib.crc32(piece, checksum)
    return checksum


class _Move(NamedTuple):
    """A range of bytes, with its offset in a checkpoint file and its offset when the gaps of the base are closed."""

    stored_offset: int
    gapless_offset: int
    size: int


@dataclass
class Regions:
    """The layout of a checkpoint file that is divided into regions.

    The offsets are those of the whole file, also if a copy lacks the optional region.

    Attributes:
        first_pickle_bytes: The size of the first pickle. The second pickle, if there is one, names no optional tensor.
        base: The offset of the base.
        others: The offset of the other tensors that are not optional.
        optional: The offset of the tensors that a copy may leave out.
        index: The offset of the model's index.
        parts: For each part of the base, its offset without the gaps of its array, and its bytes.
        lean_suffices: A restart takes a copy without the optional region, even if an older file has that region.
        has_newer_base: The aggregators have supplied a later version of the base than the rank has written.
        is_lean: This copy lacks the optional region.
    """

    first_pickle_bytes: int = 0
    base: int = 0
    others: int = 0
    optional: int = 0
    index: int = 0
    parts: list[tuple[int, int]] = field(default_factory=list)
    lean_suffices: bool = False
    has_newer_base: bool = False
    is_lean: bool = False
    _base_checksum: int = 0
    _optional_checksum: int = 0

    @staticmethod
    def count_footer_bytes(part_count: int) -> int:
        """Returns the size of the footer, which ends the description of a file and tells where its regions are."""
        return part_count * _PART.size + _FIELDS.size + _TRAILER.size

    def _list_moves(self) -> list[_Move]:
        """Returns where the file has each part of the base, and where it would be without padding.

        The file pads each part to whole chunks, the units in which the masters store it.
        """
        moves = []
        stored_offset = self.base
        for gapless_offset, size in self.parts:
            moves.append(_Move(stored_offset, gapless_offset, size))
            stored_offset += round_up_to_chunk(size)
        return moves

    @property
    def has_gaps(self) -> bool:
        """Whether padding lies between the parts of a flat array of weights, so that it cannot be mapped as it is."""
        return any(move.stored_offset != move.gapless_offset for move in self._list_moves())

    def _checksum_rest(self, file: IO[bytes]) -> int:
        """Returns the CRC-32 of a checkpoint file without its base and its optional tensors.

        These two regions have their own checksums, because a copy of the file may get newer weights, and may leave out
        the optional tensors, such as the optimizers' moments.
        """
        checksum = _checksum_range(file, _CHECKSUM_START, self.base - _TRAILER.size)
        checksum = _checksum_range(file, self.others, self.optional, checksum)
        index_start = self.optional if self.is_lean else self.index
        file_size = file.seek(0, os.SEEK_END)
        return _checksum_range(file, index_start, file_size, checksum)

    def seal(self, file: IO[bytes]) -> None:
        """Completes a checkpoint file with the offsets and checksums of its regions, so that a reader can verify it.

        The file must already have its tensors, its index, and the sizes in its header.
        """
        base_checksum = _checksum_range(file, self.base, self.others)
        optional_checksum = _checksum_range(file, self.optional, self.index)
        file.seek(self.base - self.count_footer_bytes(len(self.parts)))
        file.write(b"".join(_PART.pack(*part) for part in self.parts))
        offsets = (self.others, self.optional, self.index)
        checksums = (base_checksum, optional_checksum)
        file.write(_FIELDS.pack(self.first_pickle_bytes, *offsets, len(self.parts), self.lean_suffices, *checksums))
        trailer = _TRAILER.pack(self._checksum_rest(file), _MAGIC)
        file.seek(self.base - _TRAILER.size)
        file.write(trailer)

    @classmethod
    def read(cls, file: IO[bytes], base: int, whole_size: int) -> Regions | None:
        """Reads the layout of a checkpoint file, and checks all except its base and its optional tensors.

        Returns None if the file has no regions. Raises ValueError if it is damaged.

        Args:
            base: The offset at which the description ends.
            whole_size: The size in the header, which includes the optional region.
        """
        file_size = file.seek(0, os.SEEK_END)
        if not CHUNK_BYTES <= base <= file_size:
            return None
        file.seek(base - cls.count_footer_bytes(part_count=0))
        values = _FIELDS.unpack(file.read(_FIELDS.size))
        pickle_bytes, others, optional, index, part_count, lean_suffices, base_checksum, optional_checksum = values
        rest_checksum, magic = _TRAILER.unpack(file.read(_TRAILER.size))
        if magic != _MAGIC:
            return None
        lean_size = whole_size - (index - optional)
        if file_size not in (whole_size, lean_size):
            raise ValueError(f"it has {file_size} bytes instead of {whole_size}")
        regions = Regions(
            first_pickle_bytes=pickle_bytes,
            base=base,
            others=others,
            optional=optional,
            index=index,
            lean_suffices=lean_suffices,
            is_lean=file_size < whole_size,
            _base_checksum=base_checksum,
            _optional_checksum=optional_checksum,
        )
        footer_bytes = cls.count_footer_bytes(part_count)
        is_ordered = footer_bytes <= base <= others <= optional <= index <= whole_size
        if not is_ordered or regions._checksum_rest(file) != rest_checksum:
            raise ValueError("its checksum is wrong")
        file.seek(base - footer_bytes)
        regions.parts = [(offset, size) for offset, size in _PART.iter_unpack(file.read(part_count * _PART.size))]
        return regions

    def verify(self, file: IO[bytes]) -> None:
        """Checks the base and the optional tensors of a file. Raises ValueError if damaged.

        Newer weights that came from the aggregators have no checksum. The worker has already verified each of their
        chunks, so they only need to be flushed to the disk.
        """
        if self.has_newer_base:
            os.fsync(file.fileno())
        elif _checksum_range(file, self.base, self.others) != self._base_checksum:
            raise ValueError("its checksum is wrong")
        if not self.is_lean and _checksum_range(file, self.optional, self.index) != self._optional_checksum:
            raise ValueError("its checksum is wrong")

    @contextmanager
    def closing_gaps(self, file: IO[bytes], folder: Path) -> Iterator[IO[bytes]]:
        """Yields the checkpoint file without padding inside its weights, so that each tensor can be memory-mapped.

        If there is such padding, the result is a temporary file in ``folder``, without the optional tensors. A copy in
        memory could be too much for the rank.
        """
        if not self.has_gaps:
            yield file
            return
        other_tensors = _Move(self.others, self.others, size=self.optional - self.others)
        with tempfile.TemporaryFile(dir=folder) as gapless_file:
            for move in [*self._list_moves(), other_tensors]:
                gapless_file.seek(move.gapless_offset)
                gapless_file.writelines(_read_range(file, move.stored_offset, move.stored_offset + move.size))
            gapless_file.flush()
            yield gapless_file
