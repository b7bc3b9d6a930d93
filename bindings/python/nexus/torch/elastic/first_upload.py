"""The first model on its way to the aggregators, while this rank already trains."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import torch

from nexus._call import Call
from nexus.errors import Error
from nexus.torch.core.exchange import Fragments, first_model, momentum

#: A rank that has the whole model waits so long for the aggregators to get it, before it begins to train.
_PATIENCE_S = 0.5


class FirstModelUpload:
    """The upload of the first values of the trained parameters to the aggregators, which may run in the background.

    Until its calls have ended, no fragment can be pushed. Other ranks may merge before that, and then the calls read a
    newer base. So the upload keeps the first model in a file, as a push keeps what it has sent.
    """

    def __init__(self, fragments: Fragments):
        self._fragments = fragments
        self._calls: Sequence[Call[int]] = ()
        self._first_weights: torch.Tensor | None = None

    @property
    def is_open(self) -> bool:
        """Whether the first model is still being uploaded, or the model has yet to take the answer to that."""
        return self._first_weights is not None

    def begin(self, calls: Sequence[Call[int]], known: first_model.KnownBlocks | None) -> None:
        """Waits for the transfers. Slow ones go on in the background, if this rank knows all blocks of the model."""
        assert not self.is_open
        has_whole_model = known is not None and all(all(blocks) for blocks in known.values())
        if has_whole_model and not first_model.wait_for_all(calls, _PATIENCE_S) and self._copy_weights_to_file():
            self._calls = calls
        else:
            first_model.wait_for_all(calls)

    def _copy_weights_to_file(self) -> bool:
        """Keeps the model's current weights in a mapped file. Returns False if the disk has no room."""
        try:
            self._first_weights = momentum.allocate_in_file(len(self._fragments.base))
        except OSError:
            return False
        for fragment, values in self._fragments.read_each():
            self._first_weights[fragment.start : fragment.start + len(values)] = values
        return True

    def wait(self, seconds: float | None = None) -> bool:
        """Waits for the upload, and returns whether it has ended in time. Raises the error of a failed call."""
        return first_model.wait_for_all(self._calls, seconds)

    def collect(self) -> None:
        """Completes the upload, if it has ended: the model gets what was merged meanwhile."""
        if self._first_weights is None or not self.wait(seconds=0):
            return
        for fragment in self._fragments.trained:
            first_values = self._first_weights[fragment.start : fragment.start + len(fragment.base)]
            self._fragments.apply(fragment, self._fragments.acquire_buffer(fragment).copy_(first_values))
        self._fragments.background.wait()
        self._calls = ()
        self._first_weights = None

    def abandon(self) -> None:
        """Waits for the upload, ignores its errors, and leaves the model as it is."""
        with suppress(Error):
            self.wait()
        self._calls = ()
        self._first_weights = None
