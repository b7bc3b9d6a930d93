"""Follows a few elements of each trained tensor."""

from __future__ import annotations

import math
import weakref
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import torch

from nexus._rehearsal.records import TensorSample

_ELEMENTS = 16  # of each tensor
_TENSORS_MAX = 1000
_SUMS = 8


def _find_local(tensor: Any) -> torch.Tensor:
    """With FSDP2, the first process has the first rows of a tensor."""
    local: torch.Tensor = tensor.to_local() if hasattr(tensor, "to_local") else tensor
    return local


def _find_stride(tensor: torch.Tensor) -> int:
    return _find_local(tensor).numel() // _ELEMENTS | 1  # odd, so that the elements are in different columns


def sample(tensor: torch.Tensor | None) -> list[float]:
    if tensor is None:
        return []
    try:
        with torch.no_grad():
            return _find_local(tensor).detach().reshape(-1)[:: _find_stride(tensor)][:_ELEMENTS].float().tolist()
    except Exception:  # quantized, uninitialized and freed tensors have no such elements
        return []


def _sum_up(samples: Iterable[list[float]]) -> list[float]:
    """The sums differ if one of the samples does, and not with their order."""
    places = [(index % _SUMS, value) for one in samples for index, value in enumerate(one) if math.isfinite(value)]
    return [math.fsum(value for place, value in places if place == wanted) for wanted in range(_SUMS)]


@dataclass
class _Followed:
    reference: weakref.ref[torch.Tensor]
    size: int
    stride: int
    first: list[float]
    last: list[float]
    is_trained: bool = False


class Weights:
    """The samples of the parameters of one process. It keeps no parameter alive."""

    def __init__(self) -> None:
        self._followed: dict[int, _Followed] = {}

    def _find(self, parameter: torch.Tensor) -> _Followed | None:
        followed = self._followed.get(id(parameter))
        return followed if followed and followed.reference() is parameter else None

    def note_before_step(self, parameters: Sequence[torch.Tensor]) -> list[float]:
        """Returns a few sums of the samples."""
        for parameter in parameters:
            if len(self._followed) >= _TENSORS_MAX or self._find(parameter) or not parameter.is_floating_point():
                continue
            if first := sample(parameter):
                self._followed[id(parameter)] = _Followed(
                    weakref.ref(parameter), parameter.numel(), _find_stride(parameter), first, first
                )
        return _sum_up(sample(parameter) for parameter in parameters if self._find(parameter))

    def sum_all(self) -> list[float]:
        return _sum_up(sample(one.reference()) for one in self._followed.values())

    def note_after_step(self, parameters: Iterable[torch.Tensor]) -> list[float]:
        """Returns a few sums of the samples."""
        samples = []
        for parameter in parameters:
            if followed := self._find(parameter):
                followed.last = sample(parameter)
                followed.is_trained |= parameter.grad is not None
                samples.append(followed.last)
        return _sum_up(samples)

    def describe(self) -> Iterator[TensorSample]:
        for one in self._followed.values():
            if one.is_trained:
                yield TensorSample(one.size, one.stride, one.first, one.last, sample(one.reference()))
