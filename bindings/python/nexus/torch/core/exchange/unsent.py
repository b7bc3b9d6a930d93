"""Keeps what a rank has learned since its last exchange, while the script tests or saves the common model."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import torch

from nexus.torch.core.exchange import momentum
from nexus.torch.core.exchange.fragments import Fragment, Fragments


class CommonValues(NamedTuple):
    """The values of a fragment that the ranks have in common. They must not change while an ``UnsentUpdate`` lives."""

    owner: Fragments
    fragment: Fragment
    values: torch.Tensor


class UnsentUpdate:
    """A rank's own weights, which are set aside in a file while the model temporarily has the common weights."""

    def __init__(self, parts: Sequence[CommonValues]):
        """Moves the rank's own weights into a temporary file, and gives the model the last merged weights of all ranks.

        Raises ``OSError`` if the disk has no room. The model is unchanged in that case.

        Args:
            parts: The ranges of the model to replace, each with its merged weights.
        """
        self._parts = [part for part in parts if len(part.values)]
        sizes = [len(part.values) for part in self._parts]
        self._saved_values = torch.split(momentum.allocate_in_file(sum(sizes)), sizes) if sizes else ()
        for (owner, fragment, common_values), saved_values in zip(self._parts, self._saved_values):
            buffer = owner.acquire_buffer(fragment)
            owner.read(fragment, buffer)
            saved_values.copy_(buffer)
            owner.release_buffer(fragment, buffer)
            owner.write(fragment, common_values)

    def restore(self) -> None:
        """Restores the rank's own weights in the model, and keeps what the script has changed since they were saved."""
        for (owner, fragment, common_values), saved_values in zip(self._parts, self._saved_values):
            buffer = owner.acquire_buffer(fragment).copy_(common_values)
            owner.apply(fragment, buffer, saved_values)  # The model becomes saved + (model - common).
