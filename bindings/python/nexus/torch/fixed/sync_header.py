"""The sync headers: what the ranks tell each other before each exchange, and when they have lost their state.

The headers form a table on the aggregators, so a restarted rank can read the last headers. No fragment travels before
the headers of its cycle are complete. So the headers say all that any rank needs to take part in the cycle.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, Any, ClassVar, NamedTuple, TypeVar, get_type_hints

from nexus._call import Call
from nexus.errors import Deadline
from nexus.group import Group
from nexus.torch.core.rank import SharedTable, log
from nexus.torch.core.state import Record, State
from nexus.torch.fixed.exchange import Digest
from nexus.torch.legacy import sync_header as legacy_header

R = TypeVar("R", bound="RecordWithHeaders")

#: While other ranks hand over a state or replay cycles, a rank waits this many times as long as for other calls.
_RECOVERY_TRIES = 12

_SKETCH = struct.Struct("<5f")
# The types of the fields, each with its format for the module struct.
Flag = Annotated[bool, "?"]
Byte = Annotated[int, "B"]
Word = Annotated[int, "I"]
Real = Annotated[float, "f"]
Sketch = Annotated[bytes, f"{_SKETCH.size}s"]


class RankStatus(IntEnum):
    """The status that a rank reports in its sync header."""

    TRAINING = 1
    FINISHED = 2  # The script has ended.
    LOST = 3  # The rank cannot continue with the parameters on the aggregators.
    OFFER = 4  # All ranks were lost, and the header describes the newest state that this rank has.


#: The status in the row of a rank that has sent no header.
_ABSENT = 0


class SyncHeader(NamedTuple):
    """What one rank tells the other ranks before an exchange, at its end, or when it has lost its state.

    A new field goes to the end, and is 0 in the headers of ranks and files that lack it.
    """

    kind: Byte  # A RankStatus.
    cycle: Word = 0
    generation: Word = 0  # Part of the fragments' names. Each restore begins another generation.
    version: Word = 0  # The version of the fragments before this cycle.
    seed: Word = 0  # The seed for the order of the data.
    level: Byte = 0  # Which unfrozen parameters have joined the exchange.
    is_lean: Flag = False  # The layout of the buffers. It is set in an offer, and when the model grows.
    checksum: Word = 0  # A checksum of the weights. In an offer without a state: the checksum of the BufferLayout.
    rates: Byte = 0  # See Digest.
    weights: Byte = 0  # See Digest.

    # A rank that trains sets these fields.
    is_set: Flag = False  # See Cycle.
    is_closing: Flag = False  # See Cycle.
    grows: Flag = False  # Unfrozen parameters join in this cycle. The ranks create its generation after the headers.
    is_slow: Flag = False  # The rank has a slow link.
    has_time_for_snapshot: Flag = False
    batches: Word = 0  # The batches since the training began.
    total: Real = 0.0  # The batches of the whole training, or 0 if unknown.
    step_seconds: Real = 0.0
    exchange_seconds: Real = 0.0
    outer_lr: Real = 0.0
    outer_momentum: Real = 0.0

    # A rank that has finished sets these fields. See Digest.
    frozen: Word = 0
    sketch: Sketch = bytes(_SKETCH.size)

    # A lost rank and an offer set these fields.
    has_state: Flag = False  # The rank has a saved state. In an offer, it is the state after ``cycle``.
    has_momentum: Flag = False  # That state includes an outer momentum.

    # A rank that trains sets these fields.
    epoch_end: Word = 0  # The value of ``batches`` at the next end of an epoch, or 0 if unknown.
    delay: Word = 0  # The batches that the rank trains before it needs the headers, and before a fragment can leave.

    # An offer without a state sets this field, and also ``is_slow``.
    first_model: Word = 0  # A checksum of the first model, or 0 if unknown.

    # A rank that trains sets these fields.
    release: Byte = 0  # The release whose policy chooses the cycles. 0 stands for 0.4.0.
    link_rate: Real = 0.0  # Bytes per second, or 0 if unknown.
    rate_share: Real = 0.0  # See Cycle.
    cores: Word = 0
    fragments: Byte = 0
    fine_codec: Byte = 0  # For so many of ``policy.FINE_CODECS``, the rank's link has room in this closing exchange.
    period: Word = 0  # The batches in a step of the optimizer. It is 0 in a journal of release 0.5.0.
    rate: Real = 0.0  # See Digest.
    position: Word = 0
    block: Byte = 0

    def with_final_digest(self, digest: Digest) -> SyncHeader:
        """Returns a copy of this header with the summaries of the frozen and trained weights, sent only at the end."""
        return self._replace(frozen=digest.frozen, sketch=_SKETCH.pack(*digest.sketch))

    @property
    def digest(self) -> Digest:
        """The fields of this header that the ranks compare, to notice scripts that have diverged."""
        return Digest(
            finished=self.kind == RankStatus.FINISHED,
            rates=self.rates,
            weights=self.weights,
            frozen=self.frozen,
            sketch=_SKETCH.unpack(self.sketch),
            rate=self.rate,
            position=self.position,
            block=self.block,
        )


#: The size of a row never changes. The fields fill it.
ROW_BYTES = 120
_FORMAT = "<" + "".join(hint.__metadata__[0] for hint in get_type_hints(SyncHeader, include_extras=True).values())
_ROW = struct.Struct(f"{_FORMAT}{ROW_BYTES - struct.calcsize(_FORMAT)}x")


def _encode_header(header: SyncHeader) -> bytes:
    return _ROW.pack(*header)


@dataclass
class SyncHeaders:
    """The sync headers that all ranks have sent together.

    Attributes:
        ranks: The headers by rank. Ranks whose process has ended are missing.
        lost: The headers of the ranks that have lost their state.
        with_state: The headers of the ranks that train, or if no rank trains, of the ranks that have finished.
    """

    ranks: dict[int, SyncHeader]

    def __post_init__(self) -> None:
        self.training = self.with_status(RankStatus.TRAINING)
        self.lost = self.with_status(RankStatus.LOST)
        self.with_state = self.training or self.with_status(RankStatus.FINISHED)

    def encode(self) -> bytes:
        """Packs the headers into one row for each rank. A missing rank gets a row of zeros."""
        ranks = range(max(self.ranks, default=-1) + 1)
        return b"".join(_encode_header(self.ranks.get(rank, SyncHeader(_ABSENT))) for rank in ranks)

    @staticmethod
    def decode(rows: bytes) -> SyncHeaders:
        """Unpacks one row for each rank, and leaves out the ranks that have sent no header."""
        headers = (SyncHeader(*row) for row in _ROW.iter_unpack(rows))
        return SyncHeaders({rank: header for rank, header in enumerate(headers) if header.kind != _ABSENT})

    @staticmethod
    def decode_legacy(rows: bytes) -> SyncHeaders:
        """Unpacks rows in the format of the releases up to 0.4.0."""
        return SyncHeaders({rank: SyncHeader(**fields) for rank, fields in legacy_header.read(rows).items()})

    def with_status(self, status: RankStatus) -> dict[int, SyncHeader]:
        return {rank: header for rank, header in self.ranks.items() if header.kind == status}

    @property
    def is_cycle(self) -> bool:
        """Whether the training is under way or has ended, which means that some rank has its state.

        Otherwise all ranks are starting or recovering. Weights are exchanged only if a rank still trains.
        """
        return bool(self.with_state)

    @property
    def has_momentum(self) -> bool:
        """Whether the aggregators have an outer momentum that comes from training, after these headers."""
        if self.is_cycle:
            return bool(self.training) and not self.is_set
        return self.donor is not None and self.ranks[self.donor].has_momentum

    @property
    def donor(self) -> int | None:
        """The rank that offers the newest saved state, or None if no rank has a state. The lowest rank wins a tie."""
        candidates = [rank for rank, header in self.ranks.items() if header.has_state]
        if not candidates:
            return None
        return min(candidates, key=lambda rank: (-self.ranks[rank].cycle, rank))

    @property
    def leader(self) -> int:
        """The lowest rank that has its training state. Its settings count, and ranks without a state get its state."""
        return min(self.with_state)

    @property
    def leader_header(self) -> SyncHeader:
        """The header whose settings hold for the whole exchange."""
        return self.ranks[self.leader]

    @property
    def version_after(self) -> int:
        """The version of the fragments after this exchange. It rises only if a rank trains."""
        version = self.leader_header.version
        return version + 1 if self.training else version

    @property
    def uses_policy_of_0_4(self) -> bool:
        """Whether the headers were stored in the form of release 0.4.0, so that its rule chooses the sync interval."""
        return self.leader_header.release == 0

    @property
    def is_slow(self) -> bool:
        """Whether any training rank has a slow link."""
        return any(header.is_slow for header in self.training.values())

    @property
    def delay(self) -> int:
        """The number of batches before the ranks begin to send weights: the longest delay that any rank asks for."""
        return max((header.delay for header in self.training.values()), default=0)

    @property
    def is_end(self) -> bool:
        """Whether the training is over: ranks have finished, and no rank trains or waits for a state."""
        return self.is_cycle and not self.training and not self.lost

    @property
    def is_set(self) -> bool:
        """Whether the script of any rank has set its weights, so that the result must be the plain mean."""
        return any(header.is_set for header in self.training.values())

    @property
    def digests(self) -> dict[int, Digest]:
        """The digests by rank. Lost ranks have nothing to compare."""
        return {
            rank: header.digest
            for rank, header in self.ranks.items()
            if header.kind in (RankStatus.TRAINING, RankStatus.FINISHED)
        }


def repeat_header(header: SyncHeader, world: int) -> SyncHeaders:
    """Returns the headers of ``world`` ranks that have all sent this header."""
    return SyncHeaders(dict.fromkeys(range(world), header))


class RecordWithHeaders(Record):
    """A record with one field of the type ``SyncHeaders | None``.

    Releases up to 0.4.0 use the key ``HEADERS_KEY``. The current format has the same key with the prefix "named".
    """

    HEADERS_KEY: ClassVar[str] = "notes"

    def to_dict(self) -> State:
        stored = super().to_dict()
        if headers := stored.pop(self.HEADERS_KEY, None):
            stored[f"named {self.HEADERS_KEY}"] = headers.encode()
        return stored

    @classmethod
    def from_dict(cls: type[R], stored: State) -> R:
        """Reads the stored form. Takes the headers in the current format if present, and else in the old format."""
        if (rows := stored.get(f"named {cls.HEADERS_KEY}")) is not None:
            stored = {**stored, cls.HEADERS_KEY: SyncHeaders.decode(rows)}
        elif (rows := stored.get(cls.HEADERS_KEY)) is not None:
            stored = {**stored, cls.HEADERS_KEY: SyncHeaders.decode_legacy(rows)}
        return super().from_dict(stored)


class HeaderTable:
    """The table on the aggregators in which the ranks gather their sync headers. ``last`` has the last whole set."""

    def __init__(self, group: Group, began_under_0_4: bool):
        self._group = group
        self._began_under_0_4 = began_under_0_4
        self._table = SharedTable(group, "named notes", ROW_BYTES)
        self._version = 0
        self._sent_header = SyncHeader(_ABSENT)
        self._call: Call[Any] | None = None
        self.last = SyncHeaders({})

    def read(self) -> SyncHeaders:
        """Reads the last headers from the aggregators. At the beginning of a job they are empty."""
        self._version = self._table.read()
        self.last = SyncHeaders.decode(self._table.rows)
        if self._began_under_0_4 and not self._version:
            self.last = self._read_legacy_cycle()
        return self.last

    def _read_legacy_cycle(self) -> SyncHeaders:
        """Returns the headers of the last cycle before an upgrade, so that the training keeps its outer momentum."""
        table = SharedTable(self._group, legacy_header.TABLE_NAME, legacy_header.ROW.size)
        table.read()
        headers = SyncHeaders.decode_legacy(table.rows)
        return headers if headers.is_cycle else SyncHeaders({})

    def start(self, header: SyncHeader) -> None:
        """Starts to send this rank's header. ``wait`` then returns the headers of all ranks."""
        self._sent_header = header
        self._call = self._table.start_writing(_encode_header(header))

    def done(self) -> bool:
        """Returns whether the call that ``start`` has begun is over, or no call is open."""
        return not self._call or self._call.done()

    def wait(self) -> SyncHeaders:
        """Waits for the headers of all ranks, and returns them. While a rank recovers, this retries after a timeout.

        If an earlier attempt of this rank has taken part in these headers, they include the header of that attempt.
        """
        is_recovering = self._sent_header.kind in (RankStatus.LOST, RankStatus.OFFER) and self._group.attempt > 0
        other_rank_recovers = self.last.is_cycle and bool(self.last.lost)
        tries = _RECOVERY_TRIES if is_recovering or other_rank_recovers else 1
        while self._call:
            try:
                self._call.wait()
                self.last = SyncHeaders.decode(self._table.rows)
                self._version += 1
                self._call = None
            except Deadline as error:
                tries -= 1
                if not tries:
                    raise
                log.info("rank %d waits on, because a state may be on its way to a rank: %s", self._group.rank, error)
                self._table.read(self._version)
                self.start(self._sent_header)
        return self.last

    def all_gather(self, header: SyncHeader) -> SyncHeaders:
        """Sends this rank's header, waits for the headers of all ranks, and returns them."""
        self.start(header)
        return self.wait()
