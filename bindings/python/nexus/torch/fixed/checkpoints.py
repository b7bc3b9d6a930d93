"""Moves the state of a rank between its own files and the checkpoint of the group."""

from __future__ import annotations

from dataclasses import dataclass

from nexus.errors import IoError
from nexus.torch.core.rank import log
from nexus.torch.core.state import GroupCheckpoint, Record, Snapshot, State, loading, reseed
from nexus.torch.fixed.notes import Note, Notes, repeat
from nexus.torch.fixed.store import Mark, Result, Store, Trail


@dataclass
class Checkpoint(Record):
    state: State  # a stored snapshot
    result: Result
    end: bytes | None = None  # in the final one: the note with which its rank has said that it has finished


def write_final(checkpoint: GroupCheckpoint, note: Note, state: State, result: Result) -> None:
    """The cycle of the note is the progress, so this file counts before an ordinary one of the last exchange."""
    checkpoint.write_final(note.cycle, Checkpoint(state, result, repeat(note, 1).data).to_dict())


def _read_newest(checkpoint: GroupCheckpoint) -> tuple[int, Checkpoint | None]:
    """Returns it with its cycle."""
    progress, stored = checkpoint.newest() or (0, None)
    found = Checkpoint.from_dict(loading.mark(stored)) if stored else None
    return progress - bool(found and found.end), found


def take_final(checkpoint: GroupCheckpoint, store: Store, last: Notes, rank: int, world: int) -> Trail | None:
    """Gives this rank the files of one that has finished, if the checkpoint has the final model. last: the last notes."""
    cycle, found = _read_newest(checkpoint)
    if not found or not found.end:
        return None
    note = Notes(found.end).first
    if last.is_end and note.checksum != last.first.checksum:  # a script has ended too early, and was restarted
        return None
    trail = adopt(store, cycle, found.state, found.result, rank or None)
    store.remember("end", Mark(notes=repeat(note, world).data))
    log.info("rank %d has got the final model from the checkpoint", rank)
    return trail


def tell_skipped(rank: int, batches: int) -> None:
    if batches > 0:
        log.warning("rank %d continues at the position of another rank, so the model lacks up to %d batches of its share "
                    "of the data", rank, batches)


def adopt(store: Store, cycle: int, state: State, result: Result, rank: int | None) -> Trail:
    """Replaces the files of this rank by a state from elsewhere. rank: this one, if the state is that of another."""
    if rank is not None:
        reseed(state, rank + cycle)
    store.clear()
    if not store.write_snapshot(cycle, lambda: state, result):
        raise IoError(f"cannot write the state from which this rank continues into {store.folder}: free some space there")
    return Trail(cycle, cycle, 0.0)


def prefer_newer(checkpoint: GroupCheckpoint, store: Store, trail: Trail | None, rank: int) -> Trail | None:
    """Takes the checkpoint if it is newer than the files of this rank."""
    cycle, found = _read_newest(checkpoint)
    if not found or trail and trail.last >= cycle:
        return trail
    snapshot = Snapshot.from_dict(found.state)
    log.info("rank %d has read the checkpoint of step %d", rank, snapshot.steps)
    tell_skipped(rank, snapshot.since if rank else 0)
    return adopt(store, cycle, found.state, found.result, rank or None)
