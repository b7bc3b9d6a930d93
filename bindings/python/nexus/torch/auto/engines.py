"""A named object that runs the loop and knows its position, as Ignite's ``Engine`` does.

Such an engine reads its state only when it starts. So it gets that state before its loop, and repeats no epoch.
"""

from __future__ import annotations

from typing import Any

from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import NamedState, State

_COUNT, _LENGTH = "iteration", "epoch_length"


def _read_count(saved: Any) -> int | None:
    """saved: a value of ``NamedState.read``."""
    kind, state, *_ = saved if isinstance(saved, tuple) else (None, None)
    return state.get(_COUNT) if kind == "object" and isinstance(state, dict) and _LENGTH in state else None


class Engines:
    """Restores the named objects that have counted all batches of the training, and know the length of an epoch."""

    def __init__(self, named: NamedState, saved: State, batches: int):
        self._named, self._batches = named, batches
        self.names = [name for name, value in saved.items() if name in named.values and _read_count(value) == batches]
        named.write({name: saved[name] for name in self.names})

    def require_position(self) -> None:
        """The loop begins. Raises :class:`Refusal` if an engine has started anew, as a finished one does."""
        present = self._named.read()
        for name in self.names:
            if _read_count(present[name]) != self._batches:
                raise Refusal(
                    f"state[{name!r}] had run {self._batches} batches, and has begun anew: an engine does "
                    "that when it has finished. To train on, resume the job with more epochs. Otherwise "
                    "take the model with nexus job model"
                )
            log.info("state[%r] continues after batch %d", name, self._batches)
