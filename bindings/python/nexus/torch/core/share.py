"""Divides a loader's data among the ranks, exactly once.

In each pass all ranks draw the same order from the loader's own sampler, and each rank takes every ``world``-th
item of it. Some scripts have divided their data already. The ranks find that out by comparing their loaders.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch.utils.data import BatchSampler, IterableDataset, Subset

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core import generators
from nexus.torch.core.messages import log
from nexus.torch.core.once import gather_once


@dataclass
class Division:
    """What the ranks have agreed on about their data."""

    seed: int  # of the order
    own: bool = False  # the script has given each rank other data
    batches: int = 0  # then: of the rank with the fewest; 0: all that a rank has


class _Seeded:
    """A batch on its way to a worker process of the loader. It seeds the generators there when it arrives. So
    the random numbers of a batch do not depend on what the process has loaded before."""

    def __init__(self, batch: Any, seed: int):
        self._arguments = batch, seed

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, int]]:
        return _arrive, self._arguments


def _arrive(batch: Any, seed: int) -> Any:
    generators.seed_processor(seed)
    return batch


def base_loader(loader: Any) -> Any:
    """Returns torch's loader: Accelerate wraps it."""
    return getattr(loader, "base_dataloader", loader)


def sampler_name(loader: Any) -> str:
    """Returns the attribute of a loader that gives what one batch is loaded with."""
    return "sampler" if loader.batch_sampler is None else "batch_sampler"


def _samplers(loader: Any) -> Iterator[Any]:
    """Yields the sampler of a loader, and those that it wraps."""
    sampler = getattr(loader, sampler_name(loader))
    while sampler is not None:
        yield sampler
        sampler = getattr(sampler, "batch_sampler", getattr(sampler, "sampler", None))


def copy_as(thing: Any, kind: Any, **attributes: Any) -> Any:
    """Returns a shallow copy. Loaders forbid assignments, and Accelerate's hide their class."""
    copy = object.__new__(kind)
    vars(copy).update(vars(thing), **attributes)
    return copy


def copy_loader(loader: Any, **attributes: Any) -> Any:
    """Returns a shallow copy without running workers. attributes: of torch's loader in it."""
    base = base_loader(loader)
    copy = copy_as(base, type(base), _iterator=None, **attributes)
    return copy if base is loader else copy_as(loader, type(loader), base_dataloader=copy)


def can_divide(loader: Any) -> bool:
    """Returns whether the loader has a sampler with a length."""
    if not hasattr(loader, "batch_sampler") or isinstance(loader.dataset, IterableDataset):
        return False
    return find_length(loader) is not None


def find_length(loader: Any) -> int | None:
    try:
        return len(loader)
    except TypeError:
        return None


