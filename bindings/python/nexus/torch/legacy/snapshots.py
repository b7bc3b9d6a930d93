"""Reads the snapshot of a fixed training that has begun with release 0.1.0. It is a checkpoint of libnexus.

That release kept the outer momentum on the ranks. Its formula is that of the aggregators.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

import torch

from nexus.errors import NotFound
from nexus.group import Group
from nexus.torch.core.state import State, unpack

#: The outer optimizer of that release, unless the script has chosen one.
OUTER_LR = 0.8
OUTER_MOMENTUM = 0.5

_HEADER = struct.Struct("<QQQ")  # the cycle, the bytes of the state, the number of arrays
_ARRAYS = 3
#: The array of the buffers begins with notes: some numbers for the group, and some for each rank.
_NOTES_OF_GROUP = 6
_NOTES_OF_RANK = 3
_SEED_INDEX = 1


@dataclass
class FirstSnapshot:
    """A rank after an exchange. With a single rank the arrays are empty, and the seed is 0."""

    cycle: int
    state: State  # a stored ``Snapshot``
    base: torch.Tensor
    buffers: torch.Tensor
    momentum: torch.Tensor
    seed: int  # of the order of the data


def decode(data: bytes | bytearray, world: int) -> FirstSnapshot | None:
    """Returns None for other data: a script may write checkpoints of its own."""
    if len(data) < _HEADER.size:
        return None
    cycle, state_bytes, count = _HEADER.unpack_from(data)
    places = []
    end = _HEADER.size + state_bytes
    for _ in range(_ARRAYS):
        start = end + 8
        end = start + 4 * int.from_bytes(data[end:start], "little")
        places.append(slice(start, end))
    if count != _ARRAYS or end != len(data):
        return None
    base, shared, momentum = (torch.frombuffer(bytearray(4) + data[place], dtype=torch.float32)[1:] for place in places)
    state = unpack(bytes(data[_HEADER.size : _HEADER.size + state_bytes]))
    buffers = shared[_NOTES_OF_GROUP + _NOTES_OF_RANK * world :]
    return FirstSnapshot(cycle, state, base, buffers, momentum, round(float(shared[_SEED_INDEX])))


def read(group: Group) -> FirstSnapshot | None:
    """Returns the newest one that this rank has on its worker."""
    try:
        return decode(group.load_checkpoint()[1], group.world_size)
    except NotFound:
        return None
