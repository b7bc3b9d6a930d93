"""Divides the data of a training: the batches of a sampler, or those of a stream.

The ranks of a fixed or a synchronous job get shares. In an elastic job any rank may get any batch, so each needs all data.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch.utils.data import DistributedSampler, RandomSampler

from nexus._classes import is_class
from nexus.group import Group
from nexus.torch.core.data import loaders, share, streams
from nexus.torch.core.data.checksums import describe
from nexus.torch.core.data.share import Division, Share
from nexus.torch.core.model import mark_gradients
from nexus.torch.core.rank import HAS_PROCESSES, Refusal, gather_durable, log, replica
from nexus.torch.core.state import SavedData

_WATCHED_MAX = 64  # batches
GIVE_ALL = "give each rank all the data, because Nexus divides it; or remove gang.elastic"


def _join(sampler: Any) -> Any:
    """Returns a sampler for all processes together. The script's own objects stay as they are."""
    if isinstance(sampler, DistributedSampler) and sampler.num_replicas == replica.size:
        size = len(sampler.dataset)  # type: ignore[arg-type]
        return loaders.copy_as(
            sampler, type(sampler), num_replicas=1, rank=0, num_samples=size, total_size=size, is_whole=True
        )
    if is_class(type(sampler), "accelerate.BatchSamplerShard") and not sampler.split_batches:
        return _join(sampler.batch_sampler)
    if (
        type(sampler) is RandomSampler and sampler.generator is None
    ):  # Accelerate gives it one if there are several processes
        return loaders.copy_as(sampler, RandomSampler, generator=torch.Generator().manual_seed(torch.initial_seed()))
    for name in ("batch_sampler", "sampler"):
        inner = getattr(sampler, "__dict__", {}).get(name)
        if inner is not None and (whole := _join(inner)) is not inner:
            return loaders.copy_as(sampler, type(sampler), **{name: whole})
    return sampler


def make_whole(loader: Any) -> bool:
    """Lets a loader give the data of all processes, if a known sampler divides it. Returns whether all processes then have
    the same data, so that a batch is the same whatever the size of a replica.

    Otherwise the script has divided it in another way, and the loader stays as it is."""
    if not HAS_PROCESSES or not loaders.can_divide(loader):
        return replica.size == 1
    base = loaders.base_loader(loader)
    fields, name = vars(base), loaders.sampler_name(base)  # torch forbids an assignment
    divided, fields[name] = fields[name], _join(fields[name])
    is_split = any(getattr(sampler, "split_batches", False) for sampler in loaders.samplers(base))
    if len(set(replica.gather("the loader", (len(base), describe(base, replica.size).number)))) == 1 and not is_split:
        return True
    fields[name] = divided
    return False


def borrow(data: Any) -> Any:
    """Returns an equivalent that can be divided, while the data of the script stays unchanged."""
    data = loaders.as_loader(data)
    return loaders.copy_loader(data) if loaders.can_divide(data) or streams.can_deal(data) else data


def require_whole(loader: Any, rank: int, world: int) -> None:
    """Lets the loader of an elastic job give the data of all processes. Raises :class:`Refusal` if it gives only a part."""
    if not make_whole(loader) and loaders.can_divide(loader):
        raise Refusal(
            f"the processes of rank {rank} have different data, and with gang.elastic any process must be able "
            "to train any batch: give each all the data, with or without a DistributedSampler, and seed the generators "
            "before it is split; do not use split_batches of Accelerate"
        )
    if divider := share.find_divider(loader, rank, world):
        raise Refusal(
            f"the loader's {divider} divides the data by rank. With gang.elastic the parts of missing ranks "
            f"would not be trained: {GIVE_ALL}"
        )


def resize_data(saved: SavedData) -> SavedData | None:
    """Returns what holds for another number of ranks. If the script divides its data, the ranks compare it again."""
    return None if saved.division and saved.division[1] or not saved.fingerprints else saved


