"""Frozen parameters that must go to the aggregators after all.

That happens when a script unfreezes them, or when the script of a rank has made other values for them than the group
has. Parameters that are added together form a *lot*. A table on the aggregators has a row for each frozen parameter:
the checksum of the group's values, the lot, and whether the parameter is unfrozen.

A rank changes the table by creating it with a higher timeline, which only one rank can do. So that number is the
version of the table, and the aggregators refuse a rank that asks for an older version.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import astuple, dataclass, field, replace
from typing import Any

import torch

from nexus._call import Call
from nexus.elastic import Coordinator
from nexus.errors import Conflict, Error, NotFound
from nexus.group import Group
from nexus.torch.core.exchange import Fragments, count_elements
from nexus.torch.core.model import SEED_ADVICE, ModelTensors, abbreviate_names
from nexus.torch.core.model.frozen import FrozenChanges
from nexus.torch.core.rank import Refusal, log, patience_s
from nexus.torch.core.state import Record

_POLL_INTERVAL_S = 2.0
#: A rank waits so long for a lot while no other rank trains.
_WAIT_ALONE_S = 8.0
#: The same before the first batch: the founder of the timeline may test the model before its first step.
_WAIT_FOR_FOUNDER_S = 60.0
_CHECKSUM_BYTES = 16
_TABLE_COLUMNS = 3
_NO_LOT = 0
#: float32 holds all integers below this number exactly.
_FLOAT32_EXACT_RANGE = 2**24


@dataclass(frozen=True)
class _Row:
    """The row of one frozen parameter in the table. Tables and checkpoints have the fields in this order."""

    checksum: int
    lot: int = _NO_LOT
    is_unfrozen: int = 0


@dataclass
class SavedLots(Record):
    """The table of frozen parameters and the values of each lot, as a checkpoint has them."""

    KEYS = {"table_version": "changes"}

    rows: list[tuple[int, ...]] = field(default_factory=list)
    table_version: int = 0
    lots: dict[int, torch.Tensor] = field(default_factory=dict)


def agree_on_checksum(group: Group, checksum: int) -> int:
    """Returns the checksum of the frozen parameters of the first rank that has made this call.

    All ranks give that checksum to the coordinator, so it also accepts a rank whose frozen values differ.
    """
    checksum_bytes = list(checksum.to_bytes(_CHECKSUM_BYTES, "little"))
    shared_bytes = torch.tensor(checksum_bytes, dtype=torch.float32, device="cpu")
    group.base(shared_bytes, name="frozen checksum", timeline=1)
    return int.from_bytes(bytes(shared_bytes.int().tolist()), "little")


def compare_frozen_at_end(group: Group, timeline: int, changes: FrozenChanges) -> None:
    """Compares changed frozen parameters with those of the first rank that ends. The aggregators keep its checksum."""
    if not changes.checksum:
        return
    own_checksum = changes.checksum % _FLOAT32_EXACT_RANGE
    first_checksum = torch.tensor([own_checksum], dtype=torch.float32, device="cpu")
    with suppress(Error):
        group.base(first_checksum, name="frozen at the end", timeline=timeline)
    changes.warn_if_different([own_checksum, int(first_checksum)])


class LateParameters:
    """Keeps this rank's frozen parameters equal to those of the group, and tracks which of them are unfrozen."""

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        tensors: ModelTensors,
        checksums: dict[str, int],
        main_fragments: Fragments,
    ):
        """``checksums`` are those of the values that the script has made. :meth:`enter_timeline` fills the table."""
        self._group = group
        self._coordinator = coordinator
        self._tensors = tensors
        self._local_checksums = dict(checksums)
        self._main_fragments = main_fragments
        self._rows: dict[str, _Row] = {}
        self.lots: dict[int, Fragments] = {}  # by number
        self._table = torch.zeros(len(checksums), _TABLE_COLUMNS, dtype=torch.float32, device="cpu")
        self._timeline = 0
        self._table_version = 0
        self._poll: Call[Any] | None = None  # a read of the table in the background
        self._next_poll_time = 0.0

    @property
    def unfrozen_lots(self) -> list[Fragments]:
        """The lots with any unfrozen parameter. The ranks merge all parameters of these lots."""
        numbers = {row.lot for row in self._rows.values() if row.is_unfrozen}
        return [lot for number, lot in self.lots.items() if number in numbers]

    @property
    def merged_names(self) -> set[str]:
        """The names of the formerly frozen parameters that are merged in the rounds."""
        names: set[str] = set()
        for lot in self.unfrozen_lots:
            names.update(lot.trained[0].tensors)
        return names

    # ---- the table ----

    def _start_table_read(self) -> Call[Any]:
        """Starts to read the group's table of frozen parameters from the aggregators, in the version this rank knows.

        If they lack that version, they take the rows of this rank. If they have a newer version, the call fails with
        :class:`Conflict`.
        """
        name = f"frozen table {self._timeline}"
        self._group.release_base(name)
        self._table.copy_(torch.tensor([astuple(row) for row in self._rows.values()], device="cpu"))
        call: Call[Any] = self._group.base(self._table, name=name, timeline=self._table_version + 1, async_op=True)
        return call

    def _finish_poll(self) -> bool:
        """Waits for the background read of the table, if any. Returns whether another rank has changed the table."""
        poll = self._poll
        self._poll = None
        if not poll:
            return False
        try:
            poll.wait()
        except Conflict:
            return True
        except Error:
            pass  # the next merge meets the same failure, and handles it
        return False

    def _read_newest_table(self) -> None:
        """Tries higher versions of the table until the aggregators accept one."""
        self._finish_poll()
        while True:
            try:
                self._start_table_read().wait()
                break
            except Conflict:
                self._table_version += 1
        self._rows = {name: _Row(*row) for name, row in zip(self._local_checksums, self._table.int().tolist())}

    def _add_to_table(self, names: Iterable[str], is_unfrozen: bool) -> None:
        """Enters parameters into the table. Those without a lot form a new one.

        If another rank changes the table first, this rank tries again on top of that change.
        """

        def needs_change(row: _Row) -> bool:
            return row.lot == _NO_LOT or (is_unfrozen and not row.is_unfrozen)

        while missing := [name for name in names if needs_change(self._rows[name])]:
            self._table_version += 1
            for name in missing:
                row = self._rows[name]
                lot = self._table_version if row.lot == _NO_LOT else row.lot
                self._rows[name] = replace(row, lot=lot, is_unfrozen=is_unfrozen)
            self._read_newest_table()

    # ---- the lots ----

    def _list_names_in_lot(self, lot_number: int) -> list[str]:
        return [name for name, row in self._rows.items() if row.lot == lot_number]

    def _transfer_lot(self, lot: Fragments, create: bool) -> None:
        """Reads a lot from the aggregators. With ``create``, uploads this rank's values if they have none."""
        for fragment in lot.trained:
            self._group.base(fragment.base, name=fragment.name, timeline=self._timeline, create=create)

    def _count_received_bytes(self) -> int:
        _, received = self._group.traffic
        return received

    def _wait_for_lot(self, lot: Fragments, names: list[str]) -> bool:
        """Downloads a lot once another rank has uploaded it. Returns False on a timeout.

        The wait ends early if no other rank trains. Both time limits begin anew whenever the aggregators have more of
        the lot.
        """
        began = time.monotonic()
        last_saw_ranks = began
        most_bytes = 0  # the most that one try has received
        alone_limit_s = _WAIT_ALONE_S if self._coordinator.status().progress else _WAIT_FOR_FOUNDER_S
        while time.monotonic() < min(last_saw_ranks + alone_limit_s, began + patience_s()):
            received_before = self._count_received_bytes()
            with suppress(NotFound):  # it is raised after 5 s
                self._transfer_lot(lot, create=False)
                return True
            received_bytes = self._count_received_bytes() - received_before
            if received_bytes > most_bytes:
                most_bytes = received_bytes
                began = time.monotonic()
                last_saw_ranks = began
            if self._coordinator.status().ranks:
                last_saw_ranks = time.monotonic()
            log.info("rank %d waits until another one sends the frozen %s", self._group.rank, abbreviate_names(names))
        return False

    def _report_lost_values(self, names: list[str]) -> None:
        """Raises or warns, because no rank has the group's values of these frozen parameters any more.

        The training goes on with this rank's values only if none of the parameters was trained, and they make up at
        most half of the frozen elements.
        """
        if any(self._rows[name].is_unfrozen for name in names):
            raise NotFound(f"the aggregators have lost {abbreviate_names(names)}")
        text = (
            f"the script of rank {self._group.rank} has made other values for the frozen {abbreviate_names(names)} "
            "than the training had, and no rank has those any more"
        )
        lost_elements = count_elements(self._tensors.select_frozen(names))
        if 2 * lost_elements > count_elements(self._tensors.frozen):
            raise Refusal(f"{text}: {SEED_ADVICE}")
        log.warning("%s. If the model uses them, it has changed: %s", text, SEED_ADVICE)

    def _differs_from_group(self, name: str) -> bool:
        """Returns whether the group has trained a frozen parameter, or has other values for it than this rank."""
        row = self._rows[name]
        return bool(row.is_unfrozen) or row.checksum != self._local_checksums[name]

    def _load_new_lots(self, is_entering: bool, saved_lots: dict[int, torch.Tensor] | None = None) -> None:
        """Gives the model each lot that is new to this rank, and uploads the lots that the aggregators lack.

        Args:
            is_entering: The rank is entering the timeline, so its model may lack the group's values.
            saved_lots: The values in the checkpoint, if this rank is the founder.
        """
        new_numbers = {row.lot for row in self._rows.values()} - {_NO_LOT, *self.lots}
        for number in sorted(new_numbers):
            names = self._list_names_in_lot(number)
            lot = Fragments(self._tensors.select_frozen(names), {}, f"late {number}", self._main_fragments)
            lacks_values = is_entering and any(self._differs_from_group(name) for name in names)
            if saved_lots and number in saved_lots:
                lot.base.copy_(saved_lots[number])
            elif lacks_values:
                is_founder = saved_lots is not None  # then there is no other rank to wait for
                if is_founder or not self._wait_for_lot(lot, names):
                    self._report_lost_values(names)
                    lot.set_parameters(lot.trained[0].tensors)  # a failed read may have changed the base
            self._transfer_lot(lot, create=True)
            self.lots[number] = lot
            lot.write_model()
            for name in names:
                self._local_checksums[name] = self._rows[name].checksum

    # ---- for the other parts of a rank ----

    def enter_timeline(self, timeline: int, checkpoint: SavedLots | None = None) -> None:
        """Gives the model the frozen parameters of the group. Raises :class:`NotFound` if unfrozen values are lost.

        Only the founder gives a ``checkpoint``, which may be empty.
        """
        if not self._local_checksums:
            return
        self.abandon()
        self._timeline = timeline
        self._table_version = checkpoint.table_version if checkpoint else 0
        if checkpoint and checkpoint.rows:
            self._rows = {name: _Row(*row) for name, row in zip(self._local_checksums, checkpoint.rows)}
        else:
            self._rows = {name: _Row(checksum) for name, checksum in self._local_checksums.items()}
        self._read_newest_table()
        differing = [name for name, row in self._rows.items() if row.checksum != self._local_checksums[name]]
        self._add_to_table(differing, is_unfrozen=False)
        self._load_new_lots(is_entering=True, saved_lots=checkpoint.lots if checkpoint else None)

    def unfreeze(self, names: list[str]) -> None:
        """Tells the group that the script trains these frozen parameters, so that all ranks merge them from now on."""
        self._add_to_table(names, is_unfrozen=True)
        self._load_new_lots(is_entering=False)

    def refresh(self, waits: bool) -> None:
        """Takes on the lots of other ranks. Without ``waits``, the table is polled in the background, at intervals."""
        if not self._local_checksums:
            return
        must_read = waits
        if not waits and self._poll and self._poll.done():
            must_read = self._finish_poll()
        if must_read:
            self._read_newest_table()
            self._load_new_lots(is_entering=False)
        elif not self._poll and time.monotonic() >= self._next_poll_time:
            self._poll = self._start_table_read()
            self._next_poll_time = time.monotonic() + _POLL_INTERVAL_S

    def to_saved(self) -> SavedLots:
        """Returns the table of frozen parameters and the group's values, for a checkpoint. No tensor is copied."""
        return SavedLots(
            rows=[astuple(row) for row in self._rows.values()],
            table_version=self._table_version,
            lots={number: lot.base for number, lot in self.lots.items()},
        )

    def abandon(self) -> None:
        """Forgets the frozen parameters on the aggregators, because the group has returned to a checkpoint."""
        self._finish_poll()
        for lot in self.lots.values():
            for fragment in lot.trained:
                self._group.release_base(fragment.name)
        self.lots = {}
