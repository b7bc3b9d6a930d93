"""Lets a rank of a resumed job train with a new optimizer until the saved moments have crossed its slow link."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import SavedTrainState, TrainState, loading, moments
from nexus.torch.core.state.revision import Revision
from nexus.torch.elastic.checkpoints import ElasticCheckpoint
from nexus.torch.elastic.timeline import Timeline


def _count_parameters(groups: list[dict[str, Any]]) -> list[int]:
    return [len(group["params"]) for group in groups]


class LateMoments:
    """Gives the optimizers their saved state, and keeps what they have learned in the meantime."""

    def __init__(
        self, rank: int, timeline: Timeline, train_state: TrainState, revision: Revision, on_loaded: Callable[[], None]
    ):
        self._rank = rank
        self._timeline = timeline
        self._train_state = train_state
        self._revision = revision
        self._on_loaded = on_loaded
        self._first_settings: list[dict[str, Any]] | None = None  # of each parameter group, while the rank waits
        self._steps = 0

    @property
    def is_possible(self) -> bool:
        """Whether the moments of the script's optimizers may arrive after their first steps."""
        return replica.size == 1 and all(map(moments.has_linear_moments, self._train_state.optimizers))

    def _list_groups(self) -> list[dict[str, Any]]:
        return [group for optimizer in self._train_state.optimizers for group in optimizer.param_groups]

    def begin(self) -> None:
        """Begins to wait, if the checkpoint that this rank has read is still on its way. Call it before it trains."""
        if replica.size == 1 and self._timeline.awaits_optimizers():
            self._first_settings = [dict(group) for group in self._list_groups()]
            log.info("rank %d trains with a new optimizer that warms up, until the saved one has arrived", self._rank)

    def after_step(self) -> None:
        """Counts a step of all optimizers, and loads the saved ones if they have arrived."""
        if self._first_settings is None:
            return
        self._steps += 1
        stored = self._timeline.poll_optimizers()
        if stored is None:
            return
        saved = ElasticCheckpoint.from_dict(loading.mark_mapped(stored)).state
        if not saved or not saved.optimizers:
            log.warning("rank %d keeps its new optimizer: the masters no longer have the saved one", self._rank)
        elif self._fits(saved.optimizers) and self._load(saved, self._first_settings):
            self._on_loaded()
            log.info("rank %d has restored the optimizer, and added its %d steps so far", self._rank, self._steps)
        else:
            log.warning("rank %d keeps its new optimizer: the saved one has another class or parameters", self._rank)
        self._first_settings = None

    def _fits(self, states: list[Any]) -> bool:
        present = [_count_parameters(optimizer.param_groups) for optimizer in self._train_state.optimizers]
        return self.is_possible and present == [_count_parameters(state["param_groups"]) for state in states]

    def _load(self, saved: SavedTrainState, first_settings: list[dict[str, Any]]) -> bool:
        optimizers = self._train_state.optimizers
        later_moments = list(map(moments.read_moments, optimizers))
        later_settings = [
            {name: value for name, value in group.items() if value is not first.get(name)}
            for group, first in zip(self._list_groups(), first_settings)
        ]
        if not self._revision.write_optimizers(saved, has_unfrozen=False):
            return False
        for group, settings in zip(self._list_groups(), later_settings):
            group.update(settings)
        for optimizer, later in zip(optimizers, later_moments):
            if moments.has_linear_moments(optimizer):  # the saved settings may differ from those of the script
                moments.append_moments(optimizer, later, self._steps)
        return True
