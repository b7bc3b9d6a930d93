"""A *lag* saves an exchange before a test: the script sees the base, while the rank's own weights wait in a file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import torch

from nexus.torch.core.exchange import advice, momentum
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.rank import replica


class CommonValues(NamedTuple):
    """The base of a fragment."""

    owner: Fragments
    fragment: Fragment
    values: torch.Tensor


class _OwnWeights:
    """A rank's own weights in a temporary file."""

    def __init__(self, parts: Sequence[CommonValues]):
        """Gives the model the base. If the disk has no room, raises ``OSError``, and leaves the model as it is."""
        self._parts = [part for part in parts if len(part.values)]
        sizes = [len(part.values) for part in self._parts]
        self._saved_values = torch.split(momentum.allocate_in_file(sum(sizes)), sizes) if sizes else ()
        for (owner, fragment, base), saved_values in zip(self._parts, self._saved_values):
            buffer = owner.acquire_buffer(fragment)
            owner.read(fragment, buffer)
            saved_values.copy_(buffer)
            owner.release_buffer(fragment, buffer)
            owner.write(fragment, base)

    def restore(self) -> None:
        """Restores the rank's own weights in the model, and keeps what the script has changed since they were saved."""
        for (owner, fragment, base), saved_values in zip(self._parts, self._saved_values):
            buffer = owner.acquire_buffer(fragment).copy_(base)
            owner.apply(fragment, buffer, saved_values)  # The model becomes saved + (model - base).


class Lag:
    """Begins and ends the lags of a rank. All its processes make the same calls; only process 0 runs the callbacks."""

    def __init__(self, rank: int, list_base: Callable[[], Sequence[CommonValues]]):
        self._rank = rank
        self._list_base = list_base
        self._own_weights: _OwnWeights | None = None  # only in process 0
        self.is_active = False

    def begin(self, tells_user: bool, give_up: Callable[[OSError], None] | None = None) -> None:
        """Sets the own weights aside, and gives the model the base. The base must not change until the lag ends.

        Args:
            give_up: Gives the model the base if the disk has no room. Without it, no lag begins then.
        """

        def set_aside() -> bool:
            try:
                self._own_weights = _OwnWeights(self._list_base())
            except OSError as error:
                if not give_up:
                    return False
                give_up(error)
            if tells_user:
                advice.log_lagging_test()
            return True

        assert not self.is_active and not self._own_weights
        self.is_active = replica.lead("a lag", set_aside)

    def end(self, restore: bool) -> None:
        """Gives the model its own weights back, or drops them."""
        assert self.is_active
        self.is_active = False
        own_weights = self._own_weights
        self._own_weights = None
        replica.lead("the end of a lag", lambda: own_weights.restore() if own_weights and restore else None)

    def end_training(self) -> None:
        """Drops the own weights, because the script has ended its training with the model that it has tested."""
        self.end(restore=False)
        if self._rank == 0 and replica.process == 0:
            advice.log_lagging_end()
