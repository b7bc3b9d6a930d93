"""Divides a loader's data among the ranks, exactly once.

In each epoch all ranks draw the same order from the loader's own sampler. Its batches are dealt out whole, because a
sampler may put samples side by side on purpose. Some scripts have divided their data already. The ranks find that out
by comparing their loaders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from nexus._classes import derives_from
from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core.data.checksums import LoaderDescription, describe_loader
from nexus.torch.core.data.fingerprint import Difference, DifferenceKind, Fingerprint, take_fingerprint
from nexus.torch.core.data.loaders import (
    base_loader,
    can_divide,
    divide_rounding_up,
    find_item_sampler,
    find_length,
    sampler_name,
    samplers,
)
from nexus.torch.core.data.order import Order
from nexus.torch.core.data.rota import Rota
from nexus.torch.core.rank import Refusal, gather_durable, log, replica
from nexus.torch.core.state import generators


@dataclass
class Division:
    """What the ranks have agreed on about their data. Saved states contain the first three fields, in this order."""

    #: The seed of the order.
    seed: int
    #: Whether the script has given the ranks different data, so that Nexus does not divide it among the ranks.
    is_divided_by_script: bool = False
    #: If the script has divided the data, the number of batches of the rank with the fewest. 0 means no limit.
    batches_max: int = 0
    #: The encoded fingerprint of each rank's data, or one fingerprint for all ranks. Empty if the data is not known.
    fingerprints: Sequence[list[int]] = ()
    #: False for a stored training of release 0.3.0 or earlier, which deals out single samples.
    by_batch: bool = True


class _SeededBatch:
    """The indices of a batch on their way to a worker process of the loader, with a seed for that process.

    So the random numbers of a batch do not depend on what the worker has loaded before.
    """

    def __init__(self, batch: Any, seed: int):
        self._batch = batch
        self._seed = seed

    def __reduce__(self) -> tuple[Callable[..., Any], tuple[Any, int]]:
        """Lets the worker seed its generators when it unpickles this object, and receive the plain indices."""
        return _seed_worker, (self._batch, self._seed)


def _seed_worker(batch: Any, seed: int) -> Any:
    """Seeds the generators of a loader's worker, and returns the batch. Unpickling a ``_SeededBatch`` calls this."""
    generators.seed_cpu(seed)
    return batch


