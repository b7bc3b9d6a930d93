"""Reads the sync headers of a fixed job as releases 0.2.0 to 0.4.0 have stored them.

Their rows could not grow, so some fields of a row hold two facts, or a different fact for each status of a rank.
"""

from __future__ import annotations

import math
import struct
from typing import Any, NamedTuple

#: The values of the field "kind", which is the status of the rank. 0 means that the rank has no row.
TRAINING = 1
FINISHED = 2
LOST = 3
OFFER = 4

#: The name of the table in saved aggregators.
TABLE_NAME = "notes"
ROW = struct.Struct("<B???BB6I5f")
#: The field "seed" has the seed in its low SEED_BITS bits, then the level, and at the top the bit GROWS.
SEED_BITS = 24
GROWS = 1 << 31
#: The header of a rank that has finished has the sketch of its weights in these fields.
SKETCH_FIELDS = ("total", "step_seconds", "exchange_seconds", "outer_lr", "outer_momentum")
SKETCH = struct.Struct("<5f")


class Row(NamedTuple):
    """The stored form of one rank's sync header. The fields have the names of those of ``SyncHeader``."""

    kind: int
    has_state: bool
    is_set: bool
    is_closing: bool
    rates: int
    weights: int
    cycle: int
    generation: int
    version: int
    seed: int
    checksum: int
    batches: int
    total: float
    step_seconds: float
    exchange_seconds: float
    outer_lr: float
    outer_momentum: float


def _unpack_row(row: Row, all_know_slow_links: bool) -> dict[str, Any]:
    """Returns the fields of a ``SyncHeader`` for an old row, which packs some facts into signs, bits and other fields.

    A negative ``step_seconds`` tells of a slow link only if the releases of all training ranks know that.
    """
    fields = row._asdict()
    grows = row.seed >= GROWS
    fields["seed"] = row.seed % 2**SEED_BITS
    fields["level"] = (row.seed % GROWS) >> SEED_BITS
    fields["grows"] = grows
    if row.kind == TRAINING:
        fields["has_time_for_snapshot"] = row.has_state
        fields["has_state"] = False
        fields["total"] = abs(row.total)
        fields["step_seconds"] = abs(row.step_seconds)
        fields["is_slow"] = all_know_slow_links and row.step_seconds < 0
        fields["is_lean"] = grows and row.generation % 2 == 1
    elif row.kind == FINISHED:
        sketch = [fields.pop(name) for name in SKETCH_FIELDS]
        fields["sketch"] = SKETCH.pack(*sketch)
        fields["frozen"] = fields.pop("batches")
    elif row.kind == LOST:
        fields["is_set"] = False
    else:  # OFFER
        fields["is_lean"] = row.is_set
        fields["is_set"] = False
        fields["has_momentum"] = bool(row.outer_momentum)
        fields["outer_momentum"] = 0.0
    return fields


def read(data: bytes) -> dict[int, dict[str, Any]]:
    """Decodes a header table of releases 0.2.0 to 0.4.0. Returns the fields of a ``SyncHeader`` for each rank in it."""
    all_rows = [Row(*values) for values in ROW.iter_unpack(data)]
    rows = {rank: row for rank, row in enumerate(all_rows) if row.kind != 0}
    # A rank whose release knows slow links sets the sign of its field "total", even if that is 0.
    all_know_slow_links = all(math.copysign(1, row.total) < 0 for row in rows.values() if row.kind == TRAINING)
    return {rank: _unpack_row(row, all_know_slow_links) for rank, row in rows.items()}
