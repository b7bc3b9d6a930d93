"""Estimates the length of a training from the ``for`` statements around its steps, for ``nexus job show``.

A script may leave its loop early, so the result must not steer the training.
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple

from nexus.torch.auto.running_loops import read_loops
from nexus.torch.core.data import find_length


class _Place(NamedTuple):
    """The place of the script in its outermost loop."""

    loop: object  # Identifies the loop.
    left: float  # The iterations that have not ended.
    is_at_start: bool
    has_epochs: bool  # An iteration probably reads the whole loader.


class LoopLength:
    """An estimator of the batches of the whole training. It measures how many batches an iteration of the loop takes.

    Until it has measured one, it expects that an epoch reads the whole loader.

    Attributes:
        epochs: The epochs of ``run.epochs`` that have not ended, while the script loops over them.
    """

    def __init__(self) -> None:
        self.epochs = range(0)
        self._loader_id = 0  # A reference would keep the loader's workers alive.
        self._loader_length = 0
        self._progress_at_look = 0
        self._place: _Place | None = None
        self._progress_at_place = 0.0
        self._reference: tuple[float, int] | None = None  # An earlier ``left``, and the progress at that place.
        self._batches_per_iteration = 0.0

    def set_loader(self, loader: Any) -> None:
        """Records the script's loader, if it has one. Call it before Nexus divides the loader."""
        if loader is not None:
            self._loader_id = id(loader)
            # The script may have divided the loader itself.
            parts = getattr(getattr(loader, "sampler", None), "num_replicas", None) or 1
            self._loader_length = (find_length(loader) or 0) * parts

    def estimate(self, progress: int, epoch: int) -> float:
        """Returns at which ``progress`` the script's loop will end, or 0 if that is not known.

        Call it after some of the steps, from within the loop. ``epoch`` counts from 1, and is 0 without a loader.
        """
        self._move_to(self._find_place(epoch), progress)
        self._progress_at_look = progress
        if not self._place or not self._batches_per_iteration:
            return 0
        rest = self._place.left * self._batches_per_iteration
        # The present iteration may take longer than expected.
        return max(self._progress_at_place + rest, progress + max(rest - self._batches_per_iteration, 0))

    def _find_place(self, epoch: int) -> _Place | None:
        """Returns the place of the script, or None if its outermost loop has no known end."""
        if self.epochs:
            return _Place("run.epochs", len(self.epochs), self.epochs.start == 0, has_epochs=True)
        loops = list(read_loops())
        if not loops:
            return None
        (statement, items, number, _), *inner_loops = loops
        if id(items) == self._loader_id and epoch == 1:
            return _Place(statement, 1, is_at_start=True, has_epochs=True)
        if not isinstance(items, range):
            return None
        if number is None:
            if not (inner_loops and 0 < epoch <= _count(items)):
                return None
            number = items[epoch - 1]
        left = _count(range(number, items.stop, items.step))
        # A range with a later start belongs to a resumed script, whose progress includes earlier epochs.
        is_at_start = number == items.start and number in (0, 1)
        share = 1.0  # Of an outer iteration, for each iteration of the next inner loop.
        for loop in inner_loops:
            if loop.number is None or not loop.items:
                return _Place(statement, left, is_at_start, has_epochs=share == 1)
            share /= _count(loop.items)
            left -= share * _count(range(loop.items.start, loop.number, loop.items.step))
            is_at_start = is_at_start and loop.number == loop.items.start
        return _Place(statement, left, is_at_start, has_epochs=False)

    def _move_to(self, place: _Place | None, progress: int) -> None:
        """Measures the iterations up to a place. Begins anew in another loop, or if the script has gone back."""
        former = self._place
        if not place:
            self._place = None
        elif not former or former.loop != place.loop or place.left >= former.left + 1:
            size = self._loader_length if place.has_epochs else 0
            self._place = place
            self._batches_per_iteration = size
            self._reference = (place.left, self._progress_at_look) if place.is_at_start else None
            epoch_start = max(progress - 1, 0) // size * size if size else progress
            self._progress_at_place = self._progress_at_look if place.is_at_start else epoch_start
        elif place.left < former.left:
            self._place = place
            self._progress_at_place = progress
            if self._reference and progress > self._reference[1]:
                self._batches_per_iteration = (progress - self._reference[1]) / (self._reference[0] - place.left)
            else:
                self._reference = (place.left, progress)


def _count(numbers: range) -> float:
    """Returns the length of a range. ``len`` fails above ``sys.maxsize``."""
    return max(math.ceil((numbers.stop - numbers.start) / numbers.step), 0)
