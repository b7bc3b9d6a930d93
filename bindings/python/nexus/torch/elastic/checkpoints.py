"""Writes the checkpoints of an elastic job. timeline.py continues from them."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from nexus.elastic import Coordinator, Status
from nexus.group import Group
from nexus.torch.core.exchange import Fragments, final_weights, momentum
from nexus.torch.core.model import ByName, Tensors
from nexus.torch.core.rank import job_ends
from nexus.torch.core.state import GroupCheckpoint, ModelIndex, Parts, Record, SavedTrainState, State
from nexus.torch.elastic.late_parameters import LateParameters, SavedLots

#: So many ranks write the final checkpoint, beside the leader: the script of any one may still test the model.
_FINAL_WRITERS = 3
#: They wait for its copy at most so long. A minute after the end of rank 0, they are stopped.
_FINAL_S = 30.0


@dataclass
class ElasticCheckpoint(Record):
    model: int = 0  # these two as in Timeline
    shapes: int | None = None
    position: bytes | None = None  # of the coordinator
    base: Any = None
    buffers: Any = None
    late: SavedLots = field(default_factory=SavedLots)
    time: float = 0.0
    state: SavedTrainState | None = None
    own: ByName = field(default_factory=dict)  # buffers that are not exchanged
    momentum: Any = None  # of the outer optimizer, if the job ends
    is_changed: bool | None = None  # it has weights that the script has set, so the aggregators lack them


class StateSource(Protocol):
    """What only the learner knows."""

    def read_joint_state(self) -> dict[str, Any]:
        """Returns what the checkpoints contain beside the model and the position."""

    def read_loss(self) -> float | None: ...

    @property
    def has_final_weights(self) -> bool:
        """Whether the model differs from the base only by what the script has set."""


class CheckpointWriter:
    """model and shapes: as in Timeline. saved: the progress of the last checkpoint."""

    def __init__(
        self,
        group: Group,
        coordinator: Coordinator,
        fragments: Fragments,
        late: LateParameters,
        model: int,
        shapes: int,
        tensors: Tensors,
        source: StateSource,
    ):
        self._group, self._coordinator, self._fragments, self._late = group, coordinator, fragments, late
        self._model, self._shapes, self._tensors, self._source = model, shapes, tensors, source
        self.saved = 0
        self._noted: tuple[int, int, bool] | None = None  # timeline, cycle and ``merged`` at the last note
        self.checkpoint = GroupCheckpoint(group, self._index)

    def _is_unsaved(self, status: Status) -> bool:
        """Returns whether this rank writes the checkpoints, and the group has trained since the last one."""
        return status.is_leader and status.progress > self.saved

    def _find_parts(self, timeline: int) -> Parts:
        arrays = [(lot.base, lot.trained) for lot in (self._fragments, *self._late.thawed)]
        arrays.append((self._fragments.buffers.base, [self._fragments.buffers]))
        counted = [(array, {one.name: len(one.base) for one in ones}) for array, ones in arrays if len(array)]
        return Parts(counted, timeline)

    def _note_exchange(self, status: Status) -> None:
        self._noted = status.timeline, status.cycle, status.merged
        self.checkpoint.note_exchange(self._find_parts(status.timeline), status.progress, self._source.read_loss())

    def _follow(self, status: Status) -> None:
        """The leader notes each cycle for its worker."""
        if status.is_leader and self._noted != (status.timeline, status.cycle, status.merged):
            self._note_exchange(status)
        elif not status.is_leader and self._noted:
            self._noted = None
            self.checkpoint.forget_exchange()

    def is_due(self, status: Status, is_last: bool = False) -> bool:
        """Call it after each batch and each closing cycle."""
        self._follow(status)
        return self._is_unsaved(status) and (self.checkpoint.is_due() or is_last) and bool(self._coordinator.state())

    def save(self, status: Status, waits: bool = False) -> None:
        """Begins to write a checkpoint. No merge may be on its way, and later ones start when the base is copied. The
        position is so old that the base has all its batches."""
        if self._is_unsaved(status) and (position := self._coordinator.state()):
            fragments, self.saved = self._fragments, status.progress
            steady = [fragments.base, fragments.buffers.base, *(lot.base for lot in self._late.thawed)]
            kept = momentum.read(self._group, fragments, lambda one: one.name, status.timeline) if job_ends() else None
            self.checkpoint.start(
                status.progress,
                self._describe(position, kept).to_dict(),
                steady if kept is None else [*steady, kept],
                fragments.background,
            )
            self._note_exchange(self._coordinator.status())
        if waits or job_ends():
            self.checkpoint.wait()

    def finish(self, status: Status) -> None:
        """Leaves the rounds, and keeps the final model for the case that rank 0 and the aggregators are lost.

        No merge may be on its way. Rank 0 does not wait for the copy. If rank 0 succeeds, no rank needs the copy.
        """
        rank = self._group.rank
        self._coordinator.train(False)
        if (rank < _FINAL_WRITERS or status.is_leader) and status.progress and (position := self._coordinator.state()):
            # A checkpoint from the last cycle has the same progress, but an older position.
            final, progress = self._describe(position), status.progress + 1
            if not rank and self._source.has_final_weights and self._take_changes(final):
                progress += 1  # it counts before the files of other ranks
            self.checkpoint.write_final(progress, final.to_dict(), _FINAL_S if rank else 0)

    def _take_changes(self, final: ElasticCheckpoint) -> bool:
        """Gives it the weights that the script has set. Returns whether there are any."""
        lots = self._late.lots
        if changed := final_weights.read_changed([self._fragments, *lots.values()]):
            final.base, final.buffers = changed[0]
            final.late.lots = {number: weights.parameters for number, weights in zip(lots, changed[1:])}
            final.is_changed = True
        return bool(changed)

    def _describe(self, position: bytes, kept: Any = None) -> ElasticCheckpoint:
        return ElasticCheckpoint(
            self._model,
            self._shapes,
            position,
            self._fragments.base,
            self._fragments.buffers.base,
            self._late.describe(),
            time.time(),
            SavedTrainState.from_dict(self._source.read_joint_state()),
            dict(self._tensors.own),
            kept,
        )

    def _index(self, stored: State) -> ModelIndex:
        found, status = ElasticCheckpoint.from_dict(stored), self._coordinator.status()
        lean = replace(found, momentum=None, state=found.state and replace(found.state, optimizers=None))
        index = ModelIndex(
            self._tensors,
            "elastic",
            max(status.ranks, 1),
            status.progress,
            self._source.read_loss(),
            lean.to_dict(),
            Parts() if found.is_changed else self._find_parts(status.timeline),
        )
        for tensors, base in (
            (self._tensors.trained, found.base),
            (self._tensors.averaged, found.buffers),
            *((lot.trained[0].tensors, found.late.lots[number]) for number, lot in self._late.lots.items()),
        ):
            index.add_base(tensors, base)
        index.add(found.own, found.state.untrained if found.state else {})
        return index
