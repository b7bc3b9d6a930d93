"""Keeps the state after each epoch, without the optimizers, on the disk of the worker.

A restarted script runs the code between its epochs again: it tests the model, saves the best model, and may stop early.
With the state of each epoch, that code does the same as before.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from nexus.errors import Corrupt
from nexus.torch.auto.variables import ScriptVariables, keep_changed
from nexus.torch.core.model import TensorsByName, optimized_tensors, shards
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
    select_process_state,
    write_state,
)

#: Writing takes at most this share of the time, plus the free seconds.
_TIME_SHARE = 0.005
_FREE_SECONDS = 5.0
_DISK_BYTES_MAX = 4 << 30
#: A larger history is not sent to a rank that has moved to another worker.
_SENT_BYTES_MAX = 256 << 20


@dataclass
class _AfterEpoch(Record):
    """What the file of an epoch contains beside the tensors of the models. Release 0.2.0 has kept only the tensors."""

    held: SavedTrainState | None = None  # The stateful objects, without the optimizers.
    variables: SavedVariables = field(default_factory=SavedVariables)


class EpochHistory:
    """A folder with one file per epoch, which has the models, stateful objects and variables after that epoch."""

    def __init__(self, train_state: TrainState, variables: ScriptVariables, folder: Path):
        self._train_state = train_state
        self._variables = variables
        self._folder = folder
        # Only process 0 of a rank uses the folder.
        self._disk_bytes = 0 if replica.process else sum(path.stat().st_size for path in folder.glob("*"))
        self._time_budget = TimeBudget(_TIME_SHARE, _FREE_SECONDS)
        self._joint_state = JointState("history", self._read_present_state)

    def _list_tensors(self) -> TensorsByName:
        """Returns the buffers of the models, and all trainable tensors of the models and the optimizers.

        Frozen parameters are left out. If they change, the train state saves them.
        """
        shards.reshard()
        tensors: TensorsByName = {}
        for index, model in enumerate(self._train_state.models):
            for name, tensor in (*model.named_parameters(), *model.named_buffers()):
                tensors[f"{index}.{name}"] = tensor
        model_tensor_ids = set(map(id, tensors.values()))
        for index, tensor in enumerate(optimized_tensors(self._train_state.optimizers).values()):
            if id(tensor) not in model_tensor_ids:
                tensors[f"optimized {index}"] = tensor
        return {
            name: tensor
            for name, tensor in tensors.items()
            if tensor.requires_grad or not isinstance(tensor, torch.nn.Parameter)
        }

    def _write_file(self, epoch: int, state: dict[str, Any]) -> None:
        """Writes the file of an epoch. It ignores a failure: a restarted rank warns of a missing epoch."""
        path = self._folder / str(epoch)
        with suppress(OSError):
            write_state(path, state, flush=False)
            self._disk_bytes += path.stat().st_size

    def _read_file(self, epoch: int) -> dict[str, Any] | None:
        """Returns the state after an epoch, or None if its file is missing or damaged."""
        try:
            return loading.read(self._folder / str(epoch))
        except (OSError, Corrupt):
            return None

    def _read_present_state(self) -> dict[str, Any]:
        """Returns the contents for the file of an epoch: tensors, stateful objects and changed variables."""
        tensors = self._list_tensors()
        variables = keep_changed(self._variables.describe(objects=self._variables.objects.read(with_files=False)))
        after_epoch = _AfterEpoch(self._train_state.read_objects(), variables)
        return {**tensors, **after_epoch.to_dict()}

    def write(self, epoch: int) -> None:
        """Saves the present state as the state after an epoch, if the budgets for time and disk space allow it."""

        def write_within_budgets() -> None:
            if not self._time_budget.has_room:
                return
            with self._time_budget.spending():
                state = self._joint_state.read()
                size = count_bytes({**state, "followers": None})  # Without the parts of the other processes.
                if self._disk_bytes + size <= _DISK_BYTES_MAX:
                    self._write_file(epoch, state)

        replica.lead("the end of a pass", write_within_budgets)

    def load(self, epoch: int) -> bool:
        """Gives the script the state that it had after an epoch. Returns False if that state was not kept."""
        saved = select_process_state(replica.lead("the history", lambda: self._read_file(epoch) or {}))
        if not saved:
            return False
        for name, tensor in self._list_tensors().items():
            if name in saved and saved[name].shape == tensor.shape:
                loading.copy(tensor, saved[name])
        after_epoch = _AfterEpoch.from_dict(saved)
        if after_epoch.held:
            self._train_state.write(after_epoch.held)
            self._variables.write(after_epoch.variables)
        return True

    def read_all(self) -> dict[int, dict[str, Any]]:
        """Returns the states by epoch, for a rank that has moved to another worker. Empty if they are too large."""
        paths = self._folder.glob("*") if self._disk_bytes <= _SENT_BYTES_MAX else ()
        states = {int(path.name): self._read_file(int(path.name)) for path in paths if path.name.isdecimal()}
        return {epoch: state for epoch, state in states.items() if state is not None}

    def add_missing(self, states: dict[int, dict[str, Any]]) -> None:
        """Writes another rank's saved states after each epoch to disk, for the epochs that this worker lacks."""
        for epoch, state in states.items():
            if not (self._folder / str(int(epoch))).exists():
                self._write_file(int(epoch), state)
            loading.release_pages(state)
