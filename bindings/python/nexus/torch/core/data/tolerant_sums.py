"""Reduces data to one number, which rounding changes only a little.

A hash of rounded values cannot do that: among many values, some always lie at the border between two roundings. So
floating-point values enter by their magnitude and by a random projection, and integers and texts by a checksum.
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

#: Only so many values of a tensor count.
VALUES_MAX = 1 << 22
#: The relative difference that does not count.
_TOLERANCE = 0.03
#: A sample with so many values is "wide", as an image is. Decoders differ, so its tolerance is larger by the factor.
_WIDE_VALUES = 1024
_WIDE_FACTOR = 4
#: Smaller values may be what rounding has left of a zero.
_MAGNITUDE_MIN = 1e-3
#: Larger values are clamped, so that their squares do not overflow.
_MAGNITUDE_MAX = 1e100
#: A difference of one tolerance changes ``Measure.number`` by so much.
_UNITS_PER_TOLERANCE = 1024
#: The number of random weights in a projection.
_WEIGHT_COUNT = 4093


class Measure(NamedTuple):
    """A summary of some data, with a part that must be equal for the same data, and a part that rounding may change.

    Saved fingerprints have a checksum of its ``repr``, so the names of this class and its fields must not change.

    Attributes:
        exact: A checksum of integers and texts, or the number of floating-point values.
        near: A summary of the floating-point values, in units of the tolerance.
    """

    exact: int = 0
    near: float = 0.0

    @property
    def number(self) -> int:
        """Both parts in one integer, for :func:`is_near`. It is from 1 to 2**32 - 1, because 0 means "not measured"."""
        number = (self.exact + round(self.near * _UNITS_PER_TOLERANCE)) % 2**32
        return number or 1


def is_near(first: int, second: int) -> bool:
    """Returns whether two checksums (``Measure.number``) are so close that only rounding may separate their data.

    They may if they differ by at most one tolerance, modulo 2**32.
    """
    return (first - second + _UNITS_PER_TOLERANCE) % 2**32 <= 2 * _UNITS_PER_TOLERANCE


def combine(parts: Sequence[Measure]) -> Measure:
    """Combines the rounding-tolerant checksums of several parts of the data, such as a sample's fields, into one."""
    # Independent rounding errors add up with the square root of their number.
    near = sum(part.near for part in parts) / math.sqrt(len(parts) or 1)
    exact = zlib.crc32(repr([part.exact for part in parts]).encode())
    return Measure(exact, near)


@functools.cache
def _projection_weights(for_integers: bool) -> torch.Tensor:
    """Returns the random weights of a projection, which are the same on all ranks.

    The weights for integers are large odd integers. Those for floating-point values have mean 0 and variance 1.
    """
    generator = random.Random(0)
    uniform = torch.tensor([generator.random() for _ in range(_WEIGHT_COUNT)], dtype=torch.float64, device="cpu")
    if for_integers:
        return (uniform * 2**52).long() | 1
    return (uniform - 0.5) * math.sqrt(12)


def _project(values: torch.Tensor) -> torch.Tensor:
    """Reduces a vector to a scalar that depends on each value and its position: a sum with fixed random weights."""
    weights = _projection_weights(for_integers=not values.is_floating_point())
    # A vector that is longer than the weights is cut into rows, and each row is reduced first.
    while len(values) > _WEIGHT_COUNT:
        padding = values.new_zeros(-len(values) % _WEIGHT_COUNT)
        values = (torch.cat([values, padding]).view(-1, _WEIGHT_COUNT) * weights).sum(1)
    return (values * weights[: len(values)]).sum()


def _measure_tensor(tensor: torch.Tensor, rows: int) -> Measure:
    """Returns a checksum of a dense tensor: exact for integers, and tolerant of rounding for floats and images."""
    values = torch.view_as_real(tensor) if tensor.is_complex() else tensor
    values = values.detach().reshape(-1)[:VALUES_MAX].cpu()
    count = len(values)
    is_wide = tensor.numel() >= _WIDE_VALUES * rows
    is_image = is_wide and values.dtype == torch.uint8
    may_be_rounded = values.is_floating_point() or is_image
    if count == 0 or not may_be_rounded:
        projection = int(_project(values.long()))
        return Measure(zlib.crc32(f"{count} {projection}".encode()))

    values = values.double().nan_to_num(nan=0.0, posinf=0.0, neginf=0.0).clamp(-_MAGNITUDE_MAX, _MAGNITUDE_MAX)
    magnitude = math.sqrt(float(values.dot(values)) / count) + _MAGNITUDE_MIN
    # Both terms follow relative changes of the values, whatever their scale.
    near = math.log(magnitude) + float(_project(values)) / math.sqrt(count) / magnitude
    tolerance_factor = _WIDE_FACTOR if is_wide else 1
    return Measure(count, near / _TOLERANCE / tolerance_factor)


def list_fields(sample: Any) -> Sequence[Any]:
    """Returns the parts of a sample, such as its input and its target. A list of plain numbers is a single part."""
    if isinstance(sample, Mapping):
        return [sample[key] for key in sorted(sample, key=str)]
    if isinstance(sample, (list, tuple)) and not _are_numbers(sample):
        return sample
    return [sample]


def _are_numbers(values: Sequence[Any]) -> bool:
    """Returns whether a tensor can hold the values: each is a float, or an integer that fits into 64 bits."""
    return all(isinstance(value, float) or (isinstance(value, int) and abs(value) < 2**63) for value in values)


def _measure_numpy(array: Any, dtype_kind: str, rows: int) -> Measure:
    """Returns a checksum of a numpy array or scalar: as of a tensor, or as of a list if it holds no real numbers."""
    if dtype_kind not in "biuf":  # Booleans, signed and unsigned integers, and floats.
        return measure(array.tolist(), rows)
    if dtype_kind == "f":
        dtype = "float64"
    elif array.dtype == "uint8":
        dtype = "uint8"
    else:
        dtype = "int64"
    return _measure_tensor(torch.from_numpy(array.reshape(-1)[:VALUES_MAX].astype(dtype)), rows)


def measure(value: Any, rows: int = 1) -> Measure:
    """Summarizes a tensor, an array, a text, a number or a container of these, so that ranks can compare their data.

    Unknown types do not count. Nor do the folders of absolute paths, which may differ between machines.

    Args:
        rows: The number of samples that the value consists of.
    """
    if isinstance(value, torch.Tensor):
        is_plain = value.layout == torch.strided and not (value.is_quantized or value.is_meta or value.is_nested)
        return _measure_tensor(value, rows) if is_plain else Measure()
    if isinstance(value, str):
        is_absolute_path = os.path.isabs(value) and "\n" not in value
        text = os.path.basename(value) if is_absolute_path else value
        value = text.encode(errors="replace")
    if isinstance(value, bytes):
        return Measure(zlib.crc32(value))
    if numpy_kind := getattr(getattr(value, "dtype", None), "kind", ""):
        return _measure_numpy(value, numpy_kind, rows)
    numbers = value if isinstance(value, (list, tuple)) else [value]
    if _are_numbers(numbers):
        dtype = torch.int64 if all(isinstance(number, int) for number in numbers) else torch.float64
        return _measure_tensor(torch.tensor(numbers, dtype=dtype, device="cpu"), rows)
    if isinstance(value, (Mapping, list, tuple)):
        return combine([measure(part) for part in list_fields(value)])
    return Measure()
