"""Keeps an epoch that runs again from leaving a trace, if the script does not see the model of that epoch.

The script then tests the same, newest model after each finished epoch. That must neither use up its patience, nor
replace the file of a better model. All variables are restored later, when the script has reached its saved place.
"""

from __future__ import annotations

from typing import Any

from nexus.torch.auto import frames, program
from nexus.torch.auto.encoding import is_new_dict, pair_lists
from nexus.torch.auto.scopes import strip_scope
from nexus.torch.auto.skipping import Skipper
from nexus.torch.auto.variables import ScriptVariables, Values
from nexus.torch.core.rank import Refusal, activity, ending, log
from nexus.torch.core.state import SavedObjects, SavedVariables

_ENDED_EARLY = (
    "the script has ended after {} of the epochs that it runs again, before it has reached the place of the "
    "checkpoint, so it has trained nothing. It sees the newest model in each of these epochs, and has probably stopped "
    'early for that. Write "for epoch in run.epochs(count)", which repeats no epoch, or guard early stopping with '
    '"if not run.replaying"'
)


def _write_first_items(present: Any, encoded: Any) -> None:
    """Gives the lists of floats in a value the first items of their saved form."""
    for items, saved_items in pair_lists(present, encoded):
        first_items = saved_items[: len(items)]
        if len(first_items) == len(items) and all(type(item) is float for item in first_items):
            items.clear()
            items.extend(first_items)


class Rewind:
    """Sets the variables that the code between two epochs reads, before that code runs."""

    def __init__(self, variables: ScriptVariables):
        self._variables = variables
        self._before_epoch: Values = {}
        self._dicts_before_epoch: Values = {}
        self._assigned: Values = {}  # The integers of the last call of ``end_epoch``.
        self._counting: set[str] = set()  # The integers that the script has changed between two epochs.
        self._epochs = 0
        self._is_unexplained = False

    @activity.exchanging
    def begin_epoch(self) -> None:
        self._before_epoch = self._variables.read()
        self._dicts_before_epoch = self._variables.list_dicts()
        self._counting.update(key for key, value in self._assigned.items() if self._has_changed(key, value))

    def _has_changed(self, key: str, assigned: int) -> bool:
        present = self._before_epoch.get(key, assigned)
        return type(present) is not int or present != assigned

    def _choose_integer(self, key: str, saved: SavedVariables, epochs: int, keeps_best: bool) -> int | None:
        """Returns the value of an integer that has moved by less than 1 in each epoch, and None for any other.

        One that the script changes after each test counts the epochs without improvement, and begins anew. Another
        one may be the epoch of the best model.
        """
        initial = self._variables.initial_numbers.get(key, 0)
        if type(initial) is not int:
            return None
        if key not in saved.changed:
            return initial
        value: int = saved.numbers[key]
        if abs(value - saved.first.get(key, initial)) >= epochs:
            return None
        return value if keeps_best and key in self._assigned and key not in self._counting else initial

    def end_epoch(self, saved: SavedVariables, epochs: int, keeps_best: bool) -> None:
        """Sets the variables after an epoch. What the epoch itself has counted stays: the script may divide by it.

        Args:
            epochs: How many the training had finished when it was saved.
            keeps_best: The script gets its best loss, so that it keeps the file of its best model. Otherwise it forgets
                that loss, and saves the newest model.
        """
        self._epochs += 1
        if not self._is_unexplained:
            ending.call_at_any_exit(self._explain_failure)
        present, initial = self._variables.read(), self._variables.initial_numbers
        self._is_unexplained = not program.may_have_only(self._epochs, saved, initial)
        loop_variables = frames.find_loop_variables()
        numbers: dict[str, Any] = {}
        for key, value in {**initial, **{key: saved.numbers[key] for key in saved.changed}}.items():
            if present.get(key) is not self._before_epoch.get(key) or strip_scope(key) in loop_variables:
                continue
            if type(value) is int:
                if (chosen := self._choose_integer(key, saved, epochs, keeps_best)) is not None:
                    numbers[key] = chosen
            elif type(value) is not bool and key in saved.changed:
                numbers[key] = value if keeps_best else self._variables.list_initial([key]).get(key, value)
        visible = {**initial, **present}  # An object may have an initial value through its class.
        self._variables.assign(saved, {key: value for key, value in numbers.items() if value is not visible.get(key)})
        self._assigned = {key: value for key, value in numbers.items() if type(value) is int and keeps_best}
        if keeps_best and saved.objects:
            self._set_holders(saved.objects)

    def _set_holders(self, saved: SavedObjects) -> None:
        """Sets the histories of losses, and the dicts that the script replaces, as in ``best = {"loss": loss}``."""
        for key, present in self._variables.list_values(saved.values).items():
            _write_first_items(present, saved.values[key])
        idle = [key for key, now in self._variables.list_dicts().items() if now == self._dicts_before_epoch.get(key)]
        replaced = {key: saved.values[key] for key in idle if is_new_dict(saved.values.get(key))}
        self._variables.objects.write(SavedObjects(saved.rank, replaced))

    def count_kept_epoch(self) -> None:
        """Counts an epoch after which the script sees what it saw the first time. It may well end there."""
        self._epochs += 1
        self._is_unexplained = False

    def end(self) -> None:
        """Records that the script has reached its saved place."""
        self._before_epoch = {}
        self._is_unexplained = False

    def _explain_failure(self) -> None:
        """A script that has stopped early may fail afterwards, as when it loads a file that it has not saved yet."""
        if self._is_unexplained and ending.has_failed():
            self._is_unexplained = False
            log.warning(
                "the script has failed after %d of the epochs that it runs again. If it has stopped early there, write "
                '"for epoch in run.epochs(count)", which repeats no epoch',
                self._epochs,
            )

    def refuse_early_end(self) -> None:
        """Raises an error if the script has ended on its way, although nothing shows that it has fewer epochs now."""
        if self._is_unexplained:
            raise Refusal(_ENDED_EARLY.format(self._epochs))


