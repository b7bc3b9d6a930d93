"""The interface between the learner of a fixed job and its exchange."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import torch

from nexus.errors import Error
from nexus.torch.core.exchange import CommonValues
from nexus.torch.core.state import State


@dataclass
class Digest:
    """The checksums and flags that the ranks compare in an exchange, to notice scripts that have diverged.

    Attributes:
        finished: The script of the rank has ended.
        rates: A checksum of the learning rates, below 64.
        weights: A checksum of the weights that the script has set, below 256. 0 if the script has set no weights.
        frozen: Only at the end: a checksum of the frozen parameters, if the training has changed any of them.
        sketch: Only at the end: a few numbers that summarize the weights. See ``sketch_weights``.
        rate, position: If the script makes the steps of all ranks, its learning rate after so many batches.
        block: Then also the batches in a turn of a rank, modulo 256.
    """

    finished: bool
    rates: int
    weights: int
    frozen: int = 0
    sketch: tuple[float, ...] = (0.0,) * 5
    rate: float = 0.0
    position: int = 0
    block: int = 0


class Rank0Ended(Error):
    """Interrupts an exchange, because the process of rank 0 has succeeded. That ends the training."""


class InnerOptimizer(NamedTuple):
    """What the policy needs to know about the script's own optimizer."""

    batches_per_step: int = 1
    momentum: float = 0.9


@dataclass
class Cycle:
    """A description of what a rank has done since the last exchange began.

    Attributes:
        is_set: The script has set the weights, so the result must be the plain mean.
        is_closing: The rank waits for the result, because the script needs the common model next.
        learned_checksum: Equal on ranks that have learned the same. 0 if the weights have not changed, or if the ranks
            do not compare them in this cycle.
        total: The batches of the whole training, or 0 if unknown.
        until_epoch_end: The batches until the epoch ends, or 0 if unknown.
        rate_share: The learning rate, as a share of the highest rate so far.
        level: Which unfrozen parameters must be exchanged. See ``ModelTensors.list_levels``.
    """

    digest: Digest
    batches: int
    is_set: bool
    is_closing: bool
    learned_checksum: int = 0
    total: float = 0.0
    until_epoch_end: int = 0
    rate_share: float = 1.0
    level: int = 0
    inner: InnerOptimizer = InnerOptimizer()


