"""Moves the state of a rank between its own journal and the checkpoint of the group."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

from nexus.errors import IoError
from nexus.group import Group
from nexus.torch.core.exchange import STEADY_STEPS, Choice, Fragments, Overrides, count_elements
from nexus.torch.core.model import ModelTensors, TensorsByName, abbreviate_names
from nexus.torch.core.rank import RESUMED, Refusal, log, replica
from nexus.torch.core.state import (
    AggregatorParts,
    GroupCheckpoint,
    ModelIndex,
    Snapshot,
    State,
    loading,
    make_lean,
    read_model,
    reseed,
)
from nexus.torch.core.state.joint_state import list_process_states
from nexus.torch.fixed.interval import add_skipped_batches, make_interval_state
from nexus.torch.fixed.journal import CycleResult, Journal, Mark, ReplayRange
from nexus.torch.fixed.sync_header import RecordWithHeaders, SyncHeaders, repeat_header
from nexus.torch.legacy import snapshots as first_release


@dataclass
class FixedCheckpoint(RecordWithHeaders):
    """The contents of the group's checkpoint in a fixed job.

    Attributes:
        state: The stored snapshot of the rank that has written the checkpoint.
        result: The base after the last exchange.
        end: Only in the final checkpoint: the sync header with which its rank has said that it has finished.
        at_exit: A single rank has written the checkpoint at its exit. Its script may have given up within a batch, so
            a restarted rank prefers its own snapshot.
        momentum: The momentum of the outer optimizer, if the job ends.
        model: The model of a single rank, if it is newer than ``state``. A restart does not use it.
        batches: The number of batches that ``model`` includes.
        is_changed: The result has weights that the script has set, so the aggregators lack them.
    """

    HEADERS_KEY = "end"

    state: State
    result: CycleResult
    end: SyncHeaders | None = None
    at_exit: bool | None = None
    momentum: Any = None
    model: TensorsByName | None = None
    batches: int | None = None
    is_changed: bool | None = None

    @property
    def steady_tensors(self) -> list[Any]:
        """The tensors that the script does not change, so that the background can copy them while it trains."""
        return [tensor for tensor in (self.result.base, self.result.buffers, self.momentum) if tensor is not None]


def count_batches(snapshot: Snapshot) -> int:
    """Returns the batches that a rank had trained at a snapshot: those before its last exchange, and those since."""
    return (snapshot.batches or 0) + snapshot.since


def count_progress(headers: SyncHeaders | None, world: int, batches: int = 0) -> int:
    """Returns ``run.progress`` after an exchange. ``batches``, of one rank, counts only if no rank trains in it."""
    training_headers = headers.training.values() if headers else ()
    batches_per_rank = max((header.batches for header in training_headers), default=batches)
    return batches_per_rank * world * replica.size


def _make_lean_copy(contents: FixedCheckpoint, tensors: ModelTensors) -> State:
    """Returns a smaller form of a checkpoint, which a slow uplink can copy sooner.

    That form lacks the optimizers' moments, the outer momentum, and what the rank has learned since its last exchange,
    which is as large as the model.
    """
    state = make_lean(contents.state)
    if contents.result.size:
        _drop_unmerged(state, tensors)
    return replace(contents, state=state, momentum=None).to_dict()


def open_checkpoint(
    group: Group,
    tensors: ModelTensors,
    find_parts: Callable[[CycleResult], AggregatorParts] = lambda _: AggregatorParts(),
) -> GroupCheckpoint:
    """Returns the object that reads and writes the group's checkpoint."""

    def make_index(stored: State) -> ModelIndex:
        """Returns the index with which the masters find the model's tensors in this checkpoint."""
        contents = FixedCheckpoint.from_dict(stored)
        snapshot = Snapshot.from_dict(contents.state)
        batches = contents.batches or count_batches(snapshot)
        progress = count_progress(contents.result.headers, group.world_size, batches)
        loss = snapshot.schedule.loss if snapshot.schedule else None
        lean_copy = _make_lean_copy(contents, tensors)
        parts = AggregatorParts() if contents.is_changed else find_parts(contents.result)
        index = ModelIndex(tensors, "fixed", group.world_size, progress, loss, lean_copy, parts)
        index.add_base(tensors.trained, contents.result.base)
        index.add_base(tensors.averaged, contents.result.buffers)
        index.add_unexchanged(contents.model or snapshot.own, snapshot.untrained)
        return index

    return GroupCheckpoint(group, make_index)


