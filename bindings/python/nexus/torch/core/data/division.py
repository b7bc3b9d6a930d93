"""Divides the data of a fixed job: the batches of a sampler, or those of a stream."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.core.data import share, streams
from nexus.torch.core.data.share import Division, Share
from nexus.torch.core.data.whole_data import make_whole
from nexus.torch.core.job.agreement import gather_durable
from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.core.state.joint_state import State

_WATCHED_MAX = 64  # batches


class Data:
    """seed: of the order. by_batch: no rank has begun the training with release 0.3.0 or an earlier one.
    saved: a state with the result of ``save``; None if the ranks have not compared their data yet.
    """

    def __init__(self, group: Group, seed: int, by_batch: bool, saved: State | None):
        self._group, self._seed, self._by_batch = group, seed, by_batch
        self._division = None if saved is None else Division.load(saved, seed)
        self._deals: bool | None = (saved or {}).get("deals")  # None: the ranks have not compared a stream yet
        self._has_divided = False
        self._watched: streams.Stream | None = None
        self._trained: list[bool] = list((saved or {}).get("trained", ()))  # for each of its first batches

    def save(self) -> State:
        return {"by batch": self._by_batch, "deals": self._deals, "trained": self._trained,
                **(self._division.save() if self._division else {})}

    @property
    def is_known(self) -> bool:
        """Whether Nexus has seen that the ranks get different batches."""
        return bool(self._deals or self._division and self._division.fingerprints)

    def divide(self, loader: Any, is_first: bool = True, together: int = 1) -> Share | None:
        """Lets a loader give this rank's share. The ranks compare the first one.

        is_first: False if a restarted rank may begin with a later loader.
        """
        rank, world, is_whole = self._group.rank, self._group.world_size, make_whole(loader)
        if self._division and not self._has_divided:
            share.check_again(loader, rank, world, self._division, is_first)
        first = self._division or replica.lead("the data", lambda: share.agree(self._group, loader, self._seed, together))
        division = first.for_other_data() if self._has_divided else first
        self._division, self._has_divided = first, True
        return share.divide(loader, rank, world, division, replica.size if is_whole else 1, together)

    def deal(self, loader: Any, together: int = 1, always: bool = False) -> streams.Stream | None:
        """Lets a loader over a stream give this rank's batches. always: also if the ranks read different ones."""
        def decide(identify: Callable[[], int]) -> bool:
            if self._deals is None:
                self._deals = not self._by_batch or replica.lead("the stream", lambda: self._compare(loader, identify(), always))
            return self._deals

        rank, world = self._group.rank, self._group.world_size
        if world == 1 or not streams.can_deal(loader) or (share.find_divider(loader, rank, world) if self._by_batch else not always):
            return None
        # Processes to which the script has given different seeds read different orders, as under torchrun.
        seed = self._seed + (replica.process << 24) * (replica.lead("the seed", torch.initial_seed) != torch.initial_seed())
        return streams.deal(loader, rank, world, seed, together if self._by_batch else None, decide)

    def watch(self, stream: streams.Stream | None) -> None:
        """A loop of the script reads this stream, and may take every n-th batch itself."""
        self._watched = self._watched or stream

    @property
    def is_watching(self) -> bool:
        return bool(self._watched and self._deals) and len(self._trained) < min(2 * self._group.world_size, _WATCHED_MAX)

    def note_batch(self, has_trained: bool) -> None:
        """Gives all ranks the whole stream again if each has trained other ones of its first batches."""
        assert self._watched
        self._trained.append(has_trained)
        if self.is_watching:
            return
        rows = replica.lead("the trained batches", lambda: gather_durable(self._group, "trained batches", self._trained))
        if sum(map(any, rows)) > 1 and max(map(sum, zip(*rows))) == 1:
            self._deals = False
            self._watched.give_whole()
            if not self._group.rank:
                log.warning("the loop divides the batches of the stream itself, so Nexus no longer does. Its first %d batches "
                            "were divided twice. Remove that code, or divide the data inside the dataset", len(self._trained))

    def _compare(self, loader: Any, head: int, always: bool) -> bool:
        """Returns whether Nexus deals out the batches of a stream. head: a checksum of its first samples, or 0."""
        world, heads = self._group.world_size, {row[0] for row in gather_durable(self._group, "streams", [head])}
        deals = always or len(heads) == 1 and head != 0
        if self._group.rank:
            return deals
        if deals:
            log.info("%d ranks share the stream of data: each reads all of it, and takes its part of the batches", world)
        if deals and len(heads) > 1:
            log.warning("the ranks read the stream in different orders, so an epoch repeats some samples and misses others: "
                        "shuffle it with a seed, or with the generators of torch, numpy or random")
        elif not deals:
            log.warning("%s", share.explain_stream(loader, world) if 0 in heads else
                        "the ranks read different streams, so Nexus does not divide them: the script must give each rank its "
                        "own part, and the same number of batches. If the stream only shuffles itself, give that a seed")
        return deals
