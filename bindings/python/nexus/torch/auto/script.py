"""Brings a restarted script to the state that it had, outside the objects that it has given to Nexus."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Sequence
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.auto.history import History
from nexus.torch.auto.variables import Values, Variables
from nexus.torch.core.messages import log
from nexus.torch.core.task_files import task_path


def _spare_files(save: Callable[..., None]) -> Callable[..., None]:
    """Returns a ``torch.save`` that replaces no file. An earlier attempt has written those with the right optimizer."""
    @functools.wraps(save)
    def spare(obj: Any, f: Any, *arguments: Any, **options: Any) -> None:
        if not (isinstance(f, (str, os.PathLike)) and os.path.isfile(f)):
            save(obj, f, *arguments, **options)

    return spare


class Script:
    """The variables of a script, and the models that it has seen after its passes."""

    def __init__(self, group: Group, models: Sequence[torch.nn.Module]):
        self.variables = Variables(models)
        self.history = History(models, task_path(group, "history"))
        self._idle: list[int] = []  # passes that did not train
        self._saved: Values = {}
        self._save = torch.save
        self._trained = self._warned = False

    def read(self, values: Values | None = None, for_others: bool = False) -> dict[str, Any]:
        """Returns the state. values: of the variables; None: the present ones."""
        return {"variables": self.variables.describe(self.variables.read() if values is None else values),
                "idle": self._idle, "history": self.history.send() if for_others else {}}

    def expect(self, state: dict[str, Any]) -> None:
        """Takes the state to which the script returns."""
        self._saved, self._idle = state.get("variables", {}), state.get("idle", [])
        self.history.receive(state.get("history", {}))

    def begin_pass(self, number: int, last_trained: bool) -> None:
        self._trained = self._trained or number > 0 and last_trained
        if number > 0 and not last_trained and number - 1 not in self._idle:
            self._idle.append(number - 1)
        if not self._trained:
            self.variables.begin()

    def has_trained(self, number: int) -> bool:
        return number not in self._idle

    def repeat_pass(self, number: int) -> None:
        """The restarted script has finished a pass again."""
        torch.save = _spare_files(self._save)
        if self.history.load(number):
            return
        self.variables.write(self._saved, integers=False)  # the script keeps its best model; it counts the passes
        if not self._warned:
            self._warned = True
            log.warning("the model after pass %d was not kept, so the script sees a later one there. It may "
                        "stop early or save a wrong checkpoint: guard that code with \"if not run.replaying\"", number + 1)

    def restore(self) -> None:
        torch.save = self._save
        self.variables.write(self._saved)
        self._saved, self._trained = {}, True
