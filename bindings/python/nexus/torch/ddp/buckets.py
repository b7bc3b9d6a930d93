"""Divides a model's gradients into parts, and makes torch's buckets equal to these parts.

The parts depend only on the model. torch would choose its buckets by what it sees in the first step, so the buckets of
a restarted rank would differ from those of the other ranks. If torch does not follow the assignment, nothing breaks:
the gradients are then copied.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch
import torch.distributed

from nexus.torch.core.model import count_floats

PARTS_MAX = 16
PART_FLOATS_MIN = 1 << 18

Parameters = Sequence[torch.Tensor]


def split_by_parameter(bucket: torch.Tensor, parameters: Parameters) -> Sequence[torch.Tensor]:
    """Returns a flat view of real numbers for the gradient of each parameter in a bucket."""
    # Only some releases of torch have complex buckets.
    values = torch.view_as_real(bucket).view(-1) if bucket.is_complex() else bucket
    return torch.split(values, [count_floats(parameter) for parameter in parameters])


def choose_part_size(parameters: Parameters) -> int:
    """Returns how many gradient elements fill a part, so that a step has at most ``PARTS_MAX``."""
    total = sum(parameter.numel() for parameter in parameters)
    return max(total // PARTS_MAX + 1, PART_FLOATS_MIN)


def divide_into_parts(parameters: Parameters) -> list[list[torch.Tensor]]:
    """Groups the parameters into parts of similar size. The gradients of a part are averaged in one call.

    The last parameter comes first, because backward reaches it first. All releases of Nexus must divide in the same
    way, so that their ranks can train together.
    """
    full_size = choose_part_size(parameters)
    size = 0
    parts: list[list[torch.Tensor]] = [[]]
    for parameter in reversed(parameters):
        if size >= full_size:
            parts.append([])
            size = 0
        parts[-1].append(parameter)
        size += parameter.numel()
    return parts


def refill(bucket: torch.Tensor, parameters: Parameters) -> None:
    """Copies the gradients of the parameters into their bucket again, after an all-reduce has overwritten the bucket.

    The layout is torch's: the elements of a gradient are in the order in which the parameter lies in memory.
    """
    for parameter, view in zip(parameters, split_by_parameter(bucket, parameters)):
        if parameter.grad is None:
            view.zero_()
        elif _is_dense(parameter):
            view.as_strided(parameter.shape, parameter.stride()).copy_(parameter.grad)
        else:
            view.view(parameter.shape).copy_(parameter.grad)


def _is_dense(tensor: torch.Tensor) -> bool:
    """Returns whether the tensor has no gaps in memory. ``empty_like`` keeps the strides only of such a tensor."""
    return torch.empty_like(tensor, device="meta").stride() == tensor.stride()


class BucketAssigner:
    """Tells torch's reducer which buckets to make, both at its construction and when it rebuilds its buckets."""

    def __init__(self) -> None:
        # For each bucket, the indexes of its parameters in the reducer's list.
        self._indexes: list[list[int]] = []
        self._next_broadcast_has_sizes = False

    @contextmanager
    def overriding_assignment(self, find_parameters: Callable[[], Parameters]) -> Iterator[None]:
        """Assigns the averaged parameters to buckets while torch's DDP is constructed. For others, torch decides."""
        dist: Any = torch.distributed
        original = dist._compute_bucket_assignment_by_size

        def assign(reducer_parameters: Parameters, size_limits: Sequence[int], *more: Any) -> Any:
            index_by_id = {id(parameter): index for index, parameter in enumerate(reducer_parameters)}
            parameters = find_parameters()
            if index_by_id.keys() != set(map(id, parameters)):
                return original(reducer_parameters, size_limits, *more)
            self._indexes = []
            for part in divide_into_parts(parameters):
                # The tensors of a bucket must have one type and one device.
                for _, bucket in itertools.groupby(part, lambda parameter: (parameter.dtype, parameter.device)):
                    self._indexes.append([index_by_id[id(parameter)] for parameter in bucket])
            # torch reverses the order of the buckets again.
            return self._indexes[::-1], [size_limits[-1]] * len(self._indexes)

        dist._compute_bucket_assignment_by_size = assign
        try:
            yield
        finally:
            dist._compute_bucket_assignment_by_size = original

    def answer_broadcast(self, tensor: torch.Tensor) -> None:
        """Writes the buckets that Nexus has chosen into a tensor that torch's reducer broadcasts to rebuild its own.

        The reducer makes two broadcasts from rank 0. The first has the parameter indexes of all buckets, followed by
        the number of buckets. The second has the size of each bucket. Other broadcasts stay unchanged.
        """
        indexes = list(itertools.chain.from_iterable(self._indexes))
        if self._next_broadcast_has_sizes:
            tensor.copy_(torch.tensor([len(bucket) for bucket in self._indexes], device="cpu"))
            self._next_broadcast_has_sizes = False
        elif indexes and tensor.dtype == torch.int32 and tensor.shape == (len(indexes) + 1,):
            tensor.copy_(torch.tensor([*indexes, len(self._indexes)], device="cpu"))
            self._next_broadcast_has_sizes = True
