"""A table on the aggregators in which each rank fills one row with bytes.

The table is an array of parameters, with one number for each byte. Parameters have a second copy, so a restarted rank
can read the table again. The first byte of a row is never 0.
"""

from __future__ import annotations

from typing import Any

import torch

from nexus._call import Call
from nexus.group import Group


def encode(row: bytes, rank: int, world: int) -> torch.Tensor:
    """Returns a flat table of zeros in which only the row of this rank is filled, with one float for each byte."""
    values = torch.zeros(world, len(row), dtype=torch.float32, device="cpu")
    values.numpy()[rank] = list(row)
    return values.view(-1)


def decode(mean: torch.Tensor, world: int) -> bytes:
    """Recovers the bytes of all rows from the mean of the tables that the ranks have made with ``encode``.

    A rank that has ended is not part of the mean, and its row has only zeros.
    """
    rows = mean.numpy().reshape(world, -1)
    # The first byte of a filled row is at least 1, and so its mean is at least 1 / world.
    is_row_filled = rows[:, 0] > 0.5 / world
    contributors = int(is_row_filled.sum())
    return bytes((rows * contributors).round().astype("uint8").tobytes())


class SharedTable:
    """One rank's copy of a table on the aggregators, in which each rank fills one row with bytes."""

    def __init__(self, group: Group, name: str, row_bytes: int):
        self._group = group
        self._name = name
        self._mean = torch.zeros(group.world_size * row_bytes, dtype=torch.float32, device="cpu")

    @property
    def rows(self) -> bytes:
        """The bytes of all rows in the order of the ranks, as of the last read or write."""
        return decode(self._mean, self._group.world_size)

    def read(self, version: int | None = None) -> int:
        """Reads this version of the table, or the newest. Returns its number: how often the ranks have written it."""
        return int(self._group.base(self._mean, name=self._name, version=version))

    def start_writing(self, row: bytes) -> Call[Any]:
        """Starts to send the row of this rank. When the returned call has ended, ``rows`` has the rows of all ranks."""
        sent = encode(row, self._group.rank, self._group.world_size)
        return self._group.merge(self._mean, sent, name=self._name, learning_rate=1.0, momentum=0.0, codec="none")
