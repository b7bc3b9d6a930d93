"""Divides a model's gradients into parts, and makes torch's buckets equal to them.

The parts depend only on the model. torch would choose its buckets by what it sees in the first step, so those of a
restarted rank would differ from the others'. If torch does not follow, nothing breaks: the gradients are then copied.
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


def split(bucket: torch.Tensor, parameters: Parameters) -> Sequence[torch.Tensor]:
    """Returns the real numbers of each gradient in a bucket. Only some releases of torch have complex buckets."""
    values = torch.view_as_real(bucket).view(-1) if bucket.is_complex() else bucket
    return torch.split(values, [count_floats(parameter) for parameter in parameters])


def part_floats(parameters: Parameters) -> int:
    """Returns how many elements make a part full."""
    return max(sum(parameter.numel() for parameter in parameters) // PARTS_MAX + 1, PART_FLOATS_MIN)


def divide(parameters: Parameters) -> list[list[torch.Tensor]]:
    """Returns the parameters of each part: the last one first, because backward reaches it first. All releases
    divide alike, so that their ranks can train together."""
    wanted, size = part_floats(parameters), 0
    parts: list[list[torch.Tensor]] = [[]]
    for parameter in reversed(parameters):
        if size >= wanted:
            parts.append([])
            size = 0
        parts[-1].append(parameter)
        size += parameter.numel()
    return parts


def refill(bucket: torch.Tensor, parameters: Parameters) -> None:
    """Copies the gradients of these parameters into their bucket again, as torch has done it: in the order in which
    each parameter lies in memory."""
    for parameter, place in zip(parameters, split(bucket, parameters)):
        if parameter.grad is None:
            place.zero_()
        elif torch.empty_like(parameter, device="meta").stride() == parameter.stride():  # it has no gaps
            place.as_strided(parameter.shape, parameter.stride()).copy_(parameter.grad)
        else:
            place.view(parameter.shape).copy_(parameter.grad)


class Buckets:
    """Tells torch's reducer which buckets to make: in its constructor, and when it makes them again."""

    def __init__(self) -> None:
        self._indexes: list[list[int]] = []  # of the reducer's parameters, by bucket
        self._sends_sizes = False

    @contextmanager
    def assigning(self, find_parameters: Callable[[], Parameters]) -> Iterator[None]:
        """Replaces torch's first assignment, while its ``DistributedDataParallel`` is constructed."""
        dist: Any = torch.distributed
        original = dist._compute_bucket_assignment_by_size

        def assign(known: Parameters, limits: Sequence[int], *more: Any) -> Any:
            numbers = {id(parameter): number for number, parameter in enumerate(known)}
            parameters = find_parameters()
            if numbers.keys() != set(map(id, parameters)):
                return original(known, limits, *more)
            self._indexes = [
                [numbers[id(parameter)] for parameter in alike]
                for part in divide(parameters)
                for _, alike in itertools.groupby(part, lambda one: (one.dtype, one.device))
            ]
            return self._indexes[::-1], [limits[-1]] * len(self._indexes)  # torch reverses them

        dist._compute_bucket_assignment_by_size = assign
        try:
            yield
        finally:
            dist._compute_bucket_assignment_by_size = original

    def answer(self, tensor: torch.Tensor) -> None:
        """Takes a broadcast of the reducer. It asks rank 0 for the indexes of all buckets with their number, and then
        for their sizes."""
        indexes = [index for bucket in self._indexes for index in bucket]
        if self._sends_sizes:
            tensor.copy_(torch.tensor([len(bucket) for bucket in self._indexes], device="cpu"))
            self._sends_sizes = False
        elif indexes and tensor.dtype == torch.int32 and tensor.shape == (len(indexes) + 1,):
            tensor.copy_(torch.tensor([*indexes, len(self._indexes)], device="cpu"))
            self._sends_sizes = True
