"""The loops of a fixed job that tell their position: a framework's loop, and ``run.epochs`` with ``run.batches``."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from itertools import repeat
from typing import Any, NamedTuple

from nexus.errors import Invalid
from nexus.torch.core import start
from nexus.torch.core.data import EpochIterator, Position, Share, Stream, division, loaders
from nexus.torch.core.driver import EpochLoop
from nexus.torch.core.model import read_gradients
from nexus.torch.core.rank import replica
from nexus.torch.core.state import Record, SavedClock, Snapshot, State
from nexus.torch.fixed.driver import FixedDriver, FixedLoop

#: The keys of a framework's position that are fields of a snapshot.
_SNAPSHOT_FIELDS = ("trainer", "callbacks", "loop", "objects")
#: The keys of a position that hold only for one start, and so are not saved.
_TRANSIENT_KEYS = ("resumed", "reopened")


@dataclass
class _FrameworkCount(Record):
    """The part of a framework's position that it has only if it counts the steps of all ranks."""

    KEYS = {"global_step": "global_step"}

    global_step: int | None = None


class FrameworkLoop(FixedLoop):
    """The loop of a framework such as Lightning, which saves its position as a dict and returns there by itself."""

    _read_position: Callable[[], State] | None = None
    _has_ended = False
    _former_job_had_ended: bool | None = None

    @property
    def decides_end(self) -> bool:
        return self._has_ended

    def join(self) -> None:
        """Gives the model its saved weights, if there are any, as soon as the driver has joined the other ranks."""
        self._driver.load_model()

    def connect_position(self, read: Callable[[], State] | None) -> State:
        """Registers the function that reads the framework's position, and returns the position to continue from.

        The result is empty if there is no saved state. It also tells whether this job resumes a former job
        ("resumed"), trains on after that job's end ("reopened"), or has another number of processes ("resized").
        """
        self._read_position = read or self._read_position
        saved = self._driver.saved
        if not saved:
            return {}
        is_resuming = self._driver.is_resuming
        if is_resuming:
            if self._former_job_had_ended is None:
                self._former_job_had_ended = bool(saved.ended)
            saved.ended = not self._driver.has_more_to_do(self._former_job_had_ended)
        position = dict(saved.framework or {})
        for key in (*_SNAPSHOT_FIELDS, "ended"):
            value = getattr(saved, key)
            if value is not None:
                position[key] = value
        if is_resuming:
            position.update(resumed=True, reopened=self._former_job_had_ended and not saved.ended)
        if saved.clock:
            # The framework counts the steps of all ranks, so only the processes of a rank change the size of a step.
            if saved.clock.processes != replica.size:
                position.update(resized=saved.clock.processes / replica.size, steps=saved.clock.steps)
        elif former_processes := self._driver.former_process_count:
            position.update(resized=former_processes / self._driver.world / replica.size, steps=saved.steps)
        return position

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds the framework's current position to a snapshot. Some keys have their own fields there."""
        current = self._read_position() if self._read_position else {}
        position = {key: value for key, value in current.items() if key not in _TRANSIENT_KEYS}
        for key in _SNAPSHOT_FIELDS:
            if position.get(key) is not None:
                vars(snapshot)[key] = position.pop(key)
        if (steps := _FrameworkCount.from_dict(position).global_step) is not None:
            snapshot.clock = SavedClock(steps, steps, processes=replica.size)
        snapshot.framework = position
        snapshot.ended = self._has_ended

    def start(self) -> None:
        """Seeds this rank's generators, and sets the saved count of steps as the framework begins to train."""
        start.seed_rank(self._driver.rank)
        if saved := self._driver.saved:
            self._driver.set_steps(saved.steps)
            if saved.ended:
                # No step will follow that could restore the state.
                self._driver.restore()

    def finish(self) -> None:
        """Records that the training has ended, so that a rank that restarts from a later snapshot trains no more."""
        self._has_ended = True
        if self._former_job_had_ended and self._driver.saved:
            # The framework has not told its length, and has made no step that could restore the state.
            self._driver.load(self._driver.saved)


class _DividedLoader(NamedTuple):
    """How Nexus divides some data among the ranks. At most one of the fields is set."""

    share: Share | None = None
    stream: Stream | None = None


