"""Deals out the batches of a stream (an ``IterableDataset``) in a fixed job.

Each rank reads the whole stream, and keeps only its own turn of each round.

A stream may shuffle itself, so it gets random number generators that are equal on all ranks. A script may also have
divided the stream already. The ranks find that out by comparing its first samples.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, cycle, islice
from typing import Any, NamedTuple

import torch
from torch.utils.data import DataLoader, IterableDataset, IterDataPipe, get_worker_info

from nexus._classes import derives_from
from nexus.torch.core.data.checksums import checksum
from nexus.torch.core.data.loaders import base_loader, divide_rounding_up, find_length
from nexus.torch.core.rank import replica
from nexus.torch.core.state import generators

#: The ranks compare so many samples from the beginning of their streams.
_COMPARED_SAMPLES = 16
#: The value of ``Stream.epoch`` after Nexus has stopped dealing out the stream.
_DEALING_STOPPED = -1
_get_worker_info: Callable[[], Any] = get_worker_info


@dataclass
class Turns:
    """The rule by which the ranks take turns on a stream: in each round, each rank keeps a block of batches.

    Attributes:
        block_batches: The number of consecutive batches in a block.
        drop_last: Whether a short last batch is dropped, as in a ``DataLoader``.
        pads_last_round: Whether a last round that lacks batches is padded. Otherwise it is dropped.
        fills_short_batch: Whether a short batch is filled up to ``batch_size``.
    """

    rank: int
    world: int
    batch_size: int = 1
    block_batches: int = 1
    drop_last: bool = False
    pads_last_round: bool = True
    fills_short_batch: bool = False

    def count_kept_samples(self, total_samples: int) -> int:
        """Returns how many samples of a stream this rank gets. A short batch counts as a full batch."""
        if self.drop_last:
            batches = total_samples // self.batch_size
        else:
            batches = divide_rounding_up(total_samples, self.batch_size)
        batches_per_round = self.world * self.block_batches
        if self.pads_last_round:
            rounds = divide_rounding_up(batches, batches_per_round)
        else:
            rounds = batches // batches_per_round
        return rounds * self.block_batches * self.batch_size

    def deal(self, samples: Iterator[Any], isolated: generators.IsolatedGenerators) -> Iterator[Any]:
        """Reads a whole ``IterableDataset``, whose batches go to the ranks in turn, and yields this rank's samples.

        Batches from the beginning pad the last round, so that all ranks get the same number of batches.
        """
        batches = iter(lambda: list(islice(samples, self.batch_size)), [])
        padding: list[list[Any]] = []
        while True:
            kept: list[list[Any]] = []
            block_lengths = []
            with isolated:
                for turn in range(self.world):
                    # The very first block is the padding of a rank whose turn never comes.
                    is_first_block = turn == 0 and not padding
                    keeps = turn == self.rank or is_first_block
                    block_lengths.append(self._read_block(batches, kept, keeps))

            if block_lengths[0] == 0:
                return
            is_round_incomplete = block_lengths[-1] < self.block_batches
            if is_round_incomplete and not self.pads_last_round:
                return
            if not padding:
                padding = kept
            if block_lengths[self.rank] == 0:
                kept = []
            for batch in islice(chain(kept, cycle(padding)), self.block_batches):
                size = self.batch_size if self.fills_short_batch else len(batch)
                yield from islice(chain(batch, cycle(padding[0])), size)

    def _read_block(self, batches: Iterator[list[Any]], kept: list[list[Any]], keeps: bool) -> int:
        """Reads the next block of batches, and returns how many batches it has.

        If ``keeps`` is true and the block is not empty, the block replaces the content of ``kept``.
        """
        block = [
            batch
            for batch in islice(batches, self.block_batches)
            if len(batch) == self.batch_size or not self.drop_last
        ]
        if keeps and block:
            kept[:] = block
        return len(block)


class _OpenStream(NamedTuple):
    """An iterator over a whole stream, with the random number generators that must be active while it is read."""

    samples: Iterator[Any]
    isolated: generators.IsolatedGenerators


@dataclass
class Stream:
    """A script's ``IterableDataset``, and the state that says whether and how it is dealt out among the ranks.

    The dataset that replaces the script's dataset in the loader reads through this object, also in worker processes.

    Attributes:
        epoch: The current epoch, in memory that the loader's workers share. It is negative if the stream is no longer
            dealt out.
        decide: Returns whether Nexus should deal out the stream. Workers do not have this function.
        is_dealt: The answer of ``decide``, or None before it is called.
    """

    data: Any
    turns: Turns
    seed: int
    epoch: torch.Tensor
    decide: Callable[[], bool] | None = None
    is_dealt: bool | None = None
    # The iterator that ``checksum_first_samples`` has opened. It is kept, because a stream may be readable only once.
    _opened: list[_OpenStream] = field(default_factory=list)

    def __reduce__(self) -> Any:
        """Pickles the stream for a worker process of the loader, without ``decide`` and the open iterator."""
        decide = None
        return Stream, (self.data, self.turns, self.seed, self.epoch, decide, self.is_dealt)

    def decide_dealing(self) -> bool:
        """Returns whether Nexus divides this dataset among the ranks. The first call outside a worker decides that."""
        if self.is_dealt is None and self.decide and not _get_worker_info():
            self.is_dealt = self.decide()
        return bool(self.is_dealt) and int(self.epoch) >= 0

    def begin(self, number: int) -> None:
        """Prepares the epoch with this number, which seeds the shuffling of the stream, also in the workers."""
        if self.decide_dealing():
            self.epoch.fill_(number)
        if number:
            # The iterator that was opened for the comparison of the ranks belongs to epoch 0.
            self._opened.clear()

    def give_all(self) -> None:
        """Lets this rank get all batches, with the random numbers that the stream has on all ranks."""
        self.turns = replace(self.turns, rank=0, world=1, fills_short_batch=replica.size > 1)

    def stop_dealing(self) -> None:
        """Stops dividing the dataset, so that this rank gets all batches. Loader workers see that in ``epoch``."""
        self.is_dealt = False
        self.epoch.fill_(_DEALING_STOPPED)

    def _open(self) -> _OpenStream:
        """Opens the whole stream with generators that are equal on all ranks, or takes the iterator that is open."""
        if self._opened:
            return self._opened.pop()
        worker = _get_worker_info()
        worker_id = worker.id if worker else 0
        seed = hash((self.seed, int(self.epoch), worker_id)) % 2**63
        isolated = generators.IsolatedGenerators(seed)
        with isolated:
            return _OpenStream(iter(self.data), isolated)

    def read(self) -> Iterator[Any]:
        """Returns the samples of an epoch: this rank's part if Nexus divides the dataset, otherwise all samples."""
        if self.decide_dealing():
            samples, isolated = self._open()
            return self.turns.deal(samples, isolated)
        if self._opened:
            return self._open().samples
        return iter(self.data)

    def checksum_first_samples(self, loader: DataLoader[Any]) -> int:
        """Returns a checksum of the first samples, by which the ranks find out whether they read the same stream.

        Returns 0 if the samples cannot be told apart, so that a comparison would prove nothing.
        """
        if loader.num_workers:
            checksums = self._checksum_in_workers(loader)
        else:
            checksums = self._checksum_in_this_process()
        return checksum(checksums) if len(set(checksums)) > 1 else 0

    def _checksum_in_workers(self, loader: DataLoader[Any]) -> list[int]:
        """Returns a checksum of each of the first samples, which a temporary loader reads in worker processes.

        The stream may depend on the workers, and must not be open when they start. After an error the result is empty.
        """
        whole_stream = Stream(self.data, Turns(rank=0, world=1), self.seed, self.epoch, is_dealt=True)
        with suppress(Exception):  # The training will show the error.
            checksum_loader = DataLoader(
                _DealtDataset(whole_stream),
                batch_size=None,
                num_workers=loader.num_workers,
                collate_fn=checksum,
                worker_init_fn=loader.worker_init_fn,
                multiprocessing_context=loader.multiprocessing_context,
                generator=torch.Generator().manual_seed(self.turns.rank),
            )
            return list(islice(checksum_loader, _COMPARED_SAMPLES))
        return []

    def _checksum_in_this_process(self) -> list[int]:
        """Returns a checksum of each of the first samples. Keeps the samples and the iterator for the first epoch."""
        samples, isolated = self._open()
        with isolated:
            first_samples = list(islice(samples, _COMPARED_SAMPLES))
        checksums = list(map(checksum, first_samples))
        self._opened.append(_OpenStream(chain(first_samples, samples), isolated))
        return checksums


