"""Divides a loader's data among the ranks, exactly once.

In each pass all ranks draw the same order from the loader's own sampler, and its batches are dealt out whole: a sampler
may put samples side by side on purpose. Some scripts have divided their data already. The ranks find that out by comparing their loaders.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from nexus._classes import derives_from
from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core.data.checksums import Description, describe
from nexus.torch.core.data.fingerprint import Difference, DifferenceKind, Fingerprint, take_fingerprint
from nexus.torch.core.data.loaders import base_loader, can_divide, find_items, find_length, sampler_name, samplers
from nexus.torch.core.data.order import Order
from nexus.torch.core.rank import Refusal, gather_durable, log, replica
from nexus.torch.core.state import generators


@dataclass
class Division:
    """What the ranks have agreed on about their data. Saved states contain the first three fields, in this order."""

    seed: int  # of the order
    own: bool = False  # the script has given each rank other data
    batches: int = 0  # then: of the rank with the fewest; 0: all that a rank has
    fingerprints: Sequence[list[int]] = ()  # of the data of each rank, or one for all; none if they are not known
    by_batch: bool = True  # a stored training of release 0.3.0 or earlier deals out single samples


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


class Share:
    """This rank's batches. It takes the place of the loader's batch sampler, and has its attributes.

    The ranks get *blocks* of consecutive batches in turn. The processes of a rank deal out a block among themselves, so
    their batches of a step are those of one machine under torchrun. Batches from the beginning fill the last round.

    number: of the pass, which decides about the order. skipped: batches that the next iterator leaves out.
    seeded: the order follows from that number, and not from the script's generators.
    processes: of each rank, if they share its batches. together: the batches of a process in a block.
    """

    def __init__(self, loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1):
        self._original = getattr(loader, sampler_name(loader))
        self._chain = list(samplers(loader))
        self._whole, self._by_sample = find_items(loader)
        self._size = self._original.batch_size if self._by_sample else 1
        self._drop_last = self._by_sample and self._original.drop_last
        self._rank, self._seed, self._limit = rank + replica.process * world, division.seed, division.batches
        self._turn, self._turns = (0, 1) if division.own else (rank, world)
        self._processes, self._together = processes, together if self._turns > 1 else 1
        self._seeds_workers = loader.num_workers > 0
        self._alone, self.seeded = world * processes == 1, world * processes > 1
        self._order: Order | None = None
        self.number = self.skipped = 0
        if len(self._whole) < self._turns * processes:
            raise Invalid(
                f"the loader has {len(self._whole)} {'samples' if self._by_sample else 'batches'} for "
                f"{world} ranks{f' of {processes} processes' * (processes > 1)}: use fewer ranks"
            )
        if not len(self):
            raise Refusal(
                f"the loader gives no batch: with drop_last, {len(self._whole)} samples for {self._turns * processes} "
                f"ranks are too few for batches of {self._size}"
            )

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._original, name)

    def _batches(self, items: int) -> int:
        batches: int = (items if self._drop_last else items + self._size - 1) // self._size
        return batches

    def __len__(self) -> int:
        batches = min(self._batches(len(self._whole)), self._limit or math.inf)
        return int(-(-batches // (self._turns * self._processes * self._together)) * self._together)

    def begin(self, number: int) -> None:
        """Prepares a pass."""
        self.number, self._order = number, None

    def draw(self) -> Order:
        """Returns the order of the pass. Begins to draw it when it is called first."""
        self._order = self._order or Order(self._whole, self._chain, self._seed + self.number, self.seeded)
        return self._order

    def draw_with(self, seed: int) -> Order:
        """Returns the order that follows from a seed."""
        return Order(self._whole, self._chain, seed)

    def count(self, order: Order, start: int, stop: int) -> int:
        """Returns the number of batches in an order, but at most ``stop``. start: the first one that is still needed."""
        order.take(start * self._size, stop * self._size)
        return min(self._batches(order.drawn), stop)

    def _take(self, order: Order, place: int) -> list[Any]:
        """The processes of a rank may gather what they compute, so their batches must have one size."""
        taken = order.take(place * self._size, (place + 1) * self._size)
        return taken + order.take(0, self._size - len(taken)) if replica.size > 1 and len(taken) < self._size else taken

    def _pack(self, taken: list[Any], seed: int | None) -> Any:
        batch = taken if self._by_sample else taken[0]
        return _Seeded(batch, seed) if self._seeds_workers and seed is not None else batch

    def batch(self, order: Order, place: int, seed: int | None) -> Any:
        """Returns what the loader loads a batch of the order with. seed: for the worker process that does it."""
        return self._pack(self._take(order, place), seed)

    def _take_own(self, order: Order, index: int) -> list[Any]:
        block = index // self._together * self._turns + self._turn
        place = (block * self._together + index % self._together) * self._processes + replica.process % self._processes
        return self._take(order, place % self.count(order, place, place + 1))

    def __iter__(self) -> Iterator[Any]:
        order, first, self.skipped = self.draw(), self.skipped, 0
        for index in range(first, len(self)):
            yield self._pack(
                self._take_own(order, index),
                None if self._alone else hash((self._seed, self._rank, self.number, index)),
            )


class _SampleShare(Share):
    """The way of releases up to 0.3.0: each process takes every n-th sample of the order."""

    def _find_items(self) -> range:
        """The ranks must have equal numbers of batches. If items that can't be divided would change that, they
        are left out: in each pass others, fewer than there are ranks."""
        stride = self._turns * self._processes
        items = range(self._turn + self._turns * (replica.process % self._processes), len(self._whole), stride)
        least = len(self._whole) // stride
        return items[:least] if self._batches(least) != self._batches(least + 1) else items

    def __len__(self) -> int:
        return int(min(self._batches(len(self._find_items())), self._limit // self._processes or math.inf))

    def _take_own(self, order: Order, index: int) -> list[Any]:
        items = self._find_items()[index * self._size : (index + 1) * self._size]
        return order.take(items.start, items.stop, items.step)


def _make_share(loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1) -> Share:
    return (Share if division.by_batch else _SampleShare)(loader, rank, world, division, processes, together)


def divide(
    loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1
) -> Share | None:
    """Lets a loader give this rank's share. Returns its new sampler, or None if its data can't be divided."""
    base = base_loader(loader)
    present = next(samplers(base), None)
    if isinstance(present, Share):
        return present
    if not can_divide(loader):
        return None
    # torch forbids an assignment.
    share = vars(base)[sampler_name(base)] = _make_share(base, rank, world, division, processes, together)
    return share


# ---- has the script divided the data? ------------------------------------------------------------------------


def _find_distributed(loader: Any, rank: int, world: int) -> str:
    """Returns the name of a sampler that divides the data, or nothing. Raises :class:`Invalid` if it is made for
    other ranks."""
    for sampler in samplers(loader):
        for count, place in (("num_replicas", "rank"), ("num_processes", "process_index")):
            found = getattr(sampler, place, None), getattr(sampler, count, 1)
            name = type(sampler).__name__
            if replica.size > 1 and found == (replica.process, replica.size):
                continue  # it divides the data among the processes of this rank
            if found == (rank, world):
                return name
            if isinstance(found[0], int) and found[1] > 1:
                raise Invalid(
                    f"the loader's {name} is made for rank {found[0]} of {found[1]}, but this is rank {rank} "
                    f"of {world}: remove the sampler, because Nexus divides the data"
                )
    return ""


def find_divider(loader: Any, rank: int, world: int) -> str:
    """Returns the name of a sampler or dataset that visibly takes one rank's part of the data, or nothing."""
    base = base_loader(loader)
    dataset = getattr(base, "dataset", base)
    things = [*samplers(base), dataset]
    while hasattr(things[-1], "dataset"):
        things.append(things[-1].dataset)
    for thing in things:
        marks = getattr(thing, "_distributed", None) or thing  # of split_dataset_by_node
        counts = [getattr(marks, name, 1) for name in ("num_replicas", "num_processes", "world_size", "world")]
        if any(isinstance(count, int) and count > 1 and count != replica.size for count in counts):
            return type(thing).__name__
        whole = getattr(thing, "dataset", dataset)
        indices, size = getattr(thing, "indices", ()), find_length(whole)
        if world > 1 and size and thing is not whole and 0 < (find_length(indices) or 0) <= -(-size // world):
            blocks = [range(rank * part, min((rank + 1) * part, size)) for part in (size // world, -(-size // world))]
            if any(list(part) == list(indices) for part in (range(rank, size, world), *blocks)):
                return type(thing).__name__
    return ""


def explain_stream(loader: Any, world: int) -> str:
    if derives_from(type(loader), "fastai.DataLoader", "ultralytics.InfiniteDataLoader"):
        return (
            f"Nexus cannot divide a {type(loader).__name__}, so each of the {world} ranks trains on all of its "
            "data. Use the callbacks for fastai or Ultralytics instead, which docs/use/frameworks.md describes"
        )
    text = f"the script must give each of the {world} ranks its own part, and the same number of batches"
    if base_loader(loader) is not loader and can_divide(base_loader(loader)):
        return (
            f"Nexus does not divide the data of the {type(loader).__name__} around the loader. Pass the DataLoader in "
            f"it, or let it pass on the len and the batch_sampler of that; otherwise {text}"
        )
    return f"the loader has no sampler with a length, so Nexus does not divide its data: {text}"


def _compare(fingerprints: list[Fingerprint], rank: int, has_sampler: bool) -> bool:
    """Returns whether the ranks have the same data. Raises :class:`Refusal` if they should, and do not."""
    overlap = all(one.has_split for one in fingerprints)
    differences = [(found, other) for other, one in enumerate(fingerprints) if (found := one.compare(fingerprints[0]))]
    for kind in (
        (DifferenceKind.COPY, DifferenceKind.SPLIT, DifferenceKind.ORDER) if overlap else (DifferenceKind.COPY,)
    ):
        for found, other in [pair for pair in differences if pair[0].kind is kind][:1]:
            text = found.explain(f"rank {other}", "rank 0")
            # A script that knows its rank may also have seeded its augmentation with it.
            if kind is DifferenceKind.SPLIT or kind is DifferenceKind.COPY and not has_sampler:
                raise Refusal(text)
            if not rank:
                log.warning("%s", text)
    return all(found.kind is DifferenceKind.ORDER for found, _ in differences)


def _check_attempt(found: Difference | None, rank: int, stops: Sequence[DifferenceKind]) -> None:
    if found:
        text = found.explain(f"the restarted rank {rank}", "the training had at its start")
        if found.kind in stops:
            raise Refusal(text)
        log.warning("%s", text)


def _list_stops(division: Division, world: int) -> list[DifferenceKind]:
    """Data that no other rank shares may be random."""
    return [DifferenceKind.COPY, DifferenceKind.SPLIT, *([] if division.own or world == 1 else [DifferenceKind.OTHER])]


def check_again(loader: Any, rank: int, world: int, division: Division, is_first: bool = True) -> None:
    """Raises :class:`Refusal` if a restarted rank has not got the data that the ranks have agreed on.

    is_first: the script is where it was at that time. In a later epoch it may have other data on purpose.
    """
    if division.fingerprints and can_divide(loader):
        base, before = base_loader(loader), Fingerprint.decode(division.fingerprints[rank % len(division.fingerprints)])
        now = take_fingerprint(base, world, describe(base, world) if world > 1 else Description())
        _check_attempt(now.compare(before), rank, _list_stops(division, world) if is_first else [DifferenceKind.COPY])


def agree(group: Group, loader: Any, seed: int, together: int = 1) -> Division:
    """Compares the loaders of all ranks, and tells the user how the data is divided. Raises :class:`Refusal` if the
    ranks have different copies or splits of the same data."""
    world, first, division = group.world_size, group.rank == 0, Division(seed)
    if not can_divide(loader):
        if first and world > 1:
            log.warning("%s", explain_stream(loader, world))
        return division
    base = base_loader(loader)
    if world == 1:  # a description would use the generator of the sampler
        division.fingerprints = [take_fingerprint(base, world, Description()).encode()]
        return division
    sampler, description = _find_distributed(base, group.rank, world), describe(base, world)
    lengths, _ = zip(*gather_durable(group, "loaders", [len(base), description.number]))
    own = take_fingerprint(base, world, description)
    division.fingerprints = gather_durable(group, "fingerprints", own.encode())
    fingerprints = [Fingerprint.decode(row) for row in division.fingerprints]
    is_same = _compare(fingerprints, group.rank, bool(sampler))
    division.own = bool(sampler) or not is_same or len(set(lengths)) > 1
    # The row of this rank may be that of an earlier attempt.
    _check_attempt(own.compare(fingerprints[group.rank]), group.rank, _list_stops(division, world))
    if not division.own:
        division.fingerprints = division.fingerprints[:1]
        if first:
            log.info(
                "%d ranks share the data: %d batches in each epoch instead of %d",
                world,
                len(_make_share(base, 0, world, division, 1, together)),
                len(base),
            )
        return division
    if first and sampler:
        log.info("the loader's %s divides the data, so Nexus does not divide it again", sampler)
    elif first:
        log.warning(
            "the ranks have different data, so Nexus does not divide it again. If they should have the same "
            "data, compare their files, and seed the generators before it is made, shuffled or split%s",
            ". After a split without a seed, each rank trains on the test data of the others: write "
            "train_test_split(..., seed=0)" * (len(set(lengths)) == 1),
        )
    if first and min(lengths) < max(lengths):
        log.warning(
            "the ranks have %d to %d batches, and each takes %d of them in an epoch",
            min(lengths),
            max(lengths),
            min(lengths),
        )
    division.batches = min(lengths)
    return division
