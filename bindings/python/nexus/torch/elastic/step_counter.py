"""Counts the batches and steps of a rank of an elastic job."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence

from nexus.elastic import Lease
from nexus.torch.core.rank import replica


class StepCounter:
    """The step of a *void* batch does not count, and the model does not keep it."""

    def __init__(self) -> None:
        self.batches = 0  # that the loop of this process has got
        self.steps = 0  # of the rank, as ``run.steps``
        self.steps_outside = 0  # steps without a batch, since the last batch
        self.has_batch = self.has_stepped = self.is_void = False  # the last two: the present batch
        self.seconds: deque[float] = deque(maxlen=15)  # of the last batches
        self.period, self._unwritten = (
            1,
            0,
        )  # the batches of the last step that has changed the weights, and those since
        self._pending: list[Lease | None] = []  # batches whose gradients wait for a step
        self._began: float | None = None  # None: the rank has done other things since its last batch

    def begin_batch(self, leases: Sequence[Lease | None] | None, void: bool = False) -> None:
        """The loop of each process gets a batch. leases: of these batches; None if the data has none."""
        self.batches, self.steps_outside = self.batches + 1, 0
        self.is_void, self.has_batch, self.has_stepped = void, True, False
        if not void:
            self._pending += leases or [None] * replica.size

    def count(self, leases: Sequence[Lease | None]) -> None:
        """The present batch trains, although it began as a void one. Its step includes these batches."""
        self.is_void = False
        self._pending += leases

    def make_void(self) -> None:
        self.is_void = self.has_batch

    def take_pending(self) -> list[Lease | None]:
        """Returns the batches since the last step, and forgets them."""
        pending, self._pending = self._pending, []
        return pending

    def begin_step(self, is_returning: bool) -> None:
        if not self.has_batch:
            self.is_void, self.steps_outside = is_returning, self.steps_outside + 1

    def end_step(self, counts: bool, has_written: bool = True) -> None:
        """has_written: the weights have changed. A framework may leave the accumulation of gradients to its script."""
        self.has_stepped, self.steps = True, self.steps + counts
        self._unwritten += len(self._pending) // replica.size
        if self._unwritten and (has_written or len(self._pending) > replica.size):
            self.period, self._unwritten = self._unwritten, 0

    def set_steps(self, steps: int) -> None:
        self.steps = steps

    def end_batch(self) -> bool:
        """Returns whether the batch has changed the model."""
        if self._began is not None and not self.is_void:
            self.seconds.append(time.monotonic() - self._began)
        self.has_batch = False
        return self.has_stepped and not self.is_void

    def start_clock(self) -> None:
        self._began = time.monotonic()

    def stop_clock(self) -> None:
        self._began = None

    def leave_batch(self) -> None:
        self.has_batch, self._began = False, None
