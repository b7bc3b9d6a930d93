"""A job with one rank. It exchanges nothing and journals no results, because its steps follow from its snapshot."""

from __future__ import annotations

import threading
from collections.abc import Callable
from types import SimpleNamespace

from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.exchange import STEADY_STEPS, Overrides, copies, outliers
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.rank import is_job_ending, replica
from nexus.torch.core.state import Snapshot, State, is_power_of_two
from nexus.torch.fixed import checkpoints
from nexus.torch.fixed.checkpoints import FixedCheckpoint
from nexus.torch.fixed.exchange import Clock, Digest, DigestCheck, Exchange, ReadState
from nexus.torch.fixed.journal import CycleResult, Journal


class SingleRankExchange(Exchange):
    """The exchange of a job with one rank. In place of each exchange, it only checks the weights and saves state."""

    version = 0

    def __init__(self, group: Group, journal: Journal, tensors: ModelTensors, overrides: Overrides):
        self._group = group
        self._journal = journal
        self._tensors = tensors
        self._checkpoint = checkpoints.open_checkpoint(group, tensors)
        self._interval = SimpleNamespace(every=overrides.every or STEADY_STEPS, state=None)
        self._clock = Clock()
        self.seed = start.propose_order_seed()
        self._finite_check = outliers.FiniteCheck(tensors.learned, group.rank)
        self._batches_in_checkpoint = 0
        self._has_final_checkpoint = False

    @property
    def _wants_checkpoint(self) -> bool:
        return self._checkpoint.is_due() or is_job_ending() or self._group.stopping

    @property
    def wants_state(self) -> bool:
        return self._journal.has_time_for_snapshot or self._wants_checkpoint

    def join(self, compare_models: Callable[[], None]) -> State:
        """Returns the newest saved state, from the worker's disk or the job's checkpoint, or {} in a new training."""
        replay_range, _ = checkpoints.adopt_checkpoint_if_newer(
            self._checkpoint, self._journal, self._journal.find_replay_range(), self._group, self._tensors
        )
        if not replay_range:
            return {}
        self.version = replay_range.first
        return self._journal.read_snapshot(replay_range.first)

    def advance(self, batches: int, wait: bool, apply_results: bool) -> bool:
        """Checks that the weights are finite, and counts an exchange. Returns True: a single rank waits for nobody."""
        self._finite_check.require(self._tensors.learned)
        self.version += 1
        # Comparing the processes of this rank blocks the training, so it happens ever more rarely.
        if is_power_of_two(self.version):
            copies.compare_processes(self._tensors.learned)
        return True

    def save(self, read_state: ReadState, can_continue: bool) -> None:
        if not can_continue:
            return
        if self._journal.has_time_for_snapshot:
            self._journal.start_snapshot(self.version, read_state, CycleResult())
        if self.version and self._wants_checkpoint:
            self._checkpoint.start_write(self.version, self._make_checkpoint(read_state))

    def save_now(self, read_state: ReadState) -> None:
        if self.version:
            self._finite_check.require(self._tensors.learned)
            self._checkpoint.write(self.version, self._make_checkpoint(read_state))

    def save_last(self, batches: int | None) -> None:
        """Writes the newest saved state, and the current model if ``batches`` is known and the rank has one process."""
        self._checkpoint.wait()
        if self._has_final_checkpoint or batches == self._batches_in_checkpoint:
            return
        if batches is None or replica.size > 1:
            checkpoints.write_last(self._checkpoint, self._journal, self._tensors, self.version)
            return
        self._finite_check.require(self._tensors.learned)
        checkpoints.write_current_model(
            self._checkpoint, self._journal, self._tensors, self.version, batches, self._batches_in_checkpoint
        )

    def _make_checkpoint(self, read_state: ReadState) -> State:
        """Returns the contents of a checkpoint with the current state, and records how many batches it includes."""
        state = read_state()
        self._batches_in_checkpoint = checkpoints.count_batches(Snapshot.from_dict(state))
        return FixedCheckpoint(state, CycleResult()).to_dict()

    def meet(
        self, digest: Digest, changed: bool, check: DigestCheck, read_state: ReadState, keeps_weights: bool
    ) -> bool:
        """Writes the final checkpoint. Returns True, because no other rank can differ."""
        self._finite_check.require(self._tensors.learned)
        self._has_final_checkpoint = True
        self._journal.wait_for_writes()
        at_exit = not threading.main_thread().is_alive()
        if self.version or at_exit:
            cycle = self.version + 1 if at_exit else self.version
            contents = FixedCheckpoint(read_state(), CycleResult(), at_exit=True if at_exit else None).to_dict()
            self._checkpoint.write_final(cycle, contents, seconds=0)
        return True
