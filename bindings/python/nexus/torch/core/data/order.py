"""The order of a pass: what a sampler gives with a seed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from itertools import islice
from typing import Any

import torch

from nexus._classes import is_class
from nexus.torch.core.state import generators

#: An order of so many samples is drawn at once, so a sampler that counts its passes always reaches its end.
_WHOLE_MAX = 1 << 21
#: A longer one is drawn in blocks of so many samples, and the last blocks are kept.
_BLOCK, _BLOCKS_KEPT = 1 << 16, 8


class Order:
    """Draws the items of a sampler as they are needed. The generators of the script do not notice that.

    samplers: all that take part. seeded: otherwise the order begins with the generators of the script, as without Nexus.
    head: the first items.
    """

    def __init__(self, sampler: Any, samplers: Sequence[Any], seed: int, seeded: bool = True):
        self._sampler, self._samplers, self._seed, self._seeded = sampler, samplers, seed, seeded
        self._start()
        self.head = self._items[:16]

    @property
    def drawn(self) -> int:
        """The number of items so far."""
        return self._dropped + len(self._items)

    def _find_generators(self) -> list[torch.Generator]:
        found = (getattr(sampler, "generator", None) for sampler in self._samplers if self._seeded)
        return [generator for generator in found if isinstance(generator, torch.Generator)]

    def _start(self) -> None:
        for generator in self._find_generators():
            generator.manual_seed(self._seed)
        for sampler in self._samplers:
            if self._seeded and is_class(type(sampler), "accelerate.SeedableRandomSampler"):  # it counts the passes
                sampler.initial_seed, sampler.epoch = self._seed, 0
            if getattr(sampler, "is_whole", False) is True:  # the script calls set_epoch of its original
                sampler.epoch = self._seed
        self._dropped = 0
        self._state: dict[str, Any] = {}  # of the generators, after the last block
        with generators.seeded(self._seed) if self._seeded else nullcontext():
            self._rest: Iterator[Any] = iter(self._sampler)
            self._items = list(islice(self._rest, 1))
            samples = max(1, sum(len(item) for item in self._items if isinstance(item, (list, tuple))))  # of an item
            self._block = max(_BLOCK // samples, 16)
            self._draw(_WHOLE_MAX if len(self._sampler) * samples <= _WHOLE_MAX else self._block, self._seeded)

    def _draw(self, count: int, keeps_state: bool = True) -> None:
        wanted = len(self._items) + count
        self._items.extend(islice(self._rest, count))
        self._has_ended = len(self._items) < wanted
        if keeps_state and not self._has_ended:
            self._state = {name: state for name, state in generators.get().items() if name != "cuda"}
        self._own = [(generator, generator.get_state()) for generator in self._find_generators()]

    def _continue(self) -> None:
        outside = [(generator, generator.get_state()) for generator, _ in self._own]
        with generators.seeded(self._seed):
            if self._state:
                generators.set(self._state)
            for generator, state in self._own:
                generator.set_state(state)
            self._draw(self._block)
        for generator, state in outside:
            generator.set_state(state)

    def take(self, start: int, stop: int, step: int = 1) -> list[Any]:
        """Returns a slice of the order. For items that are no longer kept, the sampler begins again."""
        if start < self._dropped:
            self._start()
        while not self._has_ended and self.drawn <= stop:
            spare = max(0, min(start - self._dropped, len(self._items) - _BLOCKS_KEPT * self._block))
            del self._items[:spare]
            self._dropped += spare
            self._continue()
        return self._items[start - self._dropped : stop - self._dropped : step]
