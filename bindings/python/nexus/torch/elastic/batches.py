"""Loads the batches that the coordinator leases to this rank.

The script's loader stays as it is. A shallow copy of the loader gets a sampler that never waits: a loader asks its
sampler for batches ahead, so it would wait before the loop has trained the batches that are already loaded. Without a
lease, the sampler ends. The copy keeps its workers, so the next iterator is cheap.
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
from typing import Any, NamedTuple

from nexus.elastic import Coordinator, Lease
from nexus.errors import Invalid
from nexus.torch.core.data import (
    Difference,
    DifferenceKind,
    Fingerprint,
    Order,
    checksum,
    describe_loader,
    identify_batch,
    loaders,
    share,
    take_fingerprint,
)
from nexus.torch.core.rank import RESUMED, replica
from nexus.torch.core.state import generators

#: The order checksum of an epoch record, if the order of the epoch is not known.
UNKNOWN_ORDER = zlib.crc32(b"[]")
#: A rank reads a stream again for at most this time, to reach the batches of a lost rank.
_REREAD_MAX_S = 20.0


class Unit(NamedTuple):
    """The smallest piece of data that the coordinator leases: one batch, or all batches of one step of a trainer."""

    lease: Lease | None
    epoch: int  # whose order of the data the unit belongs to
    position: int  # in that order


class _ReplaceableSampler:
    """A sampler that yields whatever ``make_iterator`` yields, so that one loader can serve many leases."""

    def __init__(self, length: int):
        self._length = length
        self.make_iterator: Callable[[], Iterator[Any]] = lambda: iter(())

    def __len__(self) -> int:
        return self._length  # a wrapper of the loader may ask

    def __iter__(self) -> Iterator[Any]:
        return self.make_iterator()


class LeasedBatches:
    """The data of a loader with a sampler, from which a rank can load any unit of any epoch.

    Attributes:
        seed: The seed of the order of the data, which is the same on all ranks.
        fingerprint: The number of units, followed by the encoded fingerprint of the data.
        identity: A checksum of the data. A checkpoint of release 0.2.0 has it instead of a fingerprint.
    """

    def __init__(self, loader: Any, world: int, size: int = 1, limit: int | None = None):
        """Copies the loader. A unit has ``size`` batches, and an epoch has at most ``limit`` batches."""
        self._unit_size = size
        self._limit = limit
        self._world = world
        # A reference would keep the script's loader and its workers alive.
        self._loader = loaders.copy_loader(loader)
        self._orders: dict[tuple[int, int], Order] = {}  # by seed and epoch
        self._idle_loader: Any = None  # a copy of the loader with running workers, and its sampler
        base_loader = loaders.base_loader(self._loader)
        self._share = share.Share(base_loader, 0, 1, share.Division(0))  # the share of a single rank: all the data
        description = describe_loader(base_loader, world)
        self.seed = 0
        self.identity = checksum([len(self), description.checksum])
        self.fingerprint = [len(self), *take_fingerprint(base_loader, world, description).encode()]

    def __len__(self) -> int:
        """Returns the number of units in an epoch."""
        batch_count = len(self._share)
        if self._limit:
            batch_count = min(batch_count, self._limit)
        return math.ceil(batch_count / self._unit_size)

    @property
    def prefetched_units(self) -> int:
        """How many units the loader requests ahead for its workers."""
        base_loader = loaders.base_loader(self._loader)
        if not base_loader.num_workers:
            return 0
        prefetched_batches: int = base_loader.num_workers * base_loader.prefetch_factor
        return math.ceil(prefetched_batches / self._unit_size)

    @cached_property
    def _fingerprint_at_other_world_size(self) -> Fingerprint:
        """The fingerprint that the data has with several ranks if this job has one rank, and the other way round.

        In a job of one rank, all of the data is that rank's part, so the fingerprint differs from that of a job of
        several ranks. A resumed job may have changed between the two cases.
        """
        base_loader = loaders.base_loader(self._loader)
        other_world = 2 if self._world == 1 else 1
        return take_fingerprint(base_loader, other_world, describe_loader(base_loader, other_world))

    def compare(self, identity: int, fingerprint: list[int]) -> Difference | None:
        """Returns how another rank's data differs, if at all. Its ``identity`` counts only without a fingerprint."""
        has_same_length = fingerprint[:1] == self.fingerprint[:1]
        if has_same_length:
            other = Fingerprint.decode(fingerprint[1:])
            difference = Fingerprint.decode(self.fingerprint[1:]).compare(other)
            if difference and RESUMED and not self._fingerprint_at_other_world_size.compare(other):
                return None
            return difference
        if fingerprint:
            return Difference(DifferenceKind.OTHER)
        if identity != self.identity:
            # Release 0.2.0 describes all indices of a long sampler, not only the first ones.
            full_description = describe_loader(loaders.base_loader(self._loader), self._world, math.inf)
            self.identity = checksum([len(self), full_description.checksum])
        return Difference(DifferenceKind.OTHER) if identity != self.identity else None

    def identify_order(self, epoch: int) -> list[Any]:
        """Returns the first items in the order of an epoch, by which ranks check that they shuffle alike."""
        return self._get_order(epoch).head

    def _get_order(self, epoch: int) -> Order:
        """Returns the shuffled order of an epoch. It is cached, because a sampler may count how often it is drawn."""
        key = (self.seed, epoch)
        if key not in self._orders:
            if hasattr(self._loader, "iteration"):  # a loader of Accelerate
                self._loader.set_epoch(epoch)
            # Beside the new order, only the order of the latest epoch stays in the cache.
            latest_keys = sorted(self._orders, key=lambda seed_and_epoch: seed_and_epoch[1])[-1:]
            order = self._share.draw_with(self.seed + epoch)
            self._orders = {latest: self._orders[latest] for latest in latest_keys}
            self._orders[key] = order
        return self._orders[key]

    def _copy_loader(self) -> tuple[Any, _ReplaceableSampler]:
        """Returns a copy of the loader that keeps its workers, and the sampler that decides what the copy loads."""
        base_loader = loaders.base_loader(self._loader)
        sampler = _ReplaceableSampler(len(self._share))
        loader = loaders.copy_loader(
            self._loader,
            **{loaders.sampler_name(base_loader): sampler},
            in_order=True,
            persistent_workers=base_loader.num_workers > 0,
        )
        return loader, sampler

    def load(self, units: Iterable[Unit]) -> Generator[tuple[Unit, list[Any]], None, None]:
        """Loads the requested batches through a copy of the script's loader, and yields each unit with its batches."""
        # The units that the loader has requested and not delivered yet, each with its number of batches.
        requested: deque[tuple[Unit, int]] = deque()

        def sample_batches() -> Iterator[Any]:
            """Yields what the sampler gives the loader for each batch of each unit."""
            for unit in units:
                _, epoch, position = unit
                order = self._get_order(epoch)
                start = position * self._unit_size
                stop = (position + 1) * self._unit_size
                end = min(self._share.count(order, start, stop), self._limit or stop)
                # If the order ends before the unit begins, an earlier batch stands in.
                batch_indices = range(start, end) or [position % end]
                requested.append((unit, len(batch_indices)))
                for batch_index in batch_indices:
                    yield self._share.batch(order, batch_index, hash((self.seed, epoch, batch_index)))

        loader, sampler = self._idle_loader or self._copy_loader()
        self._idle_loader = None
        sampler.make_iterator = sample_batches
        is_accelerate_loader = hasattr(loader, "end_of_dataloader")
        collected = []
        try:
            for batch in loader:
                collected.append(batch)
                unit, batch_count = requested[0]
                if len(collected) < batch_count:
                    continue
                requested.popleft()
                unit_batches = collected
                collected = []
                if is_accelerate_loader:  # Accelerate makes a step at the end of the data
                    _, _, position = unit
                    loader.end_of_dataloader = position == len(self) - 1
                yield unit, unit_batches
        except GeneratorExit:
            if is_accelerate_loader:
                loader.end()
            self._idle_loader = loader, sampler
            raise
        self._idle_loader = loader, sampler

    def end_epoch(self) -> None:
        """Ends the workers, as the script's loader would: new workers see what the script has changed in its data."""
        if not loaders.base_loader(self._loader).persistent_workers:
            self._idle_loader = None