class Share:
    """This rank's batches. It takes the place of the loader's batch sampler, and has its attributes.

    number: of the pass, which decides about the order. skipped: batches that the next iterator leaves out.
    seeded: the order follows from that number, and not from the script's generators.
    """

    def __init__(self, loader: Any, rank: int, world: int, division: Division):
        self._original = getattr(loader, sampler_name(loader))
        self._chain = list(_samplers(loader))
        # Only torch's own batches are known to be cut anywhere. Others are divided whole.
        self._by_sample = type(self._original).__iter__ is BatchSampler.__iter__
        self._whole = self._original.sampler if self._by_sample else self._original
        self._size = self._original.batch_size if self._by_sample else 1
        self._drop_last = self._by_sample and self._original.drop_last
        self._rank, self._seed, self._most = rank, division.seed, division.batches or math.inf
        self._first, self._stride = (0, 1) if division.own else (rank, world)
        self._seeds_workers = loader.num_workers > 0
        self._alone, self.seeded = world == 1, world > 1
        self._order: list[Any] | None = None
        self.number = self.skipped = 0
        if len(self._whole) < self._stride:
            raise Invalid(f"the loader has {len(self._whole)} {'samples' if self._by_sample else 'batches'} for "
                          f"{world} ranks: use fewer ranks")

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._original, name)

    def _batches(self, items: int) -> int:
        batches: int = (items if self._drop_last else items + self._size - 1) // self._size
        return batches

    def _items(self) -> int:
        """The ranks must have equal numbers of batches. If items that can't be divided would change that, they
        are left out: in each pass others, fewer than there are ranks."""
        least = len(self._whole) // self._stride
        if self._batches(least) != self._batches(least + 1):
            return least
        return len(range(self._first, len(self._whole), self._stride))

    def __len__(self) -> int:
        return int(min(self._batches(self._items()), self._most))

    def begin(self, number: int) -> None:
        """Prepares a pass."""
        self.number, self._order = number, None

    def draw(self) -> list[Any]:
        """Returns this rank's items in the pass. Draws the order when it is called first."""
        if self._order is None:
            whole = self.draw_whole(self._seed + self.number) if self.seeded else list(self._whole)
            self._order = whole[self._first::self._stride][:self._items()]
        return self._order

    def draw_whole(self, seed: int) -> list[Any]:
        """Returns the items of all ranks, in the order that follows from the seed."""
        for sampler in self._chain:
            if isinstance(getattr(sampler, "generator", None), torch.Generator):
                sampler.generator.manual_seed(seed)
            if type(sampler).__name__ == "SeedableRandomSampler":  # Accelerate's counts the passes itself
                sampler.initial_seed, sampler.epoch = seed, 0
        with generators.seeded(seed):
            return list(self._whole)

    def count(self, order: list[Any]) -> int:
        """Returns the number of batches in an order."""
        return self._batches(len(order))

    def batch(self, order: list[Any], index: int, seed: int | None) -> Any:
        """Returns what the loader loads a batch with. seed: for the worker process that does it."""
        batch = order[index * self._size:(index + 1) * self._size] if self._by_sample else order[index]
        return _Seeded(batch, seed) if self._seeds_workers and seed is not None else batch

    def __iter__(self) -> Iterator[Any]:
        order, first, self.skipped = self.draw(), self.skipped, 0
        for index in range(first, len(self)):
            yield self.batch(order, index, None if self._alone else hash((self._seed, self._rank, self.number, index)))


def divide(loader: Any, rank: int, world: int, division: Division) -> Share | None:
    """Lets a loader give this rank's share. Returns its new sampler, or None if its data can't be divided."""
    if not can_divide(loader):
        return None
    base = base_loader(loader)
    present = getattr(base, sampler_name(base))
    if isinstance(present, Share):
        return present
    share = vars(base)[sampler_name(base)] = Share(base, rank, world, division)  # torch forbids an assignment
    return share


# ---- has the script divided the data? ------------------------------------------------------------------------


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
    values = list(batch.values()) if isinstance(batch, Mapping) else batch if isinstance(batch, (list, tuple)) else [batch]
    sizes = [math.prod(value.shape) if hasattr(value, "shape") else len(value) if isinstance(value, (str, list, tuple))
             else 0 for value in values]
    return checksum(batch) if sum(sizes) >= 16 else 0


def _is_part(part: int, whole: int, world: int) -> bool:
    """Returns whether so many samples may be one rank's part. If they are more, the ranks' parts overlap."""
    return part <= math.ceil(whole / world)


