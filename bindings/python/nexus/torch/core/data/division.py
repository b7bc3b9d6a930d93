"""Divides the data of a training among the ranks: the batches of a sampler, or those of a stream.

The ranks of a fixed or a synchronous job get shares. In an elastic job any rank may get any batch, so each rank needs
all data.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch.utils.data import DistributedSampler, RandomSampler

from nexus._classes import is_class
from nexus.errors import Deadline
from nexus.group import Group
from nexus.torch.core.data import loaders, share, streams
from nexus.torch.core.data.checksums import describe_loader
from nexus.torch.core.data.share import Division, Share
from nexus.torch.core.model import read_gradient_versions
from nexus.torch.core.rank import HAS_PROCESSES, Refusal, gather_durable, log, replica
from nexus.torch.core.state import SavedData

#: Nexus watches at most so many batches of a stream, to see whether the loop divides them itself.
_WATCHED_BATCHES_MAX = 64
#: The distance between the seeds of a stream in two processes of a rank, if the script has seeded them differently.
_PROCESS_SEED_STRIDE = 1 << 24
DIFFERENT_DATA_MESSAGE = (
    "the ranks read different data, or the same data in another order, so they would repeat some samples and miss "
    "others. Sort lists of files, as in sorted(glob(...)), and give each generator that the script makes a seed, as in "
    "default_rng(0)"
)
GIVE_ALL_DATA_ADVICE = "give each rank all the data, because Nexus divides it; or remove gang.elastic"


def _make_undivided_sampler(sampler: Any) -> Any:
    """Returns a sampler that gives the data of all processes of this rank together, in the same order in each process.

    The result is a changed copy, so the script's objects stay as they are. It is the argument if nothing must change.
    """
    if isinstance(sampler, DistributedSampler) and sampler.num_replicas == replica.size:
        size = len(sampler.dataset)  # type: ignore[arg-type]
        return loaders.copy_as(
            sampler, type(sampler), num_replicas=1, rank=0, num_samples=size, total_size=size, is_whole=True
        )
    if is_class(type(sampler), "accelerate.BatchSamplerShard") and not sampler.split_batches:
        return _make_undivided_sampler(sampler.batch_sampler)
    if type(sampler) is RandomSampler and sampler.generator is None:
        # Accelerate gives this sampler a generator if there are several processes.
        generator = torch.Generator().manual_seed(torch.initial_seed())
        return loaders.copy_as(sampler, RandomSampler, generator=generator)
    for name in ("batch_sampler", "sampler"):
        inner = getattr(sampler, "__dict__", {}).get(name)
        if inner is None:
            continue
        undivided = _make_undivided_sampler(inner)
        if undivided is not inner:
            return loaders.copy_as(sampler, type(sampler), **{name: undivided})
    return sampler


def undo_process_division(loader: Any) -> bool:
    """Lets a loader give the data of all processes of this rank, if a known sampler divides the data among them.

    Returns:
        Whether all processes then have the same data, so that a batch is the same whatever the size of a replica. If
        not, the script has divided the data in another way, and the loader stays as it is.
    """
    if not HAS_PROCESSES or not loaders.can_divide(loader):
        return replica.size == 1
    base = loaders.base_loader(loader)
    attributes = vars(base)  # A DataLoader forbids an assignment to its sampler.
    name = loaders.sampler_name(base)
    original_sampler = attributes[name]
    attributes[name] = _make_undivided_sampler(original_sampler)

    splits_batches = any(getattr(sampler, "split_batches", False) for sampler in loaders.samplers(base))
    length_and_checksum = (len(base), describe_loader(base, replica.size).checksum)
    processes_agree = len(set(replica.gather("the loader", length_and_checksum))) == 1
    if processes_agree and not splits_batches:
        return True
    attributes[name] = original_sampler
    return False


def copy_for_division(data: Any) -> Any:
    """Returns an equivalent loader that Nexus may divide, so that the script's own object stays unchanged.

    Data that Nexus cannot divide is not copied.
    """
    data = loaders.as_loader(data)
    if loaders.can_divide(data) or streams.can_deal(data):
        return loaders.copy_loader(data)
    return data


def require_all_data(loader: Any, rank: int, world: int) -> None:
    """Lets the loader of an elastic job give all data, because any process of any rank may get any batch.

    Raises :class:`Refusal` if the loader still gives only the part of one process or one rank.
    """
    if not undo_process_division(loader) and loaders.can_divide(loader):
        raise Refusal(
            f"the processes of rank {rank} have different data, and with gang.elastic any process must be able "
            "to train any batch: give each all the data, with or without a DistributedSampler, and seed the generators "
            "before it is split; do not use split_batches of Accelerate"
        )
    if divider := share.find_divider(loader, rank, world):
        raise Refusal(
            f"the loader's {divider} divides the data by rank. With gang.elastic the parts of missing ranks "
            f"would not be trained: {GIVE_ALL_DATA_ADVICE}"
        )


def resize_data(saved: SavedData) -> SavedData | None:
    """Returns what the ranks had agreed about dividing their data, if it also holds for another number of ranks.

    Returns None if the ranks must compare their data again: the script divides the data, or it has no fingerprints.
    """
    if saved.division:
        _, is_divided_by_script, _ = saved.division
        if is_divided_by_script:
            return None
    return saved if saved.fingerprints else None


class DividedData:
    """The division of the data among the ranks of a fixed or a synchronous job, as one rank knows it.

    It compares the data of the ranks once, and then lets each loader give the batches of this rank.

    Attributes:
        deals_stream: Whether Nexus deals out the batches of a stream. None until the ranks have compared a stream.
    """

    def __init__(self, group: Group, seed: int, saved: SavedData | None = None, by_batch: bool = True):
        """Begins with no agreement on the data, or with the agreement that a restarted rank has saved.

        Args:
            saved: A result of ``save``, or None if the ranks have not compared their data yet.
            by_batch: False for a stored training of release 0.3.0 or earlier, which deals out single samples.
        """
        self._group = group
        self.seed = seed
        self._by_batch = by_batch
        self._division: Division | None = None
        if saved:
            order_seed, is_divided_by_script, batches_max = saved.division or (seed, False, 0)
            fingerprints = saved.fingerprints or ()
            self._division = Division(order_seed, is_divided_by_script, batches_max, fingerprints, saved.by_batch)
        # A restarted rank must check once that it has the data on which the ranks have agreed.
        self._is_checked = not saved
        # Only the first loader is the loader that the ranks have compared.
        self._has_divided = False
        self.deals_stream = saved.deals if saved else None
        self.has_different_streams = False

        self._watched_stream: streams.Stream | None = None
        # For each of the first batches of that stream, whether the loop has trained on it.
        self._was_trained: list[bool] = list(saved.trained or ()) if saved else []
        # The versions of the gradients after the last of these batches.
        self._gradient_versions: list[tuple[int, int]] = []

    def save(self) -> SavedData:
        """Returns what a restarted rank needs to divide the data in the same way."""
        division = self._division or Division(self.seed, by_batch=self._by_batch)
        return SavedData(
            (division.seed, division.is_divided_by_script, division.batches_max),
            division.fingerprints,
            division.by_batch,
            self.deals_stream,
            self._was_trained or None,
        )

    @property
    def is_agreed(self) -> bool:
        """Whether the ranks have agreed on how to divide their data, in this attempt or in an earlier attempt."""
        return bool(self._division)

    @property
    def has_distinct_batches(self) -> bool:
        """Whether Nexus knows that the ranks get different batches: it divides a stream, or has compared loaders."""
        if self.deals_stream:
            return True
        return bool(self._division and self._division.fingerprints)

    def agree(self, loader: Any, is_first: bool = True, together: int = 1) -> Division:
        """Returns how the ranks divide the data.

        The first call compares the loader with the loaders of the other ranks. In a restarted rank it compares the
        loader with the data that the rank had before.

        Args:
            is_first: False if a restarted rank may begin with a later loader than the loader that was compared.
        """
        if self._division and not self._is_checked:
            share.check_again(loader, self._group.rank, self._group.world_size, self._division, is_first)
        if not self._division:
            self._division = replica.lead("the data", lambda: share.agree(self._group, loader, self.seed, together))
        self._is_checked = True
        return self._division

    def divide(
        self, loader: Any, is_first: bool = True, together: int = 1, has_processes: bool = True, is_seeded: bool = False
    ) -> Share | None:
        """Lets a loader give only this rank's batches. Returns its new sampler, or None if it cannot be divided.

        Args:
            has_processes: Whether a rank may have several processes in this kind of training.
            is_seeded: Whether the order follows from a seed even if the job has one rank, and not from the script's
                generators. A framework draws the order before these generators are restored.
        """
        processes = replica.size if has_processes and undo_process_division(loader) else 1
        division = self.agree(loader, is_first, together)
        if self._has_divided:
            # The fingerprints and the limit of batches only hold for the first loader.
            division = Division(division.seed, division.is_divided_by_script, by_batch=division.by_batch)
        self._has_divided = True
        rank_share = share.divide(loader, self._group.rank, self._group.world_size, division, processes, together)
        if rank_share and is_seeded:
            rank_share.seeded = True
        return rank_share

    def deal(self, loader: Any, together: int = 1, always: bool = False) -> streams.Stream | None:
        """Lets a loader over a stream give only this rank's batches, unless the ranks read different streams.

        Returns None if the job has one rank, the loader has no stream, or the script divides the stream itself.

        Args:
            always: Whether to deal out the batches even if the ranks read different streams.
        """

        def decide(checksum_first_samples: Callable[[], int]) -> bool:
            """Returns whether Nexus divides the ``IterableDataset``. The ranks compare their first samples once."""
            if self.deals_stream is None:
                if self._by_batch:
                    self.deals_stream = replica.lead(
                        "the stream", lambda: self._compare_streams(loader, checksum_first_samples(), always)
                    )
                else:
                    self.deals_stream = True
            elif not self.deals_stream and not self._was_trained:
                # The first attempt has opened the stream with other generators, to compare it. A restart does so too.
                replica.lead("the stream", checksum_first_samples)
            return self.deals_stream

        rank = self._group.rank
        world = self._group.world_size
        if world == 1 or not streams.can_deal(loader):
            return None
        if self._by_batch:
            if share.find_divider(loader, rank, world):
                return None
        elif not always:
            # A stored training of release 0.3.0 or earlier deals out a stream only on request.
            return None

        seed = self.seed
        # Processes to which the script has given different seeds read different orders, as under torchrun.
        if replica.lead("the seed", torch.initial_seed) != torch.initial_seed():
            seed += replica.process * _PROCESS_SEED_STRIDE
        return streams.deal(loader, rank, world, seed, together if self._by_batch else None, decide)

    def watch_stream(self, stream: streams.Stream | None) -> None:
        """Watches the script's first ``IterableDataset``, because its loop may take every n-th batch itself.

        Then the data would be divided twice. ``record_batch`` finds that out.
        """
        if not self._watched_stream:
            self._watched_stream = stream

    def stop_watching(self) -> None:
        self._watched_stream = None

    @property
    def is_watching(self) -> bool:
        """Whether more batches are needed to see if the script divides a stream that Nexus has divided already."""
        if not (self._watched_stream and self.deals_stream):
            return False
        return len(self._was_trained) < self._watched_batches

    @property
    def _watched_batches(self) -> int:
        return min(2 * self._group.world_size, _WATCHED_BATCHES_MAX)

    def record_batch(self, has_stepped: bool, optimizers: list[Any], can_gather: bool = True) -> None:
        """Records whether the loop has trained on a batch of the watched stream, or has skipped the batch.

        After the last watched batch, Nexus stops dealing out the stream if the loop divides the batches itself.

        Args:
            has_stepped: Whether an optimizer has stepped in this batch. A changed gradient counts as training too.
            can_gather: False if the ranks cannot compare their records, because other ranks may wait in a step.
        """
        assert self._watched_stream
        versions_before = self._gradient_versions
        self._gradient_versions = read_gradient_versions(optimizers)
        self._was_trained.append(has_stepped or self._gradient_versions != versions_before)
        if can_gather and len(self._was_trained) == 1 and replica.lead("the first batch", self._share_first_batch):
            self._was_trained = [True] * self._watched_batches
        elif not self.is_watching and self._loop_divides_batches(can_gather):
            self.deals_stream = False
            self._watched_stream.stop_dealing()
            if self._group.rank == 0:
                log.warning(
                    "the loop divides the batches of the stream itself, so Nexus no longer does. Its first %d batches "
                    "were divided twice. Remove that code, or divide the data inside the dataset",
                    len(self._was_trained),
                )

    def _gather_trained(self, name: str) -> list[list[int]]:
        """Returns a row for each rank, with 1 for each batch on which it has trained, or no rows after a timeout.

        A rank that has lost its state never comes here, because it waits for the next exchange.
        """
        try:
            return gather_durable(self._group, name, self._was_trained)
        except Deadline as error:
            log.warning("rank %d trains on, and has not compared its batches with others: %s", self._group.rank, error)
            return []

    def _share_first_batch(self) -> bool:
        """Returns whether several ranks have trained on their first batch, so that the loop divides nothing.

        The ranks compare that before their first exchange, while a rank that moves still begins anew.
        """
        return sum(row[0] for row in self._gather_trained("first batch")) > 1

    def _loop_divides_batches(self, can_gather: bool) -> bool:
        """Returns whether the script's loop divides a stream itself: no two ranks have trained on the same batch."""
        rows = (
            replica.lead("the trained batches", lambda: self._gather_trained("trained batches")) if can_gather else []
        )
        if not rows:
            return sum(self._was_trained) * self._group.world_size == len(self._was_trained)
        training_ranks = sum(1 for row in rows if any(row))
        ranks_per_batch = [sum(column) for column in zip(*rows)]
        return training_ranks > 1 and max(ranks_per_batch) == 1

    def _compare_streams(self, loader: Any, checksum: int, always: bool) -> bool:
        """Returns whether Nexus divides an ``IterableDataset``, which it does if all ranks read the same first samples.

        Rank 0 tells the user the result.

        Args:
            checksum: A checksum of this rank's first samples, or 0 if they cannot identify the stream.
        """
        world = self._group.world_size
        checksums = {row[0] for row in gather_durable(self._group, "streams", [checksum])}
        is_same_stream = len(checksums) == 1 and checksum != 0
        deals = always or is_same_stream
        self.has_different_streams = len(checksums) > 1 and 0 not in checksums
        if self._group.rank != 0:
            return deals

        if deals:
            log.info(
                "%d ranks share the stream of data: each reads all of it, and takes its part of the batches", world
            )
            if len(checksums) > 1:
                log.warning(
                    "the ranks read the stream in different orders, so an epoch repeats some samples and misses "
                    "others: shuffle it with a seed, or with the generators of torch, numpy or random"
                )
        elif 0 in checksums:
            log.warning("%s", share.explain_undivided(loader, world))
        else:
            log.warning(
                "%s",
                "the ranks read different streams, so Nexus does not divide them: the script must give each rank its "
                "own part, and the same number of batches. If the stream only shuffles itself, give that a seed",
            )
        return deals
