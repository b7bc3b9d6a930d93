"""Tells whether two ranks, or two attempts of a rank, have the same data, and how it differs.

A fingerprint has a number for each of some samples, and for each block of the arrays that the dataset is made of. All
ranks measure them in the same order, until their time is up. Only what both have measured is compared.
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
from nexus.torch.core.data.checksums import Description, is_part, open_subsets
from nexus.torch.core.data.tolerant_sums import VALUES_MAX, Measure, combine, is_near, list_fields, measure
from nexus.torch.core.state import generators

_SAMPLES_MIN, _SAMPLES_MAX, _BLOCKS = 16, 256, 64
_SECONDS = 2.0  # for the samples, and again for the blocks
_INDICES_MAX = 1 << 20  # of a split that count
_OBJECTS_MAX = 256  # in a block of a list


class DifferenceKind(Enum):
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
    kind: DifferenceKind
    detail: str = ""

    def explain(self, one: str, other: str) -> str:
        return self.kind.value.format(one=one, other=other, detail=self.detail and f" ({self.detail})")


def _choose_places(size: int) -> list[int]:
    source, places = random.Random(0), dict[int, None]()
    while len(places) < min(size, _SAMPLES_MAX):
        places[int(source.random() * size)] = None  # no version of Python changes what this method returns
    return list(places)


def _find_differing(ones: Sequence[int], others: Sequence[int]) -> tuple[list[int], int]:
    """Returns where the numbers differ, and how many both have."""
    known = [(place, one, other) for place, (one, other) in enumerate(zip(ones, others)) if one and other]
    return [place for place, one, other in known if not is_near(one, other)], len(known)


@dataclass
class Fingerprint:
    """All numbers are below 2**32. Other ranks and saved states have them in this order."""

    size: int = 0  # of the dataset, before a split
    has_split: int = 0  # the loader takes more of it than one rank's part
    chosen: int = 0  # a checksum of the indices that it takes
    ordered: int = 0  # and of their order
    described: int = 0  # these two as in Description
    part: int = 0
    random_fields: int = 0  # a bit for each field of a sample that changes when it is read again. These don't count.
    arrays: int = 0  # a checksum of their names
    inputs: int = 0  # a checksum of the first field of some samples; 0: it does not tell them apart, or is their index
    samples: list[int] = field(default_factory=list)  # 0: not measured
    blocks: list[int] = field(default_factory=list)

    def encode(self) -> list[int]:
        *head, samples, blocks = astuple(self)
        return [*head, *samples, *[0] * (_SAMPLES_MAX - len(samples)), *blocks, *[0] * (_BLOCKS - len(blocks))]

    @staticmethod
    def decode(numbers: list[int]) -> Fingerprint:
        head: list[Any] = numbers[: -_SAMPLES_MAX - _BLOCKS]
        return Fingerprint(*[*head, numbers[len(head) : -_BLOCKS], numbers[-_BLOCKS:]])

    def compare(self, other: Fingerprint) -> Difference | None:
        if self.size != other.size:
            return Difference(DifferenceKind.OTHER, f"{self.size} samples instead of {other.size}")
        if found := self._compare_contents(other):
            return found
        if self.chosen != other.chosen:
            return Difference(DifferenceKind.SPLIT if self.has_split and other.has_split else DifferenceKind.OTHER)
        if self.part != other.part and self.described and other.described:  # a single rank has described nothing
            return Difference(DifferenceKind.OTHER)
        return Difference(DifferenceKind.ORDER) if self.ordered != other.ordered else None

    def _compare_contents(self, other: Fingerprint) -> Difference | None:
        theirs = other.samples if self.random_fields == other.random_fields else []
        samples, count = _find_differing(self.samples, theirs)
        blocks, _ = _find_differing(self.blocks, other.blocks if self.arrays == other.arrays else [])
        unlike, pairs = _find_differing(self.samples[1:], theirs)
        chance = 1 - len(unlike) / max(pairs, 1)  # that different samples agree, as labels do
        if not samples and not blocks:
            is_blind = chance > 0.5 and not self.random_fields | other.random_fields
            return (
                Difference(DifferenceKind.OTHER) if is_blind and 0 != self.described != other.described != 0 else None
            )
        detail = "the arrays of the datasets differ"
        if samples:
            place = _choose_places(self.size)[samples[0]]
            detail = f"{len(samples)} of {count} compared samples differ, for example sample {place}"
        if self.inputs and self.inputs == other.inputs and 2 * len(samples) > count:
            return Difference(
                DifferenceKind.COPY, "the inputs agree, and the other fields do not: sort the names of the classes"
            )
        return Difference(
            DifferenceKind.COPY if count and 1 - len(samples) / count - chance > 0.5 else DifferenceKind.OTHER, detail
        )


# ---- taking one ------------------------------------------------------------------------------------------------


def _checksum(values: Any) -> int:
    return zlib.crc32(repr(values).encode())


def _resolve(levels: list[Any]) -> list[int]:
    """Returns the first indices that subsets of subsets take of their dataset."""
    indices = levels[0][:_INDICES_MAX]
    for level in levels[1:]:
        indices = [level[index] for index in indices]
    return list(map(int, indices.tolist() if hasattr(indices, "tolist") else indices))


def _read(dataset: Any, place: int) -> list[Measure]:
    """Returns the fields of a sample, or none. The script may never ask for this one, so it may be damaged."""
    generators.seed_processor(place)
    with suppress(Exception):
        return [measure(value) for value in list_fields(dataset[place])]
    return []


def _read_samples(dataset: Any, places: list[int]) -> tuple[list[list[Measure]], int]:
    """Returns the fields of the first samples, and the bits of the random ones."""
    samples: list[list[Measure]] = []
    random_fields, deadline = 0, time.monotonic() + _SECONDS
    with generators.seeded(0):
        for place in places:
            # Random fields come from a generator of the dataset, whose state must not depend on the time.
            if len(samples) >= _SAMPLES_MIN and (random_fields or time.monotonic() > deadline):
                break
            fields, again = _read(dataset, place), _read(dataset, place)
            for number in range(max(len(fields), len(again)) if fields and again else 0):
                random_fields |= (fields[number : number + 1] != again[number : number + 1]) << number % 32
            samples.append(fields if again else [])
    return samples, random_fields


def _is_array(value: Any) -> bool:
    is_dense = getattr(value, "layout", torch.strided) == torch.strided
    return isinstance(value, (list, tuple)) or is_dense and hasattr(value, "tolist") and hasattr(value, "reshape")


def _list_arrays(dataset: Any) -> Iterator[Any]:
    """Yields what torch's own datasets are made of."""
    if isinstance(dataset, ConcatDataset):
        for part in dataset.datasets:
            yield from _list_arrays(part)
    elif isinstance(dataset, TensorDataset):
        yield from filter(_is_array, getattr(dataset, "tensors", ()))
    elif _is_array(dataset):
        yield dataset


