"""A rank that comes late runs its script from the beginning. This keeps the script from doing harm on its way.

The script tests the same, newest model after each finished pass. It must neither stop because that model does not
improve, nor replace the file of a better one.
"""

from __future__ import annotations

import functools
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import torch

from nexus.torch.auto.variables import Values, Variables
from nexus.torch.core.messages import log
from nexus.torch.elastic.notes import Note


class Replay:
    """marker: a file that exists if an earlier attempt of this rank has trained on this worker."""

    def __init__(self, models: Sequence[torch.nn.Module], marker: Path):
        self._models, self._marker = models, marker
        self._variables = Variables(models)
        self._first: Values = {}
        self._save = torch.save
        self._spare: Any = None
        self._written: set[str] = set()
        self._has_files = marker.exists()  # to which the best loss of the group belongs

    def begin(self) -> None:
        """The training has not changed any variable yet."""
        self._variables.begin()
        self._first = self._variables.describe(self._variables.read())["numbers"]

    def read(self) -> Values:
        """Returns the numbers that the training has changed, and the names of such copies of the model."""
        values = self._variables.describe(self._variables.read())
        return {"numbers": {name: values["numbers"][name] for name in values["changed"]}, "copies": list(values["modules"])}

    def spare_files(self) -> None:
        """Lets ``torch.save`` replace no file of an earlier attempt."""
        @functools.wraps(self._save)
        def save(obj: Any, f: Any, *arguments: Any, **options: Any) -> None:
            if not (isinstance(f, (str, os.PathLike)) and self.is_spared(f)):
                self._save(obj, f, *arguments, **options)

        torch.save = self._spare = save

    def is_spared(self, path: str | os.PathLike[str]) -> bool:
        if os.path.isfile(path) and os.path.abspath(path) not in self._written:
            self._has_files = True
            return True
        if os.path.abspath(path) not in self._written:
            log.warning("the script saves %s on its way to where the group is, so a model in it is not that of an earlier "
                        "pass: guard the call with `if not run.replaying`", os.fspath(path))
        self._written.add(os.path.abspath(path))
        return False

    def _write(self, numbers: Values) -> None:
        self._variables.write({"numbers": numbers, "changed": list(numbers)})

    def repeat_pass(self, note: Note) -> None:
        """The script has finished a pass again.

        Integers that grow by less than one in a pass begin anew: they count passes without improvement. With its old
        files, the script gets the group's best loss. Without them it forgets the best loss, and saves the model."""
        numbers = {}
        for name, value in note.variables.get("numbers", {}).items():
            first = self._first.get(name)
            if not isinstance(value, int):
                numbers[name] = value if self._has_files or first is None else first
            elif isinstance(first, int) and 0 <= value - first < note.number:
                numbers[name] = first
        for name, first in self._first.items():  # the group has this count at its first value
            if type(first) is int and name not in note.variables.get("numbers", self._first):
                numbers[name] = first
        self._write(numbers)

    def arrive(self, note: Note, others: Sequence[Any]) -> None:
        """The script is where the group is. others: objects with a state, such as moving averages."""
        self._write({name: value for name, value in note.variables.get("numbers", {}).items()
                     if isinstance(value, int) or self._has_files})
        present = self._variables.read()
        copies = [present[name] for name in note.variables.get("copies", ()) if name in present]
        for thing in [*copies, *others]:
            self._copy_model(list(thing.parameters()) if isinstance(thing, torch.nn.Module) else
                             list(getattr(thing, "shadow_params", ())))

    def _copy_model(self, average: list[torch.Tensor]) -> None:
        """A moving average of the model begins again with the common model, not with the untrained one."""
        for model in self._models:
            for parameters in (list(model.parameters()), [one for one in model.parameters() if one.requires_grad]):
                if [one.shape for one in average] == [one.shape for one in parameters]:
                    for target, source in zip(average, parameters):
                        target.detach().copy_(source.detach())
                    return

    def end(self) -> None:
        """The script may save again."""
        if self._spare is torch.save:
            torch.save = self._save
        self._marker.touch()