class DividedData:
    """The shares of a rank.

    seed: of the order. saved: a result of ``save``; None if the ranks have not compared their data yet.
    by_batch: False for a stored training of release 0.3.0 or an earlier one.
    """

    def __init__(self, group: Group, seed: int, saved: SavedData | None = None, by_batch: bool = True):
        self._group, self.seed, self._by_batch = group, seed, by_batch
        self._division = saved and Division(
            *saved.division or (seed, False, 0), saved.fingerprints or (), saved.by_batch
        )
        self._is_checked, self._has_divided = (
            not saved,
            False,
        )  # the first loader is the one that the ranks have compared
        self.deals = saved.deals if saved else None  # None: the ranks have not compared a stream yet
        self._watched: streams.Stream | None = None
        self._trained = list(saved and saved.trained or ())  # for each of its first batches
        self._gradients: list[tuple[int, int]] = []  # after the last of them

    def save(self) -> SavedData:
        one = self._division or Division(self.seed, by_batch=self._by_batch)
        return SavedData(
            (one.seed, one.own, one.batches), one.fingerprints, one.by_batch, self.deals, self._trained or None
        )

    @property
    def is_agreed(self) -> bool:
        return bool(self._division)

    @property
    def is_known(self) -> bool:
        """Whether Nexus has seen that the ranks get different batches."""
        return bool(self.deals or self._division and self._division.fingerprints)

    def agree(self, loader: Any, is_first: bool = True, together: int = 1) -> Division:
        """Compares the first loader with those of the other ranks, or with the one that a restarted rank had.

        is_first: False if a restarted rank may begin with a later loader.
        """
        if self._division and not self._is_checked:
            share.check_again(loader, self._group.rank, self._group.world_size, self._division, is_first)
        self._division = self._division or replica.lead(
            "the data", lambda: share.agree(self._group, loader, self.seed, together)
        )
        self._is_checked = True
        return self._division

    def divide(
        self, loader: Any, is_first: bool = True, together: int = 1, has_processes: bool = True, is_seeded: bool = False
    ) -> Share | None:
        """Lets a loader give this rank's share.

        has_processes: the ranks of this kind of training may have several. is_seeded: also with one rank, the order does not
        follow the generators of the script: a framework draws it before they are restored.
        """
        processes = replica.size if has_processes and make_whole(loader) else 1
        first = self.agree(loader, is_first, together)
        division, self._has_divided = (
            Division(first.seed, first.own, by_batch=first.by_batch) if self._has_divided else first,
            True,
        )
        own = share.divide(loader, self._group.rank, self._group.world_size, division, processes, together)
        if own and is_seeded:
            own.seeded = True
        return own

    def deal(self, loader: Any, together: int = 1, always: bool = False) -> streams.Stream | None:
        """Lets a loader over a stream give this rank's batches. always: also if the ranks read different ones."""

        def decide(identify: Callable[[], int]) -> bool:
            if self.deals is None:
                self.deals = not self._by_batch or replica.lead(
                    "the stream", lambda: self._compare(loader, identify(), always)
                )
            elif (
                not self.deals and not self._trained
            ):  # as the first attempt: that has begun the stream with other generators
                replica.lead("the stream", identify)
            return self.deals

        rank, world = self._group.rank, self._group.world_size
        if (
            world == 1
            or not streams.can_deal(loader)
            or (share.find_divider(loader, rank, world) if self._by_batch else not always)
        ):
            return None
        # Processes to which the script has given different seeds read different orders, as under torchrun.
        seed = self.seed + (replica.process << 24) * (
            replica.lead("the seed", torch.initial_seed) != torch.initial_seed()
        )
        return streams.deal(loader, rank, world, seed, together if self._by_batch else None, decide)

    def watch(self, stream: streams.Stream | None) -> None:
        """A loop of the script reads this stream, and may take every n-th batch itself."""
        self._watched = self._watched or stream

    @property
    def is_watching(self) -> bool:
        return bool(self._watched and self.deals) and len(self._trained) < min(2 * self._group.world_size, _WATCHED_MAX)

    def note_batch(self, has_stepped: bool, optimizers: list[Any], can_gather: bool = True) -> None:
        """Gives all ranks the whole stream again if each has trained other ones of its first batches.

        can_gather: otherwise other ranks may wait in a step. Then a rank judges by its own part of the batches."""
        assert self._watched
        before, self._gradients = self._gradients, mark_gradients(optimizers)
        self._trained.append(has_stepped or self._gradients != before)
        if self.is_watching:
            return
        if can_gather:
            rows = replica.lead(
                "the trained batches", lambda: gather_durable(self._group, "trained batches", self._trained)
            )
            is_sliced = sum(map(any, rows)) > 1 and max(map(sum, zip(*rows))) == 1
        else:
            is_sliced = sum(self._trained) * self._group.world_size == len(self._trained)
        if is_sliced:
            self.deals = False
            self._watched.give_whole()
            if not self._group.rank:
                log.warning(
                    "the loop divides the batches of the stream itself, so Nexus no longer does. Its first %d batches "
                    "were divided twice. Remove that code, or divide the data inside the dataset",
                    len(self._trained),
                )

    def _compare(self, loader: Any, head: int, always: bool) -> bool:
        """Returns whether Nexus deals out the batches of a stream. head: a checksum of its first samples, or 0."""
        world, heads = self._group.world_size, {row[0] for row in gather_durable(self._group, "streams", [head])}
        deals = always or len(heads) == 1 and head != 0
        if self._group.rank:
            return deals
        if deals:
            log.info(
                "%d ranks share the stream of data: each reads all of it, and takes its part of the batches", world
            )
        if deals and len(heads) > 1:
            log.warning(
                "the ranks read the stream in different orders, so an epoch repeats some samples and misses others: "
                "shuffle it with a seed, or with the generators of torch, numpy or random"
            )
        elif not deals:
            log.warning(
                "%s",
                share.explain_stream(loader, world)
                if 0 in heads
                else "the ranks read different streams, so Nexus does not divide them: the script must give each rank its "
                "own part, and the same number of batches. If the stream only shuffles itself, give that a seed",
            )
        return deals
