"""Counts the batches and steps of a rank of an elastic job."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence
from enum import Enum, auto

from nexus.torch.core.rank import replica
from nexus.torch.elastic.units import Credit, Scale

_TIMED_BATCHES = 15


class _BatchPhase(Enum):
    """Where the loop is in the life of a batch.

    A batch usually goes from ``IN_BATCH`` through ``IN_BATCH_AFTER_STEP`` to ``OUTSIDE_AFTER_STEP``. A batch without a
    step, which only accumulates gradients or tests the model, goes from ``IN_BATCH`` to ``OUTSIDE``.
    """

    #: The loop has no batch, and no optimizer has stepped since the last batch began. A rank starts here.
    OUTSIDE = auto()
    #: The loop has a batch, and no optimizer has stepped in it yet.
    IN_BATCH = auto()
    #: The loop has a batch, and an optimizer has stepped in it.
    IN_BATCH_AFTER_STEP = auto()
    #: The loop has no batch, and an optimizer has stepped in the last batch, or outside any batch since then.
    OUTSIDE_AFTER_STEP = auto()


class StepCounter:
    """Counts and times the batches and optimizer steps of a rank, and tracks the phase of the current batch.

    The step of a *void* batch does not count, and the model does not keep it. Being void is no phase, because it occurs
    in each phase: a batch can become void before or after its step, and a step outside a batch can be void too.

    A batch is *pending* from its beginning until it is reported to the coordinator, usually after the step that uses
    its gradients.

    Attributes:
        batches: The batches that the loop of this process has got.
        scale: Converts them to the units of the coordinator.
        steps: The steps of the rank, as in ``run.steps``.
        steps_without_batch: The steps that were made outside a batch, since the last batch.
        batch_seconds: The durations of the last batches.
        batches_per_update: The batches in the last step that has changed the weights. It is above 1 if the script
            accumulates gradients.
    """

    def __init__(self) -> None:
        self.batches = 0
        self.scale = Scale()
        self.steps = 0
        self.steps_without_batch = 0
        self._phase = _BatchPhase.OUTSIDE
        self._is_void = False
        self.batch_seconds: deque[float] = deque(maxlen=_TIMED_BATCHES)
        self.batches_per_update = 1
        self._batches_since_update = 0
        self._pending: list[list[Credit]] = []  # the credits of each pending batch of each process
        self._unused_batches = 0
        self._clock_start: float | None = None  # None: the rank has done other things since its last batch

    @property
    def has_batch(self) -> bool:
        """Whether the loop is inside a batch."""
        return self._phase in (_BatchPhase.IN_BATCH, _BatchPhase.IN_BATCH_AFTER_STEP)

    @property
    def has_stepped(self) -> bool:
        """Whether an optimizer has stepped since the last batch began, even if that batch has ended."""
        return self._phase in (_BatchPhase.IN_BATCH_AFTER_STEP, _BatchPhase.OUTSIDE_AFTER_STEP)

    @property
    def is_void(self) -> bool:
        """Whether the latest batch, or the latest step outside a batch, does not count. This outlasts the batch."""
        return self._is_void

    def begin_batch(self, leases: Sequence[list[Credit]] | None, void: bool = False) -> None:
        """Records that the loop of each process gets a batch. ``leases`` has the credits of each, if it is leased."""
        self.batches += 1
        self.steps_without_batch = 0
        self._is_void = void
        self._phase = _BatchPhase.IN_BATCH
        if not void:
            self._pending += leases or [[Credit(lease=None, units=1, weight=1)]] * replica.size

    def make_valid(self, leases: Sequence[list[Credit]]) -> None:
        """Lets the current batch count as training after all."""
        self._is_void = False
        self._pending += leases

    def make_void(self) -> None:
        """Makes the current batch void. Outside a batch, it clears the mark of the former batch or step instead."""
        self._is_void = self.has_batch

    def take_pending(self) -> list[list[Credit]]:
        """Returns the credits of each pending batch, and forgets these batches."""
        taken = max(len(self._pending) - self._unused_batches * replica.size, 0)
        pending, self._pending = self._pending[:taken], self._pending[taken:]
        self._unused_batches = 0
        return pending

    def hold_back(self, batches: int) -> None:
        """Lets the next ``take_pending`` leave out the latest batches, because a prefetcher still has them."""
        self._unused_batches = batches

    def begin_step(self, is_catching_up: bool) -> None:
        """Counts a step that begins outside any batch. It is no real training while a late rank is catching up."""
        if not self.has_batch:
            self._is_void = is_catching_up
            self.steps_without_batch += 1

    def end_step(self, counts: bool, has_written: bool = True) -> None:
        """Records an optimizer step, and measures how many batches the script accumulates for one update.

        Args:
            counts: The step adds to ``steps``.
            has_written: The step has changed the weights. A framework may leave the accumulation of gradients to its
                script, and then also reports steps that change nothing.
        """
        self._phase = _BatchPhase.IN_BATCH_AFTER_STEP if self.has_batch else _BatchPhase.OUTSIDE_AFTER_STEP
        if counts:
            self.steps += 1
        self._batches_since_update += len(self._pending) // replica.size
        has_several_batches = len(self._pending) > replica.size
        if self._batches_since_update and (has_written or has_several_batches):
            self.batches_per_update = self._batches_since_update
            self._batches_since_update = 0

    def set_steps(self, steps: int) -> None:
        self.steps = steps

    def end_batch(self) -> bool:
        """Ends the current batch, and records its duration. Returns whether the batch has changed the model."""
        if self._clock_start is not None and not self._is_void:
            self.batch_seconds.append(time.monotonic() - self._clock_start)
        self._move_outside_batch()
        return self.has_stepped and not self._is_void

    def _move_outside_batch(self) -> None:
        """Changes to the phase outside a batch that remembers whether an optimizer has stepped."""
        self._phase = _BatchPhase.OUTSIDE_AFTER_STEP if self.has_stepped else _BatchPhase.OUTSIDE

    def start_clock(self) -> None:
        """Begins to time the next batch."""
        self._clock_start = time.monotonic()

    def stop_clock(self) -> None:
        """Discards the running measurement, so that a wait or a test does not count as the time of a batch."""
        self._clock_start = None

    def leave_batch(self) -> None:
        """Ends the current batch without timing it, because the loop has left its epoch."""
        self._move_outside_batch()
        self._clock_start = None
