"""A rank that comes late runs its script from the beginning. This keeps the script from doing harm on its way.

The script tests the same, newest model after each finished pass. It must neither stop because that model does not
improve, nor replace the file of a better one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from nexus.torch.auto.files import Files
from nexus.torch.auto.variables import Values, Variables, keep_changed, shorten
from nexus.torch.core.rank import RESUMED, activity, log, replica
from nexus.torch.core.state import SavedVariables


class Replay:
    """marker: a file that exists if an earlier attempt of this rank has trained on this worker."""

    def __init__(self, models: Sequence[torch.nn.Module], marker: Path):
        self._models, self._marker = models, marker
        self.variables = Variables(models)
        self._first: Values = {}
        self._before_pass: Values = {}
        self.files = Files()
        self._has_trained = marker.exists()

    def _has_files(self) -> bool:
        """Returns whether the script has the files to which the best loss of the group belongs."""
        return replica.lead("the files", lambda: self._has_trained or self.files.has_spared)

    def begin(self) -> None:
        """The training has not changed any variable yet."""
        self.variables.begin()
        self._first = self.variables.describe().numbers

    @activity.exchanging
    def begin_pass(self) -> None:
        self._before_pass = {name: value for name, value in self.variables.read().items() if type(value) is int}

    @activity.exchanging
    def read(self) -> SavedVariables:
        """Returns the numbers that the training has changed, and the names of such copies of the model."""
        saved = keep_changed(self.variables.describe())
        return replace(saved, modules={}, copies=list(saved.modules))

    def _write(self, saved: SavedVariables, numbers: Values) -> None:
        self.variables.write(replace(saved, numbers=numbers, changed=list(numbers)))

    def repeat_pass(self, saved: SavedVariables | None, passes: int) -> None:
        """The script has finished a pass again. saved: the variables of the group after so many passes.

        Integers that grow by less than one in a pass begin anew: they count passes without improvement. With its old
        files, the script gets the group's best loss. Without them it forgets the best loss, and saves the model."""
        self.files.watch()
        has_files = self._has_files()
        if not saved:
            return
        numbers = {
            name: first for name, first in self._first.items() if type(first) is int and name not in saved.numbers
        }
        for name, value in saved.numbers.items():
            first = self._first.get(name)
            if not isinstance(value, int):
                numbers[name] = value if has_files or first is None else first
            elif isinstance(first, int) and 0 <= value - first < passes:
                numbers[name] = first
        present = self.variables.read()  # what the pass itself has counted stays: the script may divide by it
        self._write(
            saved,
            {
                name: value
                for name, value in numbers.items()
                if name not in self._before_pass or present.get(name) is self._before_pass[name]
            },
        )

    def arrive(self, saved: SavedVariables, others: Sequence[Any]) -> None:
        """The script is where the group is. others: objects with a state, such as moving averages."""
        has_files = self._has_files()
        numbers = {name: value for name, value in saved.numbers.items() if isinstance(value, int) or has_files}
        self._write(saved, numbers)
        self.variables.tell()
        if lost := saved.numbers.keys() - numbers:
            log.info(
                "these variables are not restored, because they may belong to files on another worker: %s",
                ", ".join(shorten(lost)),
            )
        present = self.variables.read()
        begun = set()
        for thing in [*(present[name] for name in saved.copies or () if name in present), *others]:
            is_module = isinstance(thing, torch.nn.Module)
            if self._copy_model(list(thing.parameters() if is_module else getattr(thing, "shadow_params", ()))):
                begun.add(type(thing).__name__)
        if begun and RESUMED:
            log.warning(
                "in an elastic job, a copy or moving average of the model begins anew with the present model: "
                '%s. To keep it, name it, as in state={"ema": ema}',
                ", ".join(sorted(begun)),
            )

    def _copy_model(self, average: list[torch.Tensor]) -> bool:
        """A moving average of the model begins again with the common model, not with the untrained one. Returns whether
        it is one."""
        for model in self._models:
            for parameters in (list(model.parameters()), [one for one in model.parameters() if one.requires_grad]):
                if [one.shape for one in average] == [one.shape for one in parameters]:
                    for target, source in zip(average, parameters):
                        target.detach().copy_(source.detach())
                    return bool(average)
        return False

    def end(self) -> None:
        """The script may save again."""
        if written := self.files.release():
            log.warning(
                "on its way to where the group is, the script has written %s. What stands there for earlier epochs "
                "comes from the newest model: guard that code with `if not run.replaying`, or use the class "
                "nexus.torch.DiLoCo, which repeats no epoch",
                ", ".join(written[:10]) + " and more" * (len(written) > 10),
            )
        self._marker.touch()
