"""Tells whether two ranks, or two attempts of a rank, have the same data, and how the data differs.

A fingerprint has a number for each of some samples, and for each block of the arrays that the dataset is made of. All
ranks measure the samples and blocks in the same order, until their time is up. Only what both sides have measured is
compared.
"""

from __future__ import annotations

import math
import random
import time
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import astuple, dataclass, field
from enum import Enum
from typing import Any, NamedTuple

import torch
from torch.utils.data import ConcatDataset, SubsetRandomSampler, TensorDataset

from nexus.torch.core.data import loaders
from nexus.torch.core.data.checksums import LoaderDescription, fits_one_rank, unwrap_subsets
from nexus.torch.core.data.tolerant_sums import VALUES_MAX, Measure, combine, is_near, list_fields, measure
from nexus.torch.core.state import generators

#: A rank measures so many samples even if its time is up.
_SAMPLES_MIN = 16
_SAMPLES_MAX = 256
#: Each array of a dataset is measured in so many blocks of rows.
_BLOCKS = 64
#: The time limit for the samples, and again for the blocks.
_SECONDS = 2.0
#: Only so many indices of a split count.
_INDICES_MAX = 1 << 20
#: Only so many objects count in a block of a list.
_OBJECTS_MAX = 256
#: The width of the mask ``Fingerprint.random_fields``. Further fields use the same bits again.
_FIELD_BITS = 32
_NOT_MEASURED = 0


class DifferenceKind(Enum):
    """The ways in which the data of two ranks can differ. Each value is the template of the message for the user."""

    OTHER = (
        "{one} has other data than {other}{detail}: compare their files, and seed the generators before the data is "
        "made, shuffled or split"
    )
    COPY = (
        "{one} has other data than {other}, although the size is the same and most samples agree{detail}. Give all "
        "workers the same version of the files, and let no sample depend on the rank or on a generator without a seed"
    )
    SPLIT = (
        "{one} has another split of the data than {other}, so the model would be trained on its test data. Give the "
        "split a seed: random_split(..., generator=torch.Generator().manual_seed(0)), or seed the generator that "
        "shuffles the indices"
    )
    ORDER = (
        "{one} has the samples in another order than {other}, so an epoch repeats some and misses others: seed the "
        "generator that shuffles the indices"
    )


class Difference(NamedTuple):
    """How the data behind two fingerprints differs."""

    kind: DifferenceKind
    detail: str = ""

    def explain(self, subject: str, reference: str) -> str:
        """Returns the message for the user. The arguments name the two sides, such as "rank 1" and "rank 0"."""
        detail = f" ({self.detail})" if self.detail else ""
        return self.kind.value.format(one=subject, other=reference, detail=detail)


def _choose_sample_indices(dataset_size: int) -> list[int]:
    """Returns the indices of the samples to measure. They are distinct, random, and the same on all ranks."""
    generator = random.Random(0)
    indices: dict[int, None] = {}  # An ordered set.
    while len(indices) < min(dataset_size, _SAMPLES_MAX):
        # Unlike the other methods, random() returns the same values in all versions of Python.
        indices[int(generator.random() * dataset_size)] = None
    return list(indices)


def _find_differing(ours: Sequence[int], theirs: Sequence[int]) -> tuple[list[int], int]:
    """Returns the positions that differ by more than rounding, and how many positions both sides have measured."""
    differing = []
    compared = 0
    for position, (our_number, their_number) in enumerate(zip(ours, theirs)):
        if our_number and their_number:
            compared += 1
            if not is_near(our_number, their_number):
                differing.append(position)
    return differing, compared


