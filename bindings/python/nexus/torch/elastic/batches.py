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
from typing import Any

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
from nexus.torch.elastic.units import Batching, Grid, Span

#: The order checksum of an epoch record, if the order of the epoch is not known.
UNKNOWN_ORDER = zlib.crc32(b"[]")
#: A rank reads a stream again for at most this time, to reach the batches of a lost rank.
_REREAD_MAX_S = 20.0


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
    """The data of a loader with a sampler, from which a rank can load any samples of any epoch.

    The batches of a batch sampler stay whole. Each of them counts as one sample here.

    Attributes:
        seed: The seed of the order of the data, which is the same on all ranks.
        has_order_by_batch: The sampler knows a batch size, so its order may depend on that.
        steps: The steps of this rank in an epoch.
        batching: The same for the other ranks.
        fingerprint: The number of steps, followed by the encoded fingerprint of the data.
        identity: A checksum of the data. A checkpoint of release 0.2.0 has it instead of a fingerprint.
    """

    def __init__(self, loader: Any, world: int, size: int = 1, limit: int | None = None):
        """Copies the loader. A step has ``size`` batches, and an epoch has at most ``limit`` batches."""
        self._batches_per_step = size
        self._world = world
        # A reference would keep the script's loader and its workers alive.
        self._loader = loaders.copy_loader(loader)
        self._orders: dict[tuple[int, int], Order] = {}  # by seed and epoch
        self._idle_loader: Any = None  # a copy of the loader with running workers, and its sampler
        base_loader = loaders.base_loader(self._loader)
        self._share = share.Share(base_loader, 0, 1, share.Division(0))  # the share of a single rank: all the data
        sampler, yields_samples = loaders.find_item_sampler(base_loader)
        self._batch_size = self._share.batch_size if yields_samples else 1
        self._needs_full_batches = replica.size > 1 or (yields_samples and self._share.drop_last)
        self.has_order_by_batch = yields_samples and hasattr(sampler, "batch_size")
        batch_count = min(len(self._share), limit or len(self._share))
        self.steps = Grid(size * self._batch_size, min(batch_count * self._batch_size, len(sampler)))
        self.batching = Batching(self.steps.size, self.steps.size, self.steps.samples, len(sampler))
        description = describe_loader(base_loader, world)
        self.seed = 0
        self.identity = checksum([len(self), description.checksum])
        self.fingerprint = [len(self), *take_fingerprint(base_loader, world, description).encode()]

    def __len__(self) -> int:
        """Returns the number of steps in an epoch."""
        return self.steps.pieces

    @property
    def prefetched_steps(self) -> int:
        """How many steps the loader requests ahead for its workers."""
        base_loader = loaders.base_loader(self._loader)
        if not base_loader.num_workers:
            return 0
        prefetched_batches: int = base_loader.num_workers * base_loader.prefetch_factor
        return math.ceil(prefetched_batches / self._batches_per_step)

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

    def _take_samples(self, spans: list[Span]) -> list[Any]:
        """Returns what the sampler has given for the samples of a step, and fills the step if it has too few.

        Only the last step of the script's loader may be short: a model may fail on other sizes, such as one sample.
        """
        items = [item for epoch, start, stop in spans for item in self._get_order(epoch).take(start, stop)]
        epoch, start, stop = spans[-1]
        order = self._get_order(epoch)
        if not items:  # the sampler has ended before its length, so an earlier sample stands in
            start = stop = start % order.drawn
        is_last_of_loader = items and spans == [self.steps.find_span(epoch, len(self) - 1)]
        if is_last_of_loader:
            missing = -len(items) % self._batch_size if self._needs_full_batches else 0
            first = 0
        else:
            missing = self.steps.size - len(items)
            first = start - missing if start >= missing else stop
        return items + order.take(first, first + missing) if missing else items

    def load(self, steps: Iterable[list[Span]]) -> Generator[list[Any], None, None]:
        """Loads the samples of each step through a copy of the script's loader, and yields the batches of each step."""
        # For each step that the loader has requested and not delivered yet: its batches, and whether it ends the data.
        requested: deque[tuple[int, bool]] = deque()

        def sample_batches() -> Iterator[Any]:
            """Yields what the sampler gives the loader for each batch of each step."""
            size = self._batch_size
            for spans in steps:
                items = self._take_samples(spans)
                offsets = range(0, len(items), size)
                requested.append((len(offsets), spans[-1].stop >= self.steps.samples))
                epoch, start, _ = spans[0]
                for offset in offsets:
                    worker_seed = hash((self.seed, epoch, (start + offset) // size))
                    yield self._share.pack_for_loader(items[offset : offset + size], worker_seed)

        loader, sampler = self._idle_loader or self._copy_loader()
        self._idle_loader = None
        sampler.make_iterator = sample_batches
        is_accelerate_loader = hasattr(loader, "end_of_dataloader")
        collected = []
        try:
            for batch in loader:
                collected.append(batch)
                batch_count, is_end_of_data = requested[0]
                if len(collected) < batch_count:
                    continue
                requested.popleft()
                step_batches = collected
                collected = []
                if is_accelerate_loader:  # Accelerate makes a step at the end of the data
                    loader.end_of_dataloader = is_end_of_data
                yield step_batches
        except GeneratorExit:
            if is_accelerate_loader:
                loader.end()
            self._idle_loader = loader, sampler
            raise
        self._idle_loader = loader, sampler

    def load_last(self, epoch: int) -> Any:
        """Returns the last batch of an epoch. It does not disturb a running ``load``."""
        items = self._take_samples([self.steps.find_span(max(epoch, 0), len(self) - 1)])
        return loaders.load_batch(self._loader, self._share.pack_for_loader(items, worker_seed=None))

    def end_epoch(self) -> None:
        """Ends the workers, as the script's loader would: new workers see what the script has changed in its data."""
        if not loaders.base_loader(self._loader).persistent_workers:
            self._idle_loader = None


class StreamBatches:
    """The data of a stream of known length, with the same interface as :class:`LeasedBatches`.

    Each rank reads the whole stream, with random generators that are equal on all ranks, and skips the steps of other
    ranks. For an earlier step the stream begins again. If that would take long, the next step stands in.

    Nexus cannot cut the batches of a stream, so each step counts as one sample in ``steps``.
    """

    prefetched_steps = 0
    has_order_by_batch = False

    def __init__(self, loader: Any, size: int, batches: int):
        """A step has ``size`` batches, and an epoch has ``batches``. The stream begins again if it has fewer."""
        self._loader = loader
        self._batches_per_step = size
        self.steps = Grid(1, loaders.divide_rounding_up(batches, size))
        self.batching = describe_stream(loader, size)
        self._stream: Iterator[Any] | None = None
        self._stream_generators: AbstractContextManager[None] = nullcontext()  # the RNG states that the stream sees
        self._stream_epoch = 0  # the epoch whose order the open stream has
        self._next_position = 0  # the step that the open stream gives next
        self._read_seconds = 0.0  # the time spent on reading up to that step
        self.seed = 0
        self.identity = len(self)
        self.fingerprint: list[int] = []

    def __len__(self) -> int:
        return self.steps.pieces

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

    def load(self, steps: Iterable[list[Span]]) -> Generator[list[Any], None, None]:
        """Reads the requested steps from the stream, skips those between, and yields the batches of each step."""
        size = self._batches_per_step
        for ((epoch, position, _),) in steps:
            stream = self._stream
            is_ahead = epoch == self._stream_epoch and position >= self._next_position
            if stream is None or (not is_ahead and self._read_seconds < _REREAD_MAX_S):
                stream = self._open(epoch)
            skipped = max(position - self._next_position, 0) if epoch == self._stream_epoch else 0
            began = time.monotonic()
            with self._stream_generators:
                batches = list(islice(stream, skipped * size, (skipped + 1) * size))
            self._next_position += skipped + 1
            self._read_seconds = self._read_seconds + time.monotonic() - began
            yield batches

    def end_epoch(self) -> None:
        """Drops the open stream, so that the next epoch begins it anew."""
        self._stream = None


def describe_stream(loader: Any, batches_per_step: int = 1) -> Batching:
    """Returns the batching of data whose samples are not leased. Its step is known if the loader has a batch size."""
    batch_size = getattr(loaders.base_loader(loader), "batch_size", None)
    step = batch_size * batches_per_step if isinstance(batch_size, int) else 0
    return Batching(step, unit=step)


def divide_steps(epoch: int, steps: Grid) -> Iterator[list[Span]]:
    """Yields this process's steps of a whole epoch, without leases.

    The processes of the rank take turns. The last turn wraps around, so that all of them get equally many steps.
    """
    for first in range(0, steps.pieces, replica.size):
        yield [steps.find_span(epoch, (first + replica.process) % steps.pieces)]
