"""Moves the state of a rank between its own files and the checkpoint of the group."""

from __future__ import annotations

from nexus.errors import IoError
from nexus.torch.core.job.messages import log
from nexus.torch.core.state import generators, loading
from nexus.torch.core.state.group_checkpoint import GroupCheckpoint
from nexus.torch.fixed.exchange import State
from nexus.torch.fixed.notes import Note, Notes, repeat
from nexus.torch.fixed.store import Store, Trail


def write_final(checkpoint: GroupCheckpoint, note: Note, state: State, result: State) -> None:
    """note: with which this rank says that it has finished. Its cycle is the progress, so this file counts before
    an ordinary one of the last exchange."""
    checkpoint.write_final(note.cycle, {"state": state, "result": result, "end": repeat(note, 1).data})


def take_final(checkpoint: GroupCheckpoint, store: Store, last: Notes, rank: int, world: int) -> Trail | None:
    """Gives this rank the files of one that has finished, if the checkpoint has the final model. last: the last notes."""
    found = checkpoint.newest()
    if not found or "end" not in found[1]:
        return None
    cycle, content = found[0] - 1, loading.mark(found[1])
    note = Notes(content["end"]).first
    if last.is_end and note.checksum != last.first.checksum:  # a script has ended too early, and was restarted
        return None
    trail = adopt(store, cycle, content["state"], content["result"], rank or None)
    store.remember("end", {"notes": repeat(note, world).data})
    log.info("rank %d has got the final model from the checkpoint", rank)
    return trail


def tell_skipped(rank: int, batches: int) -> None:
    if batches > 0:
        log.warning("rank %d continues at the position of another rank, so the model lacks up to %d batches of its share "
                    "of the data", rank, batches)


def adopt(store: Store, cycle: int, state: State, result: State, rank: int | None) -> Trail:
    """Replaces the files of this rank by a state from elsewhere. rank: this one, if the state is that of another."""
    if rank is not None:
        generators.replace(state, rank + cycle)
    store.clear()
    if not store.write_snapshot(cycle, lambda: state, result):
        raise IoError(f"cannot write the state from which this rank continues into {store.folder}: free some space there")
    return Trail(cycle, cycle, 0.0)


def prefer_newer(checkpoint: GroupCheckpoint, store: Store, trail: Trail | None, rank: int) -> Trail | None:
    """Takes the checkpoint if it is newer than the files of this rank."""
    found = checkpoint.newest()
    cycle = found[0] - ("end" in found[1]) if found else 0
    if not found or trail and trail.last >= cycle:
        return trail
    content = loading.mark(found[1])
    log.info("rank %d has read the checkpoint of step %d", rank, content["state"]["steps"])
    tell_skipped(rank, content["state"]["since"] if rank else 0)
    return adopt(store, cycle, content["state"], content["result"], rank or None)