def describe(loader: Any, world: int) -> int:
    """Returns a number that differs between ranks with different data. Random samples don't count."""
    dataset = loader.dataset
    while isinstance(dataset, Subset) and not _is_part(len(dataset), len(dataset.dataset), world):  # type: ignore[arg-type]
        dataset = dataset.dataset  # random_split without a seed
    share = Share(loader, 0, 2, Division(0, own=True))
    size = len(dataset) if hasattr(dataset, "__len__") else 0
    items = share.draw() if not share._by_sample or _is_part(len(share._whole), size, world) else []
    indices = [index for item in items for index in (item if isinstance(item, (list, tuple)) else [item])]
    indices = sorted(indices) if all(isinstance(index, int) for index in indices) else []
    places = {0, size // 3, size // 2, size - 1} if size and share._by_sample else set()

    def look() -> int:
        with generators.seeded(0):
            try:
                return checksum([dataset[place] for place in sorted(places)])
            except (LookupError, TypeError):  # its keys are no integers
                return 0

    samples = look()
    chosen = zlib.crc32(repr(indices).encode()) if _is_part(len(indices), size, world) else 0
    return checksum([size, chosen, samples if samples == look() else 0])


def _find_distributed(loader: Any, rank: int, world: int) -> str:
    """Returns the name of a sampler that divides the data, or nothing. Raises :class:`Invalid` if it is made for
    other ranks."""
    for sampler in _samplers(loader):
        for count, place in (("num_replicas", "rank"), ("num_processes", "process_index")):
            found = getattr(sampler, place, None), getattr(sampler, count, 1)
            name = type(sampler).__name__
            if found == (rank, world):
                return name
            if isinstance(found[0], int) and found[1] > 1:
                raise Invalid(f"the loader's {name} is made for rank {found[0]} of {found[1]}, but this is rank {rank} "
                              f"of {world}: remove the sampler, because Nexus divides the data")
    return ""


def find_divider(loader: Any, rank: int, world: int) -> str:
    """Returns the name of a sampler or dataset that visibly takes one rank's part of the data, or nothing."""
    base = base_loader(loader)
    things = [*(_samplers(base) if hasattr(base, "batch_sampler") else ()), base.dataset]
    while hasattr(things[-1], "dataset"):
        things.append(things[-1].dataset)
    for thing in things:
        marks = getattr(thing, "_distributed", None) or thing  # of split_dataset_by_node
        counts = [getattr(marks, name, 1) for name in ("num_replicas", "num_processes", "world_size", "world")]
        if any(isinstance(count, int) and count > 1 for count in counts):
            return type(thing).__name__
        whole = getattr(thing, "dataset", base.dataset)
        indices, size = getattr(thing, "indices", None), find_length(whole)
        if world > 1 and size and indices is not None and thing is not whole and len(indices) <= -(-size // world):
            blocks = [range(rank * part, min((rank + 1) * part, size)) for part in (size // world, -(-size // world))]
            if any(list(part) == list(indices) for part in (range(rank, size, world), *blocks)):
                return type(thing).__name__
    return ""


def agree(group: Group, loader: Any, seed: int) -> Division:
    """Compares the loaders of all ranks, and tells the user how the data is divided."""
    world, first = group.world_size, group.rank == 0
    if world == 1:
        return Division(seed)
    if not can_divide(loader):
        if first:
            log.warning("the loader has no sampler with a length, so Nexus does not divide its data: the script must "
                        "give each of the %d ranks its own part, and the same number of batches", world)
        return Division(seed)
    base = base_loader(loader)
    sampler = _find_distributed(base, group.rank, world)
    lengths, contents = zip(*gather_once(group, "loaders", [len(base), describe(base, world)]))
    if not sampler and len(set(contents)) == len(set(lengths)) == 1:
        division = Division(seed)
        if first:
            log.info("%d ranks share the data: %d batches in each pass instead of %d", world,
                     len(Share(base, 0, world, division)), len(base))
        return division
    if first and sampler:
        log.info("the loader's %s divides the data, so Nexus does not divide it again", sampler)
    elif first:
        log.warning("the ranks have different data, so Nexus does not divide it again. If they should have the same "
                    "data, call torch.manual_seed before it is made or split")
    if first and min(lengths) < max(lengths):
        log.warning("the ranks have %d to %d batches, and each takes %d of them in a pass", min(lengths),
                    max(lengths), min(lengths))
    return Division(seed, True, min(lengths))