class StreamBatches:
    """The data of a stream of known length, with the same interface as :class:`LeasedBatches`.

    Each rank reads the whole stream, with random generators that are equal on all ranks, and skips the units of other
    ranks. For an earlier unit the stream begins again. If that would take long, the next unit stands in.
    """

    prefetched_units = 0

    def __init__(self, loader: Any, size: int, batches: int):
        """A unit has ``size`` batches, and an epoch has ``batches``. The stream begins again if it has fewer."""
        self._loader = loader
        self._unit_size = size
        self._batches_per_epoch = batches
        self._stream: Iterator[Any] | None = None
        self._stream_generators: AbstractContextManager[None] = nullcontext()  # the RNG states that the stream sees
        self._stream_epoch = 0  # the epoch whose order the open stream has
        self._next_position = 0  # the unit that the open stream gives next
        self._read_seconds = 0.0  # the time spent on reading up to that unit
        self.seed = 0
        self.identity = len(self)
        self.fingerprint: list[int] = []

    def __len__(self) -> int:
        return math.ceil(self._batches_per_epoch / self._unit_size)

    def compare(self, identity: int, fingerprint: list[int]) -> Difference | None:
        """Returns a difference if another rank's stream has another length. A stream has no fingerprint."""
        return Difference(DifferenceKind.OTHER) if identity != self.identity else None

    def identify_order(self, epoch: int) -> list[Any]:
        """Opens the stream and returns a checksum of its first batch, by which ranks check that they read alike.

        The batch stays in the stream. The list is empty if the batch has nothing that identifies it.
        """
        stream = self._open(epoch)
        with self._stream_generators:
            first_batch = next(stream)
        self._stream = chain([first_batch], stream)
        batch_checksum = identify_batch(first_batch)
        return [batch_checksum] if batch_checksum else []

    def _open(self, epoch: int) -> Iterator[Any]:
        """Begins the stream anew, with the order and the random generators of an epoch."""
        self._stream = self._read_endlessly(epoch)
        self._stream_epoch = epoch
        self._next_position = 0
        self._read_seconds = 0.0
        if not isinstance(self._loader, repeat):  # a loop over a number of batches has no data to shuffle
            self._stream_generators = generators.IsolatedGenerators(self.seed + epoch)
        return self._stream

    def _read_endlessly(self, first_epoch: int) -> Iterator[Any]:
        """Yields the batches of the loader, and begins it again with the next epoch whenever it ends."""
        for epoch in count(first_epoch):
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
        """Reads the requested batches from the stream, skips those between, and yields each unit with its batches."""
        for unit in units:
            _, epoch, position = unit
            stream = self._stream
            is_ahead = epoch == self._stream_epoch and position >= self._next_position
            if stream is None or (not is_ahead and self._read_seconds < _REREAD_MAX_S):
                stream = self._open(epoch)
            skipped_units = max(position - self._next_position, 0) if epoch == self._stream_epoch else 0
            began = time.monotonic()
            with self._stream_generators:
                batches = list(islice(stream, skipped_units * self._unit_size, (skipped_units + 1) * self._unit_size))
            self._next_position += skipped_units + 1
            self._read_seconds = self._read_seconds + time.monotonic() - began
            yield unit, batches

    def end_epoch(self) -> None:
        """Drops the open stream, so that the next epoch begins it anew."""
        self._stream = None


