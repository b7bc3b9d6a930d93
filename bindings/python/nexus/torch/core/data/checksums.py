"""Short checksums of data. Checkpoints of elastic jobs have them, so their values must not change."""

from __future__ import annotations

import math
import zlib
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import torch
from torch.utils.data import Subset

from nexus.torch.core.data import loaders
from nexus.torch.core.data.order import Order
from nexus.torch.core.state import generators

_INDICES_MAX = 1 << 22
_STEP = 1024  # items that are taken at a time


def checksum(value: Any) -> int:
    """Returns a number that differs if the content of a sample differs. Unknown types don't count."""
    if isinstance(value, torch.Tensor):
        return checksum(value.detach().flatten()[:4096].tolist()) if value.layout == torch.strided else 0
    if isinstance(value, Mapping):
        return checksum(list(value.values()))
    if isinstance(value, (list, tuple)):
        return zlib.crc32(repr([checksum(item) for item in value]).encode())
    if hasattr(value, "tolist"):  # of numpy
        return checksum(value.ravel()[:4096].tolist())
    if isinstance(value, float):  # processors round differently
        return zlib.crc32(f"{value:.2g}".encode())
    if isinstance(value, (int, str, bytes)):
        return zlib.crc32(repr(value).encode())
    return 0


def identify(batch: Any) -> int:
    """Returns a checksum of a batch; 0 if it has no tensor, array or text that could tell it from other batches."""
    values = (
        list(batch.values()) if isinstance(batch, Mapping) else batch if isinstance(batch, (list, tuple)) else [batch]
    )
    sizes = [
        math.prod(value.shape)
        if hasattr(value, "shape")
        else len(value)
        if isinstance(value, (str, list, tuple))
        else 0
        for value in values
    ]
    return checksum(batch) if sum(sizes) >= 16 else 0


def is_part(part: int, whole: int, world: int) -> bool:
    """Returns whether so many samples may be one rank's part. If they are more, the ranks' parts overlap."""
    return part <= math.ceil(whole / world)


def open_subsets(dataset: Any, world: int) -> tuple[Any, list[Any]]:
    """Returns the dataset that a script has split, and the indices of its subsets from the outside in."""
    indices = []
    while isinstance(dataset, Subset) and not is_part(len(dataset), len(dataset.dataset), world):  # type: ignore[arg-type]
        indices.append(dataset.indices)
        dataset = dataset.dataset
    return dataset, indices


def _describe_part(loader: Any, size: int, world: int, limit: float) -> int:
    sampler, by_sample = loaders.find_items(loader)
    indices: list[Any] = []
    if not by_sample or is_part(len(sampler), size, world):
        order, count = Order(sampler, list(loaders.samplers(loader)), 0), len(sampler)
        for start in range(0, count if count <= limit else _STEP, _STEP):
            items = order.take(start, min(start + _STEP, count))
            indices += [index for item in items for index in (item if isinstance(item, (list, tuple)) else [item])]
            if len(indices) > limit or not is_part(len(indices), size, world):
                break
    indices = sorted(indices) if all(isinstance(index, int) for index in indices) else []
    return zlib.crc32(repr(indices).encode()) if is_part(len(indices), size, world) else 0


class Description(NamedTuple):
    number: int = 0  # differs between ranks with different data, as far as four samples show. Random ones don't count.
    part: int = 0  # differs if their samplers take different parts of it


def describe(loader: Any, world: int, limit: float = _INDICES_MAX) -> Description:
    """limit: of a sampler with more indices, only the beginning counts."""
    dataset, _ = open_subsets(loader.dataset, world)
    size = len(dataset) if hasattr(dataset, "__len__") else 0
    part = _describe_part(loader, size, world, limit)
    places = {0, size // 3, size // 2, size - 1} if size and loaders.find_items(loader)[1] else set()

    def look() -> int:
        with generators.seeded(0), suppress(Exception):  # its keys are no integers, or the loader leaves these out
            return checksum([dataset[place] for place in sorted(places)])
        return 0

    samples = look()
    return Description(checksum([size, part, samples if samples == look() else 0]), part)
