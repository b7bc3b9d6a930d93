"""What the first rank in a pass tells the other ranks. The coordinator keeps the newest note."""

from __future__ import annotations

import zlib
from dataclasses import dataclass, field, replace

from nexus.torch.core.rank import Refusal
from nexus.torch.core.state import Record, SavedRates, SavedUnfrozen, SavedVariables, State, pack, unpack
from nexus.torch.core.state.snapshots import Settings

_BYTES_MAX = 64 << 10


@dataclass
class EpochRecord(Record):
    KEYS = {"has_more": "has_more"}

    number: int = 0  # of the pass
    progress: int = 0  # of the group, when the note was written
    steps: int = 0  # of the rank that has written it
    rates: SavedRates = field(default_factory=SavedRates)
    variables: SavedVariables | None = None  # of the script
    data: int = 0  # a checksum of the data
    order: int = 0  # and of its order in this pass; for a stream, of the first batch
    given: int = 0  # without leases: the batches of the rank in this pass
    ended: bool = False  # without leases: it has finished this pass
    rank: int = 0
    refusal: str = ""  # why no rank may train on
    named: State = field(default_factory=dict)  # the small values of the named state
    has_more: bool = False  # the checkpoints have more state, which is too large for a note
    unsaved: list[str] = field(default_factory=list)  # what the training changes, and no rank can get
    fingerprint: list[int] = field(default_factory=list)  # of the data; a rank that finds none compares ``data``
    thawed: SavedUnfrozen | None = None
    claims: dict[int, int] | None = None  # if the ranks share a stream: the first batch that each has taken last
    settings: Settings | None = None  # with which the script of the rates has begun

    def encode(self) -> bytes:
        data = zlib.compress(pack(self.to_dict()))
        if len(data) <= _BYTES_MAX:
            return data
        if self.variables:
            return replace(self, variables=None).encode()
        if self.named:
            return replace(self, named={}, has_more=True).encode()
        if self.settings and self.settings.rates:
            return replace(self, settings=Settings(self.settings.job)).encode()
        raise Refusal(
            f"the states of the schedulers take {len(data)} bytes, and the ranks of an elastic job share at most "
            f"{_BYTES_MAX}: compute the rates with a function instead of a table, or remove gang.elastic"
        )

    @staticmethod
    def decode(data: bytes) -> EpochRecord:
        """Raises :class:`Refusal` if the note is a refusal."""
        note = EpochRecord.from_dict(unpack(zlib.decompress(data)))
        if note.refusal:
            raise Refusal(note.refusal)
        return note
