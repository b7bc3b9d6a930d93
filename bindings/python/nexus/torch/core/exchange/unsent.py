"""Keeps what a rank has learned since its last exchange, while the script tests or saves the common model."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import torch

from nexus.torch.core.exchange import momentum
from nexus.torch.core.exchange.fragments import Fragment, Fragments


class CommonValues(NamedTuple):
    """The common values of a fragment. They must not change while the own ones are set aside."""

    owner: Fragments
    fragment: Fragment
    values: torch.Tensor


class UnsentUpdate:
    """The constructor gives the model the common values. The rank's own values are then in a file.

    It raises ``OSError`` if the disk has no room for them. The model is unchanged in that case.
    """

    def __init__(self, parts: Sequence[CommonValues]):
        self._parts = [part for part in parts if len(part.values)]
        sizes = [len(part.values) for part in self._parts]
        self._own = torch.split(momentum.map_array(sum(sizes)), sizes) if sizes else ()
        for (owner, fragment, common), own in zip(self._parts, self._own):
            taken = owner.lend(fragment)
            owner.read(fragment, taken)
            own.copy_(taken)
            owner.release(fragment, taken)
            owner.write(fragment, common)

    def give_back(self) -> None:
        """Gives the model the rank's own values, and keeps what the script has changed meanwhile."""
        for (owner, fragment, common), own in zip(self._parts, self._own):
            owner.apply(fragment, owner.lend(fragment).copy_(common), own)