def _read_newest(checkpoint: GroupCheckpoint) -> tuple[int, FixedCheckpoint | None]:
    """Reads the job's newest checkpoint. Returns how many exchanges it includes and its contents, or (0, None)."""
    number, stored = checkpoint.read_newest() or (0, None)
    contents = FixedCheckpoint.from_dict(loading.mark_mapped(stored)) if stored else None
    if contents and contents.end:
        # The number of a final checkpoint is one above its last exchange.
        return number - 1, contents
    return number, contents


def adopt_final(
    checkpoint: GroupCheckpoint, journal: Journal, last_headers: SyncHeaders, rank: int, world: int
) -> ReplayRange | None:
    """Replaces the journal by the final checkpoint. Returns None if there is none that fits ``last_headers``."""
    cycle, contents = _read_newest(checkpoint)
    if not contents or not contents.end:
        return None
    final_header = contents.end.leader_header
    if last_headers.is_end and final_header.checksum != last_headers.leader_header.checksum:
        # The checkpoint is from a script that has ended too early, and was restarted.
        return None
    replay_range = adopt_state(journal, cycle, contents.state, contents.result, reseed_for_rank=rank or None)
    journal.write_mark("end", Mark(headers=repeat_header(final_header, world)))
    log.info("rank %d has got the final model from the checkpoint", rank)
    return replay_range


def log_skipped_batches(rank: int, batches: int) -> None:
    """Says if a rank that continues with another rank's state skips batches of its own data."""
    if batches > 0:
        log.info(
            "rank %d continues at the position of another rank, so the model lacks up to %d batches of its share "
            "of the data%s",
            rank,
            batches,
            " for each of its processes" * (replica.size > 1),
        )


def adopt_state(
    journal: Journal, cycle: int, state: State, result: CycleResult, reseed_for_rank: int | None
) -> ReplayRange:
    """Replaces the journal by a state after ``cycle``. With ``reseed_for_rank``, it gets its own random generators."""
    if reseed_for_rank is not None:
        reseed(state, reseed_for_rank + cycle)
    journal.clear()
    if not journal.write_snapshot(cycle, lambda: state, result):
        raise IoError(
            f"cannot write the state from which this rank continues into {journal.folder}: free some space there"
        )
    return ReplayRange(first=cycle, last=cycle, seconds=0.0)


def adopt_first_release(journal: Journal, group: Group, overrides: Overrides) -> None:
    """Converts the state that a restarted rank has saved under release 0.1.0, unless it has a current snapshot."""
    if not group.attempt or journal.has_snapshot:
        return
    legacy = first_release.read(group)
    if not legacy:
        return
    snapshot = Snapshot.from_dict(legacy.state)
    result = CycleResult()
    if group.world_size > 1:
        every, overlap = snapshot.interval or (overrides.every or STEADY_STEPS, overrides.overlap or 0)
        outer_lr = first_release.OUTER_LR if overrides.outer_lr is None else overrides.outer_lr
        outer_momentum = first_release.OUTER_MOMENTUM if overrides.outer_momentum is None else overrides.outer_momentum
        batches = snapshot.steps if snapshot.batches is None else snapshot.batches
        snapshot.interval = make_interval_state(Choice(every, overlap, outer_lr, outer_momentum), batches)
        snapshot.division = snapshot.division or (legacy.seed, False, 0)
        result = CycleResult(legacy.base, legacy.buffers, momentum=legacy.momentum if legacy.cycle else None)
    adopt_state(journal, legacy.cycle, snapshot.to_dict(), result, reseed_for_rank=None)
    log.info("rank %d has converted its state of release 0.1.0", group.rank)


