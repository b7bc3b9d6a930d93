"""What living ranks of release 0.4.0 expect. The release after 0.5.0 deletes this file, and the branches that call it.

These ranks send no ``Hello``, and their arrays cannot grow. They look for some facts in signs, fractions and spare
bits. Stored notes have that form too, so their reader is in ``legacy/sync_header.py``, and stays.

Each array here has another name than its successor. So a rank of 0.4.0 that joins later never meets the newer form.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.legacy import sync_header

#: A rank adds this to each byte of a durable gather. Without it, release 0.4.0 takes the rank for an earlier one.
GATHER_MARK = 0.375


# ---- DiLoCo in a fixed job ----

NOTES_NAME = "notes"
_INTERVALS = (20, 30, 50, 70, 100, 150, 200, 300, 500)


def _choose_steady_cycle(cost: float, fragments: int) -> tuple[int, int]:
    for every in _INTERVALS:
        if every <= 50 and cost <= 0.05 * every:
            return every, 0
    every = next((every for every in _INTERVALS if cost <= 0.25 * every), _INTERVALS[-1])
    return every, max(math.ceil(1.5 * cost), fragments // 2 + 1)


def _choose_slow_cycle(cost: float, situation: Any) -> tuple[int, int]:
    slots = situation.fragments + 1
    shortest = max(math.ceil(slots / 2), min(math.ceil(1.75 * cost), slots))
    every = max(
        math.ceil(max(1.1 * cost + 1, 2 * cost / slots / (1 / 3))),
        shortest + 1,
        min(int(situation.steps / 50), _INTERVALS[0]),
    )
    rest = situation.total - situation.steps
    if (cycles := int(rest / every + 1.1 - 1)) > 0:
        every = round(rest / cycles)
    return min(every, _INTERVALS[-1]), max(math.ceil(1.5 * cost), shortest)


def choose_cycle(overlap: int | None, situation: Any, is_slow: bool) -> tuple[int, int]:
    """Returns the steps and the overlap that these ranks compute without ``every``. All ranks must have the same.
    overlap: of the script."""
    cost = situation.exchange_seconds / situation.step_seconds if situation.step_seconds else 0
    if is_slow:
        return _choose_slow_cycle(cost, situation)
    steady, background = _choose_steady_cycle(cost, situation.fragments)
    if overlap:
        return steady, overlap
    start = max(int(situation.steps / 50), math.ceil(cost / 0.2 - cost))
    every = min(start if start < 30 else steady, steady, int(4 * situation.steps))
    return max(every, 1), background if every == steady and overlap is None else 0


def encode_note(note: Any) -> bytes:
    """Returns the row for a ``Note``."""
    row = sync_header.Row(**{name: getattr(note, name) for name in sync_header.Row._fields})
    row = row._replace(seed=note.seed | note.level << sync_header.SEED_BITS | sync_header.GROWS * note.grows)
    if note.kind == sync_header.TRAINING:
        row = row._replace(has_state=note.has_time_for_snapshot, total=-float(note.total))
        if note.is_slow:
            row = row._replace(step_seconds=-note.step_seconds)
        if note.grows:
            row = row._replace(generation=note.generation & ~1 | note.is_lean)
    elif note.kind == sync_header.FINISHED:
        row = row._replace(
            batches=note.frozen, **dict(zip(sync_header.SKETCH_FIELDS, sync_header.SKETCH.unpack(note.sketch)))
        )
    elif note.kind == sync_header.LOST:
        row = row._replace(is_set=True)
    else:
        row = row._replace(is_set=note.is_lean, outer_momentum=float(note.has_momentum))
    return sync_header.ROW.pack(*row)


def encode_notes(said: Mapping[int, Any]) -> bytes:
    """Returns the rows for the notes of these ranks. A rank of 0.4.0 may read them in a checkpoint."""
    ranks = range(max(said, default=-1) + 1)
    return b"".join(encode_note(said[rank]) if rank in said else bytes(sync_header.ROW.size) for rank in ranks)


# ---- DistributedDataParallel ----

#: In a larger job, these ranks send the whole model at the start, and do not compare a stream.
RANKS_WITH_CHECKSUMS_MAX = 32
CHECKSUMS_NAME = "values at the start"
#: A rank sets this bit in the first of these checksums.
CHECKSUM_MARK = 1 << 32

_RESTARTED = 1 << 24
_WRITES = 0.25
_CONFIRMS = 2**-12
_CONFIRMING_RANKS_MAX = 512


def gather_digests(group: Group, digest: bytes) -> list[bytes]:
    """Takes part in an ``all_gather``. Its array ends with an unused word, in which each rank must set its bit."""
    size = len(digest)
    room = bytearray(group.world_size * size) + (1 << group.rank % 32).to_bytes(4, "little")
    room[group.rank * size : (group.rank + 1) * size] = digest
    group.all_reduce(torch.frombuffer(room, dtype=torch.int32), "or", name="all_gather")
    return [bytes(room[rank * size : (rank + 1) * size]) for rank in range(group.world_size)]


def broadcast_start(group: Group, seed: int, is_restarted: bool) -> tuple[int, bool]:
    """Returns the two values of rank 0."""
    number = int(group.broadcast(torch.tensor([seed + _RESTARTED * is_restarted], device="cpu")))
    return number % _RESTARTED, number >= _RESTARTED


class HeaderCodec:
    """The header of an exchange as three numbers. The first one counts the active ranks, and has two marks."""

    name = "notes"
    size = 3

    def __init__(self, world: int):
        self._world = world

    def encode(self, header: Any) -> list[float]:
        confirms = header.confirming and self._world <= _CONFIRMING_RANKS_MAX
        return [header.active + _WRITES * header.writing + _CONFIRMS * confirms, header.checksum, header.square]

    def decode(self, means: Sequence[float]) -> dict[str, int]:
        first, checksum, square = (mean * self._world for mean in means)
        all_confirm = round((first - self._world) / _CONFIRMS) == self._world
        return {
            "active": round(first),
            "writing": int(round(first / _WRITES) % 4 == 1),
            "confirming": self._world * all_confirm,
            "checksum": round(checksum),
            "square": round(square),
        }
