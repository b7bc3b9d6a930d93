"""Loads the batches that the coordinator leases to this rank.

The script's loader stays as it is. A shallow copy of it gets a sampler that never waits: a loader asks its sampler for
batches ahead, and would wait before the loop has trained those that it has. Without a lease, the sampler ends. The copy
keeps its workers, so the next iterator is cheap.
"""

from __future__ import annotations

import math
import time
import zlib
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from functools import cached_property
from itertools import chain, count, islice, repeat
from typing import Any

from nexus.elastic import Coordinator, Lease
from nexus.errors import Invalid
from nexus.torch.core.data import (
    Difference,
    DifferenceKind,
    Fingerprint,
    Order,
    checksum,
    describe,
    identify,
    loaders,
    share,
    take_fingerprint,
)
from nexus.torch.core.rank import RESUMED, replica
from nexus.torch.core.state import generators

#: A unit of a lease: that lease, the pass whose order it is in, and its number in that order.
Unit = tuple[Lease | None, int, int]
NO_ORDER = zlib.crc32(b"[]")  # in a note: the order of the pass is not known
_REREAD_S = 20.0  # for which a rank reads a stream again, to reach the batches of a lost rank


class _Sampler:
    def __init__(self, length: int):
        self._length = length
        self.batches: Callable[[], Iterator[Any]] = lambda: iter(())

    def __len__(self) -> int:
        return self._length  # a wrapper of the loader may ask

    def __iter__(self) -> Iterator[Any]:
        return self.batches()


class LeasedBatches:
    """The data of a loader, in units of ``size`` batches: a trainer leases all batches of a step together.

    limit: a pass has at most so many batches. fingerprint: of the data. identity: what a checkpoint of
    release 0.2.0 has instead.
    """

    def __init__(self, loader: Any, world: int, size: int = 1, limit: int | None = None):
        self._size, self._limit, self._world = size, limit, world
        self._loader = loaders.copy_loader(loader)  # a reference would keep the script's loader and its workers alive
        self._orders: dict[tuple[int, int], Order] = {}  # by seed and pass
        self._spare: Any = None  # a copy with running workers
        base = loaders.base_loader(self._loader)
        self._share, description = share.Share(base, 0, 1, share.Division(0)), describe(base, world)
        self.seed = 0
        self.identity = checksum([len(self), description.number])
        self.fingerprint = [len(self), *take_fingerprint(base, world, description).encode()]

    def __len__(self) -> int:
        return math.ceil(min(len(self._share), self._limit or len(self._share)) / self._size)

    @property
    def depth(self) -> int:
        """The units that the loader asks for ahead."""
        base = loaders.base_loader(self._loader)
        return int(base.num_workers and math.ceil(base.num_workers * base.prefetch_factor / self._size))

    @cached_property
    def _at_other_size(self) -> Fingerprint:
        """For a job of one rank, all of the data is a rank's part. So its fingerprint differs from that of several."""
        base, world = loaders.base_loader(self._loader), 2 if self._world == 1 else 1
        return take_fingerprint(base, world, describe(base, world))

    def compare(self, identity: int, fingerprint: list[int]) -> Difference | None:
        """Returns how the data differs from that of another rank."""
        if fingerprint[:1] == self.fingerprint[:1]:
            theirs = Fingerprint.decode(fingerprint[1:])
            found = Fingerprint.decode(self.fingerprint[1:]).compare(theirs)
            return None if found and RESUMED and not self._at_other_size.compare(theirs) else found
        if not fingerprint and identity != self.identity:  # release 0.2.0 has described all of a long sampler
            self.identity = checksum(
                [len(self), describe(loaders.base_loader(self._loader), self._world, math.inf).number]
            )
        return Difference(DifferenceKind.OTHER) if fingerprint or identity != self.identity else None

    def order(self, number: int) -> list[Any]:
        """Returns the first items in the order of a pass."""
        return self._draw(number).head

    def _draw(self, number: int) -> Order:
        """A sampler may count its passes, so each one is drawn once."""
        key = self.seed, number
        if key not in self._orders:
            if hasattr(self._loader, "iteration"):
                self._loader.set_epoch(number)
            newest = sorted(self._orders, key=lambda other: other[1])[-1:]
            self._orders = {
                **{other: self._orders[other] for other in newest},
                key: self._share.draw_with(self.seed + number),
            }
        return self._orders[key]

    def _copy(self) -> tuple[Any, _Sampler]:
        base, sampler = loaders.base_loader(self._loader), _Sampler(len(self._share))
        return loaders.copy_loader(
            self._loader,
            **{loaders.sampler_name(base): sampler},
            in_order=True,
            persistent_workers=base.num_workers > 0,
        ), sampler

    def load(self, units: Iterable[Unit]) -> Generator[tuple[Unit, list[Any]], None, None]:
        """Yields each unit with its batches."""
        issued: deque[tuple[Unit, int]] = deque()  # and the number of its batches

        def ask() -> Iterator[Any]:
            for unit in units:
                _, origin, index = unit
                order, start, stop = self._draw(origin), index * self._size, (index + 1) * self._size
                end = min(self._share.count(order, start, stop), self._limit or stop)
                places = range(start, end) or [index % end]
                issued.append((unit, len(places)))
                for place in places:
                    yield self._share.batch(order, place, hash((self.seed, origin, place)))

        loader, sampler = self._spare or self._copy()
        self._spare, sampler.batches = None, ask
        is_wrapped, batches = hasattr(loader, "end_of_dataloader"), []
        try:
            for batch in loader:
                batches.append(batch)
                if len(batches) == issued[0][1]:
                    unit, whole, batches = issued.popleft()[0], batches, []
                    if is_wrapped:  # Accelerate makes a step there
                        loader.end_of_dataloader = unit[2] == len(self) - 1
                    yield unit, whole
        except GeneratorExit:
            if is_wrapped:
                loader.end()
            self._spare = loader, sampler
            raise
        self._spare = loader, sampler

    def end_pass(self) -> None:
        """Ends the workers, as the script's loader would: new ones see what the script has changed in its data."""
        if not loaders.base_loader(self._loader).persistent_workers:
            self._spare = None


