"""The order of an epoch: the items that a sampler gives with a seed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from itertools import islice
from typing import Any

import torch

from nexus._classes import is_class
from nexus.torch.core.state import generators

#: An order of up to so many samples is drawn at once, so a sampler that counts its epochs always reaches its end.
_WHOLE_MAX = 1 << 21
#: A longer order is drawn in blocks of so many samples.
_BLOCK = 1 << 16
_BLOCK_ITEMS_MIN = 16
#: So many of the latest blocks stay in memory.
_BLOCKS_KEPT = 8
_HEAD_ITEMS = 16


class Order:
    """The items that a sampler gives in one epoch, which are drawn as they are needed.

    An item is the index of a sample, or the indices of a batch.

    Attributes:
        head: The first items.
    """

    def __init__(self, sampler: Any, samplers: Sequence[Any], seed: int, seeded: bool = True):
        """Begins to draw the indices of one epoch from a sampler.

        Args:
            samplers: All samplers of the loader, whose generators take part in the order.
            seeded: Whether the order follows from ``seed``, so that the script's generators keep their state.
                Otherwise the order begins with the script's generators, as without Nexus.
        """
        self._sampler = sampler
        self._samplers = samplers
        self._seed = seed
        self._seeded = seeded
        self._start()
        self.head = self._items[:_HEAD_ITEMS]

    @property
    def drawn(self) -> int:
        """The number of items that the sampler has given so far, including those that are no longer in memory."""
        return self._dropped + len(self._items)

    def _find_sampler_generators(self) -> list[torch.Generator]:
        """Returns the samplers' own generators, which Nexus seeds. The list is empty if the order is not seeded."""
        if not self._seeded:
            return []
        candidates = (getattr(sampler, "generator", None) for sampler in self._samplers)
        return [generator for generator in candidates if isinstance(generator, torch.Generator)]

    def _seed_samplers(self) -> None:
        """Seeds the samplers that have their own source of randomness, so that all ranks draw the same order."""
        for generator in self._find_sampler_generators():
            generator.manual_seed(self._seed)
        for sampler in self._samplers:
            if self._seeded and is_class(type(sampler), "accelerate.SeedableRandomSampler"):
                sampler.initial_seed = self._seed
                sampler.epoch = 0  # This sampler counts its epochs.
            if getattr(sampler, "is_whole", False) is True:
                # This is Nexus's copy of a DistributedSampler. The script calls set_epoch only on the original.
                sampler.epoch = self._seed

    def _start(self) -> None:
        """Starts the sampler from its beginning. Draws all of a short order, or the first block of a long order."""
        self._seed_samplers()
        self._dropped = 0  # The number of items before self._items.
        self._global_state: dict[str, Any] = {}  # The state of the global generators after the last block.
        with generators.seeded(self._seed) if self._seeded else nullcontext():
            self._remaining: Iterator[Any] = iter(self._sampler)
            self._items = list(islice(self._remaining, 1))
            samples_per_item = 1
            if self._items and isinstance(self._items[0], (list, tuple)):
                samples_per_item = max(1, len(self._items[0]))
            self._block_items = max(_BLOCK // samples_per_item, _BLOCK_ITEMS_MIN)
            is_short = len(self._sampler) * samples_per_item <= _WHOLE_MAX
            self._draw(_WHOLE_MAX if is_short else self._block_items, saves_global_state=self._seeded)

    def _draw(self, count: int, saves_global_state: bool = True) -> None:
        """Draws up to ``count`` more items, and saves the state of the generators for the next block."""
        wanted = len(self._items) + count
        self._items.extend(islice(self._remaining, count))
        self._has_ended = len(self._items) < wanted
        if saves_global_state and not self._has_ended:
            self._global_state = {name: state for name, state in generators.get_state().items() if name != "cuda"}
        self._sampler_states = [(generator, generator.get_state()) for generator in self._find_sampler_generators()]

    def _draw_next_block(self) -> None:
        """Draws more indices, with the random generators as the last draw has left them, and then restores these.

        So the sampler and the script, which runs between the draws, do not change each other's random numbers.
        """
        present_states = [(generator, generator.get_state()) for generator, _ in self._sampler_states]
        with generators.seeded(self._seed):
            if self._global_state:
                generators.set_state(self._global_state)
            for generator, state in self._sampler_states:
                generator.set_state(state)
            self._draw(self._block_items)
        for generator, state in present_states:
            generator.set_state(state)

    def take(self, start: int, stop: int, step: int = 1) -> list[Any]:
        """Returns the slice ``[start:stop:step]`` of the order, and draws more items if necessary.

        Old items are dropped to bound the memory. If the slice needs dropped items, the sampler starts again.
        """
        if start < self._dropped:
            self._start()
        while not self._has_ended and self.drawn <= stop:
            items_before_start = start - self._dropped
            excess_items = len(self._items) - _BLOCKS_KEPT * self._block_items
            items_to_drop = max(0, min(items_before_start, excess_items))
            del self._items[:items_to_drop]
            self._dropped += items_to_drop
            self._draw_next_block()
        return self._items[start - self._dropped : stop - self._dropped : step]
