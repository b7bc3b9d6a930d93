"""Lets a long run of skipped steps repeat several computed batches. Otherwise one loss would decide an epoch's mean."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from nexus.torch.auto.calls import Results, count_bytes, list_tensors

_BATCHES_MAX = 32
_BYTES_MAX = 32 << 20  # Of all batches and their results.


class ComputedBatch(NamedTuple):
    """All that a skipped step repeats."""

    batch: Any
    repeat_generators: Callable[[], None]
    results: Results


class RecentBatches:
    """The last computed batches, newest first. They have the same shapes, and their total size is limited."""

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
