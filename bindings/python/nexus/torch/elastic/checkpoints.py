"""Writes the checkpoints of an elastic job. timeline.py continues from them."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from nexus.elastic import Coordinator, Role, Status
from nexus.group import Group
from nexus.torch.core.exchange import Fragments, final_weights, momentum, slow_stop
from nexus.torch.core.model import ModelTensors, TensorsByName
from nexus.torch.core.rank import is_job_ending, log
from nexus.torch.core.state import (
    AggregatorParts,
    GroupCheckpoint,
    JointState,
    ModelIndex,
    Record,
    SavedTrainState,
    State,
    TrainState,
    has_only_schedulers,
)
from nexus.torch.elastic.late_parameters import LateParameters, SavedLots

#: So many ranks write the final checkpoint, beside the leader: the script of any single rank may still test the model.
_FINAL_WRITERS = 3
#: These ranks wait at most so long for the copy of the checkpoint. A minute after the end of rank 0, they are stopped.
_FINAL_COPY_WAIT_S = 30.0
#: In this time a due report leaves for the coordinator.
_REPORT_S = 0.01
#: A rank that has joined knows a position in the data only after some merges of its own. So many cycles leave a margin.
_POSITION_CYCLES = 8


@dataclass
class ElasticCheckpoint(Record):
    """The content of a checkpoint of an elastic job.

    Attributes:
        model_hash: The hash of the model that the coordinator has got.
        shapes_hash: The same hash without the values of the frozen parameters.
        position: The coordinator's encoded position of the group.
        base: The base of the trained parameters, in one flat tensor.
        buffers: The base of the exchanged buffers, in one flat tensor.
        late: The frozen parameters that are on the aggregators.
        time: When the checkpoint was made, as a Unix time.
        state: What the train state has beside the model.
        local_buffers: The buffers that are not exchanged.
        momentum: The momentum of the outer optimizer. It is saved only if the job ends.
        has_momentum: Whether the whole file has that momentum, which a lean copy lacks.
        is_changed: Whether the checkpoint has weights that the script has set, which the aggregators lack.
    """

    KEYS = {"model_hash": "model", "shapes_hash": "shapes", "local_buffers": "own"}

    model_hash: int = 0
    shapes_hash: int | None = None
    position: bytes | None = None
    base: Any = None
    buffers: Any = None
    late: SavedLots = field(default_factory=SavedLots)
    time: float = 0.0
    state: SavedTrainState | None = None
    local_buffers: TensorsByName = field(default_factory=dict)
    momentum: Any = None
    has_momentum: bool | None = None
    is_changed: bool | None = None


class StateReader:
    """Reads what checkpoints and epoch records have beside the model. Each process of a rank has one."""

    def __init__(self, train_state: TrainState, before_read: Callable[[], None]):
        self.train_state = train_state
        self._before_read = before_read
        self._lean = JointState("state", lambda: self.read().to_dict(), has_followers=False)
        self._full = JointState("full state", lambda: self.read(with_optimizers=True).to_dict(), has_followers=False)

    def read(self, with_optimizers: bool = False) -> SavedTrainState:
        """Returns the state of this process without the schedulers, which each rank takes from each epoch record."""
        self._before_read()
        named = self.train_state.named
        return SavedTrainState(
            named={name: saved for name, saved in named.read().items() if not has_only_schedulers(named.values[name])},
            untrained=self.train_state.untrained.read(),
            settings=self.train_state.settings,
            large_variables=self.train_state.read_large_variables(),
            optimizers=self.train_state.read_common_optimizers() if with_optimizers else None,
        )

    def read_joint(self, with_optimizers: bool) -> SavedTrainState:
        """Returns the state with the shards of all processes. Only process 0 calls it."""
        joint_state = self._full if with_optimizers else self._lean
        return SavedTrainState.from_dict(joint_state.read())


def _choose_file_progress(status: Status, is_last: bool) -> int:
    """Returns the number in the name of a checkpoint. The checkpoint with the highest number is the newest.

    The progress of the group includes batches that are not merged yet, so the weights can change without new progress.
    The last checkpoint of a rank must still replace an earlier checkpoint with the same progress, and
    that of the leader one of a former leader.
    """
    return status.progress if is_last and status.is_leader else status.progress - 1


class CheckpointWriter:
    """Decides when this rank writes a checkpoint of the group, and writes it."""

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        fragments: Fragments,
        late: LateParameters,
        model_hash: int,
        shapes_hash: int,
        tensors: ModelTensors,
        state: StateReader,
    ):
        self._group = group
        self._coordinator = coordinator
        self._fragments = fragments
        self._late = late
        self._model_hash = model_hash
        self._shapes_hash = shapes_hash
        self._tensors = tensors
        self._state = state
        self.saved_progress = 0  # the number in the name of the newest checkpoint
        self._recorded_exchange: tuple[int, int] | None = None  # the timeline and the progress that the worker knows
        self._is_passed_over = False  # its link was too slow for the rounds, and it has led no training since
        self._first_led_progress: int | None = None  # when this rank has become the leader
        self._last_led_cycle: int | None = None
        self.checkpoint = GroupCheckpoint(group, self._make_model_index)

    def is_of_same_model(self, checkpoint: ElasticCheckpoint) -> bool:
        return checkpoint.model_hash == self._model_hash or checkpoint.shapes_hash == self._shapes_hash

    def _has_slow_link(self) -> bool:
        return self._is_passed_over or slow_stop.is_needed(self._group, self._fragments)

    def _is_writer(self, status: Status) -> bool:
        """Returns whether this rank writes the checkpoints.

        At the end each rank leads in turn, the one with the slowest link last. The job would wait for each upload.
        """
        if not status.is_leader or self._is_passed_over:
            return False
        has_led = self._recorded_exchange is not None
        return has_led or not is_job_ending() or not self._has_slow_link()

    def _has_progress_to_save(self, status: Status, is_last: bool) -> bool:
        """Returns whether this rank writes the checkpoints, and a new checkpoint would replace the newest one."""
        is_writer = self._is_writer(status) or (is_last and self._stands_in(status))
        return is_writer and _choose_file_progress(status, is_last) > self.saved_progress

    def _stands_in(self, status: Status) -> bool:
        """Returns whether this former leader must save at the end. A new leader may know no position yet."""
        if status.is_leader or self._is_passed_over or self._last_led_cycle is None:
            return False
        return is_job_ending() and status.cycle <= self._last_led_cycle + _POSITION_CYCLES

    def _locate_on_aggregators(self, timeline: int) -> AggregatorParts:
        """Returns, for each flat array of the base, the names and sizes of its fragments on the aggregators."""
        arrays = [(lot.base, lot.trained) for lot in (self._fragments, *self._late.unfrozen_lots)]
        arrays.append((self._fragments.buffers.base, [self._fragments.buffers]))
        located = []
        for array, fragments in arrays:
            if len(array):
                sizes = {fragment.name: len(fragment.base) for fragment in fragments}
                located.append((array, sizes))
        return AggregatorParts(located, timeline)

    def _follow_lead(self, status: Status) -> None:
        if not status.is_leader:
            self._is_passed_over = self._coordinator.links().role is not Role.PROMPT
            self._first_led_progress = None
            return
        self._last_led_cycle = status.cycle
        if self._first_led_progress is None:
            self._first_led_progress = status.progress
        elif status.progress != self._first_led_progress:
            self._is_passed_over = False

    def _record_exchange(self, status: Status) -> None:
        """Tells the worker which model the aggregators have, so that it can save that model if this rank is killed.

        A former leader withdraws its record. Its worker would then have to send a file that is not copied yet all by
        itself, so on a slow link the files go too.
        """
        self._follow_lead(status)
        if self._is_writer(status):
            progress = self._coordinator.base_progress()
            if self._recorded_exchange != (status.timeline, progress):
                self._recorded_exchange = (status.timeline, progress)
                parts = self._locate_on_aggregators(status.timeline)
                self.checkpoint.record_exchange(parts, progress, self._state.train_state.read_loss())
        elif self._recorded_exchange:
            self._recorded_exchange = None
            self.checkpoint.forget_exchange()
            if not is_job_ending() and self._has_slow_link():
                self.checkpoint.withdraw()

    def is_due(self, status: Status, is_last: bool = False) -> bool:
        """Returns whether this rank must write a checkpoint now.

        Call it after each batch and each full merge, because it also keeps the worker informed of the exchanges.

        Args:
            is_last: The rank is about to stop, so the interval between checkpoints does not matter.
        """
        self._record_exchange(status)
        if not self._has_progress_to_save(status, is_last):
            return False
        return (self.checkpoint.is_due() or is_last) and bool(self._coordinator.state())

    def save(self, status: Status, is_last: bool = False, may_be_in_step: bool = False) -> None:
        """Begins to write a checkpoint, if this rank is the leader and there are new batches.

        No merge may be in flight, and later merges start when the base is copied. The coordinator hands out
        a position in the data that is so old that the base includes all batches before it.

        Args:
            is_last: The rank is about to stop. Then, and when the job ends, the call waits until the file is written.
            may_be_in_step: An optimizer may be in the middle of its step, so its state is not saved.
        """
        if self._has_progress_to_save(status, is_last) and (position := self._coordinator.state()):
            fragments = self._fragments
            self.saved_progress = _choose_file_progress(status, is_last)
            # These tensors do not change until the background thread has copied them.
            steady_tensors = [fragments.base, fragments.buffers.base, *(lot.base for lot in self._late.unfrozen_lots)]
            outer_momentum = None
            is_slow_stop = is_job_ending() and slow_stop.is_needed(self._group, fragments)
            if is_slow_stop:
                slow_stop.warn_of_momentum()
            elif is_job_ending():
                outer_momentum = momentum.read(self._group, fragments, lambda fragment: fragment.name, status.timeline)
            if outer_momentum is not None:
                steady_tensors.append(outer_momentum)
            with_optimizers = is_job_ending() and not may_be_in_step  # for a job that resumes this job
            contents = self._make_checkpoint(position, with_optimizers, outer_momentum)
            if is_slow_stop and contents.state and contents.state.optimizers:
                contents.state.optimizers = list(map(slow_stop.shrink_optimizer, contents.state.optimizers))
            self.checkpoint.start_write(self.saved_progress, contents.to_dict(), steady_tensors, fragments.background)
            self._record_exchange(self._coordinator.status())
        if is_last or is_job_ending():
            self.checkpoint.wait()

    def finish(self, status: Status, has_final_weights: bool) -> None:
        """Stops merging, and saves the final model for the case that rank 0 and the aggregators are lost.

        No merge may be in flight. Rank 0 does not wait for the copy: if rank 0 succeeds, no rank needs the copy.

        Args:
            has_final_weights: The model differs from the base only by what the script has set.
        """
        rank = self._group.rank
        self._coordinator.train(on=False)
        time.sleep(_REPORT_S)  # ranks that train on must learn that rank 0 has the final model
        is_writer = rank == 0 or ((rank < _FINAL_WRITERS or status.is_leader) and not self._is_passed_over)
        if not is_writer or not status.progress:
            return
        position = self._coordinator.state()
        if not position:
            return
        final = self._make_checkpoint(position, with_optimizers=True)  # a later job may train on
        # A checkpoint from the last cycle has the same progress, but an older position.
        progress = status.progress + 1
        if rank == 0:
            progress += 1  # so this file takes precedence over the files of other ranks
            if has_final_weights:
                self._add_script_weights(final)
        wait_seconds = 0 if rank == 0 else _FINAL_COPY_WAIT_S
        self.checkpoint.write_final(progress, final.to_dict(), wait_seconds)

    def _add_script_weights(self, final: ElasticCheckpoint) -> None:
        """Puts the weights that the script has set, if any, into the final checkpoint."""
        lots = self._late.lots
        changed = final_weights.read_changed([self._fragments, *lots.values()])
        if not changed:
            return
        main_weights, *lot_weights = changed
        final.base, final.buffers = main_weights
        final.late.lots = {number: weights.parameters for number, weights in zip(lots, lot_weights)}
        final.is_changed = True

    def _make_checkpoint(self, position: bytes, with_optimizers: bool, outer_momentum: Any = None) -> ElasticCheckpoint:
        """Collects a checkpoint's content, without copying weights. ``position`` is the group's place in the data."""
        if with_optimizers and self.checkpoint.awaits_whole:
            log.warning(
                "the optimizer of the former job has not arrived, so the checkpoint has the new one of rank %d",
                self._group.rank,
            )
        return ElasticCheckpoint(
            model_hash=self._model_hash,
            shapes_hash=self._shapes_hash,
            position=position,
            base=self._fragments.base,
            buffers=self._fragments.buffers.base,
            late=self._late.to_saved(),
            time=time.time(),
            state=self._state.read_joint(with_optimizers),
            local_buffers=dict(self._tensors.local),
            momentum=outer_momentum,
            has_momentum=outer_momentum is not None,
        )

    def _make_model_index(self, stored: State) -> ModelIndex:
        """Returns the index of the model's tensors in a checkpoint, from which the masters serve the model."""
        saved = ElasticCheckpoint.from_dict(stored)
        status = self._coordinator.status()
        # A lean copy of the checkpoint leaves out the states of the inner and the outer optimizers.
        lean_state = replace(saved.state, optimizers=None) if saved.state else None
        lean = replace(saved, momentum=None, state=lean_state)
        index = ModelIndex(
            self._tensors,
            "elastic",
            max(status.ranks, 1),
            self._coordinator.base_progress(),
            self._state.train_state.read_loss(),
            lean.to_dict(),
            AggregatorParts() if saved.is_changed else self._locate_on_aggregators(status.timeline),
        )
        bases = [(self._tensors.trained, saved.base), (self._tensors.averaged, saved.buffers)]
        for number, lot in self._late.lots.items():
            bases.append((lot.trained[0].tensors, saved.late.lots[number]))
        for tensors, base in bases:
            index.add_base(tensors, base)
        index.add_unexchanged(saved.local_buffers, saved.state.untrained if saved.state else {})
        return index
