"""Reduces data to one number, which rounding changes only a little.

A hash of rounded values cannot do that: among many values, some always lie at the border between two roundings. So
floating-point values enter by their size and by a random projection, and integers and texts by a checksum.
"""

from __future__ import annotations

import functools
import math
import os
import random
import zlib
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import torch

VALUES_MAX = 1 << 22  # of a tensor that count
#: The relative difference that does not count. Images and the like may differ more, because decoders do.
_TOLERANCE, _WIDE_FACTOR, _WIDE_VALUES = 0.03, 4, 1024
_SIZE_MIN = 1e-3  # smaller values may be what rounding has left of a zero
_UNITS = 1024  # of a number, in the tolerance
_WEIGHTS = 4093


class Measure(NamedTuple):
    exact: int = 0
    near: float = 0.0  # in units of the tolerance

    @property
    def number(self) -> int:
        """From 1 to 2**32 - 1."""
        return (self.exact + round(self.near * _UNITS)) % 2**32 or 1


def is_near(one: int, other: int) -> bool:
    """Returns whether two numbers may come from the same data."""
    return (one - other + _UNITS) % 2**32 <= 2 * _UNITS


def combine(parts: Sequence[Measure]) -> Measure:
    near = sum(part.near for part in parts) / math.sqrt(len(parts) or 1)
    return Measure(zlib.crc32(repr([part.exact for part in parts]).encode()), near)


@functools.cache
def _weights(exact: bool) -> torch.Tensor:
    source = random.Random(0)
    uniform = torch.tensor([source.random() for _ in range(_WEIGHTS)], dtype=torch.float64, device="cpu")
    return (uniform * 2**52).long() | 1 if exact else (uniform - 0.5) * math.sqrt(12)


def _project(values: torch.Tensor) -> torch.Tensor:
    weights = _weights(not values.is_floating_point())
    while len(values) > _WEIGHTS:
        values = (torch.cat([values, values.new_zeros(-len(values) % _WEIGHTS)]).view(-1, _WEIGHTS) * weights).sum(1)
    return (values * weights[: len(values)]).sum()


def _measure_tensor(tensor: torch.Tensor, rows: int) -> Measure:
    values = (torch.view_as_real(tensor) if tensor.is_complex() else tensor).detach().reshape(-1)[:VALUES_MAX].cpu()
    count, is_wide = len(values), tensor.numel() >= _WIDE_VALUES * rows
    if not count or not (values.is_floating_point() or is_wide and values.dtype == torch.uint8):
        return Measure(zlib.crc32(f"{count} {int(_project(values.long()))}".encode()))
    values = values.double().nan_to_num(0.0, 0.0, 0.0).clamp(-1e100, 1e100)
    size = math.sqrt(float(values.dot(values)) / count) + _SIZE_MIN
    near = math.log(size) + float(_project(values)) / math.sqrt(count) / size
    return Measure(count, near / _TOLERANCE / (_WIDE_FACTOR if is_wide else 1))


def list_fields(sample: Any) -> Sequence[Any]:
    """Returns the parts of a sample, such as its input and its target."""
    if isinstance(sample, Mapping):
        return [sample[key] for key in sorted(sample, key=str)]
    return sample if isinstance(sample, (list, tuple)) and not _are_numbers(sample) else [sample]


def _are_numbers(values: Sequence[Any]) -> bool:
    return all(isinstance(value, float) or isinstance(value, int) and abs(value) < 2**63 for value in values)


def measure(value: Any, rows: int = 1) -> Measure:
    """Unknown types don't count, nor do the folders of absolute paths. rows: the samples that the value consists of."""
    if isinstance(value, torch.Tensor):
        is_plain = value.layout == torch.strided and not (value.is_quantized or value.is_meta or value.is_nested)
        return _measure_tensor(value, rows) if is_plain else Measure()
    if isinstance(value, str):
        value = (os.path.basename(value) if os.path.isabs(value) and "\n" not in value else value).encode(
            errors="replace"
        )
    if isinstance(value, bytes):
        return Measure(zlib.crc32(value))
    if kind := getattr(getattr(value, "dtype", None), "kind", ""):  # of numpy
        if kind not in "biuf":
            return measure(value.tolist(), rows)
        types = "float64" if kind == "f" else "uint8" if value.dtype == "uint8" else "int64"
        return _measure_tensor(torch.from_numpy(value.reshape(-1)[:VALUES_MAX].astype(types)), rows)
    numbers = value if isinstance(value, (list, tuple)) else [value]
    if _are_numbers(numbers):
        dtype = torch.int64 if all(isinstance(number, int) for number in numbers) else torch.float64
        return _measure_tensor(torch.tensor(numbers, dtype=dtype, device="cpu"), rows)
    return (
        combine([measure(part) for part in list_fields(value)])
        if isinstance(value, (Mapping, list, tuple))
        else Measure()
    )
