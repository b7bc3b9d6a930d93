"""Moves the state of a rank between its own files and the checkpoint of the group."""

from __future__ import annotations

from nexus.errors import IoError
from nexus.torch.core import generators, mapped
from nexus.torch.core.group_checkpoint import GroupCheckpoint
from nexus.torch.core.messages import log
from nexus.torch.fixed.exchange import State
from nexus.torch.fixed.store import Store, Trail


def write(checkpoint: GroupCheckpoint, cycle: int, state: State, result: State) -> None:
    checkpoint.write(cycle, {"state": state, "result": result})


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
    if not found or trail and trail.last >= found[0]:
        return trail
    cycle, content = found[0], mapped.mark(found[1])
    log.info("rank %d has read the checkpoint of step %d", rank, content["state"]["steps"])
    return adopt(store, cycle, content["state"], content["result"], rank or None)