@dataclass
class Fingerprint:
    """A summary of the data of a loader, by which two ranks compare their data.

    All numbers are below 2**32. Other ranks and saved states have the fields in this order.

    Attributes:
        size: The length of the dataset, before a split.
        has_split: 1 if the loader takes a subset of the dataset that is larger than one rank's part, otherwise 0.
        split_checksum: A checksum of the indices that the loader takes, whatever their order.
        order_checksum: A checksum of these indices in their order.
        description_checksum: The ``checksum`` of the :class:`LoaderDescription`, or 0 if there is no description.
        part_checksum: The ``part_checksum`` of that description.
        random_fields: A bit for each field of a sample that changes when it is read again. These fields do not count.
        array_names_checksum: A checksum of the names of the dataset's attributes that ``blocks`` covers.
        inputs_checksum: A checksum of the first field of some samples. It is 0 if that field does not tell the samples
            apart, or is their index.
        samples: A number for each chosen sample, or 0 if the sample was not measured.
        blocks: A number for each block of the dataset's arrays, or 0 if the block was not measured.
    """

    size: int = 0
    has_split: int = 0
    split_checksum: int = 0
    order_checksum: int = 0
    description_checksum: int = 0
    part_checksum: int = 0
    random_fields: int = 0
    array_names_checksum: int = 0
    inputs_checksum: int = 0
    samples: list[int] = field(default_factory=list)
    blocks: list[int] = field(default_factory=list)

    def encode(self) -> list[int]:
        """Returns the fingerprint as a flat list of a fixed length, which the ranks can gather and save."""
        *scalars, samples, blocks = astuple(self)
        padded_samples = samples + [_NOT_MEASURED] * (_SAMPLES_MAX - len(samples))
        padded_blocks = blocks + [_NOT_MEASURED] * (_BLOCKS - len(blocks))
        return [*scalars, *padded_samples, *padded_blocks]

    @staticmethod
    def decode(numbers: list[int]) -> Fingerprint:
        """Returns the fingerprint for a flat list that ``encode`` has made."""
        scalars = numbers[: -_SAMPLES_MAX - _BLOCKS]
        samples = numbers[len(scalars) : -_BLOCKS]
        blocks = numbers[-_BLOCKS:]
        values: list[Any] = [*scalars, samples, blocks]
        return Fingerprint(*values)

    def compare(self, other: Fingerprint) -> Difference | None:
        """Returns how the data differs from that of another fingerprint, or None if it seems to be the same."""
        if self.size != other.size:
            return Difference(DifferenceKind.OTHER, f"{self.size} samples instead of {other.size}")
        if difference := self._compare_contents(other):
            return difference
        if self.split_checksum != other.split_checksum:
            both_have_splits = self.has_split and other.has_split
            return Difference(DifferenceKind.SPLIT if both_have_splits else DifferenceKind.OTHER)
        # The only rank of a job does not describe its loader.
        both_are_described = self.description_checksum and other.description_checksum
        if both_are_described and self.part_checksum != other.part_checksum:
            return Difference(DifferenceKind.OTHER)
        if self.order_checksum != other.order_checksum:
            return Difference(DifferenceKind.ORDER)
        return None

    def _compare_contents(self, other: Fingerprint) -> Difference | None:
        """Compares the measured samples and arrays of two datasets of the same size. Returns None if they agree.

        Datasets that mostly agree are different copies of the same data (``COPY``). Otherwise they are different data.
        """
        # Numbers are only comparable if both sides have measured the same fields, or the same arrays.
        their_samples = other.samples if self.random_fields == other.random_fields else []
        their_blocks = other.blocks if self.array_names_checksum == other.array_names_checksum else []
        differing_samples, compared = _find_differing(self.samples, their_samples)
        differing_blocks, _ = _find_differing(self.blocks, their_blocks)

        # Different samples may agree too, as labels do. A comparison that is shifted by one sample shows how often.
        shifted_differing, shifted_compared = _find_differing(self.samples[1:], their_samples)
        chance_agreement = 1 - len(shifted_differing) / max(shifted_compared, 1)

        if not differing_samples and not differing_blocks:
            has_random_fields = self.random_fields or other.random_fields
            if chance_agreement > 0.5 and not has_random_fields:
                # The agreement of such samples proves nothing, so the descriptions decide.
                both_are_described = self.description_checksum and other.description_checksum
                if both_are_described and self.description_checksum != other.description_checksum:
                    return Difference(DifferenceKind.OTHER)
            return None

        detail = "the arrays of the datasets differ"
        if differing_samples:
            index = _choose_sample_indices(self.size)[differing_samples[0]]
            detail = f"{len(differing_samples)} of {compared} compared samples differ, for example sample {index}"
        inputs_agree = self.inputs_checksum and self.inputs_checksum == other.inputs_checksum
        most_samples_differ = 2 * len(differing_samples) > compared
        if inputs_agree and most_samples_differ:
            return Difference(
                DifferenceKind.COPY, "the inputs agree, and the other fields do not: sort the names of the classes"
            )
        if compared:
            agreement = 1 - len(differing_samples) / compared
            if agreement - chance_agreement > 0.5:
                return Difference(DifferenceKind.COPY, detail)
        return Difference(DifferenceKind.OTHER, detail)


# ---- taking a fingerprint ----


