"""The batches that a rank of an elastic job keeps for later steps."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

import torch

from nexus.torch.auto.calls import Results, count_bytes, list_tensors, map_tensors

_BATCHES_MAX = 32
_SKIPPED_MAX = 4096
_BYTES_MAX = 32 << 20  # Of all batches and their results.


class ComputedBatch(NamedTuple):
    """All that a skipped step repeats."""

    batch: Any
    repeat_generators: Callable[[], None]
    results: Results


class RecentBatches:
    """The last computed batches, newest first. They have the same shapes, and their total size is limited.

    A long run of skipped steps repeats them in turn. Otherwise one loss would decide an epoch's mean.
    """

    def __init__(self) -> None:
        self._batches: deque[ComputedBatch] = deque(maxlen=_BATCHES_MAX)
        self._shapes: list[Any] = []
        self._repeats = 0  # Since the last computed batch.

    def add(self, computed: ComputedBatch) -> None:
        tensors = list_tensors(computed.batch)
        shapes = [tensor.shape for tensor in tensors]
        size = sum(map(count_bytes, tensors)) + sum(call.count_bytes() for call in computed.results.values())
        is_usable = bool(tensors and computed.results) and size <= _BYTES_MAX
        if not is_usable or shapes != self._shapes:
            self._batches.clear()
        if is_usable:
            self._batches.appendleft(computed)
        while len(self._batches) * size > _BYTES_MAX:
            self._batches.pop()
        self._shapes, self._repeats = shapes, 0

    def take(self) -> ComputedBatch | None:
        """Returns the batch for the next skipped step, or None if only the last one can be repeated."""
        self._repeats += 1
        return self._batches[(self._repeats - 1) % len(self._batches)] if self._batches else None


class SkippedBatches:
    """The last batches of a stream that other ranks have got. If such a rank is lost, this one can repeat them."""

    def __init__(self) -> None:
        self._batches: dict[Hashable, tuple[Any, int]] = {}  # With their sizes, oldest first.
        self._bytes = 0

    def keep(self, place: Hashable, batch: Any) -> None:
        size = sum(map(count_bytes, list_tensors(batch)))
        if not 0 < size <= _BYTES_MAX // _BATCHES_MAX:
            return
        self._bytes -= self._batches.pop(place, (None, 0))[1]
        self._batches[place] = map_tensors(torch.clone, batch), size  # A tensor of a worker holds an open file.
        self._bytes += size
        while self._bytes > _BYTES_MAX or len(self._batches) > _SKIPPED_MAX:
            self._bytes -= self._batches.pop(next(iter(self._batches)))[1]

    def find(self, place: Hashable, stand_in: Any) -> Any:
        return self._batches[place][0] if place in self._batches else stand_in
