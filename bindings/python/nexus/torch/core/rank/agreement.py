"""What the ranks tell each other once, at the start, and a restarted rank needs again."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from nexus.group import Group
from nexus.torch.release_0_4 import GATHER_MARK


def gather_durable(group: Group, name: str, numbers: Sequence[int]) -> list[list[int]]:
    """Returns the numbers of all ranks, modulo 2**32. After a restart it returns the same.

    The result of a collective is lost with its aggregator, and a rank that repeats it would wait for ever. Parameters
    have a second copy. So each rank writes its bytes into its row of such an array.
    """
    world = group.world_size
    table = torch.zeros(world, len(numbers), 4, dtype=torch.float32, device="cpu")
    if not group.parameters(table, name=name):
        change = torch.zeros_like(table)  # the aggregators subtract the mean
        own = table.new_tensor([list((number % 2**32).to_bytes(4, "little")) for number in numbers])
        change[group.rank] = -world * (own + GATHER_MARK)
        group.push_pull(change, table, name=name, learning_rate=1.0, codec="none")
    return [[int.from_bytes(bytes(number), "little") for number in row] for row in table.round().int().tolist()]