def _edit_snapshots(state: State) -> Iterator[Snapshot]:
    """Yields the snapshot of each process of a rank, and stores the caller's changes in ``state``."""
    for process_state in list_process_states(state):
        snapshot = Snapshot.from_dict(process_state)
        yield snapshot
        process_state.update(snapshot.to_dict())


def _drop_unmerged(state: State, tensors: ModelTensors) -> None:
    """Removes the updates since the last exchange, so that a state fits another base. Their batches still count."""
    for snapshot in _edit_snapshots(state):
        snapshot.own = {name: tensor for name, tensor in snapshot.own.items() if name not in tensors.exchanged}
        snapshot.interval = add_skipped_batches(snapshot.interval, snapshot.since)
        snapshot.batches = count_batches(snapshot)
        snapshot.since = 0
        snapshot.has_unsent = False


def write_last(
    checkpoint: GroupCheckpoint,
    journal: Journal,
    tensors: ModelTensors,
    cycle: int = 0,
    result: CycleResult | None = None,
) -> None:
    """Writes the newest result into a checkpoint as the rank ends, unless the checkpoint has it already.

    That is ``result`` if its ``cycle`` is newer than the journal. The rest of the state comes from the newest snapshot,
    which may be older.
    """
    checkpoint.wait()
    if cycle > 0 and checkpoint.written_progress >= cycle:
        return
    journal.wait_for_writes()
    replay_range = journal.find_replay_range()
    if not replay_range:
        return
    if not result or cycle <= replay_range.last:
        cycle = replay_range.last
        result = None
    if cycle <= checkpoint.written_progress:
        return
    result = result or journal.read_result(cycle)
    state = dict(journal.read_snapshot(replay_range.first))
    if cycle > replay_range.first:
        _drop_unmerged(state, tensors)
    # The sizes differ while unfrozen parameters are joining the exchange.
    if result.size == count_elements(tensors.trained):
        checkpoint.write(cycle, FixedCheckpoint(state, result).to_dict())


def write_current_model(
    checkpoint: GroupCheckpoint, journal: Journal, tensors: ModelTensors, cycle: int, batches: int, written_batches: int
) -> None:
    """Writes a checkpoint as a single rank ends: its newest saved state, and its model if that has more ``batches``.

    That state is in the journal, or in the rank's last checkpoint, whose state has ``written_batches``.
    """
    journal.wait_for_writes()
    replay_range = journal.find_replay_range()
    if not replay_range:
        return
    state = journal.read_snapshot(replay_range.first)
    if written_batches > count_batches(Snapshot.from_dict(state)) and (written := checkpoint.read_written()):
        state = FixedCheckpoint.from_dict(written).state
    contents = FixedCheckpoint(dict(state), CycleResult(), at_exit=True)
    if batches > count_batches(Snapshot.from_dict(contents.state)):
        contents.model = {name: tensor.detach() for name, tensor in tensors.local.items()}
        contents.batches = batches
    checkpoint.write(max(cycle, 1), contents.to_dict())


def _convert_between_one_and_several_ranks(
    contents: FixedCheckpoint, model: TensorsByName, tensors: ModelTensors, fragments: Fragments | None
) -> None:
    """Converts the checkpoint of a single rank for a job with several ranks, or the other way, in place.

    A single rank has its model in its snapshot, and several ranks have it in the base.
    """
    _drop_unmerged(contents.state, tensors)
    for snapshot in _edit_snapshots(contents.state):
        snapshot.own = {name: model[name] for name in tensors.local if name in model}
        snapshot.interval = None
        snapshot.given = [name for name in tensors.frozen if name in model]
        snapshot.untrained.update({f"given {name}": model[name] for name in snapshot.given})
    if fragments:
        fragments.fill_base(model)
        contents.result = CycleResult(fragments.base, fragments.buffers.base)
    else:
        contents.result = CycleResult()


