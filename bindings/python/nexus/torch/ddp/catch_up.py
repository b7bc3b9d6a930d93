"""Holds the snapshot of another rank or of a checkpoint until the script has caught up with it."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

import torch

from nexus.group import Group
from nexus.torch.core.data import Position
from nexus.torch.core.model import TensorsByName
from nexus.torch.core.rank import RESUMED, log
from nexus.torch.core.state import SynchronousSnapshot, TrainState, schedules
from nexus.torch.core.state.snapshots import SavedSchedule
from nexus.torch.ddp.saved_model import SavedModel

#: The fields of a ``Position`` that a snapshot has in its ``details``, by their stored keys.
POSITION_DETAILS = {
    "ended": "ended",
    "unused": "untrained_epochs",
    "pending": "pending_batches",
    "period": "batches_per_step",
}


def read_position(saved: SynchronousSnapshot) -> Position:
    """Returns the position in the data that a snapshot has. The position has this rank's present generators."""
    details = {POSITION_DETAILS[key]: value for key, value in saved.details.items()}
    return Position(*saved.position, **details)


class CatchUpState(Enum):
    BEFORE_LOOP = auto()  # The script may still create schedulers, or load a checkpoint of its own.
    REPLAYING = auto()
    DONE = auto()  # Also if there was nothing to catch up with.


class _Resize(NamedTuple):
    """The schedule of a former job of another size, and the batches of its open epoch in that job and in this one."""

    schedule: SavedSchedule
    batches_before: int
    batches_after: int


def _resize_position(saved: SynchronousSnapshot, world_size: int) -> _Resize | None:
    """Converts the position in the snapshot of a job with another number of ranks to the batches of this job.

    The new position follows an optimizer step, so the accumulated gradients are dropped.
    """
    if not saved.schedule or saved.schedule.width == world_size:
        return None
    before = read_position(saved)
    after = before.resize(saved.schedule.width / world_size)
    saved.position = (after.epoch, after.batches_given)
    saved.details = {**saved.details, "pending": 0}
    saved.gradients = {}
    if before.ended:
        return _Resize(saved.schedule, 0, 0)
    return _Resize(saved.schedule, before.batches_given, after.batches_given)


class CatchUp:
    """Adapts a snapshot to this job, and decides when the model gets its weights."""

    def __init__(self, group: Group, model: SavedModel):
        self._group = group
        self._model = model
        self.state = CatchUpState.DONE
        self.saved = SynchronousSnapshot()
        self._resize: _Resize | None = None
        # After a resize: the steps of each scheduler at the size of this job.
        self.scheduler_steps: list[int] | None = None
        # In a resumed job: the model as the script has created it.
        self._script_model: TensorsByName = {}

    def _move(self, old: CatchUpState, new: CatchUpState) -> None:
        """Changes the state, and asserts the invariants."""
        assert self.state is old, f"catching up is {self.state.name}, not {old.name}"
        self.state = new
        assert (self.saved.steps > 0) == (new is not CatchUpState.DONE), "a snapshot is kept exactly until the end"
        if new is not CatchUpState.BEFORE_LOOP:
            assert not self._resize and not self._script_model, "the first epoch uses these up"

    def begin(self, saved: SynchronousSnapshot) -> None:
        self._model.omitted.checksums = dict(saved.frozen)
        if not saved.steps:
            # All ranks have failed before the first checkpoint, and share the state of a rank that has made no step.
            self._model.load(saved.model)
            self._model.omitted.check(self._group.rank)
            return
        self.saved = saved
        self._resize = _resize_position(saved, self._group.world_size)
        if RESUMED and saved.is_checkpoint:
            tensors = self._model.list_tensors()
            self._script_model = {name: tensor.detach().to("cpu", copy=True) for name, tensor in tensors.items()}
        self._move(CatchUpState.DONE, CatchUpState.BEFORE_LOOP)
        # A checkpoint of this same job is applied later, because the script may have loaded a checkpoint of its own.
        if RESUMED or not saved.is_checkpoint:
            self._model.load(saved.model)

    def is_overtaken(self, epoch_counters: dict[str, int]) -> bool:
        """Returns whether the script resumes from a checkpoint of its own: its epoch counters begin elsewhere."""
        differs = any(epoch_counters.get(name, first) != first for name, first in self.saved.epochs.items())
        return differs and bool(self.saved.is_checkpoint)

    def discard(self) -> None:
        """Drops the checkpoint, and gives the script its own model back."""
        log.info("the script of rank %d resumes by itself, so the checkpoint of Nexus is not used", self._group.rank)
        # The script may also have loaded its model after the constructor. That model must stay.
        if self._script_model and self._has_saved_model():
            self._model.load(self._script_model)
        self._script_model = {}
        self._resize = None
        self.saved = SynchronousSnapshot()
        self._move(CatchUpState.BEFORE_LOOP, CatchUpState.DONE)

    def _has_saved_model(self) -> bool:
        tensors = self._model.list_tensors()
        return all(torch.equal(tensor.cpu(), self.saved.model[name]) for name, tensor in tensors.items())

    def begin_replay(self, train_state: TrainState) -> None:
        """Converts the saved step counts to this job's number of ranks, now that the script has its schedulers."""
        if resize := self._resize:
            epoch, _ = self.saved.position
            ratio = resize.schedule.width / self._group.world_size
            resizing = schedules.Resizing(train_state, resize.schedule, epoch, ratio)
            resizing.align(self.saved.steps, resize.batches_before, resize.batches_after)
            resizing.convert_script_counters(self.saved.script.variables, self.saved.steps)
            self.scheduler_steps = resizing.convert_scheduler_steps()
        self._script_model = {}
        self._resize = None
        self._move(CatchUpState.BEFORE_LOOP, CatchUpState.REPLAYING)

    def finish(self) -> SynchronousSnapshot:
        """Loads the saved model, and hands over the snapshot."""
        saved = self.saved
        self._model.omitted.check(self._group.rank)
        self._model.load(saved.model)
        self.saved = SynchronousSnapshot()
        self._move(CatchUpState.REPLAYING, CatchUpState.DONE)
        return saved
