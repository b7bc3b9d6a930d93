"""The state of a script as its last pass has ended.

The final checkpoint is written later, when the script has stepped its schedulers once more, and its functions have
returned. A job that trains on runs the code after that pass again, so it needs the state from before it.
"""

from __future__ import annotations

import weakref
from copy import deepcopy
from dataclasses import replace
from typing import Any, NamedTuple

from nexus.torch.auto.variables import Values, Variables
from nexus.torch.core.data import Position
from nexus.torch.core.state import SavedRates, Snapshot, State, TrainState, plain
from nexus.torch.core.state.schedules import read_groups


class _Kept(NamedTuple):
    position: Position
    variables: Values
    named: State
    groups: list[State]
    schedulers: list[tuple[weakref.ref[Any], State]]


class LastEpoch:
    """It searches for schedulers only once, because that takes long. It keeps none alive."""

    def __init__(self, holders: TrainState, variables: Variables):
        self._holders, self._variables = holders, variables
        self._schedulers: list[weakref.ref[Any]] | None = None
        self._kept: _Kept | None = None

    def keep(self, position: Position) -> None:
        """A pass that has trained ends."""
        holders = self._holders
        if self._schedulers is None or holders.has_searched:
            self._schedulers = [weakref.ref(one) for one in holders.schedulers]
        states = [(known, deepcopy(plain(one.state_dict()))) for known in self._schedulers if (one := known())]
        self._kept = _Kept(
            replace(position), self._variables.read(), holders.named.read(), read_groups(holders), states
        )

    @property
    def is_kept(self) -> bool:
        return self._kept is not None

    def forget(self) -> None:
        """The training goes on."""
        self._kept = None

    def rewind(self, snapshot: Snapshot) -> tuple[Position, Values] | None:
        """Gives a snapshot the named state and the rates of that moment. Returns its position and its variables."""
        if not (kept := self._kept) or not snapshot.schedule:
            return None
        live, states = snapshot.schedule.rates, {id(known()): state for known, state in kept.schedulers}
        snapshot.schedule.rates = SavedRates(
            [*kept.groups, *live.groups[len(kept.groups) :]],
            live.kinds,
            [states.get(id(one), state) for one, state in zip(self._holders.schedulers, live.states)],
        )
        snapshot.named = kept.named
        return kept.position, kept.variables