def _read_attributes(dataset: Any, size: int, places: list[int]) -> dict[str, list[Measure]]:
    """Returns some rows of each attribute that has one for each sample."""
    rows = {}
    for name, value in getattr(dataset, "__dict__", {}).items():
        with suppress(Exception):
            if _is_array(value) and len(value) == size:
                rows[name] = [measure(value[place]) for place in places]
    return rows


def _measure_block(array: Any, number: int) -> Measure:
    start, stop = (len(array) * border // _BLOCKS for border in (number, number + 1))
    if hasattr(array, "shape"):
        rows = VALUES_MAX // max(math.prod(array.shape[1:]), 1) or 1
    else:
        rows = VALUES_MAX if start < stop and isinstance(array[start], (int, float)) else _OBJECTS_MAX
    return measure(array[start : min(stop, start + rows)], min(stop - start, rows))


def _measure_blocks(arrays: list[Any]) -> list[int]:
    blocks: list[int] = []
    deadline = time.monotonic() + _SECONDS
    with suppress(Exception):
        while arrays and len(blocks) < _BLOCKS and time.monotonic() < deadline:
            blocks.append(combine([_measure_block(array, len(blocks)) for array in arrays]).number)
    return blocks


def take_fingerprint(loader: Any, world: int, description: Description) -> Fingerprint:
    """Reads some data of a ``DataLoader``. The generators of the script do not notice that."""
    world = max(world, 2)  # the attempts of one rank can differ in their split too
    dataset, levels = open_subsets(loader.dataset, world)
    size, sampler = loaders.find_length(dataset) or 0, loaders.find_items(loader)[0]
    found = Fingerprint(size % 2**32, described=description.number, part=description.part)
    if levels := [sampler.indices, *levels] if isinstance(sampler, SubsetRandomSampler) else levels:
        with suppress(LookupError, TypeError, ValueError):  # its keys are no integers
            indices, count = _resolve(levels), len(levels[0])
            found.has_split = int(not is_part(count, size, world))
            found.chosen = 0 if count == size > _INDICES_MAX else _checksum(sorted(indices))
            found.ordered = 0 if isinstance(sampler, SubsetRandomSampler) else _checksum(indices)

    places = _choose_places(size)
    rows = _read_attributes(dataset, size, places[:_SAMPLES_MIN])  # first, so that a cache is still empty
    samples, found.random_fields = _read_samples(dataset, places)
    found.samples = [
        combine([one for number, one in enumerate(fields) if not found.random_fields >> number % 32 & 1]).number
        if fields
        else 0
        for fields in samples
    ]
    inputs = [
        fields[0] for fields, place in zip(samples[:_SAMPLES_MIN], places) if fields and fields[0] != measure(place)
    ]
    found.inputs = _checksum(inputs) if len(set(inputs)) == _SAMPLES_MIN and not found.random_fields & 1 else 0
    # An attribute counts as data if the samples show its rows.
    names = sorted(
        name
        for name, row in rows.items()
        if len(set(row)) > 1 and all(one in fields for one, fields in zip(row, samples))
    )
    found.arrays = _checksum(names)
    found.blocks = _measure_blocks([*_list_arrays(dataset), *(vars(dataset)[name] for name in names)])
    return found
