"""Deals out the batches of a stream in a fixed job. Each rank reads all of it, and keeps its turn of each round.

A stream may shuffle itself, so it gets generators that are equal on all ranks. A script may also have divided it already.
The ranks find that out by comparing its first samples.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain, cycle, islice
from typing import Any

import torch
from torch.utils.data import DataLoader, IterableDataset, IterDataPipe, get_worker_info

from nexus._classes import derives_from
from nexus.torch.core.data.checksums import checksum
from nexus.torch.core.data.loaders import base_loader, find_length
from nexus.torch.core.rank import replica
from nexus.torch.core.state import generators

_COMPARED = 16  # samples
_find_worker: Callable[[], Any] = get_worker_info


@dataclass
class Turns:
    """Which samples a rank keeps: in each round, one block of consecutive batches."""

    rank: int
    world: int
    size: int = 1  # of a batch
    block: int = 1  # batches
    drop_last: bool = False
    pads: bool = True  # otherwise a last round that lacks batches is left out
    fills: bool = False  # a short batch gets the size of the others

    def count(self, samples: int) -> int:
        """Returns how many samples of so many this rank gets, if short batches are filled."""
        batches, round = samples // self.size if self.drop_last else -(-samples // self.size), self.world * self.block
        return (-(-batches // round) if self.pads else batches // round) * self.block * self.size

    def deal(self, samples: Iterator[Any], apart: generators.IsolatedGenerators) -> Iterator[Any]:
        """Batches from the beginning fill the last round."""
        batches = iter(lambda: list(islice(samples, self.size)), [])
        spare: list[list[Any]] = []
        while True:
            own: list[list[Any]] = []
            with apart:
                blocks = [
                    self._read_block(batches, own, turn == self.rank or not (turn or spare))
                    for turn in range(self.world)
                ]
            if not blocks[0] or not self.pads and blocks[-1] < self.block:
                return
            spare = spare or own
            for batch in islice(chain(own if blocks[self.rank] else (), cycle(spare)), self.block):
                yield from islice(chain(batch, cycle(spare[0])), self.size if self.fills else len(batch))

    def _read_block(self, batches: Iterator[list[Any]], into: list[list[Any]], keeps: bool) -> int:
        """Returns its batches."""
        block = [batch for batch in islice(batches, self.block) if len(batch) == self.size or not self.drop_last]
        if keeps and block:
            into[:] = block
        return len(block)


@dataclass
class Stream:
    """What the dataset of a loader asks, also in the loader's worker processes.

    is_dealt: None until ``decide`` has answered. number: of the pass, in memory that the workers share; below 0 if the
    stream is no longer dealt out.
    """

    data: Any
    turns: Turns
    seed: int
    number: torch.Tensor
    decide: Callable[[], bool] | None = None
    is_dealt: bool | None = None
    _opened: list[tuple[Iterator[Any], generators.IsolatedGenerators]] = field(
        default_factory=list
    )  # it may be readable only once

    def __reduce__(self) -> Any:
        return Stream, (self.data, self.turns, self.seed, self.number, None, self.is_dealt)

    def settle(self) -> bool:
        if self.is_dealt is None and self.decide and not _find_worker():
            self.is_dealt = self.decide()
        return bool(self.is_dealt) and int(self.number) >= 0

    def begin(self, number: int) -> None:
        """Prepares a pass."""
        if self.settle():
            self.number.fill_(number)
        if number:
            self._opened.clear()

    def give_whole(self) -> None:
        self.is_dealt = False
        self.number.fill_(-1)

    def _open(self) -> tuple[Iterator[Any], generators.IsolatedGenerators]:
        if self._opened:
            return self._opened.pop()
        worker = _find_worker()
        apart = generators.IsolatedGenerators(hash((self.seed, int(self.number), worker.id if worker else 0)) % 2**63)
        with apart:
            return iter(self.data), apart

    def read(self) -> Iterator[Any]:
        if self.settle():
            return self.turns.deal(*self._open())
        return self._open()[0] if self._opened else iter(self.data)

    def identify(self, loader: DataLoader[Any]) -> int:
        """Returns a checksum of the first samples; 0 if they tell nothing."""
        sums: list[int] = []
        if loader.num_workers:  # the stream may depend on them, and must not be open when they start
            whole = Stream(self.data, Turns(0, 1), self.seed, self.number, is_dealt=True)
            with suppress(Exception):  # the training will show it
                sums = list(
                    islice(
                        DataLoader(
                            _Dealt(whole),
                            None,
                            num_workers=loader.num_workers,
                            collate_fn=checksum,
                            worker_init_fn=loader.worker_init_fn,
                            multiprocessing_context=loader.multiprocessing_context,
                            generator=torch.Generator().manual_seed(self.turns.rank),
                        ),
                        _COMPARED,
                    )
                )
        else:
            samples, apart = self._open()
            with apart:
                head = list(islice(samples, _COMPARED))
            sums = list(map(checksum, head))
            self._opened.append((chain(head, samples), apart))
        return checksum(sums) if len(set(sums)) > 1 else 0


class _Dealt(IterableDataset[Any]):
    """Takes the place of the dataset in a loader, and has its type and attributes."""

    def __init__(self, stream: Stream):
        vars(self)["_stream"] = stream

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return type(self._stream.data)

    def __reduce__(self) -> Any:
        return type(self), (self._stream,)

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self)["_stream"].data, name)

    def __setattr__(self, name: str, value: Any) -> None:
        self._stream.data.__setattr__(name, value)

    def __iter__(self) -> Iterator[Any]:
        samples: Iterator[Any] = self._stream.read()
        return samples


class _SizedDealt(_Dealt):
    def __len__(self) -> int:
        stream: Stream = self._stream
        return stream.turns.count(len(stream.data)) if stream.settle() else len(stream.data)


def can_deal(loader: Any) -> bool:
    """Returns whether it is a ``DataLoader`` over a stream, or Accelerate's. A data pipe divides itself."""
    base = base_loader(loader)
    return (
        base is getattr(loader, "base_dataloader", loader)
        and isinstance(base, DataLoader)
        and isinstance(base.dataset, IterableDataset)
        and not isinstance(base.dataset, IterDataPipe)
    )


def deal(
    loader: Any, rank: int, world: int, seed: int, together: int | None, decide: Callable[[Callable[[], int]], bool]
) -> Stream:
    """Lets such a loader give this rank's batches, if a function agrees. That is asked when the stream is first needed, and
    can call ``identify``. together: as for a share; None: the way of releases up to 0.3.0."""
    base = base_loader(loader)
    if issubclass(type(base.dataset), _Dealt):
        present: Stream = base.dataset._stream
        return present
    # Accelerate's dispatcher lets one process read the batches of all.
    is_dispatcher = derives_from(type(loader), "accelerate.DataLoaderDispatcher")
    processes = replica.size if is_dispatcher and not loader.split_batches else 1
    block = together * processes if together else 1
    turns = Turns(
        rank,
        world,
        base.batch_size or 1,
        block,
        base.drop_last,
        pads=bool(together) or not base.drop_last,
        fills=block > 1 or replica.size > 1 or not together,
    )
    number = torch.zeros((), dtype=torch.int64, device="cpu")
    stream = Stream(base.dataset, turns, seed, number.share_memory_() if base.num_workers else number)  # type: ignore[no-untyped-call]
    stream.decide = lambda: decide(lambda: stream.identify(base))
    vars(base)["dataset"] = (_Dealt if find_length(base.dataset) is None else _SizedDealt)(
        stream
    )  # torch forbids an assignment
    return stream
