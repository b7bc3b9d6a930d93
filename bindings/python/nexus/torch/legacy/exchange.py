"""Joins, exchanges and saves as the ranks of release 0.1.0 expect it."""

from __future__ import annotations

import time
from collections.abc import Callable

import torch

from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.exchange import Wishes
from nexus.torch.core.model import Tensors
from nexus.torch.core.rank import log, task_path
from nexus.torch.core.state import State, pack, reseed, unpack
from nexus.torch.fixed.exchange import Check, Clock, Cycle, Exchange, Signs
from nexus.torch.legacy.agreed import Agreed, Note, Notes
from nexus.torch.legacy.pace import Pace
from nexus.torch.legacy.snapshots import Snapshot, Snapshots

_OUTER_LR, _OUTER_MOMENTUM = 0.8, 0.5


def describe_notes(world: int, tensors: Tensors) -> tuple[str, int]:
    """Returns the name and the length of an array that the aggregators have if the job uses this exchange."""
    return "notes and buffers", Notes.size(world) + sum(tensor.numel() for tensor in tensors.averaged.values())


class LegacyExchange(Exchange):
    """snapshot: the newest one of this rank. has_begun: the aggregators have its parameters."""

    has_old_ranks = True
    _pace: Pace

    def __init__(self, group: Group, tensors: Tensors, wishes: Wishes, codec: str, snapshot: Snapshot | None,
                 has_begun: bool):
        self._group, self._found, self._has_begun = group, snapshot, has_begun
        self._agreed = Agreed(group, tensors.trained, tensors.averaged,
                              _OUTER_LR if wishes.outer_lr is None else wishes.outer_lr,
                              _OUTER_MOMENTUM if wishes.outer_momentum is None else wishes.outer_momentum, codec)
        self._pace, self._clock = Pace(wishes.every, wishes.overlap), Clock()
        self._snapshots = Snapshots(group)
        self._check: Check = lambda _: None
        self._has_learned = False
        self._step_seconds = self._exchange_seconds = self._began = self._arrived = 0.0  # the last two: of the present exchange
        self.seed = start.draw_order_seed()

    @property
    def is_asked(self) -> bool:
        return any(self._agreed.notes.lost)

    def write_model(self) -> None:
        self._agreed.write_model()

    def find(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._agreed.find(tensor)

    def find_changes(self) -> list[str]:
        return self._agreed.find_changes()

    # ---- joining -----------------------------------------------------------------------------------

    def join(self, compare_models: Callable[[], None]) -> State:
        snapshot, self._found = self._found, None
        if snapshot:
            self.version, self._agreed.state = snapshot.version, snapshot.agreed
        elif not self._has_begun:
            compare_models()
        if self._group.world_size > 1 and not self._catch_up(snapshot):
            return self._ask()
        return unpack(snapshot.progress) if snapshot else {}

    def _catch_up(self, snapshot: Snapshot | None) -> bool:
        """Returns whether this rank has seen the exchanges of the group."""
        missed = self._agreed.fetch(Note(self.version, self.seed), snapshot is not None)
        self.version += missed
        self.seed = self._agreed.notes.seed
        if missed or not snapshot and (self.version or self._agreed.is_ahead):
            return False
        if snapshot and not self._agreed.is_ahead:
            self._help(snapshot.progress)
        return True

    def _ask(self) -> State:
        """Gets the state of another rank. This worker has none: the rank has moved."""
        rank = self._group.rank
        while self._agreed.is_ahead or not self._agreed.notes.lost[rank]:
            self.version += 1
            self._agreed.start(Note(self.version, self.seed, lost=True))
            self._agreed.finish()
        data = self._help(b"")
        if not data:
            log.warning("no rank has its state any more: the optimizers begin anew")
            return {}
        state = unpack(data)
        reseed(state, rank + self.version)
        self._snapshots.write(Snapshot(self.version, pack(state), self._agreed.state))
        return state

    def _help(self, state: bytes) -> bytes:
        """If ranks have lost their state, copies that of the first other rank to them."""
        group, lost = self._group, self._agreed.notes.lost
        record = task_path(group, f"copied-{self.version}")
        if not any(lost) or all(lost) or state and record.exists():  # the others may be far ahead
            return b""
        root = lost.index(False)
        size = torch.tensor([len(state)])
        group.broadcast(size, root, step=2 * self.version)
        data = torch.zeros(int(size), dtype=torch.uint8)
        if root == group.rank:
            data = torch.frombuffer(bytearray(state), dtype=torch.uint8)
        group.broadcast(data, root, step=2 * self.version + 1)
        record.touch()
        return bytes(data.numpy())

    # ---- exchanges -------------------------------------------------------------------------------------

    def _note(self, signs: Signs) -> Note:
        return Note(self.version + 1, self.seed, self._step_seconds, self._exchange_seconds, signs=signs)

    def _signs(self) -> dict[int, Signs]:
        return {rank: one for rank, one in enumerate(self._agreed.notes.signs) if one}

    def begin(self, cycle: Cycle, check: Check) -> None:
        self._step_seconds, self._began, self._arrived = self._clock.lap()[0] / cycle.batches, time.perf_counter(), 0.0
        self._snapshots.wait()
        self._check, self._has_learned = check, bool(cycle.learned)
        if self._group.world_size > 1:
            self._agreed.start(self._note(cycle.signs), cycle.is_set)

    def advance(self, batches: int, hurry: bool, applies: bool) -> bool:
        has_others = self._group.world_size > 1
        if has_others and not self._arrived and self._agreed.done():
            self._arrived = time.perf_counter()
        if batches < self._pace.overlap and not hurry:
            return False
        self.is_common = not batches
        if has_others:
            with self._clock.paused():
                self.learned_the_same = self._agreed.finish(lambda: self._check(self._signs())) and self._has_learned
            if applies:
                (self._agreed.update_model if batches else self._agreed.write_model)()
            chosen = self._pace.choose(self._agreed.notes)
            if chosen and not self._group.rank:
                log.info("%s", chosen)
        self.version += 1
        self._exchange_seconds = (self._arrived or time.perf_counter()) - self._began
        return True

    def save(self, read: Callable[[], State], can_continue: bool) -> None:
        state = pack(read())
        self._snapshots.write(Snapshot(self.version, state, self._agreed.state))
        if self.is_asked:
            self._snapshots.wait()  # after a restart, the same bytes are sent again
            self._help(state)

    def meet(self, signs: Signs, changed: bool, check: Check, read: Callable[[], State]) -> bool:
        if self._group.world_size == 1 or self.version and self._agreed.notes.has_old_rank:
            return True
        while True:
            self._snapshots.wait()
            same = self._agreed.compare(self._note(signs), changed)
            check(self._signs())
            if not self.is_asked:
                return same
            self._agreed.complete()  # a rank has moved, and needs the state
            self.version += 1
            self.save(read, True)
