"""Keeps a script from doing harm while it catches up with the group of an elastic job.

A rank that comes late runs its script from the beginning. The script tests the same, newest model after each finished
epoch. It must neither stop because that model does not improve, nor replace the file of a better model.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from nexus.torch.auto.files import FileGuard
from nexus.torch.auto.variables import ScriptVariables, Values, format_names, keep_changed
from nexus.torch.core.rank import RESUMED, activity, log, replica
from nexus.torch.core.state import SavedVariables

#: A warning lists at most so many files.
_LISTED_FILES_MAX = 10


class ReplayGuard:
    """The guard of a script's variables and files while a late rank of an elastic job replays the finished epochs."""

    def __init__(self, models: Sequence[torch.nn.Module], marker: Path):
        """The file ``marker`` exists if this rank has trained on this worker before a restart."""
        self._models = models
        self._marker = marker
        self.variables = ScriptVariables(models)
        self._initial_numbers: Values = {}
        self._integers_before_epoch: Values = {}
        self.files = FileGuard()
        self._has_trained_here = marker.exists()

    def _has_earlier_files(self) -> bool:
        """Returns whether the script's files from before a restart are here, such as the model with the best loss."""
        return replica.lead("the files", lambda: self._has_trained_here or self.files.has_blocked_save)

    def record_initial(self) -> None:
        """Records the script's variables before the training has changed any."""
        self.variables.record_initial()
        self._initial_numbers = self.variables.describe().numbers

    @activity.exchanging
    def begin_epoch(self) -> None:
        """Records the script's integers, to tell later which of them the epoch itself has changed."""
        self._integers_before_epoch = {key: value for key, value in self.variables.read().items() if type(value) is int}

    @activity.exchanging
    def read_changed(self) -> SavedVariables:
        """Returns the variables to publish for ranks that join later: changed numbers, and names of model copies."""
        saved = keep_changed(self.variables.describe())
        return replace(saved, modules={}, copies=list(saved.modules))

    def _assign_numbers(self, saved: SavedVariables, numbers: Values) -> None:
        """Assigns ``numbers`` to the script's variables, in place of the numbers in ``saved``."""
        self.variables.write(replace(saved, numbers=numbers, changed=list(numbers)))

    def end_replayed_epoch(self, saved: SavedVariables | None, epochs: int) -> None:
        """Keeps a late script from stopping early or losing its best model, after an epoch that others had finished.

        Integers that grow by less than 1 per epoch are reset: they count the epochs without improvement. A script that
        has its earlier files gets the group's best loss. Any other script forgets the best loss, and saves the model.
        """
        self.files.track_writes()
        has_files = self._has_earlier_files()
        if not saved:
            return
        # An integer that the group has not changed gets its initial value.
        numbers = {
            key: initial
            for key, initial in self._initial_numbers.items()
            if type(initial) is int and key not in saved.numbers
        }
        for key, value in saved.numbers.items():
            initial = self._initial_numbers.get(key)
            if not isinstance(value, int):
                numbers[key] = value if has_files or initial is None else initial
            elif isinstance(initial, int) and 0 <= value - initial < epochs:
                numbers[key] = initial

        # What the epoch itself has counted stays, because the script may divide by that count.
        present = self.variables.read()
        before = self._integers_before_epoch
        untouched_by_epoch = {
            key: value for key, value in numbers.items() if key not in before or present.get(key) is before[key]
        }
        self._assign_numbers(saved, untouched_by_epoch)

    def restore_caught_up(self, saved: SavedVariables, stateful_objects: Sequence[Any]) -> None:
        """Gives a late script the other ranks' variables when it reaches them, and resets its moving averages."""
        has_files = self._has_earlier_files()
        # A float may be the best loss, which is valid only together with the file of the best model.
        numbers = {key: value for key, value in saved.numbers.items() if isinstance(value, int) or has_files}
        self._assign_numbers(saved, numbers)
        self.variables.log_restored()
        if unrestored := saved.numbers.keys() - numbers:
            log.info(
                "these variables are not restored, because they may belong to files on another worker: %s",
                ", ".join(format_names(unrestored)),
            )

        present = self.variables.read()
        model_copies = [present[key] for key in saved.copies or () if key in present]
        restarted_classes = set()
        for candidate in [*model_copies, *stateful_objects]:
            if isinstance(candidate, torch.nn.Module):
                tensors = list(candidate.parameters())
            else:
                tensors = list(getattr(candidate, "shadow_params", ()))
            if self._restart_average(tensors):
                restarted_classes.add(type(candidate).__name__)
        if restarted_classes and RESUMED:
            log.warning(
                "in an elastic job, a copy or moving average of the model begins anew with the present model: "
                '%s. To keep it, name it, as in state={"ema": ema}',
                ", ".join(sorted(restarted_classes)),
            )

    def _restart_average(self, average: Sequence[torch.Tensor]) -> bool:
        """Copies a model's parameters into the tensors of a moving average, which still has the untrained model.

        Returns:
            Whether the tensors are such an average: they have the shapes of all, or all trainable, parameters.
        """
        for model in self._models:
            all_parameters = list(model.parameters())
            trainable_parameters = [parameter for parameter in model.parameters() if parameter.requires_grad]
            for parameters in (all_parameters, trainable_parameters):
                if [tensor.shape for tensor in average] == [parameter.shape for parameter in parameters]:
                    for target, source in zip(average, parameters):
                        target.detach().copy_(source.detach())
                    return bool(average)
        return False

    def end(self) -> None:
        """Lets a late script replace files again once it has reached the others. Warns of files written on its way."""
        if written := self.files.release():
            listing = ", ".join(written[:_LISTED_FILES_MAX])
            if len(written) > _LISTED_FILES_MAX:
                listing += " and more"
            log.warning(
                "on its way to where the group is, the script has written %s. What stands there for earlier epochs "
                "comes from the newest model: guard that code with `if not run.replaying`, or use the class "
                "nexus.torch.DiLoCo, which repeats no epoch",
                listing,
            )
        self._marker.touch()