class _DealtDataset(IterableDataset[Any]):
    """A proxy that replaces the script's dataset in a loader, and yields only the samples of this rank.

    It has the type and the attributes of the script's dataset, so the script can still use ``loader.dataset``.
    """

    def __init__(self, stream: Stream):
        # A plain assignment would go to the script's dataset: see __setattr__.
        vars(self)["_stream"] = stream

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """The class of the script's dataset, so that ``isinstance`` treats the proxy as that dataset."""
        return type(self._stream.data)

    def __reduce__(self) -> Any:
        """Pickles the proxy under its real class, which ``__class__`` hides."""
        return type(self), (self._stream,)

    def __getattr__(self, name: str) -> Any:
        """Reads an attribute of the script's dataset."""
        return getattr(vars(self)["_stream"].data, name)

    def __setattr__(self, name: str, value: Any) -> None:
        """Sets an attribute of the script's dataset."""
        self._stream.data.__setattr__(name, value)

    def __iter__(self) -> Iterator[Any]:
        """Returns the samples that this rank gets in the current epoch."""
        samples: Iterator[Any] = self._stream.read()
        return samples


class _SizedDealtDataset(_DealtDataset):
    """The proxy for a dataset that has a length."""

    def __len__(self) -> int:
        """Returns the number of samples that this rank gets in an epoch."""
        stream: Stream = self._stream
        if stream.decide_dealing():
            return stream.turns.count_kept_samples(len(stream.data))
        return len(stream.data)


