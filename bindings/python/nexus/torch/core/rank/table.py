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
    """Returns the array in which only this rank has filled its row."""
    values = torch.zeros(world, len(row), dtype=torch.float32, device="cpu")
    values.numpy()[rank] = list(row)
    return values.view(-1)


def decode(mean: torch.Tensor, world: int) -> bytes:
    """Takes the mean of such arrays, and returns all rows. A rank that has ended is not in the mean: it has zeros."""
    rows = mean.numpy().reshape(world, -1)
    present = int((rows[:, 0] > 0.5 / world).sum())
    return bytes((rows * present).round().astype("uint8").tobytes())


class SharedTable:
    """The copy that one rank has of a table."""

    def __init__(self, group: Group, name: str, row_bytes: int):
        self._group = group
        self._name = name
        self._mean = torch.zeros(group.world_size * row_bytes, dtype=torch.float32, device="cpu")

    @property
    def rows(self) -> bytes:
        """All rows, as the last call has left them."""
        return decode(self._mean, self._group.world_size)

    def read(self, version: int | None = None) -> int:
        """Reads the newest version, or this one. Returns its number: how often the ranks have written the table."""
        return int(self._group.base(self._mean, name=self._name, version=version))

    def start_writing(self, row: bytes) -> Call[Any]:
        """Sends the row of this rank. The call ends with the rows of all ranks."""
        sent = encode(row, self._group.rank, self._group.world_size)
        return self._group.merge(self._mean, sent, name=self._name, learning_rate=1.0, momentum=0.0, codec="none")
