"""Warns if ranks train on the same batches, in a loop that draws its batches itself.

The ranks compare checksums of a batch, or of its effect. The checksum 0 means that a rank has nothing to compare. The
ranks of a fixed job meet in each exchange (``DuplicateCycleCheck``). Those of an elastic job never meet, so the
aggregators keep the checksums of the first step of the first rank (``DuplicateBatchCheck``).
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import torch

from nexus.errors import Error
from nexus.group import Group
from nexus.torch.core.model import WeightWatch, as_real, sample_weights
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import TrainState

#: The name of the checksums on the aggregators.
_TABLE_NAME = "first step"
#: A checksum of 32 bits travels in two halves, because float32 cannot hold it exactly.
_HALF_RANGE = 2**16


def are_duplicates(checksums: Sequence[int]) -> bool:
    """Returns whether the ranks with these checksums have all trained on the same batches."""
    return len(checksums) > 1 and len(set(checksums)) == 1 and 0 not in checksums


class DuplicateCycleCheck:
    """A check that warns once if all ranks have learned the same in a cycle."""

    def __init__(self, rank: int, train_state: TrainState, weight_watch: WeightWatch):
        self._rank = rank
        self._train_state = train_state
        self._weight_watch = weight_watch
        self._has_warned = False

    def checksum_cycle(self, divides_data: bool) -> int:
        """Prefers the checksum of a batch, unless the data is divided: dropout hides equal batches in the weights."""
        if self._has_warned:
            return 0
        batch_checksum = 0 if divides_data else self._train_state.batch_checksum
        return batch_checksum or self._weight_watch.checksum_learned_weights()

    def warn(self) -> None:
        if self._rank == 0 and not self._has_warned:
            log.warning(
                "all ranks have learned the same: they train on the same data. Give diloco the loader, or divide the "
                "data by run.rank and run.world%s",
                ": torch.distributed knows only the processes of one rank" if replica.size > 1 else "",
            )
        self._has_warned = True


class _GeneratorState(NamedTuple):
    """A random generator in the named state.

    Attributes:
        state: The current state, as a text that can be compared.
        seed_checksum: A checksum of the state that the script has given the generator at the start.
    """

    state: str
    seed_checksum: int


def _checksum_tensors(tensors: Iterable[torch.Tensor]) -> int:
    """Returns a checksum of a sample of the tensors and of their sums.

    Returns 0 if the values tell nothing about a batch: all are zero, or some are not finite.
    """
    values = [as_real(tensor._values() if tensor.is_sparse else tensor.detach()) for tensor in tensors]
    # A sample alone may miss the few rows that a batch changes. The sums are allocated in advance, because a new
    # result between two conversions to float32 would keep malloc from reusing the memory of the conversions.
    sums = [tensor.new_zeros((), dtype=torch.float32) for tensor in values]
    for total, tensor in zip(sums, values):
        total += tensor.sum(dtype=torch.float32)
    sampled = sample_weights([*values, *sums])
    if not sampled.any() or not sampled.isfinite().all():
        return 0
    return zlib.crc32(sampled.numpy().tobytes())


def _find_generators(saved: Any) -> Iterator[_GeneratorState]:
    """Yields the random generators in a saved value of the named state, also those inside containers.

    A saved value is a tuple of a tag for its type, its content, and for a generator the checksum of its first state.
    """
    if not isinstance(saved, tuple):
        return
    tag, content, *extras = saved
    if tag == "generator":
        yield _GeneratorState(state=repr(content), seed_checksum=extras[0])
    elif tag in ("dict", "list", "tuple", "deque"):
        items = content.values() if tag == "dict" else content
        for item in items:
            yield from _find_generators(item)


class DuplicateBatchCheck:
    """A check that warns if this rank makes its first step with the same batch as another rank.

    A loop that has a checksum of its batch calls ``compare``. Any other loop calls ``before_batch`` and ``after_step``,
    which recognize the batch by its effects.
    """

    def __init__(self, group: Group, train_state: TrainState, get_timeline: Callable[[], int]):
        self._group = group
        self._train_state = train_state
        self._get_timeline = get_timeline
        self._has_compared = False
        self._weights_checksum_before = 0
        self._generators_before: list[_GeneratorState] = []

    def _list_trained_weights(self) -> list[torch.Tensor]:
        weights: list[torch.Tensor] = []
        for model in self._train_state.models:
            weights.extend(parameter for parameter in model.parameters() if parameter.requires_grad)
        return weights

    def _list_generators(self) -> list[_GeneratorState]:
        """Returns the current states of all random generators that are registered in ``run.state``."""
        return list(_find_generators(("dict", self._train_state.named.read())))

    def _list_gradients(self) -> list[torch.Tensor]:
        """Returns the gradients, and the tensors in the optimizers' state: the script may have cleared the former."""
        values = [weight.grad for weight in self._list_trained_weights()]
        for optimizer in self._train_state.optimizers:
            for state in getattr(optimizer, "state", {}).values():
                if isinstance(state, dict):
                    values.extend(state.values())
        tensors = [value for value in values if isinstance(value, torch.Tensor)]
        return [tensor for tensor in tensors if tensor.dim() > 0 and tensor.is_floating_point()]

    def before_batch(self) -> None:
        """Remembers the weights and the random generators, so that ``after_step`` sees what the first batch changes."""
        if not self._has_compared:
            self._weights_checksum_before = _checksum_tensors(self._list_trained_weights())
            self._generators_before = self._list_generators()

    def after_step(self) -> None:
        """Compares the effects of the first step with those on another rank, to find out if the batches were equal.

        Equal batches give equal gradients only on equal weights, and without dropout. Named generators that were used
        and have equal seeds reveal equal batches in any case.
        """
        if self._has_compared:
            return
        effect_checksum = _checksum_tensors(self._list_gradients() or self._list_trained_weights())
        if effect_checksum == self._weights_checksum_before:  # unchanged weights tell nothing about the batch
            effect_checksum = 0
        used_generators = [
            generator for generator in self._list_generators() if generator not in self._generators_before
        ]
        seeds = [generator.seed_checksum for generator in used_generators]
        seeds_checksum = zlib.crc32(repr(seeds).encode()) if seeds else 0
        self.compare(batch_checksum=0, effect_checksum=effect_checksum, seeds_checksum=seeds_checksum)

    def compare(self, batch_checksum: int, effect_checksum: int = 0, seeds_checksum: int = 0) -> None:
        """Warns if a checksum equals that of the first rank that has made this call. Only the first call counts.

        Each checksum has 32 bits, and 0 means that it is not known.

        Args:
            batch_checksum: A checksum of the batch itself.
            effect_checksum: A checksum of the gradients, or of the weights after the step.
            seeds_checksum: A checksum of the seeds of the named generators that the step has used.
        """
        if self._has_compared:
            return
        self._has_compared = True
        if replica.process != 0:
            return
        group = self._group
        checksums = (batch_checksum, effect_checksum, seeds_checksum)
        halves = [divmod(number, _HALF_RANGE) for number in (group.rank, *checksums)]
        table = torch.tensor(halves, dtype=torch.float32, device="cpu")
        # The first rank creates the table on the aggregators. On later ranks the call overwrites ``table`` with it.
        with suppress(Error):  # the next merge meets the same failure, and handles it
            group.base(table, name=_TABLE_NAME, timeline=self._get_timeline())
        group.release_base(_TABLE_NAME)
        first_rank, *first_checksums = (int(high) * _HALF_RANGE + int(low) for high, low in table.tolist())
        has_match = any(are_duplicates(pair) for pair in zip(checksums, first_checksums))
        if first_rank != group.rank and has_match:
            log.warning(
                "ranks %d and %d train on the same batches: draw them with the generators of torch, numpy or random, "
                "or give the script's generator a seed that depends on run.rank and run.attempt",
                first_rank,
                group.rank,
            )