class Share:
    """A batch sampler that yields only this rank's batches. It replaces the loader's sampler, and has its attributes.

    The ranks get *blocks* of consecutive batches in turn. The processes of a rank deal out a block among themselves, so
    their batches of a step are those of one machine under torchrun. Batches from the beginning pad the last round.

    Attributes:
        number: The number of the epoch, which decides about the order.
        skipped: The number of batches that the next iterator leaves out at its beginning.
        seeded: Whether the order follows from the seed and the epoch, and not from the script's generators.
    """

    def __init__(self, loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1):
        """Wraps the loader's sampler, and raises :class:`Invalid` if it has too little data for all ranks.

        Args:
            processes: The number of processes in each rank, if they share the batches of the rank.
            together: So many consecutive batches of a process go to the same rank.
        """
        self._original = getattr(loader, sampler_name(loader))
        self._samplers = list(samplers(loader))
        self._item_sampler, self._items_are_samples = find_item_sampler(loader)
        self._items_per_batch = self._original.batch_size if self._items_are_samples else 1
        self._drop_last = self._items_are_samples and self._original.drop_last
        self._process_id = rank + replica.process * world  # Unique among the processes of all ranks.
        self._seed = division.seed
        self._batches_max = division.batches_max
        # If the script has divided the data, this rank takes all of its own batches, and has no turns with others.
        self._turn = 0 if division.is_divided_by_script else rank
        self._turns = 1 if division.is_divided_by_script else world
        self._is_divided_by_script = division.is_divided_by_script
        self._processes = processes
        self._turns_of_rank = 1
        self._together = together if self._turns > 1 else 1
        self._has_workers = loader.num_workers > 0
        self._is_only_process = world * processes == 1
        self.seeded = world * processes > 1
        self._order: Order | None = None
        self.number = 0
        self.skipped = 0
        self._script_length = 0  # If the script makes the steps of all ranks.
        self._chosen: tuple[Iterable[int], Rota] | None = None

        if len(self._item_sampler) < self._turns * processes:
            unit = "samples" if self._items_are_samples else "batches"
            of_processes = f" of {processes} processes" if processes > 1 else ""
            raise Invalid(
                f"the loader has {len(self._item_sampler)} {unit} for {world} ranks{of_processes}: use fewer ranks"
            )
        if len(self) == 0:
            raise Refusal(
                f"the loader gives no batch: with drop_last, {len(self._item_sampler)} samples for "
                f"{self._turns * processes} ranks are too few for batches of {self._items_per_batch}"
            )

    def __getattr__(self, name: str) -> Any:
        """Reads a public attribute, such as ``batch_size``, of the sampler that this share has replaced."""
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._original, name)

    def _count_batches(self, items: int) -> int:
        """Returns how many batches so many items of the sampler make, with regard to ``drop_last``."""
        batch_size: int = self._items_per_batch
        if self._drop_last:
            return items // batch_size
        return (items + batch_size - 1) // batch_size

    def __len__(self) -> int:
        """Returns the number of batches that this process gets in an epoch, padded to be equal on all ranks."""
        if self._script_length:
            return self._script_length
        batches = self._count_batches(len(self._item_sampler))
        if self._batches_max:
            batches = min(batches, self._batches_max)
        batches_per_round = self._turns * self._processes * self._together
        rounds = divide_rounding_up(batches, batches_per_round)
        return int(rounds * self._together)

    @property
    def is_divided_by_script(self) -> bool:
        return self._is_divided_by_script

    def give_all(self) -> None:
        """Lets this rank get the batches of all ranks."""
        self._turn, self._turns, self._together = 0, 1, 1

    def keep_length(self, length: int) -> Rota:
        """Gives the loader back the length that it had. Returns this rank's turn among so many batches.

        If the script has not divided its batches among the processes of the rank, each process has a turn.
        """
        self._script_length = length
        self._turns_of_rank = self._processes if length >= self._count_batches(len(self._item_sampler)) else 1
        return Rota(self._turns * self._turns_of_rank, self._turn * self._turns_of_rank)

    def choose(self, positions: Iterable[int], rota: Rota) -> None:
        """Lets the next iterator give the batches for these positions of the script's loop."""
        self._chosen = positions, rota

    def _take_position(self, order: Order, position: int, rota: Rota) -> list[Any]:
        offset = position
        if self._turns_of_rank > 1 and rota.block:
            offset = (position - rota.origin) % rota.block
        index = position + offset * (self._processes - 1) + replica.process % self._processes
        return self._take_items(order, index % self.count(order, index, index + 1))

    def take(self, index: int) -> Any:
        """Returns a batch of the epoch, as a loader without workers expects it from its sampler."""
        take = self._take_items if self._script_length else self._take_own_items
        return self.pack_for_loader(take(self.draw(), index), worker_seed=None)

    def begin(self, number: int) -> None:
        """Prepares the epoch with this number. Its order is drawn when it is first needed."""
        self.number = number
        self._order = None

    def draw(self) -> Order:
        """Returns the sampler's indices for all ranks in this epoch. The first call in an epoch begins to draw them."""
        if self._order is None:
            self._order = Order(self._item_sampler, self._samplers, self._seed + self.number, self.seeded)
        return self._order

    def draw_with(self, seed: int) -> Order:
        """Returns a new order of the data that follows from a seed, whatever the current epoch is."""
        return Order(self._item_sampler, self._samplers, seed)

    def count(self, order: Order, start: int, stop: int) -> int:
        """Returns the number of batches in an epoch's indices (``order``), but at most ``stop``. Draws them that far.

        Args:
            start: The first batch that is still needed. The order may drop the items of earlier batches.
        """
        order.take(start * self._items_per_batch, stop * self._items_per_batch)
        return min(self._count_batches(order.drawn), stop)

    def _take_items(self, order: Order, batch_index: int) -> list[Any]:
        """Returns the sample indices of one batch, out of the indices that the sampler gives in an epoch (``order``).

        The processes of a rank may gather what they compute, so their batches must have the same size. With several
        processes, items from the beginning of the order therefore fill a short batch.
        """
        size = self._items_per_batch
        items = order.take(batch_index * size, (batch_index + 1) * size)
        if replica.size > 1 and len(items) < size:
            return items + order.take(0, size - len(items))
        return items

    def pack_for_loader(self, items: list[Any], worker_seed: int | None) -> Any:
        """Returns the items of a batch as the loader expects them from its sampler, with a seed if it has workers."""
        batch = items if self._items_are_samples else items[0]
        if self._has_workers and worker_seed is not None:
            return _SeededBatch(batch, worker_seed)
        return batch

    def _take_own_items(self, order: Order, index: int) -> list[Any]:
        """Returns the items of the batch that this process gets as its batch number ``index`` of the epoch."""
        round_index, index_in_block = divmod(index, self._together)
        block = round_index * self._turns + self._turn
        # A row of a block has one batch for each process of the rank.
        row = block * self._together + index_in_block
        batch_index = row * self._processes + replica.process % self._processes
        # An index beyond the end of the order wraps around, which pads the last round.
        batch_index %= self.count(order, batch_index, batch_index + 1)
        return self._take_items(order, batch_index)

    def __iter__(self) -> Iterator[Any]:
        """Yields the indices of each batch of this process in the current epoch, after the ``skipped`` batches."""
        order = self.draw()
        first_index = self.skipped
        self.skipped = 0
        positions, rota = self._chosen or (range(first_index, len(self)), None)
        for index in positions:
            items = self._take_position(order, index, rota) if rota else self._take_own_items(order, index)
            # The only process of a job has the same random numbers as without Nexus.
            worker_seed = None if self._is_only_process else hash((self._seed, self._process_id, self.number, index))
            yield self.pack_for_loader(items, worker_seed)


