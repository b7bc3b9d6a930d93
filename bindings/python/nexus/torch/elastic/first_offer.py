"""The first model on its way to the aggregators, while this rank trains."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import torch

from nexus._call import Call
from nexus.errors import Error
from nexus.torch.core.exchange import Fragments, first_model, momentum

#: A rank that has the whole model waits so long for the aggregators to get it.
_PATIENCE_S = 0.5


class FirstOffer:
    """The calls that give the trained parameters to the aggregators. Until they have ended, no fragment can leave.

    Other ranks may merge before that, and then the calls read a newer base. So the offer keeps the first model in a
    file, as a push keeps what it has sent.
    """

    def __init__(self, fragments: Fragments):
        self._fragments = fragments
        self._calls: Sequence[Call[int]] = ()
        self._first: torch.Tensor | None = None

    @property
    def is_open(self) -> bool:
        return self._first is not None

    def begin(self, calls: Sequence[Call[int]], known: first_model.Known | None) -> None:
        """Waits for the calls, unless the model has all their values and they take long."""
        assert not self.is_open
        has_all = known is not None and all(all(blocks) for blocks in known.values())
        if has_all and not first_model.wait_for_all(calls, _PATIENCE_S) and self._keep_model():
            self._calls = calls
        else:
            first_model.wait_for_all(calls)

    def _keep_model(self) -> bool:
        """Returns False if the disk has no room."""
        try:
            self._first = momentum.map_array(len(self._fragments.base))
        except OSError:
            return False
        for fragment, values in self._fragments.read_each():
            self._first[fragment.start : fragment.start + len(values)] = values
        return True

    def wait(self, seconds: float | None = None) -> bool:
        """Returns whether the calls have ended. Raises their error."""
        return first_model.wait_for_all(self._calls, seconds)

    def collect(self) -> None:
        """If the calls have ended, the model gets what the base has gained."""
        if self._first is None or not self.wait(0):
            return
        for fragment in self._fragments.trained:
            first = self._first[fragment.start : fragment.start + len(fragment.base)]
            self._fragments.apply(fragment, self._fragments.lend(fragment).copy_(first))
        self._fragments.background.wait()
        self._calls, self._first = (), None

    def abandon(self) -> None:
        """Waits for the calls, and leaves the model as it is."""
        with suppress(Error):
            self.wait()
        self._calls, self._first = (), None
