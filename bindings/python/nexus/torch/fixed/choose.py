"""Finds out which exchange a job uses. It keeps the one with which it has begun."""

from __future__ import annotations

import torch

from nexus.errors import NotFound
from nexus.group import Group
from nexus.torch.core.exchange import Wishes
from nexus.torch.core.model import Tensors
from nexus.torch.core.rank import Refusal, replica, task_path
from nexus.torch.fixed import notes
from nexus.torch.fixed.alone import Alone
from nexus.torch.fixed.exchange import Exchange
from nexus.torch.fixed.store import Store
from nexus.torch.fixed.streaming import Streaming
from nexus.torch.legacy.exchange import LegacyExchange, describe_notes
from nexus.torch.legacy.snapshots import Snapshots


def _exists(group: Group, name: str, length: int) -> bool:
    """Tells whether the aggregators have these parameters. A no takes some seconds."""
    try:
        group.base(torch.zeros(length, dtype=torch.float32, device="cpu"), name=name, create=False)
        return True
    except NotFound:
        return False
    finally:
        group.release_base(name)


def choose_exchange(group: Group, tensors: Tensors, wishes: Wishes, codec: str) -> Exchange:
    world, store = group.world_size, Store(task_path(group, "state"), group.rank)
    has_files = store.folder.exists()
    snapshot = Snapshots(group).newest() if group.attempt and not has_files else None
    tensors.average_extra(True)  # as release 0.1.0 does
    if snapshot:
        return LegacyExchange(group, tensors, wishes, codec, snapshot, True)
    if world > 1 and not (has_files or group.attempt and _exists(group, notes.NAME, len(notes.new_table(world)))):
        has_begun = group.attempt > 0 and _exists(group, *describe_notes(world, tensors))
        if group.has_old_worker and replica.size > 1:
            raise Refusal("an aggregator of this job is on a worker of release 0.1.0, and ranks with several processes need "
                          "a later one: upgrade that worker")
        if has_begun or group.has_old_worker:
            return LegacyExchange(group, tensors, wishes, codec, None, has_begun)
    tensors.average_extra(False)
    if world == 1:
        return Alone(group, store, tensors, wishes)
    return Streaming(group, store, tensors, wishes, codec)
