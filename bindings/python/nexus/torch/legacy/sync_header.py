"""Reads the notes of a fixed job as releases 0.2.0 to 0.4.0 have stored them.

Their rows could not grow, so some fields of a row hold two facts, or another fact for each kind of note.
"""

from __future__ import annotations

import math
import struct
from typing import Any, NamedTuple

TRAINING, FINISHED, LOST, OFFER = 1, 2, 3, 4
ROW = struct.Struct("<B???BB6I5f")
#: The field "seed" has the seed, the level above it, and the bit GROWS.
SEED_BITS = 24
GROWS = 1 << 31
#: The note of a rank that has finished has the sketch of its weights in these fields.
SKETCH_FIELDS = ("total", "step_seconds", "exchange_seconds", "outer_lr", "outer_momentum")
SKETCH = struct.Struct("<5f")


class Row(NamedTuple):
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


def _name_fields(row: Row, all_know_slow_links: bool) -> dict[str, Any]:
    fields = row._asdict()
    fields.update(seed=row.seed % 2**SEED_BITS, level=row.seed % GROWS >> SEED_BITS, grows=row.seed >= GROWS)
    if row.kind == TRAINING:
        fields.update(has_state=False, has_time_for_snapshot=row.has_state, total=abs(row.total))
        fields.update(step_seconds=abs(row.step_seconds), is_slow=all_know_slow_links and row.step_seconds < 0)
        fields.update(is_lean=row.seed >= GROWS and bool(row.generation % 2))
    elif row.kind == FINISHED:
        fields.update(sketch=SKETCH.pack(*(fields.pop(name) for name in SKETCH_FIELDS)), frozen=fields.pop("batches"))
    elif row.kind == LOST:
        fields.update(is_set=False)
    else:
        fields.update(is_set=False, is_lean=row.is_set, outer_momentum=0.0, has_momentum=bool(row.outer_momentum))
    return fields


def read(data: bytes) -> dict[int, dict[str, Any]]:
    """Returns the fields of a ``Note`` for each rank that has a row."""
    rows = {rank: Row(*values) for rank, values in enumerate(ROW.iter_unpack(data)) if values[0]}
    all_know_slow_links = all(math.copysign(1, row.total) < 0 for row in rows.values() if row.kind == TRAINING)
    return {rank: _name_fields(row, all_know_slow_links) for rank, row in rows.items()}