def can_deal(loader: Any) -> bool:
    """Returns whether a loader reads a stream whose batches Nexus can divide among the ranks.

    That needs a ``DataLoader`` over an ``IterableDataset``, or Accelerate's wrapper of such a loader. A data pipe does
    not count, because it divides itself.
    """
    base = base_loader(loader)
    has_unknown_wrapper = base is not getattr(loader, "base_dataloader", loader)
    if has_unknown_wrapper or not isinstance(base, DataLoader):
        return False
    return isinstance(base.dataset, IterableDataset) and not isinstance(base.dataset, IterDataPipe)


def _plan_turns(loader: Any, base: Any, rank: int, world: int, together: int | None) -> Turns:
    """Returns the rule that says which batches of a loader's ``IterableDataset`` this rank keeps."""
    # Accelerate's dispatcher lets one process read the batches of all processes.
    is_dispatcher = derives_from(type(loader), "accelerate.DataLoaderDispatcher")
    processes = replica.size if is_dispatcher and not loader.split_batches else 1
    follows_release_0_3 = not together
    block_batches = together * processes if together else 1
    return Turns(
        rank,
        world,
        batch_size=base.batch_size or 1,
        block_batches=block_batches,
        drop_last=base.drop_last,
        pads_last_round=not (follows_release_0_3 and base.drop_last),
        fills_short_batch=block_batches > 1 or replica.size > 1 or follows_release_0_3,
    )


def deal(
    loader: Any, rank: int, world: int, seed: int, together: int | None, decide: Callable[[Callable[[], int]], bool]
) -> Stream:
    """Replaces the dataset of a loader over a stream, so that the loader gives only the batches of this rank.

    With ``together=None``, the rule of the releases up to 0.3.0 applies. ``decide`` is called when the stream is first
    needed, with a function that returns a checksum of the first samples.
    """
    base = base_loader(loader)
    if issubclass(type(base.dataset), _DealtDataset):
        existing_stream: Stream = base.dataset._stream
        return existing_stream

    turns = _plan_turns(loader, base, rank, world, together)
    epoch = torch.zeros((), dtype=torch.int64, device="cpu")
    if base.num_workers:
        epoch = epoch.share_memory_()  # type: ignore[no-untyped-call]
    stream = Stream(base.dataset, turns, seed, epoch)
    stream.decide = lambda: decide(lambda: stream.checksum_first_samples(base))
    proxy_class = _DealtDataset if find_length(base.dataset) is None else _SizedDealtDataset
    # A DataLoader forbids an assignment to its dataset.
    vars(base)["dataset"] = proxy_class(stream)
    return stream
