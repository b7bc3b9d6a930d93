"""What the ranks tell each other once, at the start, and a restarted rank needs again."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from nexus.group import Group

#: The minor number of a release: 2 stands for 0.2.0 and earlier ones.
THIS_RELEASE = 4
#: A rank adds this to its bytes, which tells its release. Release 0.3.0 adds 0.25, and all releases round it away.
_MARK = 0.375


def gather_with_release(group: Group, name: str, numbers: Sequence[int]) -> tuple[list[list[int]], int]:
    """Returns the numbers of all ranks, modulo 2**32, and the oldest release that a rank runs. After a restart it
    returns the same.

    The result of a collective is lost with its aggregator, and a rank that repeats it would wait for ever. Parameters
    have a second copy. So each rank writes its bytes into its row of such an array.
    """
    world = group.world_size
    table = torch.zeros(world, len(numbers), 4, dtype=torch.float32, device="cpu")
    if not group.parameters(table, name=name):
        change = torch.zeros_like(table)  # the aggregators subtract the mean
        own = table.new_tensor([list((number % 2**32).to_bytes(4, "little")) for number in numbers])
        change[group.rank] = -world * (own + _MARK)
        group.push_pull(change, table, name=name, learning_rate=1.0, codec="none")
    rows = [[int.from_bytes(bytes(number), "little") for number in row] for row in table.round().int().tolist()]
    mark = float((table - table.round()).min())
    return rows, THIS_RELEASE if mark > 0.3125 else 3 if mark > 0.125 else 2


def gather_durable(group: Group, name: str, numbers: Sequence[int]) -> list[list[int]]:
    """Returns only the numbers."""
    return gather_with_release(group, name, numbers)[0]
