"""What the ranks of a synchronous training tell each other beside the gradients of each step."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from nexus.torch import release_0_4
from nexus.torch.core.rank import Feature, Hello


class Header(NamedTuple):
    """What one rank says, or the sum of what all ranks say. A new field goes to the end; older ranks send 0 there."""

    active: int = 0  # 1 from a rank that has data
    writing: int = 0  # 1 from a rank that writes a checkpoint before its vote
    confirming: int = 0  # in the first exchange: 1 from a rank that will confirm each result
    checksum: int = 0  # at first of the gradients, which shows ranks with the same data; later of the learning rates
    square: int = 0  # of the checksum; with it, the two sums show whether all checksums are equal


class HeaderCodec:
    """The header as one number for each field. The aggregators return the mean."""

    name = "named notes"  # of the array that begins with the header
    size = 12  # the numbers after the fields are room for later ones

    def __init__(self, world: int):
        self._world = world

    def encode(self, header: Header) -> list[float]:
        return [*header, *[0] * (self.size - len(header))]

    def decode(self, means: Sequence[float]) -> dict[str, int]:
        return {name: round(mean * self._world) for name, mean in zip(Header._fields, means)}


def choose_codec(common: Hello, world: int) -> HeaderCodec | release_0_4.HeaderCodec:
    return HeaderCodec(world) if Feature.NAMED_FIELDS in common.features else release_0_4.HeaderCodec(world)
