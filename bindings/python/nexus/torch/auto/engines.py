"""Restores engines: objects in ``state=`` that run the loop and know their position, as Ignite's ``Engine`` does.

An engine reads its state only when it starts. So it gets that state before its loop, and repeats no epoch.
"""

from __future__ import annotations

from typing import Any

from nexus.torch.core.rank import Refusal, log
from nexus.torch.core.state import NamedState, State

#: Keys in the ``state_dict`` of an engine.
_BATCH_COUNT_KEY = "iteration"
_EPOCH_LENGTH_KEY = "epoch_length"


def _read_batch_count(saved: Any) -> int | None:
    """Returns how many batches an engine has run, or None if ``saved`` is not the state of an engine."""
    if not isinstance(saved, tuple):
        return None
    tag, state, *_ = saved
    if tag == "object" and isinstance(state, dict) and _EPOCH_LENGTH_KEY in state:
        return state.get(_BATCH_COUNT_KEY)
    return None


class RestoredEngines:
    """The engines, such as Ignite's, that run the training loop of a restarted script. The constructor restores them.

    A named object is such an engine if it has counted all batches of the training, and knows the length of an epoch.
    """

    def __init__(self, named: NamedState, saved: State, batches: int):
        self._named = named
        self._batches = batches
        self.names = [
            name for name, value in saved.items() if name in named.values and _read_batch_count(value) == batches
        ]
        named.write({name: saved[name] for name in self.names})

    def require_position(self) -> None:
        """Raises :class:`Refusal` if an engine has left its restored position. A finished engine starts anew."""
        present = self._named.read()
        for name in self.names:
            if _read_batch_count(present[name]) != self._batches:
                raise Refusal(
                    f"state[{name!r}] had run {self._batches} batches, and has begun anew: an engine does "
                    "that when it has finished. To train on, resume the job with more epochs. Otherwise "
                    "take the model with nexus job model"
                )
            log.info("state[%r] continues after batch %d", name, self._batches)
