"""A job with one rank. It exchanges nothing, and needs no log: its steps follow from its snapshot."""

from __future__ import annotations

import threading
from collections.abc import Callable
from types import SimpleNamespace

from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.exchange import STEADY_STEPS, Overrides, copies, outliers
from nexus.torch.core.model import Tensors
from nexus.torch.core.rank import job_ends, replica
from nexus.torch.core.state import Snapshot, State, is_power_of_two
from nexus.torch.fixed import checkpoints
from nexus.torch.fixed.checkpoints import FixedCheckpoint
from nexus.torch.fixed.exchange import Check, Clock, Digest, Exchange
from nexus.torch.fixed.journal import CycleResult, Journal


class SingleRankExchange(Exchange):
    def __init__(self, group: Group, store: Journal, tensors: Tensors, wishes: Overrides):
        self._store, self._checkpoint, self._tensors = store, checkpoints.open_checkpoint(group, tensors), tensors
        self._group = group
        self._pace, self._clock = SimpleNamespace(every=wishes.every or STEADY_STEPS, state=None), Clock()
        self.seed = start.draw_order_seed()
        self._finite = outliers.FiniteCheck(tensors.learned, group.rank)
        self._saved_batches = 0  # in the last checkpoint
        self._has_final = False

    @property
    def _wants_checkpoint(self) -> bool:
        return self._checkpoint.is_due() or job_ends() or self._group.stopping

    @property
    def wants_state(self) -> bool:
        return self._store.has_time_for_snapshot or self._wants_checkpoint

    def join(self, compare_models: Callable[[], None]) -> State:
        trail, _ = checkpoints.prefer_newer(
            self._checkpoint, self._store, self._store.find_trail(), self._group, self._tensors
        )
        self.version = trail.first if trail else 0
        return self._store.read_snapshot(trail.first) if trail else {}

    def advance(self, batches: int, hurry: bool, applies: bool) -> bool:
        self._finite.require(self._tensors.learned)
        self.version += 1
        if is_power_of_two(self.version):  # ever more rarely, because it waits
            copies.compare_processes(self._tensors.learned)
        return True

    def save(self, read: Callable[[], State], can_continue: bool) -> None:
        if can_continue and self._store.has_time_for_snapshot:
            self._store.start_snapshot(self.version, read, CycleResult())
        if can_continue and self.version and self._wants_checkpoint:
            self._checkpoint.start(self.version, self._read_checkpoint(read))

    def save_now(self, read: Callable[[], State]) -> None:
        if self.version:
            self._finite.require(self._tensors.learned)
            self._checkpoint.write(self.version, self._read_checkpoint(read))

    def save_last(self, batches: int | None) -> None:
        self._checkpoint.wait()
        if self._has_final or batches == self._saved_batches:
            return
        if batches is None or replica.size > 1:
            return checkpoints.write_last(self._checkpoint, self._store, self._tensors, self.version)
        self._finite.require(self._tensors.learned)
        checkpoints.write_own_model(self._checkpoint, self._store, self._tensors, self.version, batches)

    def _read_checkpoint(self, read: Callable[[], State]) -> State:
        state = read()
        snapshot = Snapshot.from_dict(state)
        self._saved_batches = (snapshot.batches or 0) + snapshot.since
        return FixedCheckpoint(state, CycleResult()).to_dict()

    def meet(self, signs: Digest, changed: bool, check: Check, read: Callable[[], State], keeps_weights: bool) -> bool:
        self._finite.require(self._tensors.learned)
        self._has_final = True
        self._store.settle()
        at_exit = not threading.main_thread().is_alive()
        if self.version or at_exit:
            self._checkpoint.write_final(
                self.version + at_exit,
                FixedCheckpoint(read(), CycleResult(), at_exit=at_exit or None).to_dict(),
                seconds=0,
            )
        return True