def _checksum_repr(values: Any) -> int:
    return zlib.crc32(repr(values).encode())


def _field_bit(field_index: int) -> int:
    """Returns the bit that stands for a field of a sample in the mask ``Fingerprint.random_fields``."""
    return 1 << (field_index % _FIELD_BITS)


def _resolve_indices(index_lists: list[Any]) -> list[int]:
    """Returns the first indices that nested subsets, listed from the outside in, take of the innermost dataset."""
    indices = index_lists[0][:_INDICES_MAX]
    for inner_indices in index_lists[1:]:
        indices = [inner_indices[index] for index in indices]
    if hasattr(indices, "tolist"):
        indices = indices.tolist()
    return list(map(int, indices))


def _measure_sample(dataset: Any, index: int) -> list[Measure]:
    """Reads a sample with seeded generators, and returns a checksum of each field that tolerates rounding.

    Returns an empty list after an error: the script may never ask for this sample, so it may be damaged.
    """
    generators.seed_cpu(index)
    with suppress(Exception):
        return [measure(value) for value in list_fields(dataset[index])]
    return []


def _find_random_fields(first_read: list[Measure], second_read: list[Measure]) -> int:
    """Returns a mask of the fields that differ between two reads of the same sample, or that only one read has."""
    mask = 0
    for field_index in range(max(len(first_read), len(second_read))):
        is_in_both = field_index < min(len(first_read), len(second_read))
        if not is_in_both or first_read[field_index] != second_read[field_index]:
            mask |= _field_bit(field_index)
    return mask


def _measure_samples(dataset: Any, indices: list[int]) -> tuple[list[list[Measure]], int]:
    """Computes checksums of these samples until the time is up. Reads each sample twice, to find random fields.

    Returns:
        The measures of the fields of each sample, and the mask of the random fields.
    """
    samples: list[list[Measure]] = []
    random_fields = 0
    deadline = time.monotonic() + _SECONDS
    with generators.seeded(0):
        for index in indices:
            # Random fields come from a generator of the dataset, whose state must not depend on the time.
            if len(samples) >= _SAMPLES_MIN and (random_fields or time.monotonic() > deadline):
                break
            first_read = _measure_sample(dataset, index)
            second_read = _measure_sample(dataset, index)
            if first_read and second_read:
                random_fields |= _find_random_fields(first_read, second_read)
            samples.append(first_read if second_read else [])
    return samples, random_fields


def _is_array(value: Any) -> bool:
    """Returns whether a value is a list, a tuple, a dense tensor, or an array such as numpy's."""
    is_dense = getattr(value, "layout", torch.strided) == torch.strided
    if isinstance(value, (list, tuple)):
        return True
    return is_dense and hasattr(value, "tolist") and hasattr(value, "reshape")


def _list_arrays(dataset: Any) -> Iterator[Any]:
    """Yields the arrays that a dataset of torch's own classes is made of, or the dataset itself if it is an array."""
    if isinstance(dataset, ConcatDataset):
        for part in dataset.datasets:
            yield from _list_arrays(part)
    elif isinstance(dataset, TensorDataset):
        yield from filter(_is_array, getattr(dataset, "tensors", ()))
    elif _is_array(dataset):
        yield dataset


def _measure_attributes(dataset: Any, dataset_size: int, indices: list[int]) -> dict[str, list[Measure]]:
    """Computes checksums of these rows in each attribute of a dataset that has a row for each sample.

    Such an attribute, for example ``targets``, may hold the data. The keys of the result are the attributes' names.
    """
    rows_by_name = {}
    for name, value in getattr(dataset, "__dict__", {}).items():
        with suppress(Exception):
            if _is_array(value) and len(value) == dataset_size:
                rows_by_name[name] = [measure(value[index]) for index in indices]
    return rows_by_name


