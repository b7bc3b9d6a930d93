"""What the first rank in an epoch tells the other ranks. The coordinator keeps the newest record, as its "note"."""

from __future__ import annotations

import zlib
from dataclasses import dataclass, field, replace

from nexus.torch.core.rank import Refusal
from nexus.torch.core.state import (
    Record,
    SavedClock,
    SavedObjects,
    SavedRates,
    SavedUnfrozen,
    SavedVariables,
    State,
    pack,
    unpack,
)
from nexus.torch.core.state.snapshots import Settings
from nexus.torch.elastic.backlog import Backlog
from nexus.torch.elastic.units import Batching

_BYTES_MAX = 64 << 10
#: The ``rank`` of a record that was converted from the snapshot of a fixed job.
NO_RANK = -1


def _list_held(saved: SavedVariables) -> set[str]:
    return {*saved.modules, *(saved.objects.values if saved.objects else ())}


@dataclass
class EpochRecord(Record):
    """The small state that a rank needs to join the group in an epoch: counts, learning rates and script variables.

    Attributes:
        number: The epoch.
        progress: The progress of the group when the record was written.
        steps: The steps of the rank that has written the record.
        rates: The learning rates, and the states of the schedulers.
        variables: The variables of the script.
        data_checksum: A checksum of the data.
        order_checksum: A checksum of the order of the data in this epoch; for a stream, of the first batch.
        batches_given: In a loop without leases, the batches that the writer has got in this epoch. If the ranks share
            a stream, the batches that are taken.
        has_ended: In a loop without leases, whether the writer has finished this epoch.
        rank: In a loop without leases, the writer.
        refusal: If not empty, the reason why no rank may train on.
        named_state: The small values of the named state.
        has_large_state: Whether the checkpoints have more state, which is too large for a record.
        unsaved: The names of what the training changes, and no joining rank can get.
        fingerprint: The fingerprint of the data. A rank that finds no fingerprint compares ``data_checksum``.
        unfrozen: The parameters that the script has unfrozen.
        claims: If the ranks share a stream, the first batch of the latest claim of each rank.
        settings: The settings with which the script that has made ``rates`` has begun.
        batching: The size of the writer's steps, and the unit in which ``progress`` counts.
        clock: Where the script had ``rates`` and ``variables``, if it makes the steps of all ranks.
        rates_ahead: The units of this epoch that ``rates`` have passed, if a trainer's checkpoint is from within it.
        backlog: With ``claims``, the claimed batches that are not merged.
    """

    KEYS = {
        "data_checksum": "data",
        "order_checksum": "order",
        "batches_given": "given",
        "has_ended": "ended",
        "named_state": "named",
        "has_large_state": "has_more",
        "unfrozen": "thawed",
    }

    number: int = 0
    progress: int = 0
    steps: int = 0
    rates: SavedRates = field(default_factory=SavedRates)
    variables: SavedVariables | None = None
    data_checksum: int = 0
    order_checksum: int = 0
    batches_given: int = 0
    has_ended: bool = False
    rank: int = 0
    refusal: str = ""
    named_state: State = field(default_factory=dict)
    has_large_state: bool = False
    unsaved: list[str] = field(default_factory=list)
    fingerprint: list[int] = field(default_factory=list)
    unfrozen: SavedUnfrozen | None = None
    claims: dict[int, int] | None = None
    settings: Settings | None = None
    batching: Batching | None = None
    clock: SavedClock | None = None
    rates_ahead: int = 0
    backlog: Backlog | None = None

    def is_past(self, epoch: int) -> bool:
        """Returns whether the writer of this record has finished the given epoch."""
        return self.number > epoch or (self.number == epoch and self.has_ended)

    def add_large_variables(self, large: SavedVariables | None) -> EpochRecord:
        """Returns the record with the variables from a checkpoint that have not changed since, as far as is known.

        A best model and its loss belong together. So if a large value differs, both come from the checkpoint, and
        ``variables.epoch`` tells if that is older. It also differs between ranks that have their own buffers.
        """
        small = self.variables
        if not small or not large:
            return self
        sums, large_sums = small.sums or {}, large.sums or {}
        keys = {key for key, checksum in sums.items() if large_sums.get(key, checksum) == checksum}
        if keys != sums.keys() and large.epoch is not None and sums.keys() <= _list_held(large):
            if large.epoch == self.number:
                return replace(self, variables=replace(large, epoch=None))
            floats = {key: value for key, value in large.numbers.items() if not isinstance(value, int)}
            older_epoch = large.epoch if large.epoch < self.number else None
            small, keys = replace(small, numbers={**small.numbers, **floats}, epoch=older_epoch), set(sums)
        objects = small.objects or SavedObjects()
        values = {key: value for key, value in (large.objects or SavedObjects()).values.items() if key in keys}
        modules = {key: state for key, state in large.modules.items() if key in keys}
        whole = replace(small, modules=modules, objects=replace(objects, values={**objects.values, **values}))
        return replace(self, variables=whole)

    def encode(self) -> bytes:
        """Returns the compressed record. If it is too large for the coordinator, optional parts are dropped in turn."""
        data = zlib.compress(pack(self.to_dict()))
        if len(data) <= _BYTES_MAX:
            return data
        if self.variables and self.variables.objects:
            lacking = {**dict.fromkeys(self.variables.objects.values, 0), **(self.variables.sums or {})}
            return replace(self, variables=replace(self.variables, objects=None, sums=lacking)).encode()
        if self.variables:
            return replace(self, variables=None).encode()
        if self.named_state:
            return replace(self, named_state={}, has_large_state=True).encode()
        if self.settings and self.settings.rates:
            return replace(self, settings=Settings(self.settings.job)).encode()
        raise Refusal(
            f"the states of the schedulers take {len(data)} bytes, and the ranks of an elastic job share at most "
            f"{_BYTES_MAX}: compute the rates with a function instead of a table, or remove gang.elastic"
        )

    @staticmethod
    def decode(data: bytes) -> EpochRecord:
        """Reverses :meth:`encode`. Raises :class:`Refusal` if the record carries an error that must end all ranks."""
        record = EpochRecord.from_dict(unpack(zlib.decompress(data)))
        if record.refusal:
            raise Refusal(record.refusal)
        return record
