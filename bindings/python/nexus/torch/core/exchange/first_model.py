"""Finds the blocks of the first model that a rank has already, so that they need not travel.

One rank puts a checksum of each block on the aggregators, and the others compare their own. The checksums only decide
who may send a block. Before a rank keeps a block, libnexus compares a strong hash with that of the aggregator.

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

#: A byte for each block of a fragment, as ``Group.base`` takes it.
Known = dict[Fragment, bytes]


def _count_blocks(fragment: Fragment) -> int:
    return -(-len(fragment.base) // BASE_BLOCK)


def _list_checksums(fragments: Sequence[Fragment]) -> torch.Tensor:
    """Returns a row for each block. A float32 holds only 24 bits, so a row has the two halves of a checksum."""
    blocks = (block for fragment in fragments for block in torch.split(fragment.base, BASE_BLOCK))
    halves = [divmod(zlib.crc32(block.numpy()), 1 << 16) for block in blocks]
    return torch.tensor(halves, dtype=torch.float32, device="cpu")


def checksum(fragments: Sequence[Fragment]) -> int:
    """Returns one for all blocks, which is never 0."""
    return zlib.crc32(_list_checksums(fragments).numpy()) | 1


def is_worth_comparing(fragments: Sequence[Fragment]) -> bool:
    return sum(len(fragment.base) for fragment in fragments) >= _ELEMENTS_MIN


def know_all(fragments: Sequence[Fragment], is_known: bool) -> Known:
    """Returns that this rank has all blocks, or none."""
    return {fragment: bytes([is_known]) * _count_blocks(fragment) for fragment in fragments}


def compare(group: Group, fragments: Sequence[Fragment], name: str, timeline: int = 0, create: bool = True) -> Known:
    """Compares the base of these fragments with the first model. The other arguments are those of ``Group.base``."""
    own = _list_checksums(fragments)
    first = own.clone()
    group.base(first.view(-1), name=name, timeline=timeline, create=create)
    equal = torch.split((own == first).all(dim=1), [_count_blocks(fragment) for fragment in fragments])
    return {fragment: bytes(blocks.tolist()) for fragment, blocks in zip(fragments, equal)}


def wait_for_all(calls: Sequence[Call[int]], seconds: float | None = None) -> bool:
    """Returns whether the calls have ended in time. Raises the first error only when none writes into a base."""
    until = None if seconds is None else time.monotonic() + seconds
    for call in calls:
        with suppress(Error, TimeoutError):
            call.wait(None if until is None else max(until - time.monotonic(), 0))
    if until is not None and not all(call.done() for call in calls):
        return False
    for call in calls:
        call.wait()
    return True
