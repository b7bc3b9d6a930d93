"""What a learner needs from the exchange of a fixed job."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import torch

from nexus.torch.core.state import State


@dataclass
class Digest:
    """What the ranks compare in an exchange."""

    finished: bool  # the script has ended
    rates: int  # a checksum of the learning rates, below 64
    weights: int  # one of weights that the script has set, below 256; 0: it has set none
    frozen: int = 0  # at the end: one of the frozen parameters, if the training has changed some
    sketch: tuple[float, ...] = (0.0,) * 5  # at the end: see ``weights.sketch``


@dataclass
class Cycle:
    """What a rank has done since the last exchange began."""

    signs: Digest
    batches: int
    is_set: bool  # the script has set the weights, so the result must be the plain mean
    is_closing: bool  # the rank waits for the result, and the script then needs the common model
    learned: int = 0  # a checksum of the weights; 0: they have not changed, or are not compared this time
    total: float = 0.0  # the batches of the whole training; 0: not known
    until_epoch_end: int = 0  # batches; 0: not known
    rate_share: float = 1.0  # the learning rate, as a share of the highest one so far
    level: int = 0  # of the frozen parameters that must be exchanged
    inner: tuple[int, float] = (1, 0.9)  # the batches of a step, and the momentum of its optimizer


class Clock:
    """Tells the time in which a rank trains from that in which it waits for exchanges or saves."""

    def __init__(self) -> None:
        self.waited_seconds = 0.0
        self._steps_began = self._lap_began = self._read()
        self._kept = 0.0  # seconds of steps in this lap, before the last test

    def _read(self) -> float:
        return time.perf_counter() - self.waited_seconds

    @contextmanager
    def paused(self) -> Iterator[None]:
        began = time.perf_counter()
        try:
            yield
        finally:
            self.waited_seconds += time.perf_counter() - began

    def keep(self) -> None:
        """A test begins within a lap. The steps before it still count after ``resume``."""
        self._kept = self.peek()

    def resume(self) -> None:
        """What the script has done since the last exchange, or since ``keep``, is no part of a step."""
        self._steps_began = self._read() - self._kept

    def peek(self) -> float:
        """Returns the seconds of steps since the last call of ``lap``."""
        return self._read() - self._steps_began

    def lap(self) -> tuple[float, float]:
        """Returns the seconds of steps since the last call, and those of all that the script has done."""
        now, steps_began, lap_began = self._read(), self._steps_began, self._lap_began
        self._steps_began = self._lap_began = now
        self._kept = 0.0
        return now - steps_began, now - lap_began


#: Gets the signs of the ranks that are not lost, by rank. It may raise an error.
Check = Callable[[dict[int, Digest]], None]


#: Those of an exchange. All processes of a rank know them, and only the leader has the exchange itself.
ATTRIBUTES = (
    "version",
    "seed",
    "is_common",
    "learned_the_same",
    "pace_state",
    "every",
    "waited_seconds",
    "is_asked",
    "wants_state",
    "level",
    "skipped",
)


class Exchange:
    """The common parameters, the exchanges that change them, and the saved state of this rank. The defaults are those of one rank."""

    version = 0  # how many exchanges the parameters include
    seed: int  # of the order of the data
    is_common = True  # the last exchange has left the common parameters in the model
    learned_the_same = False  # all ranks had equal weights before it
    _pace: Any  # has ``every`` and ``state``
    _clock: Clock

    @property
    def level(self) -> int:
        """Which frozen parameters have joined; see ``Tensors.list_levels``."""
        return 0

    @property
    def every(self) -> int:
        """The batches between the beginnings of the last exchange and the next one."""
        return int(self._pace.every)

    @property
    def skipped(self) -> range:
        """The ranks leave out an exchange that is due after so many batches."""
        return range(0)

    def skip(self, batches: int) -> None:
        """The model has given up so many batches, because their exchange is left out."""

    def show_common(self, batches: int, may_lag: bool) -> bool:
        """The script needs a common model, so many batches after the last exchange has begun. Returns True if the model
        has got that of the last exchange, until ``end_lag``. Otherwise these batches need an exchange."""
        return False

    def end_lag(self, gives_back: bool) -> None:
        """gives_back: the model gets these batches again."""

    @property
    def pace_state(self) -> Any:
        """Belongs into the saved state. None: that has none."""
        return self._pace.state

    @pace_state.setter
    def pace_state(self, state: Any) -> None:
        self._pace.state = state or self._pace.state

    @property
    def waited_seconds(self) -> float:
        return self._clock.waited_seconds

    @property
    def is_asked(self) -> bool:
        """Whether a rank that has moved waits for the state of this one, or may take it later."""
        return False

    @property
    def wants_state(self) -> bool:
        """Whether the last exchange needs a call of ``save``."""
        return True

    def join(self, compare_models: Callable[[], None]) -> State:
        """Gets the common parameters. Returns the state from which this rank continues; empty at the beginning."""
        raise NotImplementedError

    def resume(self) -> None:
        """Steps begin, after the script has done other things."""
        self._clock.resume()

    def begin(self, cycle: Cycle, check: Check) -> None:
        """Begins an exchange."""

    def advance(self, batches: int, hurry: bool, applies: bool) -> bool:
        """Does what is due so many batches after ``begin``, or with ``hurry`` all. Returns whether the exchange has
        ended. applies: the model gets the results."""
        raise NotImplementedError

    def save(self, read: Callable[[], State], can_continue: bool) -> None:
        """Saves the state after an exchange, and gives it to ranks that have moved. can_continue: a restarted loop
        could continue at this moment."""

    def save_now(self, read: Callable[[], State]) -> None:
        """The rank must stop: writes a checkpoint between two exchanges."""

    def save_last(self, batches: int | None) -> None:
        """The rank ends: writes the newest common model into a checkpoint. The script may be anywhere.
        batches: the model has the weights after so many; None: that is not sure."""

    def write_model(self) -> None:
        """Copies the common parameters into the model."""

    def find(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the common values of a tensor of the model, or None if it is not exchanged."""
        return None

    def find_changes(self) -> list[str]:
        """Returns the names of the parameters that do not have the common values."""
        return []

    def meet(self, signs: Digest, changed: bool, check: Check, read: Callable[[], State], keeps_weights: bool) -> bool:
        """Waits until the scripts of all ranks have ended. Returns whether they have the same parameters. changed:
        the model does not have the common ones. keeps_weights: the model's weights are the final ones."""
        raise NotImplementedError
