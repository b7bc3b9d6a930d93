"""Reads the snapshot of a fixed training that has begun with release 0.1.0. It is a checkpoint of libnexus.

That release kept the outer momentum on the ranks. Its formula is that of the aggregators.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

import torch

from nexus.errors import NotFound
from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.state import State, unpack

#: The outer optimizer of that release, unless the script has chosen other values.
OUTER_LR = 0.8
OUTER_MOMENTUM = 0.5

#: A snapshot begins with its cycle, the bytes of its state, and the number of its arrays. The state and arrays follow.
_HEADER = struct.Struct("<QQQ")
_ARRAY_COUNT = 3
#: Each array begins with the number of its float32 elements, in so many bytes.
_ARRAY_LENGTH_BYTES = 8
#: The array of the buffers begins with the sync headers: some numbers for the group, and some for each rank.
_GROUP_HEADER_FLOATS = 6
_RANK_HEADER_FLOATS = 3
_SEED_INDEX = 1


@dataclass
class FirstReleaseSnapshot:
    """The state of a rank after an exchange, as release 0.1.0 has stored it.

    With a single rank, the arrays are empty and the seed is 0.

    Attributes:
        state: A stored ``Snapshot``.
        momentum: The outer momentum.
        seed: The seed of the order of the data.
    """

    cycle: int
    state: State
    base: torch.Tensor
    buffers: torch.Tensor
    momentum: torch.Tensor
    seed: int


def _decode_floats(data: bytes | bytearray) -> torch.Tensor:
    """Returns a float32 tensor with a copy of the data, which may be empty."""
    # torch.frombuffer refuses an empty buffer, so the buffer gets an extra first element.
    return torch.frombuffer(bytearray(FLOAT32_BYTES) + data, dtype=torch.float32)[1:]


def decode(data: bytes | bytearray, world: int) -> FirstReleaseSnapshot | None:
    """Decodes a snapshot of release 0.1.0 from a job with ``world`` ranks.

    Returns None if the data has another format, because a script may write checkpoints of its own.
    """
    if len(data) < _HEADER.size:
        return None
    cycle, state_bytes, array_count = _HEADER.unpack_from(data)
    state_end = _HEADER.size + state_bytes

    array_slices = []
    offset = state_end
    for _ in range(_ARRAY_COUNT):
        start = offset + _ARRAY_LENGTH_BYTES
        element_count = int.from_bytes(data[offset:start], "little")
        offset = start + FLOAT32_BYTES * element_count
        array_slices.append(slice(start, offset))
    if array_count != _ARRAY_COUNT or offset != len(data):
        return None

    base, headers_and_buffers, momentum = (_decode_floats(data[array_slice]) for array_slice in array_slices)
    state = unpack(bytes(data[_HEADER.size : state_end]))
    header_floats = _GROUP_HEADER_FLOATS + _RANK_HEADER_FLOATS * world
    buffers = headers_and_buffers[header_floats:]
    seed = round(float(headers_and_buffers[_SEED_INDEX]))
    return FirstReleaseSnapshot(cycle, state, base, buffers, momentum, seed)


def read(group: Group) -> FirstReleaseSnapshot | None:
    """Returns the newest snapshot of release 0.1.0 that this rank has on its worker, or None if it has none."""
    try:
        _, data = group.load_checkpoint()
        return decode(data, group.world_size)
    except NotFound:
        return None