class StreamBatches:
    """The same for a stream. Each rank reads all of it, with generators that are equal on all, and skips the units of other
    ranks. For an earlier unit the stream begins again. If that would take long, the next unit stands in.

    batches: of a pass. The stream begins again if it has fewer.
    """

    depth = 0

    def __init__(self, loader: Any, size: int, batches: int):
        self._loader, self._size, self._batches = loader, size, batches
        self._stream: Iterator[Any] | None = None
        self._apart: AbstractContextManager[None] = nullcontext()
        self._next = self._number = self.seed = 0  # the next unit, and the pass whose order the stream has
        self._seconds = 0.0  # of reading up to there
        self.identity = len(self)
        self.fingerprint: list[int] = []

    def __len__(self) -> int:
        return math.ceil(self._batches / self._size)

    def compare(self, identity: int, fingerprint: list[int]) -> Difference | None:
        return Difference(DifferenceKind.OTHER) if identity != self.identity else None

    def order(self, number: int) -> list[Any]:
        """Returns a checksum of the first batch, if that tells something."""
        stream = self._open(number)
        with self._apart:
            first = next(stream)
        self._stream = chain([first], stream)
        return [found] if (found := identify(first)) else []

    def _open(self, number: int) -> Iterator[Any]:
        self._stream, self._number, self._next, self._seconds = self._read(number), number, 0, 0.0
        if not isinstance(self._loader, repeat):
            self._apart = generators.IsolatedGenerators(self.seed + number)
        return self._stream

    def _read(self, first: int) -> Iterator[Any]:
        for epoch in count(first):
            if hasattr(self._loader, "set_epoch"):
                self._loader.set_epoch(epoch)
            is_empty = True
            for batch in self._loader:
                is_empty = False
                yield batch
            if is_empty:
                raise Invalid(
                    "the stream of the trainer gives no batch. With gang.elastic each rank must get all of it, "
                    "and be able to read it again"
                )

    def load(self, units: Iterable[Unit]) -> Generator[tuple[Unit, list[Any]], None, None]:
        for unit in units:
            _, origin, index = unit
            stream, is_ahead = self._stream, origin == self._number and index >= self._next
            if stream is None or not is_ahead and self._seconds < _REREAD_S:
                stream = self._open(origin)
            skipped, began = max(index - self._next, 0) if origin == self._number else 0, time.monotonic()
            with self._apart:
                batches = list(islice(stream, skipped * self._size, (skipped + 1) * self._size))
            self._next, self._seconds = self._next + skipped + 1, self._seconds + time.monotonic() - began
            yield unit, batches

    def end_pass(self) -> None:
        self._stream = None


def divide_units(number: int, count: int) -> Iterator[Unit]:
    """Yields those units of a whole pass that this process gets. They have no leases."""
    return ((None, number, (first + replica.process) % count) for first in range(0, count, replica.size))


class Leases:
    """The units that this rank has leased in a pass, and not begun to load. A step takes one for each process.

    skip: gets each unit, and returns whether the loop has trained it already.
    steps: the leases of each step whose unit a loader has taken, and not given to the loop yet.
    """

    def __init__(self, coordinator: Coordinator, number: int, skip: Callable[[Unit], bool]):
        self._coordinator, self._number, self._skip = coordinator, number, skip
        self.units: deque[Unit] = deque()
        self.steps: deque[list[Lease]] = deque()

    def fill(self, wanted: int = 1) -> bool:
        """Takes leases until it has so many units, if there are any. Returns whether it has one."""
        while len(self.units) < wanted and (lease := self._coordinator.next_lease()):
            if lease.number == self._number:
                self.units.extend((lease, lease.origin, index) for index in range(lease.start, lease.stop))
        return bool(self.units)

    def __iter__(self) -> Iterator[Unit]:
        """Yields the unit of this process for each step. Too few units wait for the next iterator, because more may come
        meanwhile. In its first step, some processes repeat the units of others."""
        self.steps.clear()
        least = 1
        while self.fill(replica.size) and len(self.units) >= least:
            if self._skip(self.units[0]):
                self.units.popleft()
                continue
            units, least = [self.units.popleft() for _ in range(min(len(self.units), replica.size))], replica.size
            self.steps.append([lease for lease, _, _ in units if lease])
            yield units[replica.process % len(units)]