class VoidTests:
    """Keeps the tests within an epoch from using up a script's patience, while it skips to where the training is.

    A number that changes with a test, and not in the step after it, gets its former value back.
    """

    def __init__(self, variables: ScriptVariables, skipper: Skipper):
        self._variables = variables
        self._skipper = skipper
        self._before_test: Values = {}
        self._after_test: Values = {}
        self._awaits_first_test = False
        self._counters: set[str] = set()

    def begin(self, is_at_start: bool = False) -> None:
        """With ``is_at_start``, the first test always improves. So an integer that it raises is no patience."""
        self._awaits_first_test |= is_at_start
        self._skipper.is_catching_up = True
        self._skipper.on_look = self._remember

    def end(self) -> None:
        if self._skipper.is_catching_up:
            self._skipper.is_catching_up, self._skipper.on_look = False, None
        self._before_test, self._after_test, self._awaits_first_test = {}, {}, False

    def _read(self) -> Values:
        return {key: value for key, value in self._variables.read().items() if type(value) in (int, float)}

    def _remember(self) -> None:
        self._before_test = self._read()

    def after_step(self) -> None:
        if not self._before_test:
            return
        present = self._read()
        if not self._after_test:
            self._after_test = present
            return
        loop_variables = frames.find_loop_variables()
        former = {
            key: before
            for key, before in self._before_test.items()
            if before != (value := present.get(key, before)) == self._after_test.get(key)
            and (type(before) is float or value in (0, before + 1))
            and strip_scope(key) not in loop_variables
        }
        if self._awaits_first_test:
            self._awaits_first_test = False
            self._counters = {key for key, before in former.items() if type(before) is int and present[key] > before}
        self._variables.assign(SavedVariables(), {key: former[key] for key in former.keys() - self._counters})
        self._before_test, self._after_test = {}, {}
        self.begin()