def divide_units(epoch: int, unit_count: int) -> Iterator[Unit]:
    """Yields this process's units of a whole epoch, without leases.

    The processes of the rank take turns. The last step wraps around, so that all of them get equally many units.
    """
    step_starts = range(0, unit_count, replica.size)
    return (Unit(lease=None, epoch=epoch, position=(start + replica.process) % unit_count) for start in step_starts)


class LeaseQueue:
    """The queue of units that this rank has leased in an epoch. A step takes one unit for each process.

    Attributes:
        units: The leased units that no loader has taken yet.
        steps: The leases of each step whose unit a loader has taken, and not given to the loop yet.
    """

    def __init__(self, coordinator: Coordinator, epoch: int, skip: Callable[[Unit], bool]):
        """Leases of other epochs are dropped. ``skip`` returns whether the loop has trained a unit already."""
        self._coordinator = coordinator
        self._epoch = epoch
        self._skip = skip
        self.units: deque[Unit] = deque()
        self.steps: deque[list[Lease]] = deque()

    def fill(self, wanted: int = 1) -> bool:
        """Asks the coordinator for batches until ``wanted`` units are queued. Returns whether any is queued."""
        while len(self.units) < wanted and (lease := self._coordinator.next_lease()):
            if lease.number == self._epoch:
                self.units.extend(Unit(lease, lease.origin, position) for position in range(lease.start, lease.stop))
        return bool(self.units)

    def __iter__(self) -> Iterator[Unit]:
        """Yields the unit that this process must load for each step. Ends when no more are leased.

        If there are fewer units than processes, they wait for the next iterator, because more may come meanwhile. Only
        the first step of an iterator accepts too few units: then some processes repeat the units of others.
        """
        self.steps.clear()
        required_units = 1
        while self.fill(replica.size) and len(self.units) >= required_units:
            if self._skip(self.units[0]):
                self.units.popleft()
                continue
            step_units = [self.units.popleft() for _ in range(min(len(self.units), replica.size))]
            required_units = replica.size
            self.steps.append([unit.lease for unit in step_units if unit.lease])
            yield step_units[replica.process % len(step_units)]