def _measure_block(array: Any, block_index: int) -> Measure:
    """Returns a checksum of one of an array's ``_BLOCKS`` ranges of rows. Of a large range only the start counts."""
    start = len(array) * block_index // _BLOCKS
    stop = len(array) * (block_index + 1) // _BLOCKS
    if hasattr(array, "shape"):
        values_per_row = max(math.prod(array.shape[1:]), 1)
        rows_max = max(VALUES_MAX // values_per_row, 1)
    elif start < stop and isinstance(array[start], (int, float)):
        rows_max = VALUES_MAX
    else:
        rows_max = _OBJECTS_MAX
    rows = min(stop - start, rows_max)
    return measure(array[start : start + rows], rows)


def _measure_blocks(arrays: list[Any]) -> list[int]:
    """Returns a checksum for each block of rows, over all arrays. Stops early when the time is up, or at an error."""
    blocks: list[int] = []
    deadline = time.monotonic() + _SECONDS
    with suppress(Exception):
        while arrays and len(blocks) < _BLOCKS and time.monotonic() < deadline:
            measures = [_measure_block(array, len(blocks)) for array in arrays]
            blocks.append(combine(measures).number)
    return blocks


def _record_split(fingerprint: Fingerprint, index_lists: list[Any], sampler: Any, size: int, world: int) -> None:
    """Records in a fingerprint which samples of the dataset a loader takes, and in which order."""
    with suppress(LookupError, TypeError, ValueError):  # The keys of the dataset are no integers.
        indices = _resolve_indices(index_lists)
        count = len(index_lists[0])
        fingerprint.has_split = 0 if fits_one_rank(count, size, world) else 1
        # If the loader takes all of a large dataset, the first indices would only show their order.
        takes_all_of_large_dataset = count == size and size > _INDICES_MAX
        fingerprint.split_checksum = 0 if takes_all_of_large_dataset else _checksum_repr(sorted(indices))
        fingerprint.order_checksum = 0 if isinstance(sampler, SubsetRandomSampler) else _checksum_repr(indices)


def _summarize_sample(fields: list[Measure], random_fields: int) -> int:
    """Combines the checksums of a sample's fields into one number, which is 0 if the sample was unreadable."""
    if not fields:
        return _NOT_MEASURED
    stable_fields = [measured for index, measured in enumerate(fields) if not random_fields & _field_bit(index)]
    return combine(stable_fields).number


def _checksum_inputs(samples: list[list[Measure]], indices: list[int], random_fields: int) -> int:
    """Returns a checksum of the first field of the first samples, which usually is the input of the model.

    Returns 0 if that field cannot identify the data: it is random, repeats itself, or is the index of the sample.
    """
    inputs = []
    for fields, index in zip(samples[:_SAMPLES_MIN], indices):
        if fields and fields[0] != measure(index):
            inputs.append(fields[0])
    are_distinct = len(set(inputs)) == _SAMPLES_MIN
    is_random = random_fields & _field_bit(0)
    return _checksum_repr(inputs) if are_distinct and not is_random else 0


def _find_data_attributes(rows_by_name: dict[str, list[Measure]], samples: list[list[Measure]]) -> list[str]:
    """Returns the sorted names of the dataset's attributes that hold data: their rows vary, and appear in samples."""
    names = []
    for name, rows in rows_by_name.items():
        rows_vary = len(set(rows)) > 1
        if rows_vary and all(row in fields for row, fields in zip(rows, samples)):
            names.append(name)
    return sorted(names)


def take_fingerprint(loader: Any, world: int, description: LoaderDescription) -> Fingerprint:
    """Reads some data of a ``DataLoader``, and returns a fingerprint that another rank can compare with its own.

    The random number generators of the script keep their state.
    """
    # The attempts of a single rank can differ in their split too, and for one rank no subset would count as a split.
    world = max(world, 2)
    dataset, index_lists = unwrap_subsets(loader.dataset, world)
    size = loaders.find_length(dataset) or 0
    sampler = loaders.find_item_sampler(loader).sampler
    fingerprint = Fingerprint(
        size % 2**32, description_checksum=description.checksum, part_checksum=description.part_checksum
    )
    if isinstance(sampler, SubsetRandomSampler):
        index_lists = [sampler.indices, *index_lists]
    if index_lists:
        _record_split(fingerprint, index_lists, sampler, size, world)

    indices = _choose_sample_indices(size)
    # The attributes come before the samples, so that a cache in the dataset is still empty.
    rows_by_name = _measure_attributes(dataset, size, indices[:_SAMPLES_MIN])
    samples, random_fields = _measure_samples(dataset, indices)
    fingerprint.random_fields = random_fields
    fingerprint.samples = [_summarize_sample(fields, random_fields) for fields in samples]
    fingerprint.inputs_checksum = _checksum_inputs(samples, indices, random_fields)

    names = _find_data_attributes(rows_by_name, samples)
    fingerprint.array_names_checksum = _checksum_repr(names)
    arrays = list(_list_arrays(dataset))
    arrays += [vars(dataset)[name] for name in names]
    fingerprint.blocks = _measure_blocks(arrays)
    return fingerprint
