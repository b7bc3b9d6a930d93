"""Lets all ranks begin at the step of rank 0, whose script may be the only one that has found a checkpoint.

Rank 0 publishes the counts of its running loops. A script that is behind them skips steps until it is there, so its
own code advances its counters and schedules. The training has not begun then, and its loop hears nothing of that.
Afterwards, this module removes the items that the skipped steps have appended to lists.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable, Iterator
from itertools import islice, repeat
from typing import Any, NamedTuple, Protocol

import torch

from nexus.torch.auto.clock import Clock, StepListener
from nexus.torch.auto.files import FileGuard
from nexus.torch.auto.rewind import VoidTests
from nexus.torch.auto.running_loops import read_loops
from nexus.torch.auto.seeds import capture_generators
from nexus.torch.auto.skipping import Turn
from nexus.torch.auto.steps import AccelerateEpoch, replace_iteration
from nexus.torch.auto.variables import ScriptVariables
from nexus.torch.core.data import find_length
from nexus.torch.core.driver import JobDriver
from nexus.torch.core.rank import Refusal, ending, log, replica
from nexus.torch.core.state import SavedClock

_COUNTS_MAX = 6
_PLACE = struct.Struct(f"<I{_COUNTS_MAX}q")


class Place(NamedTuple):
    """Where a script is: a checksum of its running loops, and their counts, outermost first."""

    loops: int
    counts: tuple[int, ...]

    def encode(self) -> bytes:
        return _PLACE.pack(self.loops, *self.counts)

    @staticmethod
    def decode(data: bytes) -> Place:
        loops, *counts = _PLACE.unpack(data)
        return Place(loops, tuple(counts))

    def is_before(self, other: Place) -> bool:
        return self.loops == other.loops and self.counts < other.counts


_NOWHERE = Place(0, (0,) * _COUNTS_MAX)


def find_place() -> Place | None:
    """Returns None if no running loop counts."""
    counts = [
        (loop.statement.lineno, count)
        for loop in read_loops(with_counters=True)
        for count in (*[loop.number] * (loop.number is not None and loop.items.step > 0), *loop.counters)
        if count is not None and abs(count) < 2**63
    ][:_COUNTS_MAX]
    if not counts:
        return None
    lines, values = zip(*counts, strict=True)
    return Place(zlib.crc32(repr(lines).encode()), (*values, *[0] * (_COUNTS_MAX - len(values))))


class ClockedLoop(StepListener, Protocol):
    clock: Clock
    files: FileGuard
    has_one_clock: bool


class FirstStep:
    """Skips the script's steps until it reaches the first step of rank 0. It is a listener of the clock."""

    def __init__(self, driver: JobDriver, loop: ClockedLoop, variables: ScriptVariables, loader: Any, spare: Any):
        """``spare`` is a copy of the loader from before Nexus has divided it."""
        self._driver = driver
        self._loop = loop
        self._clock = clock = loop.clock
        clock.listener = self
        self._spare = spare
        self._has_loader = loader is not None
        self._variables = variables
        self._initial_lengths = self._measure_lists()
        self._kept_lengths: dict[str, int] = {}  # The length of each list after the skipped steps.
        self._void_tests = VoidTests(variables, clock.skipper)
        self._files = loop.files
        self._has_asked = False
        self._target: Place | None = None  # While the script is before it.
        self._saved = driver.saved_clock
        if self._saved:
            clock.first_place = self._saved.first_place
        elif not driver.is_elastic:  # The other ranks would wait for a script that ends without a step.
            ending.call_at_exit(driver.group, lambda: None if self._has_asked else self._ask(None))
        if self._has_loader:
            self._iterate: Callable[[Any], Iterator[Any]] = type(loader).__iter__
            replace_iteration(loader, self._begin_epoch)

    def _agree(self, own: Place) -> Place:
        values = torch.tensor(list(own.encode()), dtype=torch.float32, device="cpu")
        self._driver.agree("first step", values)
        return Place.decode(bytes(values.int().tolist()))

    def _measure_lists(self) -> dict[str, int]:
        return {key: len(items) for key, items in self._variables.find_lists().items()}

    def _shorten_lists(self) -> None:
        """Removes the oldest of the appended items. The newest may belong to the first step."""
        for key, items in self._variables.find_lists().items():
            initial = self._initial_lengths.get(key, 0)
            surplus = len(items) - self._kept_lengths.get(key, len(items))
            del items[initial : initial + max(surplus, 0)]

    def _ask(self, own: Place | None) -> None:
        driver, clock = self._driver, self._clock
        self._has_asked = True
        if not self._loop.has_one_clock:  # The script has read ``run.steps``.
            return
        if self._saved:
            first = Place.decode(clock.first_place) if clock.first_place else _NOWHERE
        else:
            first = replica.lead("the first step", lambda: self._agree(own or _NOWHERE))
            clock.first_place = first.encode() if any(first.counts) else None
            if clock.first_place:
                lengths = self._measure_lists()
                first_lengths = driver.agree_on_state(lengths)
                self._kept_lengths = {key: max(size, lengths.get(key, 0)) for key, size in first_lengths.items()}
        if own and own.is_before(first):
            log.info("rank 0 begins at a later step, so rank %d skips to that step", driver.rank)
            self._target = first
            self._void_tests.begin(is_at_start=True)
            self._files.protect()
            self._files.track_writes()
        elif own and first.is_before(own) and not (driver.is_elastic or driver.attempt):
            raise Refusal(
                f"the loop of rank {driver.rank} begins at a later step than that of rank 0. Probably only its machine "
                "has the script's checkpoint. Send that file with --files, and load it from the job's folder"
            )

    def _is_early(self) -> bool:
        """Returns whether the script is still before the first step."""
        if not self._target:
            return False
        own = find_place()
        if own and own.is_before(self._target):
            return True
        self._target = None
        self._void_tests.end()
        self._shorten_lists()
        if not self._driver.is_catching_up:
            self._files.release()
        self._clock.restore(SavedClock())
        return False

    def _begin_epoch(self, loader: Any) -> Iterator[Any]:
        if not self._has_asked and (own := find_place()):
            self._ask(own)
        if self._is_early():
            return self._skip_epoch(loader)
        return self._iterate(loader)

    def _skip_epoch(self, loader: Any) -> Iterator[Any]:
        """Yields an epoch of batches to skip. If the first step is within that epoch, real batches follow."""
        clock, length, accelerate = self._clock, find_length(self._spare), AccelerateEpoch(loader)
        restore_generators = capture_generators()
        batches = iter(self._spare)
        first = list(islice(batches, 1))
        restore_generators()
        if not first:
            return
        clock.begin_iteration()
        try:
            accelerate.mark(length == 1)
            yield clock.give(first.pop(), Turn.DRY)
            clock.end_batch()
            for position, _ in enumerate(repeat(None, length - 1) if length else batches, 2):
                if not self._is_early():
                    break
                accelerate.mark(position == length)
                yield clock.repeat()
                clock.end_batch()
        finally:
            accelerate.end()
            clock.end_iteration(has_trained=False, is_exhausted=False)
        if not self._target:
            yield from self._iterate(loader)

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        if not self._has_asked:
            self._ask(None if self._has_loader else find_place())
        if self._target if self._has_loader else self._is_early():
            return False
        self._clock.listener, self._spare = self._loop, None
        return self._loop.before_step(optimizer, is_computed)

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        if is_last:
            self._void_tests.after_step()
        if is_last and not self._has_loader:
            self._clock.end_batch()
            self._clock.begin_batch(Turn.SKIP)
