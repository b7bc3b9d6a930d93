"""Brings a restarted script to the state that it had, outside the objects that it has given to Nexus."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count, islice

from nexus.group import Group
from nexus.torch.auto import frames
from nexus.torch.auto.counts import find_loop_counters
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.files import FileGuard
from nexus.torch.auto.history import EpochHistory
from nexus.torch.auto.rewind import Rewind
from nexus.torch.auto.scopes import strip_scope
from nexus.torch.auto.variables import Values
from nexus.torch.core.data import Position
from nexus.torch.core.rank import activity, log, task_path
from nexus.torch.core.state import SavedObjects, SavedScript, SavedVariables


class ScriptState:
    """The variables of a training script, and the states that the script has seen after its epochs.

    A restarted rank catches up by running the script from its beginning, with one batch for each finished epoch. This
    class lets the code between the epochs see what it saw the first time, and finally restores the variables.

    An epoch is any iteration over the loader. It is *idle* if it did not train, for example because it was a test.

    Attributes:
        on_epoch_end: Is called at the end of each epoch that has trained.
    """

    def __init__(self, group: Group, train_state: DiscoveredState):
        self.train_state = train_state
        self.variables = train_state.variables
        self.early_batch = train_state.early_batch
        self.rewind = Rewind(self.variables)
        self._untrained = train_state.untrained
        self.history = EpochHistory(train_state, self.variables, task_path(group, "history"))
        self._idle_epochs: list[int] = []  # Iterations over the loader that did not train.
        self._empty_epochs: list[int] = []  # Idle epochs of which the script took no batch.
        self._saved_variables = SavedVariables()  # What ``restore`` will write.
        self.files = FileGuard()
        self._has_begun_training = False
        self._has_replayed = False
        self._skipped_epochs = 0  # By ``run.epochs``.
        self._should_warn_of_test = not group.rank and group.world_size > 1
        self.on_epoch_end: Callable[[], None] = lambda: None

    def describe(
        self, values: Values | None = None, for_others: bool = False, objects: SavedObjects | None = None
    ) -> SavedScript:
        """Returns what a restart needs of the script itself: its variables, and which epochs did not train.

        Args:
            for_others: Whether a rank on another worker may get the result. It also needs the state after each epoch.
        """
        return SavedScript(
            self.variables.describe(values, objects),
            self._idle_epochs,
            self.history.read_all() if for_others else {},
            self._empty_epochs or None,
        )

    def set_target(self, saved: SavedScript) -> None:
        """Takes the script's saved variables and epochs after a restart. ``restore`` assigns the variables later."""
        self._saved_variables = saved.variables
        self._idle_epochs = saved.idle
        self._empty_epochs = saved.unread or []
        self.history.add_missing(saved.history)

    @activity.exchanging
    def begin_epoch(self, number: int, previous_has_trained: bool, is_catching_up: bool = False) -> None:
        """Records whether the previous epoch has trained. Until one has, also records the script's initial values."""
        if number > 0:
            if previous_has_trained:
                self._has_begun_training = True
            elif number - 1 not in self._idle_epochs:
                self._idle_epochs.append(number - 1)
        if not self._has_begun_training:
            self.variables.record_initial()
            self._untrained.begin()
        if is_catching_up:
            self.rewind.begin_epoch()
        elif previous_has_trained:
            self.variables.objects.files.begin_epoch()

    def _count_trained_epochs(self, end: int) -> int:
        """Returns how many of the epochs before ``end`` have trained."""
        return sum(1 for number in range(end) if self.has_trained(number))

    def skip_epochs(self, count: int, target_epoch: int) -> int:
        """Returns how many of its next ``count`` epochs a restarted script may leave out."""
        finished = 0 if self._has_replayed else self._count_trained_epochs(target_epoch)
        skipped = min(finished - self._skipped_epochs, count) if finished else 0
        self._skipped_epochs += skipped
        return skipped

    def count_epochs(self, position: Position) -> int:
        """Returns how many epochs the script has trained or left out."""
        return max(self._count_trained_epochs(position.epoch) + position.trains, self._skipped_epochs)

    def find_first_epoch(self, number: int, target_epoch: int) -> int:
        """Returns the number of the epoch that a restarted script really begins.

        That is ``number``, unless the script has loaded a checkpoint of its own and skips the epochs before it.
        """
        if self._has_begun_training or not self.has_trained(number):
            return number
        skipped = self.variables.count_skipped_epochs(self._saved_variables, self._count_trained_epochs(target_epoch))
        training_epochs = filter(self.has_trained, count(number))
        return next(islice(training_epochs, self._skipped_epochs or skipped, None))

    @activity.exchanging
    def end_epoch(self, number: int) -> None:
        """Saves the state after an epoch that has trained, so that a restarted script can see that state again."""
        self.history.write(number)
        self.on_epoch_end()

    def warn_of_test(self) -> None:
        """Warns, once and only on rank 0, that the script tests with a loader whose data is divided among the ranks."""
        if self._should_warn_of_test:
            self._should_warn_of_test = False
            log.warning(
                "the script has read its loader without training, and each rank has got only its share of the data: "
                "to test on all of it, make a second loader"
            )

    def is_empty_epoch(self, number: int) -> bool:
        """Returns whether the script has opened this epoch without taking a batch."""
        return number in self._empty_epochs

    def record_empty_epoch(self, number: int) -> None:
        """Records that the script has opened this epoch without taking a batch."""
        self._empty_epochs.append(number)

    def has_trained(self, number: int) -> bool:
        """Returns False only for an epoch that is known to have made no step, such as a test."""
        return number not in self._idle_epochs

    def end_replayed_epoch(self, number: int, target_epoch: int, restore_model: Callable[[], None]) -> None:
        """Prepares a restarted script for the code after an epoch that it had finished before, such as a test.

        The script gets the state that it had after this epoch. If that state was not kept, the script gets the newest
        model instead.
        """
        self._has_replayed = True
        self.files.protect()
        if self.history.load(number):
            self.rewind.count_kept_epoch()
            return
        restore_model()
        self.files.track_writes()
        self.rewind.end_epoch(self._saved_variables, self._count_trained_epochs(target_epoch), keeps_best=True)

    def has_loop_counter(self, *totals: int) -> bool:
        """Returns whether a ``for`` statement of the script had counted to one of these numbers when it was saved."""
        return bool(find_loop_counters(self._saved_variables, totals))

    def is_loop_behind(self, batches: int) -> bool:
        """Returns whether a ``for`` statement, as with ``enumerate``, has to count the first batches of an epoch."""
        names, present = frames.find_loop_variables(), self.variables.read()
        return any(
            type(value) is int and strip_scope(key) in names and (present.get(key) != value or batches == 1)
            for key, value in self._saved_variables.numbers.items()
        )

    def restore(self) -> None:
        """Gives a restarted script its saved variables at its saved position, and lets it replace files again."""
        self.files.release()
        self.rewind.end()
        self.variables.write(self._saved_variables)
        self.variables.log_restored()
        self._saved_variables = SavedVariables()
        self._has_begun_training = True
