"""Keeps the huge gradient of one rank out of the common model.

A rank compares what it sends with what it has sent before. If that is a *spike*, the mean tells whether the others have
one too. If not, the rank fails before the exchange counts. docs/internals/aggregation.md has the whole rule.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from pathlib import Path

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange import largest
from nexus.torch.core.rank import log

#: A spike is so many times as large as all values before it.
GROWTH = 1024.0


class Spikes:
    """Watches some arrays that are averaged in each step.

    what: their name in messages. path: of a file that tells the next attempt about a spike.
    """

    def __init__(self, what: str, rank: int, world: int, path: Path):
        self._what, self._rank, self._world, self._path = what, rank, world, path
        self._scale = 1.0
        self._sizes: dict[int, torch.Tensor] = {}
        self._broken_bound = float(path.read_text() or 0) if path.exists() else 0.0

    def measure(self, part: int, values: torch.Tensor) -> None:
        """Takes an array before it is sent. A spike that a restart repeats comes from the data, and becomes zeros."""
        size = largest(values)
        if self._broken_bound and self._broken_bound < float(size) < math.inf:
            log.warning(
                "rank %d leaves out %s of %.2g, which has come again after a restart: check the data of this step",
                self._rank,
                self._what,
                float(size),
            )
            size = largest(values.zero_())
        self._sizes[part] = size

    def check(self, pair: Callable[[int], Iterable[tuple[torch.Tensor, torch.Tensor]]]) -> None:
        """Raises :class:`Invalid` if this rank alone has sent a spike. pair: returns the values that this rank has sent
        in a part, each with their mean."""
        sizes = dict(zip(self._sizes, torch.stack(list(self._sizes.values())).tolist()))
        if not math.isfinite(sum(sizes.values())):  # a GradScaler skips this step
            return
        part = max(sizes, key=sizes.__getitem__)
        if sizes[part] > GROWTH * self._scale:
            others = [largest(torch.sub(mean, own.to(mean), alpha=1 / self._world)) for own, mean in pair(part)]
            bound = GROWTH * float(torch.stack(others).max().mul(self._world).clamp(min=self._scale))
            if sizes[part] > bound:
                self._path.write_text(repr(bound))
                raise Invalid(
                    f"rank {self._rank}: {self._what} has jumped to {sizes[part]:.2g} on this rank only. Its "
                    "worker may be broken, or its data"
                )
        self._scale = max(self._scale, sizes[part])
        if self._broken_bound:
            self._broken_bound = 0.0
            self._path.unlink(missing_ok=True)
