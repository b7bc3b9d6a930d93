"""Warns if two ranks train on the same batches, in a loop that draws its batches itself.

Each rank makes *marks*: checksums of its first step. The aggregators keep those of the first rank that gets there, and the
other ranks compare theirs with them, however late they come.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

import torch

from nexus.errors import Error
from nexus.group import Group
from nexus.torch.core.model import as_real, sample
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import TrainState

_NAME = "first step"


def _mark(tensors: Iterable[torch.Tensor]) -> int:
    """Returns 0 if the values tell nothing about a batch: all are zero, or some are not finite."""
    values = [as_real(one._values() if one.is_sparse else one.detach()) for one in tensors]
    sums = [
        one.new_zeros((), dtype=torch.float32) for one in values
    ]  # a sample may miss the few rows that a batch changes
    for total, one in zip(
        sums, values
    ):  # a new result between two conversions would keep malloc from reusing their memory
        total += one.sum(dtype=torch.float32)
    table = sample([*values, *sums])
    return zlib.crc32(table.numpy().tobytes()) if table.any() and table.isfinite().all() else 0


def _find_generators(saved: Any) -> Iterator[tuple[Any, int]]:
    """Yields for each generator in a named state its state, and the checksum of the state that the script has given it."""
    kind, value, *more = saved if isinstance(saved, tuple) else (None, None)
    if kind == "generator":
        yield repr(value), more[0]
    elif kind in ("dict", "list", "tuple", "deque"):
        for part in value.values() if kind == "dict" else value:
            yield from _find_generators(part)


class FirstStep:
    """A loop that knows its batch calls ``compare``. Any other calls ``before_batch`` and ``after_step``."""

    def __init__(self, group: Group, holders: TrainState, timeline: Callable[[], int]):
        self._group, self._holders, self._timeline, self._is_done = group, holders, timeline, False
        self._weights = 0
        self._generators: list[tuple[Any, int]] = []

    def _list_weights(self) -> list[torch.Tensor]:
        return [one for model in self._holders.models for one in model.parameters() if one.requires_grad]

    def _list_generators(self) -> list[tuple[Any, int]]:
        return list(_find_generators(("dict", self._holders.named.read())))

    def _list_gradients(self) -> list[torch.Tensor]:
        """Includes the state of the optimizers, because the script may have cleared the gradients."""
        states = [state for optimizer in self._holders.optimizers for state in getattr(optimizer, "state", {}).values()]
        values = [
            *(one.grad for one in self._list_weights()),
            *(value for state in states if isinstance(state, dict) for value in state.values()),
        ]
        return [one for one in values if isinstance(one, torch.Tensor) and one.dim() and one.is_floating_point()]

    def before_batch(self) -> None:
        if not self._is_done:
            self._weights, self._generators = _mark(self._list_weights()), self._list_generators()

    def after_step(self) -> None:
        """Equal batches have equal effects only on equal weights, and without dropout. Named generators with equal seeds
        show them in any case."""
        if self._is_done:
            return
        learned = _mark(self._list_gradients() or self._list_weights())
        seeds = [seed for state, seed in self._list_generators() if (state, seed) not in self._generators]
        self.compare(0, learned if learned != self._weights else 0, zlib.crc32(repr(seeds).encode()) if seeds else 0)

    def compare(self, batch: int, learned: int = 0, generators: int = 0) -> None:
        """Only the first call counts. Each mark has 32 bits; 0: not known."""
        group, marks = self._group, (batch, learned, generators)
        is_done, self._is_done = self._is_done, True
        if is_done or replica.process:
            return
        first = torch.tensor(
            [divmod(number, 2**16) for number in (group.rank, *marks)], dtype=torch.float32, device="cpu"
        )
        with suppress(Error):  # the next merge meets the same failure, and handles it
            group.base(first, name=_NAME, timeline=self._timeline())
        group.release_base(_NAME)
        rank, *others = (int(high) * 2**16 + int(low) for high, low in first.tolist())
        if rank != group.rank and any(mark == other != 0 for mark, other in zip(marks, others)):
            log.warning(
                "ranks %d and %d train on the same batches: draw them with the generators of torch, numpy or random, "
                "or give the script's generator a seed that depends on run.rank and run.attempt",
                rank,
                group.rank,
            )
