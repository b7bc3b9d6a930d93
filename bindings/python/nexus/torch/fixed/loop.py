"""The loops of a fixed job that tell their position: that of a framework, and ``run.epochs`` with ``run.batches``."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from itertools import repeat
from typing import Any

from nexus.errors import Invalid
from nexus.torch.core import start
from nexus.torch.core.data import EpochIterator, Position, division, loaders
from nexus.torch.core.driver import EpochLoop
from nexus.torch.core.model import read_gradients
from nexus.torch.core.rank import replica
from nexus.torch.core.state import Snapshot, State
from nexus.torch.fixed.driver import FixedDriver, FixedLoop

#: The keys of a position that are fields of a snapshot.
_FIELDS = ("trainer", "callbacks", "loop", "objects")
#: The keys that hold only for one start.
_ONCE = ("resumed", "reopened")


class FrameworkLoop(FixedLoop):
    """It returns to its position itself."""

    _read: Callable[[], State] | None = None
    _has_ended = False
    _had_ended: bool | None = None  # in the former job

    def join(self) -> None:
        self._driver.load_model()

    def exchange_position(self, read: Callable[[], State] | None) -> State:
        self._read, saved = read or self._read, self._driver.saved
        if not saved:
            return {}
        if is_resuming := self._driver.is_resuming:
            self._had_ended = bool(saved.ended) if self._had_ended is None else self._had_ended
            saved.ended = not self._driver.has_more_to_do(self._had_ended)
        found = {
            **(saved.framework or {}),
            **{key: value for key in (*_FIELDS, "ended") if (value := getattr(saved, key)) is not None},
        }
        if is_resuming:
            found.update(resumed=True, reopened=self._had_ended and not saved.ended)
        if width := self._driver.former_width:
            found.update(resized=width / self._driver.world / replica.size, steps=saved.steps)
        return found

    def describe(self, snapshot: Snapshot, for_others: bool) -> None:
        position = {key: value for key, value in (self._read() if self._read else {}).items() if key not in _ONCE}
        snapshot.__dict__.update({key: position.pop(key) for key in _FIELDS if position.get(key) is not None})
        snapshot.framework, snapshot.ended = position, self._has_ended

    def start(self) -> None:
        start.seed_rank(self._driver.rank)
        if saved := self._driver.saved:
            self._driver.set_steps(saved.steps)
            if saved.ended:
                self._driver.restore()

    def finish(self) -> None:
        self._has_ended = True


class FixedEpochLoop(FixedLoop, EpochLoop):
    """The state is saved only where it can begin: before an epoch, and before a batch."""

    def __init__(self, driver: FixedDriver):
        super().__init__(driver)
        self._passes = EpochIterator()
        self._passes.position.ended = True
        self._target: Position | None = None  # in the middle of a pass
        self._is_reopened = False  # that is the last one of a former job that has finished
        self._dividers: dict[int, Any] = {}  # the share and the stream of each result of ``open``

    @property
    def until_epoch_end(self) -> int:
        return self._passes.until_end

    def join(self) -> None:
        start.seed_rank(self._driver.rank)

    def open(self, data: Any) -> tuple[Iterable[Any], int | None]:
        if isinstance(data, int):
            if data < (count := self._driver.world * replica.size):
                raise Invalid(f"there are {data} batches for {count} ranks or processes: use fewer")
            return repeat(None), data // count
        own = division.borrow(data)
        if stream := self._driver.deal(own, 1, False):
            stream.settle()
        self._dividers[id(own)] = None if stream else self._driver.divide(own, self.epoch == 0, 1), stream
        return own, loaders.find_length(own)

    def describe(self, snapshot: Snapshot, for_others: bool) -> None:
        position = self._passes.position
        snapshot.position, snapshot.is_over = position.encode(), self.is_over
        snapshot.gradients = read_gradients(self._driver.holders.optimizers) if position.pending else {}

    def start(self) -> None:
        if not (saved := self._driver.saved):
            return
        position = self._passes.position = Position(*saved.position)
        if saved.is_over and self._driver.is_resuming:  # the loop may have more batches now
            self._is_reopened, position.ended, saved.is_over = True, False, False
        self.epoch, self.is_over = position.number + position.ended, bool(saved.is_over)
        if position.ended:
            self._driver.restore()
        else:
            self._driver.load(saved)  # and again at the first batch: the beginning of the epoch runs a second time
            self._target = position

    def expect_epochs(self) -> None:
        if self._is_reopened and self._target:
            self._is_reopened, self.epoch = False, self._target.number + 1

    def _reach_target(self) -> None:
        self._target = None
        self._driver.restore()

    def end_epoch(self, number: int) -> None:
        position = self._passes.position
        if self._target and number < position.number:
            return
        self._reach_target()
        position.number, position.ended, self.epoch = number, True, number + 1
        self._driver.merge(may_lag=True)
        self._driver.save_state()

    def give(self, data: Iterable[Any], length: int | None) -> Generator[Any, None, None]:
        driver, passes = self._driver, self._passes
        if not self._target:
            passes.begin(trains=True)
        driver.begin_pass()
        passes.share, passes.stream = self._dividers.get(id(data), (None, None))
        batches, _ = passes.open(lambda: iter(data), self._target)
        self._reach_target()
        position = passes.position
        for _, batch in zip(
            range(position.given, length) if length and isinstance(data, repeat) else repeat(0), batches
        ):
            passes.begin_batch(position)
            driver.begin_step()
            steps = driver.steps
            yield batch
            driver.end_batch()
            passes.steps = driver.steps - steps
            passes.end_batch(position)
            if position.given != length:
                driver.save_state()
        driver.merge(may_lag=True)

    def finish(self) -> None:
        self._reach_target()
        self._passes.position.ended = self.is_over = True
        self.epoch = self._passes.position.number + 1
