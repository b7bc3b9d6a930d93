"""What the ranks of a synchronous training tell each other beside the gradients of each step."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Header(NamedTuple):
    """The numbers that one rank sends beside its gradients, or their sums over all ranks.

    Add a new field at the end.

    Attributes:
        active: 1 from a rank that has data.
        writing: 1 from a rank that writes a checkpoint before its vote.
        confirming: In the first exchange, 1 from a rank that offers to confirm the receipt of each result.
        checksum: In the first steps, a checksum of the gradients, which reveals ranks with the same data. Later, a
            checksum of the learning rates. It is 0 from a rank without gradients.
        square: The square of the checksum. The two sums together show whether all checksums are equal.
    """

    active: int = 0
    writing: int = 0
    confirming: int = 0
    checksum: int = 0
    square: int = 0


class HeaderCodec:
    """Converts a header to the numbers that the aggregators average, and their means back to sums.

    Attributes:
        name: The name of the all-reduced array that begins with the header.
        size: How many numbers a header takes. The numbers after the fields are reserved for later fields.
    """

    name = "named notes"
    size = 12

    def __init__(self, world: int):
        self._world_size = world

    def encode(self, header: Header) -> list[float]:
        """Returns the fields of the header, padded with zeros to ``size`` numbers."""
        padding = [0] * (self.size - len(header))
        return [*header, *padding]

    def decode(self, means: Sequence[float]) -> dict[str, int]:
        """Returns the sum of each field over all ranks, by name, given the means of the encoded headers."""
        return {name: round(mean * self._world_size) for name, mean in zip(Header._fields, means)}
