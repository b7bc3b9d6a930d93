"""Keeps the state that a script had at the end of its last epoch.

The final checkpoint is written later, when the script has stepped its schedulers once more, and its functions have
returned. A job that trains on runs the code after that epoch again, so it needs the state from before that code.
"""

from __future__ import annotations

import weakref
from copy import deepcopy
from dataclasses import replace
from typing import Any, NamedTuple

from nexus.torch.auto.variables import ScriptVariables, Values
from nexus.torch.core.data import Position
from nexus.torch.core.state import SavedObjects, SavedRates, Snapshot, State, TrainState, to_plain
from nexus.torch.core.state.schedules import read_groups


class _EpochEnd(NamedTuple):
    """The state of a script at the end of an epoch."""

    position: Position
    variables: Values
    objects: SavedObjects
    named: State
    param_groups: list[State]
    scheduler_states: list[tuple[weakref.ref[Any], State]]


class LastEpoch:
    """The state of a script at the end of its latest epoch, kept for the final checkpoint until the training goes on.

    It searches the heap for schedulers only once, because a search takes long. It keeps no scheduler alive.
    """

    def __init__(self, train_state: TrainState, variables: ScriptVariables):
        self._train_state = train_state
        self._variables = variables
        self._scheduler_refs: list[weakref.ref[Any]] | None = None
        self._captured: _EpochEnd | None = None

    def capture(self, position: Position) -> None:
        """Records the position, the variables, the named state and the learning rates as a training epoch ends."""
        train_state = self._train_state
        if self._scheduler_refs is None or train_state.has_searched:
            self._scheduler_refs = [weakref.ref(scheduler) for scheduler in train_state.schedulers]
        scheduler_states = []
        for reference in self._scheduler_refs:
            if scheduler := reference():
                scheduler_states.append((reference, deepcopy(to_plain(scheduler.state_dict()))))
        self._captured = _EpochEnd(
            position=replace(position),
            variables=self._variables.read(),
            objects=self._variables.objects.read(),
            named=train_state.named.read(),
            param_groups=read_groups(train_state),
            scheduler_states=scheduler_states,
        )

    @property
    def is_captured(self) -> bool:
        """Whether an epoch has ended, and the script has not trained since."""
        return self._captured is not None

    def discard(self) -> None:
        """Drops the captured state, because the training goes on."""
        self._captured = None

    def rewind(self, snapshot: Snapshot) -> tuple[Position, Values, SavedObjects] | None:
        """Sets ``state=``, the learning rates and the schedulers in a state to be saved back to the last epoch's end.

        Returns:
            The position and the script's variables at that moment, or None if the snapshot stays as it is.
        """
        captured = self._captured
        if not captured or not snapshot.schedule:
            return None
        present = snapshot.schedule.rates
        # Parameter groups and schedulers that the script has added since then keep their present state.
        states_by_id = {id(reference()): state for reference, state in captured.scheduler_states}
        groups = [*captured.param_groups, *present.groups[len(captured.param_groups) :]]
        states = [
            states_by_id.get(id(scheduler), present_state)
            for scheduler, present_state in zip(self._train_state.schedulers, present.states)
        ]
        snapshot.schedule.rates = SavedRates(groups, present.scheduler_classes, states)
        snapshot.named = captured.named
        return captured.position, captured.variables, captured.objects