class _SampleShare(Share):
    """The share in a stored training of release 0.3.0 or earlier: each process takes every n-th sample of the order."""

    def _find_own_positions(self) -> range:
        """Returns the positions in the order whose items this process gets.

        The ranks must have equal numbers of batches. If the remaining items that cannot be divided evenly would change
        that, they are left out. They are fewer than the processes of all ranks, and are other items in each epoch.
        """
        stride = self._turns * self._processes
        first = self._turn + self._turns * (replica.process % self._processes)
        positions = range(first, len(self._item_sampler), stride)
        fewest_items = len(self._item_sampler) // stride
        extra_item_adds_batch = self._count_batches(fewest_items) != self._count_batches(fewest_items + 1)
        return positions[:fewest_items] if extra_item_adds_batch else positions

    def __len__(self) -> int:
        """Returns the number of batches that this process gets in an epoch."""
        batches = self._count_batches(len(self._find_own_positions()))
        batches_max = self._batches_max // self._processes
        if batches_max:
            batches = min(batches, batches_max)
        return int(batches)

    def _take_own_items(self, order: Order, index: int) -> list[Any]:
        """Returns the items of this process's batch number ``index``, which lie at equal distances in the order."""
        size = self._items_per_batch
        positions = self._find_own_positions()[index * size : (index + 1) * size]
        return order.take(positions.start, positions.stop, positions.step)


def _make_share(loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1) -> Share:
    """Returns a sampler for this rank's batches, or for every n-th sample in a training of release 0.3.0 or earlier.

    ``Share`` explains the arguments.
    """
    share_class = Share if division.by_batch else _SampleShare
    return share_class(loader, rank, world, division, processes, together)


def divide(
    loader: Any, rank: int, world: int, division: Division, processes: int = 1, together: int = 1
) -> Share | None:
    """Replaces the sampler of a loader, so that the loader gives only this rank's batches.

    Returns the new sampler, or None if the data cannot be divided. A loader that is divided already keeps its sampler.
    """
    base = base_loader(loader)
    current_sampler = next(samplers(base), None)
    if isinstance(current_sampler, Share):
        return current_sampler
    if not can_divide(loader):
        return None
    share = _make_share(base, rank, world, division, processes, together)
    # A DataLoader forbids an assignment to its sampler.
    vars(base)[sampler_name(base)] = share
    return share


# ---- has the script divided the data? ----


def _find_distributed_sampler(loader: Any, rank: int, world: int) -> str:
    """Returns the class name of a loader's sampler that divides the data among the ranks, or "" if there is none.

    Raises :class:`Invalid` if such a sampler is made for another rank, or for another number of ranks.
    """
    for sampler in samplers(loader):
        # These are the attributes in PyTorch, and in Accelerate.
        for world_attribute, rank_attribute in (("num_replicas", "rank"), ("num_processes", "process_index")):
            sampler_rank = getattr(sampler, rank_attribute, None)
            sampler_world = getattr(sampler, world_attribute, 1)
            name = type(sampler).__name__
            if replica.size > 1 and (sampler_rank, sampler_world) == (replica.process, replica.size):
                continue  # The sampler divides the data among the processes of this rank.
            if (sampler_rank, sampler_world) == (rank, world):
                return name
            if isinstance(sampler_rank, int) and sampler_world > 1:
                raise Invalid(
                    f"the loader's {name} is made for rank {sampler_rank} of {sampler_world}, but this is rank {rank} "
                    f"of {world}: remove the sampler, because Nexus divides the data"
                )
    return ""


