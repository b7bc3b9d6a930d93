"""What the ranks tell each other once, at the start, and a restarted rank needs again."""

from __future__ import annotations

from collections.abc import Sequence

import torch

from nexus.group import Group

_BYTES_PER_NUMBER = 4


def gather_durable(group: Group, name: str, numbers: Sequence[int]) -> list[list[int]]:
    """Gathers the numbers of all ranks, modulo 2**32. A restarted rank that repeats the call gets the same result.

    The result of a collective is lost with its aggregator, and a rank that repeated the collective would wait for ever.
    Parameters have a second copy. So each rank writes its bytes into its row of an array of parameters.
    """
    world = group.world_size
    table = torch.zeros(world, len(numbers), _BYTES_PER_NUMBER, dtype=torch.float32, device="cpu")
    version = group.parameters(table, name=name)
    if not version:  # The ranks have not written the table yet.
        gradient = torch.zeros_like(table)
        own_bytes = [list((number % 2**32).to_bytes(_BYTES_PER_NUMBER, "little")) for number in numbers]
        # The aggregators subtract the mean of the gradients, so the factor -world leaves the bytes in the table.
        gradient[group.rank] = -world * table.new_tensor(own_bytes)
        group.push_pull(gradient, table, name=name, learning_rate=1.0, codec="none")
    numbers_by_rank = []
    for row in table.round().int().tolist():
        numbers_by_rank.append([int.from_bytes(bytes(number_bytes), "little") for number_bytes in row])
    return numbers_by_rank