def _keep_former_frozen_values(contents: FixedCheckpoint, model: TensorsByName, tensors: ModelTensors) -> None:
    """Adds the former job's frozen parameters to the saved state, where this script has made other values.

    The trained weights fit only the frozen values of the former job, which a script may draw at random.
    """
    former = Snapshot.from_dict(contents.state)
    candidates = [name for name in former.sums if name in model and name in tensors.frozen and name not in former.given]
    if not candidates:
        return
    _, checksums = tensors.checksum_frozen()
    differing = [name for name in candidates if checksums[name] != former.sums[name]]
    if not differing:
        return
    log.info(
        "the script has made other values for the frozen %s. The model gets the values of the checkpoint",
        abbreviate_names(differing),
    )
    for snapshot in _edit_snapshots(contents.state):
        snapshot.given = [*snapshot.given, *differing]
        snapshot.untrained.update({f"given {name}": model[name] for name in differing})


def _adapt_former_job(
    contents: FixedCheckpoint,
    checkpoint: GroupCheckpoint,
    group: Group,
    tensors: ModelTensors,
    fragments: Fragments | None,
) -> None:
    """Adapts the checkpoint of the job that this job resumes to this job's size and frozen parameters, in place."""
    model = read_model(checkpoint.path, tensors)
    if model is None:
        # Without an index of its model the checkpoint cannot be converted. A single rank saves no sync headers.
        saved_headers = contents.result.headers or SyncHeaders({})
        expected_count = group.world_size if fragments else 0
        if len(saved_headers.ranks) != expected_count:
            raise Refusal(
                f"the checkpoint of {RESUMED} is of release 0.3.0 or an earlier one: "
                "resume it with the ranks that it had"
            )
    elif model:
        has_several_ranks = bool(fragments)
        had_several_ranks = bool(contents.result.size)
        if has_several_ranks != had_several_ranks:
            _convert_between_one_and_several_ranks(contents, model, tensors, fragments)
    if tensors.frozen:
        _keep_former_frozen_values(contents, read_model(checkpoint.path, tensors, with_constants=True) or {}, tensors)


def _is_result_ahead(result: CycleResult, snapshot: Snapshot) -> bool:
    """Returns whether a result has batches after a snapshot, as in a checkpoint of ``write_last``."""
    headers = result.headers.training.values() if result.headers else ()
    return any(header.batches > count_batches(snapshot) for header in headers)


def adopt_checkpoint_if_newer(
    checkpoint: GroupCheckpoint,
    journal: Journal,
    replay_range: ReplayRange | None,
    group: Group,
    tensors: ModelTensors,
    fragments: Fragments | None = None,
) -> tuple[ReplayRange | None, Any]:
    """Replaces the journal by the job's checkpoint, if that is newer. A job with one rank has no ``fragments``.

    Returns the journal's range afterwards, and the outer momentum of a resumed job's checkpoint or None.
    """
    cycle, contents = _read_newest(checkpoint)
    if not contents:
        return replay_range, None
    if replay_range and (replay_range.last >= cycle or contents.at_exit):
        return replay_range, None
    if checkpoint.has_newer_base:
        _drop_unmerged(contents.state, tensors)
    snapshot = Snapshot.from_dict(contents.state)
    rank = group.rank
    # A restarted rank does not take the newer model: it trains the later steps again, with the same bits.
    newer_model = contents.model if RESUMED and not group.attempt else None
    if newer_model:
        snapshot.own = newer_model
        contents.state.update(snapshot.to_dict())
    repeats_steps = checkpoint.has_newer_base or newer_model or _is_result_ahead(contents.result, snapshot)
    if RESUMED:
        _adapt_former_job(contents, checkpoint, group, tensors, fragments)
    log.info("rank %d has read the checkpoint of step %d", rank, snapshot.steps)
    if repeats_steps and rank == 0:
        log.warning(
            "the model is newer than the rest of the checkpoint. The data, the schedulers and the optimizers "
            "continue at step %d, so the ranks repeat some steps",
            snapshot.steps,
        )
    if rank != 0:
        log_skipped_batches(rank, snapshot.since)
    new_replay_range = adopt_state(journal, cycle, contents.state, contents.result, reseed_for_rank=rank or None)
    return new_replay_range, (contents.momentum if RESUMED else None)
