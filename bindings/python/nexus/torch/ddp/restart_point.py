"""The *restart point*: the place in the script at which a rank continues if it gets the present state.

That state is read during an exchange, in the middle of the next batch. So the point keeps the earlier values of what
the script changes on its way there.
"""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from enum import Enum, auto

import torch

from nexus.torch.core.data import Position
from nexus.torch.core.model import TensorsByName, read_gradients
from nexus.torch.core.state import SavedTrainState, State, TrainState, is_stateful, to_plain
from nexus.torch.ddp.script import ScriptObserver


class PointState(Enum):
    """Where the point is. An exchange leads from each state to ``IN_BATCH``."""

    IN_BATCH = auto()  # After an exchange whose batch has not ended.
    AFTER_BATCH = auto()
    AFTER_EPOCH = auto()  # A restarted rank repeats the script's code after that epoch.


class RestartPoint:
    """The position, the script's values and the train state that belong to the last exchange."""

    def __init__(self, train_state: TrainState, script: ScriptObserver):
        self._train_state = train_state
        self._script = script
        self._state = PointState.AFTER_BATCH
        self.position = Position(0, 0, start_generators={})
        self.variables: State = {}
        self._named_state: State | None = None
        # The gradients that the last exchange has averaged, if no step has used them yet.
        self.gradients: TensorsByName = {}
        self._train_state_at_epoch_end: SavedTrainState | None = None

    @property
    def has_open_batch(self) -> bool:
        return self._state is PointState.IN_BATCH

    @property
    def is_after_epoch(self) -> bool:
        return self._state is PointState.AFTER_EPOCH

    def _enter(self, state: PointState) -> None:
        """Changes the state, and asserts the invariants."""
        self._state = state
        has_copy = self._train_state_at_epoch_end is not None
        assert has_copy == self.is_after_epoch, "the train state is kept exactly from an epoch's end to an exchange"
        if self.has_open_batch:
            assert not self.gradients and not self.position.pending_batches, "only a batch's end shows accumulation"

    def move_to_exchange(self, position: Position) -> None:
        self.position = replace(position, pending_batches=0)
        self.gradients = {}
        self._train_state_at_epoch_end = None
        self._enter(PointState.IN_BATCH)

    def move_to_batch_end(self, position: Position) -> None:
        assert self.has_open_batch
        self._enter(PointState.AFTER_BATCH)
        self.position = replace(position)
        self.keep_script_values()
        if position.pending_batches:
            # The script accumulates gradients, and the next backward changes them.
            gradients = read_gradients(self._train_state.optimizers)
            self.gradients = {name: gradient.clone() for name, gradient in gradients.items()}

    def move_to_epoch_end(self, position: Position) -> None:
        assert not self.is_after_epoch
        self.position.ended = self.position.epoch == position.epoch and position.ended
        self._train_state_at_epoch_end = self.read_train_state()
        self._enter(PointState.AFTER_EPOCH)

    def move_to_next_epoch(self, position: Position) -> None:
        """Skips the end of an epoch that was not seen, because the script has already run its code after that epoch."""
        assert not self.is_after_epoch
        self.keep_script_values()
        self.variables = {}
        untrained_epochs = position.untrained_epochs if position.trains else position.untrained_epochs + 1
        self.position = Position(position.epoch + 1, start_generators={}, untrained_epochs=untrained_epochs)
        self._enter(PointState.AFTER_BATCH)

    def move_to_saved(self, position: Position, gradients: TensorsByName) -> None:
        assert self._state is PointState.AFTER_BATCH, "a rank that catches up makes no exchange and ends no epoch"
        self.position = position
        self.gradients = gradients
        self.keep_script_values()

    def keep_script_values(self) -> None:
        """Records the script's variables and its named state.

        Plain values and tensors are copied, because the next batch may change them before its exchange. Stateful
        objects need no copy, because they change only after a step.
        """
        named = self._train_state.named
        self.variables = self._script.read_variables()
        self._named_state = {
            name: saved if is_stateful(named.values[name]) else deepcopy(saved) for name, saved in named.read().items()
        }

    def read_train_state(self) -> SavedTrainState:
        """Returns the train state at this point, as plain values."""
        if self._train_state_at_epoch_end:
            return self._train_state_at_epoch_end
        saved = self._train_state.read()
        if self._named_state is not None:
            saved.named = self._named_state
        # The snapshot has the untrained tensors in its model.
        saved.untrained = {
            name: value for name, value in saved.untrained.items() if not isinstance(value, torch.Tensor)
        }
        return SavedTrainState.from_dict(to_plain(saved.to_dict()))