def _declares_several_ranks(candidate: Any) -> bool:
    """Returns whether a sampler or a dataset has an attribute, such as ``world_size``, that counts several ranks.

    A count that equals the number of this rank's processes is taken for a division among these processes.
    """
    # split_dataset_by_node of Hugging Face keeps its settings in _distributed.
    settings = getattr(candidate, "_distributed", None) or candidate
    counts = [getattr(settings, name, 1) for name in ("num_replicas", "num_processes", "world_size", "world")]
    return any(isinstance(count, int) and count > 1 and count != replica.size for count in counts)


def _has_indices_of_rank(candidate: Any, loader_dataset: Any, rank: int, world: int) -> bool:
    """Returns whether the ``indices`` of a sampler or a subset are every n-th sample, or the block, of this rank."""
    whole_dataset = getattr(candidate, "dataset", loader_dataset)
    indices = getattr(candidate, "indices", ())
    size = find_length(whole_dataset)
    if world <= 1 or not size or candidate is whole_dataset:
        return False
    index_count = find_length(indices)
    largest_part = divide_rounding_up(size, world)
    if not index_count or index_count > largest_part:
        return False
    usual_parts = [range(rank, size, world)]
    for block_size in (size // world, largest_part):
        usual_parts.append(range(rank * block_size, min((rank + 1) * block_size, size)))
    return any(list(part) == list(indices) for part in usual_parts)


def find_divider(loader: Any, rank: int, world: int) -> str:
    """Returns the class name of a loader's sampler or dataset that visibly takes only one rank's part of the data.

    Returns "" if nothing shows that the script divides the data itself.
    """
    base = base_loader(loader)
    dataset = getattr(base, "dataset", base)
    candidates = [*samplers(base), dataset]
    while hasattr(candidates[-1], "dataset"):
        candidates.append(candidates[-1].dataset)
    for candidate in candidates:
        if _declares_several_ranks(candidate) or _has_indices_of_rank(candidate, dataset, rank, world):
            return type(candidate).__name__
    return ""


def explain_undivided(loader: Any, world: int) -> str:
    """Returns a warning that says why Nexus does not divide the data of a loader, and what the user can do."""
    if derives_from(type(loader), "fastai.DataLoader", "ultralytics.InfiniteDataLoader"):
        return (
            f"Nexus cannot divide a {type(loader).__name__}, so each of the {world} ranks trains on all of its "
            "data. Use the callbacks for fastai or Ultralytics instead, which docs/use/frameworks.md describes"
        )
    advice = f"the script must give each of the {world} ranks its own part, and the same number of batches"
    is_wrapped = base_loader(loader) is not loader
    if is_wrapped and can_divide(base_loader(loader)):
        return (
            f"Nexus does not divide the data of the {type(loader).__name__} around the loader. Pass the DataLoader in "
            f"it, or let it pass on the len and the batch_sampler of that; otherwise {advice}"
        )
    return f"the loader has no sampler with a length, so Nexus does not divide its data: {advice}"


def _compare_ranks(fingerprints: list[Fingerprint], rank: int, has_distributed_sampler: bool) -> bool:
    """Returns whether all ranks have the same data as rank 0, perhaps in another order.

    Raises :class:`Refusal` if the ranks should have the same data, but have different copies or splits of it. For a
    difference that may be harmless, rank 0 logs a warning.
    """
    differences: dict[int, Difference] = {}
    for other_rank, fingerprint in enumerate(fingerprints):
        if difference := fingerprint.compare(fingerprints[0]):
            differences[other_rank] = difference

    reported_kinds = [DifferenceKind.COPY]
    # Splits that are larger than one rank's part overlap, so they cannot be the script's own division of the data.
    if all(fingerprint.has_split for fingerprint in fingerprints):
        reported_kinds += [DifferenceKind.SPLIT, DifferenceKind.ORDER]
    for kind in reported_kinds:
        differing_ranks = [other_rank for other_rank, difference in differences.items() if difference.kind is kind]
        if not differing_ranks:
            continue
        other_rank = differing_ranks[0]
        message = differences[other_rank].explain(f"rank {other_rank}", "rank 0")
        # A script that knows its rank may also have seeded its augmentation with the rank.
        is_unexplained_copy = kind is DifferenceKind.COPY and not has_distributed_sampler
        if kind is not DifferenceKind.COPY or is_unexplained_copy:
            raise Refusal(message)
        if rank == 0:
            log.warning("%s", message)
    return all(difference.kind is DifferenceKind.ORDER for difference in differences.values())


def _report_changed_data(difference: Difference | None, rank: int, fatal_kinds: Sequence[DifferenceKind]) -> None:
    """Reports that a restarted rank has other data than at the start of the training, if there is a difference.

    Raises :class:`Refusal` for the fatal kinds of differences, and logs a warning for other kinds.
    """
    if not difference:
        return
    message = difference.explain(f"the restarted rank {rank}", "the training had at its start")
    if difference.kind in fatal_kinds:
        raise Refusal(message)
    log.warning("%s", message)


def _list_fatal_kinds(division: Division, world: int) -> list[DifferenceKind]:
    """Returns the kinds of changes in its data with which a restarted rank must not continue."""
    kinds = [DifferenceKind.COPY, DifferenceKind.SPLIT]
    # Data that no other rank shares may be random, so it may be entirely different after a restart.
    is_shared = not division.is_divided_by_script and world != 1
    if is_shared:
        kinds.append(DifferenceKind.OTHER)
    return kinds


def check_again(loader: Any, rank: int, world: int, division: Division, is_first: bool = True) -> None:
    """Raises :class:`Refusal` if a restarted rank does not have the data on which the ranks have agreed.

    Args:
        is_first: Whether the script is where it was when the ranks agreed. In a later epoch it may have other data on
            purpose, so only a different copy of the same data is refused then.
    """
    if not division.fingerprints or not can_divide(loader):
        return
    base = base_loader(loader)
    # There is a fingerprint for each rank, or one for all ranks.
    agreed = Fingerprint.decode(division.fingerprints[rank % len(division.fingerprints)])
    description = describe_loader(base, world) if world > 1 else LoaderDescription()
    difference = take_fingerprint(base, world, description).compare(agreed)
    fatal_kinds = _list_fatal_kinds(division, world) if is_first else [DifferenceKind.COPY]
    _report_changed_data(difference, rank, fatal_kinds)


def _log_division_by_script(distributed_sampler: str, lengths: list[int]) -> None:
    """Tells the user that Nexus does not divide the data, because the ranks have different data already."""
    fewest = min(lengths)
    most = max(lengths)
    if distributed_sampler:
        log.info("the loader's %s divides the data, so Nexus does not divide it again", distributed_sampler)
    else:
        split_advice = ""
        if fewest == most:
            split_advice = (
                ". After a split without a seed, each rank trains on the test data of the others: write "
                "train_test_split(..., seed=0)"
            )
        log.warning(
            "the ranks have different data, so Nexus does not divide it again. If they should have the same "
            "data, compare their files, and seed the generators before it is made, shuffled or split%s",
            split_advice,
        )
    if fewest < most:
        log.warning("the ranks have %d to %d batches, and each takes %d of them in an epoch", fewest, most, fewest)


def agree(group: Group, loader: Any, seed: int, together: int = 1) -> Division:
    """Compares the loaders of all ranks, to decide whether Nexus divides the data or the script has done so.

    All ranks must call this, and rank 0 tells the user the result. Raises :class:`Refusal` if the ranks have different
    copies or splits of the same data.
    """
    world = group.world_size
    is_rank_0 = group.rank == 0
    division = Division(seed)
    if not can_divide(loader):
        if is_rank_0 and world > 1:
            log.warning("%s", explain_undivided(loader, world))
        return division
    base = base_loader(loader)
    if world == 1:
        # The description is empty, because a real description would use the generator of the sampler.
        division.fingerprints = [take_fingerprint(base, world, LoaderDescription()).encode()]
        return division

    distributed_sampler = _find_distributed_sampler(base, group.rank, world)
    description = describe_loader(base, world)
    lengths = [length for length, _ in gather_durable(group, "loaders", [len(base), description.checksum])]
    local_fingerprint = take_fingerprint(base, world, description)
    division.fingerprints = gather_durable(group, "fingerprints", local_fingerprint.encode())
    fingerprints = [Fingerprint.decode(row) for row in division.fingerprints]
    has_same_data = _compare_ranks(fingerprints, group.rank, has_distributed_sampler=bool(distributed_sampler))
    division.is_divided_by_script = bool(distributed_sampler) or not has_same_data or len(set(lengths)) > 1
    # The gathered row of this rank may be that of an earlier attempt.
    difference = local_fingerprint.compare(fingerprints[group.rank])
    _report_changed_data(difference, group.rank, _list_fatal_kinds(division, world))

    if division.is_divided_by_script:
        if is_rank_0:
            _log_division_by_script(distributed_sampler, lengths)
        division.batches_max = min(lengths)
        return division

    division.fingerprints = division.fingerprints[:1]
    if is_rank_0:
        batches = len(_make_share(base, rank=0, world=world, division=division, together=together))
        log.info("%d ranks share the data: each trains %d of the %d batches of an epoch", world, batches, len(base))
    return division