class FixedEpochLoop(FixedLoop, EpochLoop):
    """The loop behind ``run.epochs`` and ``run.batches`` in a fixed job.

    It saves the state only where a restarted loop can begin: before an epoch, and before a batch.
    """

    def __init__(self, driver: FixedDriver):
        super().__init__(driver)
        self._epochs = EpochIterator()
        self._epochs.position.ended = True
        # The position in the middle of an epoch that a restarted rank must still reach.
        self._saved_position: Position | None = None
        # That epoch is the last epoch of a former job that has finished.
        self._is_reopened = False
        # By the ID of each loader that ``open`` has returned.
        self._divisions: dict[int, _DividedLoader] = {}

    @property
    def until_epoch_end(self) -> int:
        return self._epochs.batches_until_end

    def join(self) -> None:
        """Gives this rank its own random seed, as soon as the driver has joined the other ranks."""
        start.seed_rank(self._driver.rank)

    def open(self, data: Any) -> tuple[Iterable[Any], int | None]:
        """Divides a loader, or a number of batches, among the ranks. Returns this rank's batches and their number."""
        if isinstance(data, int):
            processes = self._driver.world * replica.size
            if data < processes:
                raise Invalid(f"there are {data} batches for {processes} ranks or processes: use fewer")
            return repeat(None), data // processes
        loader = division.copy_for_division(data)
        stream = self._driver.deal(loader, together=1, always=False)
        if stream:
            stream.decide_dealing()
        share = None if stream else self._driver.divide(loader, is_first=self.epoch == 0, together=1)
        self._divisions[id(loader)] = _DividedLoader(share, stream)
        return loader, loaders.find_length(loader)

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds the position in the data to a snapshot, and the gradients that are accumulated but not yet applied."""
        position = self._epochs.position
        snapshot.position = position.encode()
        snapshot.is_over = self.is_over
        snapshot.gradients = read_gradients(self._driver.train_state.optimizers) if position.pending_batches else {}

    def start(self) -> None:
        """Moves a restarted or resuming rank to its saved epoch, and gives the script its saved state."""
        saved = self._driver.saved
        if not saved:
            return
        position = Position(*saved.position)
        self._epochs.position = position
        if saved.is_over and self._driver.is_resuming:
            # The former job has finished, but the loop of this job may have more batches.
            self._is_reopened = True
            position.ended = False
            saved.is_over = False
        self.epoch = position.epoch + 1 if position.ended else position.epoch
        self.is_over = bool(saved.is_over)
        if position.ended:
            self._driver.restore()
        else:
            # The beginning of the epoch runs a second time, so the state is loaded again at the first batch.
            self._driver.load(saved)
            self._saved_position = position

    def on_epochs_requested(self) -> None:
        """Handles a script that takes its epochs from the run: it continues after a finished job's last epoch."""
        if self._is_reopened and self._saved_position:
            self._is_reopened = False
            self.epoch = self._saved_position.epoch + 1

    def _finish_catching_up(self) -> None:
        """Restores the saved state if that is still to do, because the loop has reached its saved position."""
        self._saved_position = None
        self._driver.restore()

    def end_epoch(self, number: int) -> None:
        """Ends an epoch: merges the models of the ranks, and saves the state. Ignores epochs before the saved epoch."""
        position = self._epochs.position
        if self._saved_position and number < position.epoch:
            return
        self._finish_catching_up()
        position.epoch = number
        position.ended = True
        self.epoch = number + 1
        self._driver.merge(may_lag=True)
        self._driver.save_state()

    def iterate_batches(self, data: Iterable[Any], length: int | None) -> Generator[Any, None, None]:
        """Yields this rank's batches of one epoch, from the saved position on, and merges the models afterwards.

        The driver is told of each batch, and may save the state between two batches. The arguments come from ``open``.
        """
        driver = self._driver
        epochs = self._epochs
        if not self._saved_position:
            epochs.begin(trains=True)
        driver.begin_epoch()
        epochs.share, epochs.stream = self._divisions.get(id(data), _DividedLoader())
        batches, _ = epochs.open(lambda: iter(data), self._saved_position)
        self._finish_catching_up()
        position = epochs.position
        # If the script has given a number in place of a loader, the data is endless and needs a limit.
        is_endless = isinstance(data, repeat)
        limit = range(position.batches_given, length) if length and is_endless else repeat(0)
        for _, batch in zip(limit, batches):
            epochs.begin_batch(position)
            driver.begin_step()
            steps_before = driver.steps
            yield batch
            driver.end_batch()
            epochs.steps = driver.steps - steps_before
            epochs.end_batch(position)
            if position.batches_given != length:
                driver.save_state()
        driver.merge(may_lag=True)

    def finish(self) -> None:
        """Marks the current epoch and the whole training as ended, because the script has called ``run.finish``."""
        self._finish_catching_up()
        self._epochs.position.ended = True
        self.is_over = True
        self.epoch = self._epochs.position.epoch + 1
