"""What the ranks tell each other before each exchange, and when they have lost their state.

The notes are a table on the aggregators, so a restarted rank can read the last ones. No fragment travels before the
notes of its cycle are complete. So these say what any rank needs to take part in the cycle.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Any, ClassVar, NamedTuple, TypeVar, get_type_hints

from nexus._call import Call
from nexus.errors import Deadline
from nexus.group import Group
from nexus.torch import release_0_4
from nexus.torch.core.rank import Feature, Hello, SharedTable, log
from nexus.torch.core.state import Record, State
from nexus.torch.fixed.exchange import Digest
from nexus.torch.legacy import sync_header as legacy_notes

R = TypeVar("R", bound="RecordWithHeaders")

#: A rank that waits for a transfer or a replay of others waits so many times as long as for other calls.
_PATIENCE = 12

_SKETCH = struct.Struct("<5f")
# The types of the fields, each with its format for the module struct.
Flag = Annotated[bool, "?"]
Byte = Annotated[int, "B"]
Word = Annotated[int, "I"]
Real = Annotated[float, "f"]
Sketch = Annotated[bytes, f"{_SKETCH.size}s"]


class RankStatus(IntEnum):
    TRAINING = 1
    FINISHED = 2  # the script has ended
    LOST = 3  # the rank cannot continue with the parameters on the aggregators
    OFFER = 4  # all ranks were lost, and this is the newest state that this one has


class SyncHeader(NamedTuple):
    """What one rank says. A new field goes to the end, and is 0 in the notes of ranks and files that lack it."""

    kind: Byte
    cycle: Word = 0
    generation: Word = 0  # names the fragments; each restore begins another one
    version: Word = 0  # of the fragments before this cycle
    seed: Word = 0  # of the order of the data
    level: Byte = 0  # of the frozen parameters that have joined
    is_lean: Flag = False  # of an offer, and if the model grows: the layout of the buffers
    checksum: Word = 0  # of the weights. Of an offer without a state: that of the Layout.
    rates: Byte = 0  # these two as in Signs
    weights: Byte = 0
    # Of a rank that trains.
    is_set: Flag = False  # these two as in Cycle
    is_closing: Flag = False
    grows: Flag = False  # frozen parameters join in this cycle; the ranks create its generation after these notes
    is_slow: Flag = False  # its link
    has_time_for_snapshot: Flag = False
    batches: Word = 0  # since the training began
    total: Real = 0.0  # the batches of the whole training; 0: not known
    step_seconds: Real = 0.0
    exchange_seconds: Real = 0.0
    outer_lr: Real = 0.0
    outer_momentum: Real = 0.0
    # Of a rank that has finished; both as in Signs.
    frozen: Word = 0
    sketch: Sketch = bytes(_SKETCH.size)
    # Of a lost rank, and of an offer.
    has_state: Flag = False  # of this cycle
    has_momentum: Flag = False  # that state includes an outer momentum
    # Of a rank that trains.
    epoch_end: Word = 0  # its batches at the next end of an epoch; 0: not known
    delay: Word = 0  # the batches that it trains before it needs these notes, and before a fragment can leave
    # Of an offer without a state. It also has is_slow.
    first_model: Word = 0  # a checksum; 0: not known
    # Of a rank that trains.
    release: Byte = 0  # whose policy chooses the cycles; 0: that of 0.4.0
    link_rate: Real = 0.0  # bytes a second; 0: not known
    rate_share: Real = 0.0  # as in Cycle
    cores: Word = 0
    fragments: Byte = 0

    def end_with(self, signs: Digest) -> SyncHeader:
        return self._replace(frozen=signs.frozen, sketch=_SKETCH.pack(*signs.sketch))

    @property
    def signs(self) -> Digest:
        return Digest(
            self.kind == RankStatus.FINISHED, self.rates, self.weights, self.frozen, _SKETCH.unpack(self.sketch)
        )


#: A row keeps this size. The bytes after the fields are room for later ones.
ROW_BYTES = 120
_FORMAT = "<" + "".join(hint.__metadata__[0] for hint in get_type_hints(SyncHeader, include_extras=True).values())
_ROW = struct.Struct(f"{_FORMAT}{ROW_BYTES - struct.calcsize(_FORMAT)}x")


def _encode_note(note: SyncHeader) -> bytes:
    return _ROW.pack(*note)


@dataclass
class SyncHeaders:
    """What all ranks have said. Ranks whose process has ended are missing."""

    ranks: dict[int, SyncHeader]

    def __post_init__(self) -> None:
        self.training, self.lost = self.having(RankStatus.TRAINING), self.having(RankStatus.LOST)
        self.with_state = self.having(RankStatus.TRAINING) or self.having(RankStatus.FINISHED)

    def encode(self) -> bytes:
        ranks = range(max(self.ranks, default=-1) + 1)
        return b"".join(_encode_note(self.ranks.get(rank, SyncHeader(0))) for rank in ranks)

    @staticmethod
    def decode(rows: bytes) -> SyncHeaders:
        return SyncHeaders({rank: SyncHeader(*row) for rank, row in enumerate(_ROW.iter_unpack(rows)) if row[0]})

    @staticmethod
    def decode_legacy(rows: bytes) -> SyncHeaders:
        return SyncHeaders({rank: SyncHeader(**fields) for rank, fields in legacy_notes.read(rows).items()})

    def having(self, kind: RankStatus) -> dict[int, SyncHeader]:
        return {rank: note for rank, note in self.ranks.items() if note.kind == kind}

    @property
    def is_cycle(self) -> bool:
        """Whether a rank has its state. A cycle has fragments only if a rank trains."""
        return bool(self.with_state)

    @property
    def has_momentum(self) -> bool:
        """Whether the aggregators have an outer momentum from training after these notes."""
        if self.is_cycle:
            return bool(self.training) and not self.is_set
        return self.donor is not None and self.ranks[self.donor].has_momentum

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
    def first(self) -> SyncHeader:
        return self.ranks[self.leader]

    @property
    def is_slow(self) -> bool:
        """Whether a rank has a slow link."""
        return any(note.is_slow for note in self.training.values())

    @property
    def delay(self) -> int:
        """The batches after which the first fragment leaves."""
        return max((note.delay for note in self.training.values()), default=0)

    @property
    def is_end(self) -> bool:
        return self.is_cycle and not self.training and not self.lost

    @property
    def is_set(self) -> bool:
        return any(note.is_set for note in self.training.values())

    @property
    def signs(self) -> dict[int, Digest]:
        return {
            rank: note.signs
            for rank, note in self.ranks.items()
            if note.kind in (RankStatus.TRAINING, RankStatus.FINISHED)
        }


def repeat(note: SyncHeader, world: int) -> SyncHeaders:
    """Returns the notes in which all ranks say the same."""
    return SyncHeaders(dict.fromkeys(range(world), note))


class RecordWithHeaders(Record):
    """A record with one field of the type ``Notes | None``. Releases up to 0.4.0 have stored it under another key."""

    NOTES: ClassVar[str] = "notes"

    def to_dict(self) -> State:
        stored = super().to_dict()
        if notes := stored.pop(self.NOTES, None):
            stored[f"named {self.NOTES}"] = notes.encode()
            stored[self.NOTES] = release_0_4.encode_notes(notes.ranks)
        return stored

    @classmethod
    def from_dict(cls: type[R], stored: State) -> R:
        if (rows := stored.get(f"named {cls.NOTES}")) is not None:
            stored = {**stored, cls.NOTES: SyncHeaders.decode(rows)}
        elif (rows := stored.get(cls.NOTES)) is not None:
            stored = {**stored, cls.NOTES: SyncHeaders.decode_legacy(rows)}
        return super().from_dict(stored)


class HeaderTable:
    """The notes on the aggregators. common: what all ranks know."""

    def __init__(self, group: Group, common: Hello):
        self._group, self.common = group, common
        if Feature.NAMED_FIELDS in common.features:
            self._table = SharedTable(group, "named notes", ROW_BYTES)
            self._encode, self._decode = _encode_note, SyncHeaders.decode
        else:
            self._table = SharedTable(group, release_0_4.NOTES_NAME, legacy_notes.ROW.size)
            self._encode, self._decode = release_0_4.encode_note, SyncHeaders.decode_legacy
        self._version = 0
        self._said = SyncHeader(0)
        self._call: Call[Any] | None = None
        self.last = SyncHeaders({})

    def read(self) -> SyncHeaders:
        """Returns the last notes. At the beginning of a job they are empty."""
        self._version = self._table.read()
        self.last = self._decode(self._table.rows)
        return self.last

    def start(self, note: SyncHeader) -> None:
        self._said = note
        self._call = self._table.start_writing(self._encode(note))

    def done(self) -> bool:
        return not self._call or self._call.done()

    def wait(self) -> SyncHeaders:
        """Returns the notes of all ranks. If an earlier attempt has taken part in them, they have its note."""
        is_returning = self._said.kind >= RankStatus.LOST and self._group.attempt
        expects_delay = is_returning or self.last.is_cycle and self.last.lost
        tries = _PATIENCE if expects_delay else 1
        while self._call:
            try:
                self._call.wait()
                self._version, self._call, self.last = self._version + 1, None, self._decode(self._table.rows)
            except Deadline as error:
                tries -= 1
                if not tries:
                    raise
                log.info("rank %d waits on, because a state may be on its way to a rank: %s", self._group.rank, error)
                self._table.read(self._version)
                self.start(self._said)
        return self.last

    def say(self, note: SyncHeader) -> SyncHeaders:
        self.start(note)
        return self.wait()
