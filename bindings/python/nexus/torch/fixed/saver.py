"""When one of several ranks writes its journal, and the checkpoint of the group."""

from __future__ import annotations

import math
from dataclasses import replace
from enum import Enum, auto

from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange import Overrides, final_weights, slow_stop
from nexus.torch.core.model import ModelTensors
from nexus.torch.core.rank import is_job_ending
from nexus.torch.core.state.lean import map_object_states
from nexus.torch.fixed import checkpoints
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.checkpoints import FixedCheckpoint
from nexus.torch.fixed.exchange import ReadState
from nexus.torch.fixed.history import CycleHistory
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.sync_header import SyncHeader, repeat_header

#: The journal leaves out shorter cycles, which occur at the start of a training. They follow measured times, so no
#: bits are promised.
_JOURNALED_STEPS_MIN = 4
#: Equal to GROUP_QUICK_MS in actors/chunks/worker/group_plan.h.
_QUICK_COPY_S = 5.0


class _Phase(Enum):
    #: Only a checkpoint can become due before the next cycle ends.
    IDLE = auto()
    #: The next ``save`` writes a snapshot, if the loop could continue there.
    SNAPSHOT_DUE = auto()
    #: This rank has written the final checkpoint, which no other may follow.
    FINAL = auto()


class Saver:
    """Saves the last cycle of ``history``. A replayed cycle is on the disk already."""

    def __init__(
        self,
        group: Group,
        base: BaseParameters,
        history: CycleHistory,
        journal: Journal,
        tensors: ModelTensors,
        overrides: Overrides,
    ):
        self._keeps_bits = (overrides.codec, overrides.job_codec) != ("auto", "auto")
        self._group = group
        self._base = base
        self._history = history
        self._journal = journal
        self._tensors = tensors
        self.checkpoint = checkpoints.open_checkpoint(group, tensors, base.find_parts)
        self._phase = _Phase.IDLE

    def _check(self) -> None:
        if self._phase is _Phase.SNAPSHOT_DUE:
            assert not self._history.replayed
        if self._phase is _Phase.FINAL:
            assert self._history.version > 0

    def _enter(self, phase: _Phase) -> None:
        assert self._phase is not _Phase.FINAL
        self._phase = phase
        self._check()

    def begin_training(self) -> None:
        """Asks for a snapshot before the first step."""
        self._enter(_Phase.SNAPSHOT_DUE)

    def record_cycle(self, interval: SyncInterval) -> None:
        """Adds the last cycle to the journal, and decides on a snapshot. ``interval`` is still that of this cycle."""
        history = self._history
        headers = history.headers
        if history.replayed:
            return
        if self._group.rank == 0 and headers.training:
            progress = checkpoints.count_progress(headers, self._group.world_size)
            loss = None  # The exchange does not know the loss.
            self.checkpoint.record_exchange(self._base.find_parts(history.result), progress, loss)
        # A restarted rank cannot replay the cycle in which unfrozen parameters join, so it needs a snapshot.
        grows = headers.leader_header.grows
        if not grows and (interval.is_fixed or interval.every >= _JOURNALED_STEPS_MIN):
            size_bytes = FLOAT32_BYTES * sum(len(fragment.base) for fragment in self._base.fragments)
            self._journal.append(history.version, history.result, size_bytes)
        if self._phase is not _Phase.FINAL:
            have_time = [header.has_time_for_snapshot for header in headers.training.values()]
            self._enter(_Phase.SNAPSHOT_DUE if grows or (have_time and all(have_time)) else _Phase.IDLE)

    @property
    def _may_write_checkpoint(self) -> bool:
        return self._history.version > 0 and not self._history.replayed and self._phase is not _Phase.FINAL

    @property
    def _is_checkpoint_due(self) -> bool:
        return self._group.rank == 0 and self._may_write_checkpoint and (self.checkpoint.is_due() or is_job_ending())

    @property
    def is_due(self) -> bool:
        """Whether ``save`` has something to write."""
        return self._phase is _Phase.SNAPSHOT_DUE or self._is_checkpoint_due

    def _make_checkpoint(self, read_state: ReadState) -> FixedCheckpoint:
        """Returns the contents of a checkpoint. If the job ends, they include the outer momentum for the next job."""
        headers = self._history.headers
        uses_momentum = self._history.has_momentum and headers.is_cycle and headers.leader_header.outer_momentum != 0
        saves_momentum = uses_momentum and is_job_ending()
        state = read_state()
        if is_job_ending() and not self._keeps_bits and slow_stop.is_needed(self._group, self._base.fragments):
            if saves_momentum:
                slow_stop.warn_of_momentum()
            return FixedCheckpoint(map_object_states(state, slow_stop.shrink_optimizer), self._history.result)
        momentum = self._base.read_momentum() if saves_momentum else None
        return FixedCheckpoint(state, self._history.result, momentum=momentum)

    def save(self, read_state: ReadState, can_continue: bool) -> None:
        """Starts the snapshot and the checkpoint that are due. Without ``can_continue``, the snapshot is left out."""
        version = self._history.version
        if self._phase is _Phase.SNAPSHOT_DUE:
            self._enter(_Phase.IDLE)
            if can_continue:
                self._journal.start_snapshot(version, read_state, self._history.result)
        if can_continue and self._is_checkpoint_due:
            contents = self._make_checkpoint(read_state)
            background = self._base.fragments.background
            self.checkpoint.start_write(version, contents.to_dict(), contents.steady_tensors, background)

    def save_now(self, read_state: ReadState) -> None:
        """Writes a checkpoint, although none is due."""
        if self._may_write_checkpoint:
            self.checkpoint.write(self._history.version, self._make_checkpoint(read_state).to_dict())

    def save_last(self, is_base_changing: bool) -> None:
        """Writes a checkpoint with the newest snapshot and the newest whole result."""
        history = self._history
        if is_base_changing or history.replayed:
            checkpoints.write_last(self.checkpoint, self._journal, self._tensors)
        else:
            checkpoints.write_last(self.checkpoint, self._journal, self._tensors, history.version, history.result)

    def complete_journal(self, read_state: ReadState) -> None:
        """Waits until the journal reaches the last cycle. If it has left out results, that takes a snapshot."""
        history = self._history
        self._journal.wait_for_writes()
        if not self._journal.reaches(history.version) and not history.replayed and not history.headers.is_end:
            self._journal.write_snapshot(history.version, read_state, history.result)

    def save_final(self, header: SyncHeader, read_state: ReadState, keeps_weights: bool, link_rate: int) -> None:
        """Writes the checkpoint of the finished training, once. With ``keeps_weights``, it has the model's weights."""
        if not self._history.version or self._phase is _Phase.FINAL:
            return
        # A state for other ranks includes the models of earlier epochs. On a slow uplink, which does not carry them,
        # they would only delay the file.
        copy_seconds = self._base.size_bytes / (link_rate or math.inf)
        state = read_state(for_others=copy_seconds < _QUICK_COPY_S)
        self._enter(_Phase.FINAL)
        final = FixedCheckpoint(state, self._history.result, end=repeat_header(header, world=1))
        if keeps_weights and (changed := final_weights.read_changed([self._base.fragments])):
            final.result = replace(final.result, base=changed[0].parameters, buffers=changed[0].buffers)
            final.is_changed = True
        # With this number, it outranks the checkpoint of the last exchange.
        self.checkpoint.write_final(header.cycle, final.to_dict())
