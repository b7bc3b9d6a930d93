"""Finds the blocks of the first model that a rank has already, so that they need not travel.

One rank puts a checksum of each block on the aggregators, and the others compare their own. The checksums only decide
who may send a block. Before a rank keeps a block, libnexus compares a strong hash with the aggregator's hash.

An aggregator without a rank beside it must still get its part. The ranks that have the whole model train meanwhile.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Sequence
from contextlib import suppress

import torch

from nexus._call import Call
from nexus.errors import Error
from nexus.group import BASE_BLOCK, Group
from nexus.torch.core.exchange.fragments import Fragment

#: A smaller model travels in the time that the checksums need.
_ELEMENTS_MIN = 1 << 14

#: For each fragment, a byte for each block, as ``Group.base`` takes it: 1 if this rank has the block, and otherwise 0.
KnownBlocks = dict[Fragment, bytes]


def _count_blocks(fragment: Fragment) -> int:
    """Returns the number of blocks in a fragment. The last may be short."""
    return (len(fragment.base) + BASE_BLOCK - 1) // BASE_BLOCK


def _list_checksums(fragments: Sequence[Fragment]) -> torch.Tensor:
    """Returns a float32 tensor with a row for each block of the weights, which holds the block's CRC-32.

    A float32 holds only 24 bits exactly, so a row has the upper and the lower 16 bits of the checksum.
    """
    rows = []
    for fragment in fragments:
        for block in torch.split(fragment.base, BASE_BLOCK):
            rows.append(divmod(zlib.crc32(block.numpy()), 1 << 16))
    return torch.tensor(rows, dtype=torch.float32, device="cpu")


def checksum(fragments: Sequence[Fragment]) -> int:
    """Returns one checksum of the base. It is never 0."""
    return zlib.crc32(_list_checksums(fragments).numpy()) | 1


def is_worth_comparing(fragments: Sequence[Fragment]) -> bool:
    """Returns whether the model is so large that comparing checksums is faster than simply sending the model."""
    return sum(len(fragment.base) for fragment in fragments) >= _ELEMENTS_MIN


def mark_all_blocks(fragments: Sequence[Fragment], is_known: bool) -> KnownBlocks:
    """Returns flags that mark all blocks of the first model as present on this rank, or all as missing."""
    flag = b"\x01" if is_known else b"\x00"
    return {fragment: flag * _count_blocks(fragment) for fragment in fragments}


def find_known_blocks(
    group: Group, fragments: Sequence[Fragment], name: str, timeline: int = 0, create: bool = True
) -> KnownBlocks:
    """Returns the blocks that this rank has already. The further arguments go to ``Group.base``, for the checksums."""
    own_checksums = _list_checksums(fragments)
    first_checksums = own_checksums.clone()
    group.base(first_checksums.view(-1), name=name, timeline=timeline, create=create)
    is_block_equal = (own_checksums == first_checksums).all(dim=1)
    flags_by_fragment = torch.split(is_block_equal, [_count_blocks(fragment) for fragment in fragments])
    return {fragment: bytes(flags.tolist()) for fragment, flags in zip(fragments, flags_by_fragment)}


def wait_for_all(calls: Sequence[Call[int]], seconds: float | None = None) -> bool:
    """Waits for all transfers, for at most so many seconds in total, and returns whether all have ended.

    The error of a failed transfer is raised only after all have ended, when no transfer writes into the weights.
    """
    deadline = None if seconds is None else time.monotonic() + seconds
    for call in calls:
        with suppress(Error, TimeoutError):
            call.wait(None if deadline is None else max(deadline - time.monotonic(), 0))
    if deadline is not None and not all(call.done() for call in calls):
        return False
    for call in calls:
        call.wait()  # This raises the call's error, if it has one.
    return True
