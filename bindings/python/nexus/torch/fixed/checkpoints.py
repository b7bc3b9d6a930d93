"""Moves the state of a rank between its own files and the checkpoint of the group."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from nexus.errors import IoError
from nexus.group import Group
from nexus.torch.core.exchange import STEADY_STEPS, Choice, Fragments, Overrides, count_elements
from nexus.torch.core.model import ByName, Tensors, name_some
from nexus.torch.core.rank import RESUMED, Refusal, log, replica
from nexus.torch.core.state import (
    GroupCheckpoint,
    ModelIndex,
    Parts,
    Snapshot,
    State,
    loading,
    read_model,
    reseed,
    shorten,
)
from nexus.torch.core.state.joint_state import list_processes
from nexus.torch.fixed.interval import continue_pace, skip_pace
from nexus.torch.fixed.journal import CycleResult, Journal, Mark, Trail
from nexus.torch.fixed.sync_header import RecordWithHeaders, SyncHeader, SyncHeaders, repeat
from nexus.torch.legacy import snapshots as first_release


@dataclass
class FixedCheckpoint(RecordWithHeaders):
    NOTES = "end"

    state: State  # a stored snapshot
    result: CycleResult
    end: SyncHeaders | None = None  # in the final one: the note with which its rank has said that it has finished
    at_exit: bool | None = (
        None  # of a single rank. Its script may have given up within a batch, so a snapshot counts before it.
    )
    momentum: Any = None  # of the outer optimizer, if the job ends
    model: ByName | None = None  # of a single rank, if it is newer than the state. A restart does not use it.
    batches: int | None = None  # in that model
    is_changed: bool | None = None  # the result has weights that the script has set, so the aggregators lack them

    @property
    def steady(self) -> list[Any]:
        """The tensors that the script does not change."""
        return [one for one in (self.result.base, self.result.buffers, self.momentum) if one is not None]


def count_progress(notes: SyncHeaders | None, world: int, batches: int = 0) -> int:
    """Returns ``run.progress`` after an exchange. batches: of a rank, if the notes do not tell them."""
    said = notes.training.values() if notes else ()
    return max((note.batches for note in said), default=batches) * world * replica.size


def _shorten(found: FixedCheckpoint, tensors: Tensors) -> State:
    """What the rank has learned since its exchange is as large as the model."""
    state = shorten(found.state)
    if found.result.size:
        _drop_unmerged_of_all(state, tensors)
    return replace(found, state=state, momentum=None).to_dict()


def open_checkpoint(
    group: Group, tensors: Tensors, find_parts: Callable[[CycleResult], Parts] = lambda _: Parts()
) -> GroupCheckpoint:
    def describe(stored: State) -> ModelIndex:
        found = FixedCheckpoint.from_dict(stored)
        snapshot = Snapshot.from_dict(found.state)
        batches = found.batches or (snapshot.batches or 0) + snapshot.since
        progress = count_progress(found.result.notes, group.world_size, batches)
        index = ModelIndex(
            tensors,
            "fixed",
            group.world_size,
            progress,
            snapshot.schedule.loss if snapshot.schedule else None,
            _shorten(found, tensors),
            Parts() if found.is_changed else find_parts(found.result),
        )
        index.add_base(tensors.trained, found.result.base)
        index.add_base(tensors.averaged, found.result.buffers)
        index.add(found.model or snapshot.own, snapshot.untrained)
        return index

    return GroupCheckpoint(group, describe)


def write_final(
    checkpoint: GroupCheckpoint, note: SyncHeader, state: State, result: CycleResult, is_changed: bool
) -> None:
    """The cycle of the note is the progress, so this file counts before an ordinary one of the last exchange."""
    final = FixedCheckpoint(state, result, repeat(note, 1), is_changed=is_changed or None)
    checkpoint.write_final(note.cycle, final.to_dict())


def _read_newest(checkpoint: GroupCheckpoint) -> tuple[int, FixedCheckpoint | None]:
    """Returns it with its cycle."""
    progress, stored = checkpoint.newest() or (0, None)
    found = FixedCheckpoint.from_dict(loading.mark(stored)) if stored else None
    return progress - bool(found and found.end), found


def take_final(checkpoint: GroupCheckpoint, store: Journal, last: SyncHeaders, rank: int, world: int) -> Trail | None:
    """Gives this rank the files of one that has finished, if the checkpoint has the final model. last: the last notes."""
    cycle, found = _read_newest(checkpoint)
    if not found or not found.end:
        return None
    note = found.end.first
    if last.is_end and note.checksum != last.first.checksum:  # a script has ended too early, and was restarted
        return None
    trail = adopt(store, cycle, found.state, found.result, rank or None)
    store.remember("end", Mark(notes=repeat(note, world)))
    log.info("rank %d has got the final model from the checkpoint", rank)
    return trail


def tell_skipped(rank: int, batches: int) -> None:
    if batches > 0:
        log.warning(
            "rank %d continues at the position of another rank, so the model lacks up to %d batches of its share "
            "of the data",
            rank,
            batches,
        )


def adopt(store: Journal, cycle: int, state: State, result: CycleResult, rank: int | None) -> Trail:
    """Replaces the files of this rank by a state from elsewhere. rank: this one, if the state is that of another."""
    if rank is not None:
        reseed(state, rank + cycle)
    store.clear()
    if not store.write_snapshot(cycle, lambda: state, result):
        raise IoError(
            f"cannot write the state from which this rank continues into {store.folder}: free some space there"
        )
    return Trail(cycle, cycle, 0.0)


def adopt_first_release(store: Journal, group: Group, wishes: Overrides) -> None:
    """Turns the snapshot of a training of release 0.1.0 into the files of this rank, unless the rank has files."""
    found = first_release.read(group) if group.attempt and not store.has_snapshot else None
    if not found:
        return
    snapshot = Snapshot.from_dict(found.state)
    result = CycleResult()
    if group.world_size > 1:
        every, overlap = snapshot.pace or (wishes.every or STEADY_STEPS, wishes.overlap or 0)
        choice = Choice(
            every,
            overlap,
            first_release.OUTER_LR if wishes.outer_lr is None else wishes.outer_lr,
            first_release.OUTER_MOMENTUM if wishes.outer_momentum is None else wishes.outer_momentum,
        )
        snapshot.pace = continue_pace(choice, snapshot.steps if snapshot.batches is None else snapshot.batches)
        snapshot.division = snapshot.division or (found.seed, False, 0)
        result = CycleResult(found.base, found.buffers, momentum=found.momentum if found.cycle else None)
    adopt(store, found.cycle, snapshot.to_dict(), result, None)
    log.info("rank %d has converted its state of release 0.1.0", group.rank)


def _drop_unmerged(snapshot: Snapshot, tensors: Tensors) -> None:
    """The snapshot gets another base than it had."""
    snapshot.own = {name: one for name, one in snapshot.own.items() if name not in tensors.exchanged}
    snapshot.pace = skip_pace(snapshot.pace, snapshot.since)
    snapshot.batches, snapshot.since, snapshot.has_unsent = (snapshot.batches or 0) + snapshot.since, 0, False


def _drop_unmerged_of_all(state: State, tensors: Tensors) -> None:
    """Changes the stored snapshot of each process."""
    for one in list_processes(state):
        _drop_unmerged(snapshot := Snapshot.from_dict(one), tensors)
        one.update(snapshot.to_dict())


def write_last(
    checkpoint: GroupCheckpoint, store: Journal, tensors: Tensors, cycle: int = 0, result: CycleResult | None = None
) -> None:
    """The rank ends. Writes the newest result, which is this one or that in the log, with the newest snapshot.
    That snapshot may be older."""
    checkpoint.wait()
    if checkpoint.written >= cycle > 0:
        return
    store.settle()
    if not (trail := store.find_trail()) or max(cycle if result else 0, trail.last) <= checkpoint.written:
        return
    if not result or cycle <= trail.last:
        cycle, result = trail.last, store.read_result(trail.last)
    state = dict(store.read_snapshot(trail.first))
    if cycle > trail.first:
        _drop_unmerged_of_all(state, tensors)
    if result.size == count_elements(tensors.trained):  # otherwise parameters are joining
        checkpoint.write(cycle, FixedCheckpoint(state, result).to_dict())


def write_own_model(checkpoint: GroupCheckpoint, store: Journal, tensors: Tensors, cycle: int, batches: int) -> None:
    """A single rank ends. Writes its model, which has so many batches, with the newest snapshot. That may be older."""
    store.settle()
    if not (trail := store.find_trail()):
        return
    found = FixedCheckpoint(dict(store.read_snapshot(trail.first)), CycleResult(), at_exit=True)
    snapshot = Snapshot.from_dict(found.state)
    if batches > (snapshot.batches or 0) + snapshot.since:
        found.model, found.batches = {name: tensor.detach() for name, tensor in tensors.own.items()}, batches
    checkpoint.write(max(cycle, 1), found.to_dict())


def _convert(found: FixedCheckpoint, model: ByName, tensors: Tensors, fragments: Fragments | None) -> None:
    """One rank has its model in its snapshot, and several have it in the base. fragments: None for one rank."""
    for one in list_processes(found.state):
        snapshot = Snapshot.from_dict(one)
        _drop_unmerged(snapshot, tensors)
        snapshot.own, snapshot.pace = {name: model[name] for name in tensors.own if name in model}, None
        snapshot.given = [name for name in tensors.frozen if name in model]
        snapshot.untrained.update({f"given {name}": model[name] for name in snapshot.given})
        one.update(snapshot.to_dict())
    if fragments:
        fragments.fill(model)
    found.result = CycleResult(fragments.base, fragments.buffers.base) if fragments else CycleResult()


def _keep_frozen(found: FixedCheckpoint, model: ByName, tensors: Tensors) -> None:
    """The trained weights belong to the frozen ones of the former job, which a script may draw at random."""
    former = Snapshot.from_dict(found.state)
    kept = [name for name in former.sums if name in model and name in tensors.frozen and name not in former.given]
    sums = tensors.describe_frozen()[1] if kept else {}
    others = [name for name in kept if sums[name] != former.sums[name]]
    if not others:
        return
    log.info(
        "the script has made other values for the frozen %s. The model gets the values of the checkpoint",
        name_some(others),
    )
    for one in list_processes(found.state):
        snapshot = Snapshot.from_dict(one)
        snapshot.given = [*snapshot.given, *others]
        snapshot.untrained.update({f"given {name}": model[name] for name in others})
        one.update(snapshot.to_dict())


def prefer_newer(
    checkpoint: GroupCheckpoint,
    store: Journal,
    trail: Trail | None,
    group: Group,
    tensors: Tensors,
    fragments: Fragments | None = None,
) -> tuple[Trail | None, Any]:
    """Takes the checkpoint if it is newer than the files of this rank. Returns the trail, and its outer momentum or None."""
    cycle, found = _read_newest(checkpoint)
    if not found or trail and (trail.last >= cycle or found.at_exit):
        return trail, None
    if checkpoint.has_newer_base:
        _drop_unmerged_of_all(found.state, tensors)
    snapshot, rank = Snapshot.from_dict(found.state), group.rank
    takes_model = RESUMED and not group.attempt  # a restarted rank trains the later steps again, with the same bits
    if newer_model := found.model if takes_model else None:
        snapshot.own = newer_model
        found.state.update(snapshot.to_dict())
    if RESUMED and (model := read_model(checkpoint.path, tensors)) is None:
        if len((found.result.notes or SyncHeaders({})).ranks) != group.world_size * bool(fragments):
            raise Refusal(
                f"the checkpoint of {RESUMED} is of release 0.3.0 or an earlier one: resume it with the ranks that it had"
            )
    elif RESUMED and model and bool(fragments) != bool(found.result.size):
        _convert(found, model, tensors, fragments)
    if RESUMED and tensors.frozen:
        _keep_frozen(found, read_model(checkpoint.path, tensors, with_constants=True) or {}, tensors)
    log.info("rank %d has read the checkpoint of step %d", rank, snapshot.steps)
    if (checkpoint.has_newer_base or newer_model) and not rank:
        log.warning(
            "the model is newer than the rest of the checkpoint. The data, the schedulers and the optimizers "
            "continue at step %d, so the ranks repeat some steps",
            snapshot.steps,
        )
    tell_skipped(rank, snapshot.since if rank else 0)
    return adopt(store, cycle, found.state, found.result, rank or None), found.momentum if RESUMED else None
