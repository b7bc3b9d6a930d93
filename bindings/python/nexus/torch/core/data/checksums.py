"""Short checksums of data. Checkpoints of elastic jobs contain them, so their values must not change."""

from __future__ import annotations

import math
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import torch
from torch.utils.data import Subset

from nexus.torch.core.data import loaders
from nexus.torch.core.data.order import Order
from nexus.torch.core.state import generators

#: Of a sampler with more indices, only the beginning counts.
_INDICES_MAX = 1 << 22
#: So many items of a sampler are taken at a time.
_CHUNK_ITEMS = 1024
#: Only so many values of a tensor or an array count.
_VALUES_MAX = 4096
#: A batch with fewer values cannot be told from other batches.
_IDENTIFYING_VALUES_MIN = 16


def checksum(value: Any) -> int:
    """Returns a checksum of the content of a sample or a batch, which may be nested. Unknown types do not count."""
    if isinstance(value, torch.Tensor):
        if value.layout != torch.strided:
            return 0
        return checksum(value.detach().flatten()[:_VALUES_MAX].tolist())
    if isinstance(value, Mapping):
        return checksum(list(value.values()))
    if isinstance(value, (list, tuple)):
        return zlib.crc32(repr([checksum(item) for item in value]).encode())
    if hasattr(value, "tolist"):  # An array or a scalar of numpy.
        return checksum(value.ravel()[:_VALUES_MAX].tolist())
    if isinstance(value, float):
        # CPUs round differently, so only two digits count.
        return zlib.crc32(f"{value:.2g}".encode())
    if isinstance(value, (int, str, bytes)):
        return zlib.crc32(repr(value).encode())
    return 0


def _count_values(field: Any) -> int:
    """Returns the number of elements in a tensor, an array, a text or a list, and 0 for any other field of a batch."""
    if hasattr(field, "shape"):
        elements: int = math.prod(field.shape)
        return elements
    if isinstance(field, (str, list, tuple)):
        return len(field)
    return 0


def identify_batch(batch: Any, fewest_values: int = _IDENTIFYING_VALUES_MIN) -> int:
    """Returns a checksum of a batch, or 0 if its tensors, arrays and texts are too small to tell it from others."""
    fields: Sequence[Any]
    if isinstance(batch, Mapping):
        fields = list(batch.values())
    elif isinstance(batch, (list, tuple)):
        fields = batch
    else:
        fields = [batch]
    value_count = sum(_count_values(field) for field in fields)
    return checksum(batch) if value_count >= fewest_values else 0


def fits_one_rank(samples: int, dataset_size: int, world: int) -> bool:
    """Returns whether so many samples may be one rank's part of a dataset. Larger parts would overlap."""
    return samples <= math.ceil(dataset_size / world)


def unwrap_subsets(dataset: Any, world: int) -> tuple[Any, list[Any]]:
    """Removes the ``Subset`` wrappers with which a script has split a dataset, such as for training and test.

    A subset that is small enough to be one rank's part of the data stays.

    Returns:
        The inner dataset, and the indices of each removed subset from the outside in.
    """
    index_lists = []
    while isinstance(dataset, Subset):
        if fits_one_rank(len(dataset), len(dataset.dataset), world):  # type: ignore[arg-type]
            break
        index_lists.append(dataset.indices)
        dataset = dataset.dataset
    return dataset, index_lists


def _checksum_part(loader: Any, dataset_size: int, world: int, limit: float) -> int:
    """Returns a checksum of the indices that a loader's sampler takes, if they may be one rank's part of the dataset.

    The checksum shows whether the script gives the ranks different indices. A sampler that takes more than one rank's
    part gives a constant instead.
    """
    sampler, yields_samples = loaders.find_item_sampler(loader)
    indices: list[Any] = []
    if not yields_samples or fits_one_rank(len(sampler), dataset_size, world):
        order = Order(sampler, list(loaders.samplers(loader)), seed=0)
        item_count = len(sampler)
        items_to_read = item_count if item_count <= limit else _CHUNK_ITEMS
        for start in range(0, items_to_read, _CHUNK_ITEMS):
            for item in order.take(start, min(start + _CHUNK_ITEMS, item_count)):
                if isinstance(item, (list, tuple)):
                    indices.extend(item)
                else:
                    indices.append(item)
            if len(indices) > limit or not fits_one_rank(len(indices), dataset_size, world):
                break
    are_integers = all(isinstance(index, int) for index in indices)
    indices = sorted(indices) if are_integers else []
    if not fits_one_rank(len(indices), dataset_size, world):
        return 0
    return zlib.crc32(repr(indices).encode())


class LoaderDescription(NamedTuple):
    """Two checksums by which ranks or processes quickly compare their loaders."""

    #: Differs between loaders with different data, as far as four samples show. Random samples do not count.
    checksum: int = 0
    #: Differs if the samplers of the loaders take different parts of the data.
    part_checksum: int = 0


def _checksum_samples(dataset: Any, indices: set[int]) -> int:
    """Reads some samples of a dataset with seeded generators, and returns their checksum, or 0 after an error."""
    # The keys of the dataset may be no integers, or the loader may leave out these samples.
    with generators.seeded(0), suppress(Exception):
        return checksum([dataset[index] for index in sorted(indices)])
    return 0


def describe_loader(loader: Any, world: int, limit: float = _INDICES_MAX) -> LoaderDescription:
    """Returns checksums of a loader's data: they cover its size, four samples, and the part that its sampler takes.

    Args:
        limit: Of a sampler with more indices, only the beginning counts.
    """
    dataset, _ = unwrap_subsets(loader.dataset, world)
    size = len(dataset) if hasattr(dataset, "__len__") else 0
    part_checksum = _checksum_part(loader, size, world, limit)
    indices: set[int] = set()
    if size and loaders.find_item_sampler(loader).yields_samples:
        indices = {0, size // 3, size // 2, size - 1}

    samples_checksum = _checksum_samples(dataset, indices)
    are_samples_random = samples_checksum != _checksum_samples(dataset, indices)
    if are_samples_random:
        samples_checksum = 0
    return LoaderDescription(checksum([size, part_checksum, samples_checksum]), part_checksum)
