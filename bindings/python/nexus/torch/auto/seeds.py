"""The random numbers of a script that makes every step on each rank."""

from __future__ import annotations

import random
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import torch

from nexus.torch.auto.skipping import Skipper, Turn
from nexus.torch.core import start


def capture_generators() -> Callable[[], None]:
    """Returns a function that sets the default generators to their present states. It is quick enough for each step."""
    setters = [partial(torch.set_rng_state, torch.get_rng_state()), partial(random.setstate, random.getstate())]
    if numpy := sys.modules.get("numpy.random"):
        setters.append(partial(numpy.set_state, numpy.get_state(legacy=False)))
    cuda: Any = torch.cuda
    if cuda.is_initialized():
        setters.append(partial(cuda.set_rng_state, cuda.get_rng_state()))

    def restore() -> None:
        for setter in setters:
            setter()

    return restore


class _Seeds:
    _seed: int | None = None

    def find_seed(self) -> int:
        """Call it first within the loop, before which the script may seed itself, and before any restore."""
        if self._seed is None:
            self._seed = torch.initial_seed()
        return self._seed


class EpochSeeds(_Seeds):
    """Gives each rank its own numbers within an epoch, for dropout, and all ranks the same ones between two epochs."""

    def __init__(self, *own_key: int):
        self._own_key = own_key
        self._restore: Callable[[], None] = lambda: None

    def enter(self, epoch: int) -> None:
        self._restore = capture_generators()
        start.seed_place(self.find_seed(), epoch, *self._own_key)

    def leave(self, epoch: int) -> None:
        start.seed_place(self.find_seed(), epoch)

    def leave_untrained(self) -> None:
        """Only some ranks may look at a batch, or test with the loader."""
        self._restore()


class StepSeeds(_Seeds):
    """Gives each step of a loop without a loader the same numbers on all ranks, and so its reader the same state.

    But if the script draws each batch at random, and has its loss outside the model, it can skip a step only if it
    draws the last computed batch again. Then it gets the numbers of that step.
    """

    def __init__(self, skipper: Skipper):
        self._skipper = skipper
        self._step = 0  # Whose numbers the present step has. Step 0 has the script's own.
        self._computed_step = 0
        self._repeats = False
        self._is_decided = False

    def begin_step(self, step: int, is_own: bool) -> None:
        skipper = self._skipper
        if skipper.turn is not Turn.SKIP:
            self._computed_step = self._step
        elif self._repeats and not self._is_decided:
            self._repeats, self._is_decided = not skipper.has_missed, True
        elif not self._is_decided:
            self._repeats = skipper.has_missed
        if self._repeats and not self._computed_step:
            skipper.forget_results()
        self._step = self._computed_step if self._repeats and self._computed_step and not is_own else step
        start.seed_place(self.find_seed(), self._step)
