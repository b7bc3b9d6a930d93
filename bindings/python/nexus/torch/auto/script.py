"""Brings a restarted script to the state that it had, outside the objects that it has given to Nexus."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count, islice

from nexus.group import Group
from nexus.torch.auto.counts import WHILE, Counts
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.files import Files
from nexus.torch.auto.history import History
from nexus.torch.auto.variables import Values, Variables
from nexus.torch.core.data import Position
from nexus.torch.core.rank import RESUMED, activity, log, task_path
from nexus.torch.core.state import SavedScript, SavedVariables


class ScriptState:
    """The variables of a script, and the states that it has seen after its passes."""

    def __init__(self, group: Group, holders: DiscoveredState):
        self.variables, self.changes, self._untrained = Variables(holders.models), holders.changes, holders.untrained
        self.history = History(holders, self.variables, task_path(group, "history"))
        self._idle: list[int] = []  # passes that did not train
        self._spare: list[int] = []  # those of them of which the script took no batch
        self._saved = SavedVariables()
        self.files = Files()
        self._trained = self._warned = False
        self._warns_of_test = not group.rank and group.world_size > 1
        self._before_pass: Values = {}
        self._own: Values = {}  # the integers as the restarted script has set them itself
        self._restored = SavedVariables()
        self._counts: Counts | None = None
        self.on_end_of_pass: Callable[[], None] = lambda: None

    def describe(self, values: Values | None = None, for_others: bool = False) -> SavedScript:
        """values: of the variables; None: the present ones."""
        return SavedScript(
            self.variables.describe(values), self._idle, self.history.send() if for_others else {}, self._spare or None
        )

    def expect(self, saved: SavedScript) -> None:
        """Takes the state to which the script returns."""
        self._saved, self._idle, self._spare = saved.variables, saved.idle, saved.spare or []
        self.history.receive(saved.history)

    @activity.exchanging
    def begin_pass(self, number: int, last_trained: bool) -> None:
        self._trained = self._trained or number > 0 and last_trained
        if number > 0 and not last_trained and number - 1 not in self._idle:
            self._idle.append(number - 1)
        if not self._trained:
            self.variables.begin()
            self._untrained.begin()
        if RESUMED and self._saved.first:
            self._before_pass = self._read_integers()

    def _read_integers(self) -> Values:
        return {name: value for name, value in self.variables.read().items() if type(value) is int}

    def find_first_pass(self, number: int, target: int) -> int:
        """Returns the pass that the restarted script begins with: a later one if it skips epochs. target: that of the state."""
        if self._trained or not self.has_trained(number):
            return number
        skipped = self.variables.count_skipped(self._saved, sum(map(self.has_trained, range(target))))
        return next(islice(filter(self.has_trained, count(number)), skipped, None))

    @activity.exchanging
    def end_pass(self, number: int) -> None:
        self.changes.end()  # a restarted script repeats what follows
        self.history.write(number)
        self.on_end_of_pass()

    def warn_of_test(self) -> None:
        if self._warns_of_test:
            self._warns_of_test = False
            log.warning(
                "the script has read its loader without training, and each rank has got only its share of the data: "
                "to test on all of it, make a second loader"
            )

    def is_spare(self, number: int) -> bool:
        return number in self._spare

    def note_spare(self, number: int) -> None:
        self._spare.append(number)

    def has_trained(self, number: int) -> bool:
        return number not in self._idle

    def repeat_pass(self, number: int, target: int, restore_model: Callable[[], None]) -> None:
        """The restarted script has finished a pass again, on its way to the target.
        restore_model: gives it the newest model."""
        self.files.spare()
        self._own = self._read_integers()
        if self.history.load(number):
            return
        restore_model()
        self.variables.write(self._saved, integers=False)  # the script keeps its best model; it counts the passes
        self._reset_patience(sum(map(self.has_trained, range(target))))
        if not self._warned:
            self._warned = True
            log.warning(
                "the model after epoch %d was not kept, so the script sees a later one there. It may "
                'stop early or save a wrong checkpoint: guard that code with "if not run.replaying"',
                number + 1,
            )

    def _reset_patience(self, passes: int) -> None:
        """The script tests the same model after each pass, and must not stop because that does not improve. An integer
        that has grown by less than one in a pass counts such passes. One that the pass itself has set stays."""
        saved, present, first = self._saved, self.variables.read(), self.variables.first
        numbers = {
            name: first[name]
            for name, before in self._before_pass.items()
            if type(first.get(name)) is type(saved.numbers.get(name)) is int
            and name in saved.first
            and present.get(name) is before != first[name]
            and 0 <= saved.numbers[name] - saved.first[name] < passes
        }
        if numbers:
            self.variables.write(SavedVariables(numbers, list(numbers)))

    def watch_counts(self, position: Position, *totals: int) -> None:
        """Follows ``restore``. totals: the steps and the batches so far."""
        looks = 2 * position.period + 1  # a loop over steps may take several batches in each
        self._counts = Counts(self._own, self._restored, totals, looks, WHILE, harmless=position.given)
        self._own, self._restored = {}, SavedVariables()

    def check_counts(self) -> None:
        """Follows each batch."""
        if self._counts:
            self._counts.check(self.variables.read)

    def restore(self) -> None:
        self.files.release()
        self._own, self._restored = self._own or self._read_integers(), self._saved
        self.variables.write(self._saved)
        self.variables.tell()
        self._saved, self._trained = SavedVariables(), True
