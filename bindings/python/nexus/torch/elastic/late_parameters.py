"""Frozen parameters that travel after all: because they have thawed, or because a script has made other values for them.

They come in *lots*. A table on the aggregators has a row for each frozen parameter: the checksum of the group's values, its
lot, and whether it has thawed. A rank changes the table by creating it with a higher timeline, which only one rank can do.
So that number counts the changes, and the aggregators refuse a rank that asks for an older table.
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
from nexus.torch.core.model import SEED, Tensors, name_some
from nexus.torch.core.rank import Refusal, log, patience_s
from nexus.torch.core.state import Record

_POLL_S = 2.0
#: A rank waits so long for a lot while no other one trains. The founder may test the model before its first step.
_ALONE_S, _FOUNDER_S = 8.0, 60.0


@dataclass(frozen=True)
class _Row:
    checksum: int
    lot: int = 0
    has_thawed: int = 0


@dataclass
class SavedLots(Record):
    rows: list[tuple[int, ...]] = field(default_factory=list)
    changes: int = 0
    lots: dict[int, torch.Tensor] = field(default_factory=dict)


def agree_on_checksum(group: Group, checksum: int) -> int:
    """Returns the checksum of the frozen parameters of the first rank. Ranks meet the coordinator with it."""
    words = torch.tensor(list(checksum.to_bytes(16, "little")), dtype=torch.float32, device="cpu")
    group.base(words, name="frozen checksum", timeline=1)
    return int.from_bytes(bytes(words.int().tolist()), "little")


class LateParameters:
    """sums: of the values that the script has made. main: the fragments of the trained parameters."""

    def __init__(self, group: Group, coordinator: Coordinator, tensors: Tensors, sums: dict[str, int], main: Fragments):
        self._group, self._coordinator, self._tensors, self._sums, self._main = (
            group,
            coordinator,
            tensors,
            dict(sums),
            main,
        )
        self._rows: dict[str, _Row] = {}
        self._lots: dict[int, Fragments] = {}
        self._table = torch.zeros(len(sums), 3, dtype=torch.float32, device="cpu")
        self._timeline = self._changes = 0
        self._poll: Call[Any] | None = None
        self._due = 0.0

    @property
    def thawed(self) -> list[Fragments]:
        """The lots that are merged."""
        numbers = {row.lot for row in self._rows.values() if row.has_thawed}
        return [lot for number, lot in self._lots.items() if number in numbers]

    @property
    def joined(self) -> set[str]:
        return {name for lot in self.thawed for name in lot.trained[0].tensors}

    # ---- the table ----

    def _start_reading(self) -> Call[Any]:
        """If the aggregators have no table with this number of changes, they take that of this rank."""
        name = f"frozen table {self._timeline}"
        self._group.release_base(name)
        self._table.copy_(torch.tensor([astuple(row) for row in self._rows.values()], device="cpu"))
        call: Call[Any] = self._group.base(self._table, name=name, timeline=self._changes + 1, async_op=True)
        return call

    def _end_poll(self) -> bool:
        """Returns whether the table has changed."""
        poll, self._poll = self._poll, None
        with suppress(Error):  # the next merge meets the same failure, and handles it
            try:
                if poll:
                    poll.wait()
            except Conflict:
                return True
        return False

    def _read(self) -> None:
        self._end_poll()
        while True:
            try:
                self._start_reading().wait()
                break
            except Conflict:
                self._changes += 1
        self._rows = {name: _Row(*row) for name, row in zip(self._sums, self._table.int().tolist())}

    def _add(self, names: Iterable[str], has_thawed: bool) -> None:
        """Gives parameters a lot."""
        while missing := [
            name for name in names if not self._rows[name].lot or self._rows[name].has_thawed < has_thawed
        ]:
            self._changes += 1
            self._rows.update(
                {
                    name: replace(self._rows[name], lot=self._rows[name].lot or self._changes, has_thawed=has_thawed)
                    for name in missing
                }
            )
            self._read()

    # ---- the lots ----

    def _list(self, number: int) -> list[str]:
        return [name for name, row in self._rows.items() if row.lot == number]

    def _transfer(self, lot: Fragments, create: bool) -> None:
        for fragment in lot.trained:
            self._group.base(fragment.base, name=fragment.name, timeline=self._timeline, create=create)

    def _await(self, lot: Fragments, names: list[str]) -> bool:
        """Reads a lot that a rank which trains must create. Returns False if none does. The limits begin anew
        whenever the aggregators have more of it."""
        began = accompanied = time.monotonic()
        most = 0  # bytes that a try has got
        alone_s = _ALONE_S if self._coordinator.status().progress else _FOUNDER_S
        while time.monotonic() < min(accompanied + alone_s, began + patience_s()):
            pulled = self._group.traffic[1]
            with suppress(NotFound):  # after 5 s
                self._transfer(lot, create=False)
                return True
            if (got := self._group.traffic[1] - pulled) > most:
                most = got
                began = accompanied = time.monotonic()
            accompanied = time.monotonic() if self._coordinator.status().ranks else accompanied
            log.info("rank %d waits until another one sends the frozen %s", self._group.rank, name_some(names))
        return False

    def _give_up(self, names: list[str]) -> None:
        if any(self._rows[name].has_thawed for name in names):
            raise NotFound(f"the aggregators have lost {name_some(names)}")
        text = (
            f"the script of rank {self._group.rank} has made other values for the frozen {name_some(names)} than the training "
            "had, and no rank has those any more"
        )
        if 2 * count_elements(self._tensors.select_frozen(names)) > count_elements(self._tensors.frozen):
            raise Refusal(f"{text}: {SEED}")
        log.warning("%s. If the model uses them, it has changed: %s", text, SEED)

    def _take_lots(self, is_entering: bool, saved: dict[int, torch.Tensor] | None = None) -> None:
        """Gives the model the lots that are new to this rank. saved: those of the checkpoint, if this rank is the founder."""
        for number in sorted({row.lot for row in self._rows.values()} - {0, *self._lots}):
            names = self._list(number)
            lot = Fragments(self._tensors.select_frozen(names), {}, f"late {number}", self._main)
            lacks = is_entering and any(
                self._rows[name].has_thawed or self._rows[name].checksum != self._sums[name] for name in names
            )
            if saved and number in saved:
                lot.base.copy_(saved[number])
            elif lacks and (saved is not None or not self._await(lot, names)):
                self._give_up(names)
                lot.set_parameters(lot.trained[0].tensors)  # a failed read may have changed the base
            self._transfer(lot, create=True)
            self._lots[number] = lot
            lot.write_model()
            self._sums.update({name: self._rows[name].checksum for name in names})

    # ---- for the other parts of a rank ----

    def enter(self, timeline: int, checkpoint: SavedLots | None = None) -> None:
        """Gives the model the frozen parameters of the group. checkpoint: a result of ``describe``, or an empty one, if this
        rank founds the timeline. Raises :class:`NotFound` if thawed ones are lost."""
        if not self._sums:
            return
        self.abandon()
        self._timeline, self._changes = timeline, checkpoint.changes if checkpoint else 0
        rows = checkpoint and checkpoint.rows or [(total,) for total in self._sums.values()]
        self._rows = {name: _Row(*row) for name, row in zip(self._sums, rows)}
        self._read()
        self._add([name for name, row in self._rows.items() if row.checksum != self._sums[name]], False)
        self._take_lots(True, checkpoint.lots if checkpoint else None)

    def thaw(self, names: list[str]) -> None:
        self._add(names, True)
        self._take_lots(False)

    def follow(self, waits: bool) -> None:
        """Takes the lots that other ranks have added. Without ``waits``, it asks only now and then, in the background."""
        if not self._sums:
            return
        if waits or self._poll and self._poll.done() and self._end_poll():
            self._read()
            self._take_lots(False)
        elif not self._poll and time.monotonic() >= self._due:
            self._poll, self._due = self._start_reading(), time.monotonic() + _POLL_S

    @property
    def lots(self) -> dict[int, Fragments]:
        """All lots, by their numbers."""
        return self._lots

    def describe(self) -> SavedLots:
        return SavedLots(
            [astuple(row) for row in self._rows.values()],
            self._changes,
            {number: lot.base for number, lot in self._lots.items()},
        )

    def abandon(self) -> None:
        """Ends the calls of a timeline that is over."""
        self._end_poll()
        for fragment in (fragment for lot in self._lots.values() for fragment in lot.trained):
            self._group.release_base(fragment.name)
        self._lots = {}
