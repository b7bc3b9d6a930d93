"""The state after each pass, without the optimizers, on the disk of the worker.

A restarted script runs again what stands between its passes: it tests the model, saves the best one, and may stop
early. With the state of each pass, it does the same as before.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from nexus.errors import Corrupt
from nexus.torch.auto.variables import Variables, keep_changed
from nexus.torch.core.model import ByName, optimized, shards
from nexus.torch.core.rank import replica
from nexus.torch.core.state import (
    JointState,
    Record,
    SavedTrainState,
    SavedVariables,
    TimeBudget,
    TrainState,
    count_bytes,
    loading,
    select_own,
    write_state,
)

#: Writing takes at most this share of the time, and so many seconds more.
SHARE, FREE_SECONDS = 0.005, 5.0
#: Bytes on disk, and bytes that a rank sends to one that has moved.
KEPT_MAX, SENT_MAX = 4 << 30, 256 << 20


@dataclass
class _AfterEpoch(Record):
    """Stands beside the tensors of the models. Release 0.2.0 has kept only those."""

    held: SavedTrainState | None = None
    variables: SavedVariables = field(default_factory=SavedVariables)


class History:
    def __init__(self, holders: TrainState, variables: Variables, folder: Path):
        self._holders, self._variables, self._folder = holders, variables, folder
        self._size = 0 if replica.process else sum(path.stat().st_size for path in folder.glob("*"))
        self._time, self._state = TimeBudget(SHARE, FREE_SECONDS), JointState("history", self._read_state)

    def _tensors(self) -> ByName:
        """The holders have the frozen parameters that change."""
        shards.reshard()
        found = {
            f"{index}.{name}": tensor
            for index, model in enumerate(self._holders.models)
            for name, tensor in (*model.named_parameters(), *model.named_buffers())
        }
        known = set(map(id, found.values()))
        found.update(
            {
                f"optimized {index}": tensor
                for index, tensor in enumerate(optimized(self._holders.optimizers).values())
                if id(tensor) not in known
            }
        )
        return {
            name: tensor
            for name, tensor in found.items()
            if tensor.requires_grad or not isinstance(tensor, torch.nn.Parameter)
        }

    def _put(self, number: int, state: dict[str, Any]) -> None:
        path = self._folder / str(number)
        with suppress(OSError):  # a restarted rank says what is missing
            write_state(path, state, flush=False)
            self._size += path.stat().st_size

    def _read(self, number: int) -> dict[str, Any] | None:
        try:
            return loading.read(self._folder / str(number))
        except (OSError, Corrupt):
            return None

    def _read_state(self) -> dict[str, Any]:
        return {
            **self._tensors(),
            **_AfterEpoch(self._holders.read_objects(), keep_changed(self._variables.describe())).to_dict(),
        }

    def write(self, number: int) -> None:
        """Keeps the present state as that of a pass, if there is room and time."""

        def write() -> None:
            if self._time.has_room:
                with self._time.spending():
                    state = self._state.read()
                    if self._size + count_bytes({**state, "followers": None}) <= KEPT_MAX:
                        self._put(number, state)

        replica.lead("the end of a pass", write)

    def load(self, number: int) -> bool:
        """Gives the script the state of a pass. Returns False if that was not kept."""
        saved = select_own(replica.lead("the history", lambda: self._read(number) or {}))
        if not saved:
            return False
        for name, tensor in self._tensors().items():
            if name in saved and saved[name].shape == tensor.shape:
                loading.copy(tensor, saved[name])
        if (after := _AfterEpoch.from_dict(saved)).held:
            self._holders.write(after.held)
            self._variables.write(after.variables)
        return True

    def send(self) -> dict[int, dict[str, Any]]:
        """Returns the history for a rank that has moved."""
        paths = self._folder.glob("*") if self._size <= SENT_MAX else ()
        found = {int(path.name): self._read(int(path.name)) for path in paths if path.name.isdecimal()}
        return {number: state for number, state in found.items() if state is not None}

    def receive(self, passes: dict[int, dict[str, Any]]) -> None:
        for number, state in passes.items():
            if not (self._folder / str(int(number))).exists():
                self._put(int(number), state)
            loading.release(state)
