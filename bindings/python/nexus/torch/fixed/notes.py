"""What the ranks tell each other before each exchange, and when they have lost their state.

The notes are parameters on the aggregators, so a restarted rank can read the last ones. No fragment travels before the
notes of its cycle are complete. So these say what any rank needs to take part in the cycle.
"""

from __future__ import annotations

import math
import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, NamedTuple

import torch

from nexus._call import Call
from nexus.errors import Deadline
from nexus.group import Group
from nexus.torch.core.rank import log
from nexus.torch.fixed.exchange import Signs

NAME = "notes"
_ROW = struct.Struct("<B???BB6I5f")
#: A rank that waits for a transfer or a replay of others waits so many times as long as for other calls.
_PATIENCE = 12
#: The field "seed" has the seed, the level above it, and this bit in the first cycle with that level.
SEED_BITS, GROWS = 24, 1 << 31


class Kind(IntEnum):
    TRAINING = 1
    FINISHED = 2  # the script has ended
    LOST = 3  # the rank cannot continue with the parameters on the aggregators
    OFFER = 4  # all ranks were lost, and this is the newest state that this one has


class Note(NamedTuple):
    """What one rank says."""

    kind: int
    has_state: bool = False  # of a lost rank or an offer: of this cycle. Of a training rank: it has time for a snapshot.
    is_set: bool = False  # these four as in Cycle and Signs; see also is_lean
    is_closing: bool = False
    rates: int = 0
    weights: int = 0
    cycle: int = 0
    generation: int = 0  # names the fragments; each restore begins another one
    version: int = 0  # of the fragments before this cycle
    seed: int = 0
    checksum: int = 0  # of the weights. Of an offer without a state: that of the Layout; 0 from release 0.2.0.
    batches: int = 0  # since the training began
    total: float = 0.0
    step_seconds: float = 0.0
    exchange_seconds: float = 0.0
    outer_lr: float = 0.0
    outer_momentum: float = 0.0

    @property
    def is_lean(self) -> bool:
        """Of a lost rank: it knows the lean layout. Of an offer: its state has that. A note cannot grow."""
        return self.is_set

    @property
    def level(self) -> int:
        return self.seed % GROWS >> SEED_BITS

    @property
    def grows(self) -> bool:
        """Frozen parameters join in this cycle. Its generation is new, and the ranks create it after these notes."""
        return self.seed >= GROWS

    def with_link(self, is_slow: bool) -> Note:
        """Of a training rank. The sign of ``total`` says that it knows the cycles for slow links, which release 0.3.0 does not.
        That of ``step_seconds`` says that its own link is slow."""
        return self._replace(total=-float(self.total), step_seconds=-self.step_seconds if is_slow else self.step_seconds)

    def end_with(self, signs: Signs) -> Note:
        """A rank that has finished needs the last fields for nothing else."""
        return Note._make((*self[:-6], signs.frozen, *signs.sketch))

    @property
    def signs(self) -> Signs:
        if self.kind != Kind.FINISHED:
            return Signs(False, self.rates, self.weights)
        return Signs(True, self.rates, self.weights, self.batches, self[-5:])