class Clock:
    """A stopwatch for the training steps of a rank. It leaves out the time that exchanges and saves take.

    A lap lasts from the beginning of one exchange to the beginning of the next exchange.
    """

    def __init__(self) -> None:
        self.waited_seconds = 0.0
        now = self._now()
        self._steps_began = now
        self._lap_began = now
        # The seconds of the steps in this lap that came before the script's last evaluation.
        self._kept_seconds = 0.0

    def _now(self) -> float:
        """Returns the current time on a clock that stands still during pauses."""
        return time.perf_counter() - self.waited_seconds

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Counts the time in the ``with`` block as waiting, and not as training."""
        began = time.perf_counter()
        try:
            yield
        finally:
            self.waited_seconds += time.perf_counter() - began

    def keep_step_time(self) -> None:
        """Remembers the step time so far, as an evaluation begins between two exchanges. ``resume`` goes on from it."""
        self._kept_seconds = self.peek()

    def resume(self) -> None:
        """Times steps again. The time since the last exchange, or since ``keep_step_time``, is no step time."""
        self._steps_began = self._now() - self._kept_seconds

    def peek(self) -> float:
        """Returns the seconds that steps have taken since the last call of ``lap``."""
        return self._now() - self._steps_began

    def lap(self) -> tuple[float, float]:
        """Restarts the stopwatch at an exchange. Returns the seconds since the last call: of steps, and in all."""
        now = self._now()
        steps_seconds = now - self._steps_began
        lap_seconds = now - self._lap_began
        self._steps_began = now
        self._lap_began = now
        self._kept_seconds = 0.0
        return steps_seconds, lap_seconds


#: Checks the digests of the ranks that are not lost, by rank. It raises an error if the ranks have diverged.
DigestCheck = Callable[[dict[int, Digest]], None]


class ReadState(Protocol):
    def __call__(self, for_others: bool = False) -> State:
        """Returns a stored snapshot of this rank. With ``for_others``, it also suits a rank that has lost its files."""


#: The attributes of an exchange that all processes of a rank know. Only the leader has the exchange itself.
ATTRIBUTES = (
    "version",
    "seed",
    "is_common",
    "learned_the_same",
    "interval_state",
    "every",
    "waited_seconds",
    "wants_state",
    "level",
    "skipped",
)


class Exchange:
    """Manages the base, the exchanges that change it, and a rank's saved state. The defaults suit a single rank.

    Attributes:
        seed: The seed for the order of the data.
        is_common: The last exchange has left exactly the base in the model.
        learned_the_same: All ranks had equal weights before the last exchange.
    """

    seed = 0
    is_common = True
    learned_the_same = False
    _interval: Any  # Has the attributes ``every`` and ``state``.
    _clock: Clock

    @property
    def version(self) -> int:
        """The number of exchanges that the model includes."""
        raise NotImplementedError

    @property
    def level(self) -> int:
        """Which formerly frozen parameters are exchanged too; 0 if there are none. See ``ModelTensors.list_levels``."""
        return 0

    @property
    def every(self) -> int:
        """The number of batches from the beginning of the last exchange to the beginning of the next exchange."""
        return int(self._interval.every)

    @property
    def skipped(self) -> range:
        """The numbers of batches since the last exchange at which the ranks leave out an exchange that is due."""
        return range(0)

    def skip(self, batches: int) -> None:
        """Records that the model has given up the updates of these batches, because their exchange is left out."""

    def record_evaluation(self, batches: int, may_lag: bool) -> bool:
        """Records that the script needs the base, ``batches`` after the last exchange. Returns whether to lag."""
        return False

    def list_base(self) -> list[CommonValues]:
        """Returns the base for a lag."""
        raise NotImplementedError

    @property
    def interval_state(self) -> Any:
        """The state of the sync interval, which belongs into a snapshot. None if the interval has no state."""
        return self._interval.state

    @interval_state.setter
    def interval_state(self, state: Any) -> None:
        """Restores the sync interval from a snapshot. An empty state changes nothing."""
        self._interval.state = state or self._interval.state

    @property
    def waited_seconds(self) -> float:
        """The total time for which exchanges and saves have held up the training."""
        return self._clock.waited_seconds

    @property
    def wants_state(self) -> bool:
        """Whether the learner must call ``save`` after the last exchange."""
        return True

    def join(self, compare_models: Callable[[], None]) -> State:
        """Gets the base. Returns the state from which this rank continues, or {} in a new training."""
        raise NotImplementedError

    def resume(self) -> None:
        """Times steps again, after the script has done other work such as an evaluation."""
        self._clock.resume()

    def begin(self, cycle: Cycle, check: DigestCheck) -> None:
        """Begins an exchange. ``check`` runs when the sync headers arrive."""

    def advance(self, batches: int, wait: bool, apply_results: bool) -> bool:
        """Does the work of the current exchange that is due. Returns whether the exchange has ended.

        Args:
            batches: The batches since ``begin``.
            wait: Do all remaining work, whether it is due or not.
            apply_results: Write the results into the model.
        """
        raise NotImplementedError

    def save(self, read_state: ReadState, can_continue: bool) -> None:
        """Saves this rank's state after an exchange, and gives it to lost ranks.

        ``can_continue`` says whether a restarted loop could continue from this moment. If not, nothing is saved, and
        lost ranks must ask again.
        """

    def save_now(self, read_state: ReadState) -> None:
        """Writes a checkpoint between two exchanges, because the rank must stop."""

    def save_last(self, batches: int | None) -> None:
        """Writes the newest base into a checkpoint, because the rank ends. The script may be anywhere.

        ``batches`` is the number of batches that the model includes, or None if that is uncertain.
        """

    def write_model(self) -> None:
        """Copies the base into the model."""

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the base of a tensor of the model, or None if the tensor is not exchanged."""
        return None

    def find_changes(self) -> list[str]:
        """Returns the names of the parameters that differ from the base."""
        return []

    def meet(
        self, digest: Digest, changed: bool, check: DigestCheck, read_state: ReadState, keeps_weights: bool
    ) -> bool:
        """Serves lost ranks until the scripts of all ranks have ended. Returns whether all have the same parameters.

        Args:
            changed: The model differs from the base.
            keeps_weights: The model's current weights are the final weights.
        """
        raise NotImplementedError
