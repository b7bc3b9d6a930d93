"""Reads single elements of the tensors in a safetensors file, without PyTorch."""

from __future__ import annotations

import json
import math
import struct
from dataclasses import dataclass
from typing import BinaryIO

_HEADER_BYTES_MAX = 100_000_000


@dataclass(frozen=True)
class _Type:
    size: int
    format: str  # of the module struct

    def read(self, data: bytes) -> float:
        """A bfloat16 is the upper half of a float32."""
        return float(struct.unpack(self.format, data.rjust(struct.calcsize(self.format), b"\0"))[0])


_TYPES = {"F64": _Type(8, "<d"), "F32": _Type(4, "<f"), "F16": _Type(2, "<e"), "BF16": _Type(2, "<f")}


@dataclass(frozen=True)
class Tensor:
    size: int  # elements
    type: _Type
    offset: int  # in the file

    def sample(self, file: BinaryIO, stride: int, count: int) -> list[float]:
        """Returns every ``stride``-th element, and at most ``count`` of them."""
        values = []
        for index in range(0, self.size, max(stride, 1))[:count]:
            file.seek(self.offset + index * self.type.size)
            values.append(self.type.read(file.read(self.type.size)))
        return values


def list_tensors(file: BinaryIO) -> list[Tensor]:
    """Returns the tensors of floating-point numbers. Raises ValueError if the file is damaged."""
    file_size = file.seek(0, 2)
    file.seek(0)
    header_size = int.from_bytes(file.read(8), "little")
    if header_size > min(file_size, _HEADER_BYTES_MAX):
        raise ValueError("its header is longer than the file")
    try:
        entries = [entry for name, entry in json.loads(file.read(header_size)).items() if name != "__metadata__"]
        tensors = [
            Tensor(
                math.prod(map(int, entry["shape"])),
                _TYPES[entry["dtype"]],
                8 + header_size + int(entry["data_offsets"][0]),
            )
            for entry in entries
            if entry["dtype"] in _TYPES
        ]
    except (AttributeError, TypeError, LookupError, OverflowError, RecursionError) as error:
        raise ValueError(f"its header is not that of safetensors: {error!r}") from None
    if any(one.offset < 0 or one.offset + one.size * one.type.size > file_size for one in tensors):
        raise ValueError("a tensor lies outside the file")
    return tensors