@dataclass
class Notes:
    """What all ranks have said. Ranks whose process has ended are missing."""

    data: bytes

    def __post_init__(self) -> None:
        self.ranks = {rank: Note(*row) for rank, row in enumerate(_ROW.iter_unpack(self.data)) if row[0]}
        self.training, self.lost = self.having(Kind.TRAINING), self.having(Kind.LOST)
        self.with_state = self.having(Kind.TRAINING) or self.having(Kind.FINISHED)

    def having(self, kind: Kind) -> dict[int, Note]:
        return {rank: note for rank, note in self.ranks.items() if note.kind == kind}

    @property
    def is_cycle(self) -> bool:
        """Whether a rank has its state. A cycle has fragments only if a rank trains."""
        return bool(self.with_state)

    @property
    def has_momentum(self) -> bool:
        """Whether the aggregators have an outer momentum from training after these notes. Rank 0 may offer one."""
        if self.is_cycle:
            return bool(self.training) and not self.is_set
        return self.donor == 0 and bool(self.ranks[0].outer_momentum)

    @property
    def donor(self) -> int | None:
        """Among offers: the rank with the newest state, if any has one."""
        offers = [(-note.cycle, rank) for rank, note in self.ranks.items() if note.has_state]
        return min(offers)[1] if offers else None

    @property
    def leader(self) -> int:
        """The rank that speaks for a cycle, and gives its state to lost ranks."""
        return min(self.with_state)

    @property
    def first(self) -> Note:
        return self.ranks[self.leader]

    @property
    def is_slow(self) -> bool:
        """Whether this is a cycle for a slow link; see ``Note.with_link``."""
        said = self.training.values()
        return any(note.step_seconds < 0 for note in said) and all(math.copysign(1, note.total) < 0 for note in said)

    @property
    def is_end(self) -> bool:
        return self.is_cycle and not self.training and not self.lost

    @property
    def is_set(self) -> bool:
        return any(note.is_set for note in self.training.values())

    @property
    def signs(self) -> dict[int, Signs]:
        return {rank: note.signs for rank, note in self.ranks.items() if note.kind in (Kind.TRAINING, Kind.FINISHED)}


def new_table(world: int) -> torch.Tensor:
    """Returns the array of the notes. It has a row for each rank, and a number for each byte of a note."""
    return torch.zeros(world * _ROW.size, dtype=torch.float32, device="cpu")


def decode(table: torch.Tensor) -> Notes:
    """Takes the mean of arrays in which each rank has filled only its row."""
    rows = table.numpy().reshape(-1, _ROW.size)
    count = int((rows[:, 0] > 0.5 / len(rows)).sum())
    return Notes((rows * count).round().astype("uint8").tobytes())


def encode(note: Note, rank: int, world: int) -> torch.Tensor:
    table = new_table(world)
    table.numpy()[rank * _ROW.size:(rank + 1) * _ROW.size] = list(_ROW.pack(*note))
    return table


def repeat(note: Note, world: int) -> Notes:
    """Returns the notes in which all ranks say the same."""
    return Notes(_ROW.pack(*note) * world)


class Board:
    """The notes on the aggregators."""

    def __init__(self, group: Group):
        self._group, self._table = group, new_table(group.world_size)
        self._version = 0
        self._said = Note(0)
        self._call: Call[Any] | None = None
        self.last = decode(self._table)

    def read(self) -> Notes:
        """Returns the last notes. At the beginning of a job they are empty."""
        self._version = self._group.base(self._table, name=NAME)
        self.last = decode(self._table)
        return self.last

    def start(self, note: Note) -> None:
        group, self._said = self._group, note
        self._call = group.merge(self._table, encode(note, group.rank, group.world_size), name=NAME,
                                 learning_rate=1.0, momentum=0.0, codec="none")

    def done(self) -> bool:
        return not self._call or self._call.done()

    def wait(self) -> Notes:
        """Returns the notes of all ranks. If an earlier attempt has taken part in them, they have its note."""
        is_returning = self._said.kind >= Kind.LOST and self._group.attempt
        expects_delay = is_returning or self.last.is_cycle and self.last.lost
        tries = _PATIENCE if expects_delay else 1
        while self._call:
            try:
                self._call.wait()
                self._version, self._call, self.last = self._version + 1, None, decode(self._table)
            except Deadline as error:
                tries -= 1
                if not tries:
                    raise
                log.info("rank %d waits on, because a state may be on its way to a rank: %s", self._group.rank, error)
                self._group.base(self._table, name=NAME, version=self._version)
                self.start(self._said)
        return self.last

    def say(self, note: Note) -> Notes:
        self.start(note)
        return self.wait()
