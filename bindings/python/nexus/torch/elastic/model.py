"""Which weights the script's model has, and which of its batches the group lacks.

    INITIAL ---- take_base ----> BASE ---- record_step, end_lag ----> OWN
                                  ^                                    |
                                  +------- take_base, begin_lag -------+

A sample of the weights shows whether the script has changed them outside a step.
"""

from __future__ import annotations

from enum import Enum, auto
from pathlib import Path

import torch

from nexus.torch.core.exchange.lag import Lag
from nexus.torch.core.model import LoadDetector, ModelTensors, as_real, rows_differ, sample_weights
from nexus.torch.core.rank import replica
from nexus.torch.core.state import TrainState
from nexus.torch.core.state.revision import load_model
from nexus.torch.elastic.merger import Merger


class Weights(Enum):
    INITIAL = auto()  # from the script, or from the checkpoint of a resumed job
    BASE = auto()
    OWN = auto()  # a base, and steps of this rank


class LocalModel:
    """The script's model. It never waits for the group."""

    def __init__(self, rank: int, tensors: ModelTensors, train_state: TrainState, merger: Merger):
        self.tensors = tensors
        self._train_state = train_state
        self._merger = merger
        self._loads = LoadDetector(train_state.models)
        self._lag = Lag(rank, merger.list_base)
        self.trained_batches = 0  # since this rank started
        self.unmerged_batches = 0
        self._change_to(Weights.INITIAL)

    def _change_to(self, weights: Weights) -> None:
        self._expected = None if weights is Weights.OWN else self.sample()
        self.weights = weights
        self._check()

    def _check(self) -> None:
        assert 0 <= self.unmerged_batches <= self.trained_batches
        if self.weights is Weights.INITIAL:
            assert not self.trained_batches and not self.is_lagging, "only steps from a base count"

    @property
    def is_lagging(self) -> bool:
        return self._lag.is_active

    @property
    def has_loaded_weights(self) -> bool:
        """Whether the script has loaded weights since the model last got the base."""
        return bool(self._loads)

    @property
    def has_work_to_send(self) -> bool:
        """Whether there are unmerged batches, and the script has not overwritten their steps."""
        return self.unmerged_batches > 0 and not self._loads

    def sample(self) -> torch.Tensor:
        return sample_weights(self.tensors.trained.values())

    def refresh(self) -> None:
        self.tensors.refresh(self._train_state.models, self._train_state.optimizers)

    def load_checkpoint(self, path: Path) -> None:
        assert self.weights is Weights.INITIAL
        load_model(path, self.tensors)
        self._change_to(Weights.INITIAL)

    def take_base(self) -> None:
        assert not self._merger.rounds_in_flight, "a merge is writing the base"
        self._merger.write_model()
        self._loads.clear()
        self._change_to(Weights.BASE)

    def record_step(self) -> None:
        assert self.weights is not Weights.INITIAL
        self._change_to(Weights.OWN)

    def record_batches(self, count: int) -> None:
        self.trained_batches += count
        self.unmerged_batches += count
        self._check()

    def clear_unmerged(self) -> None:
        """Records that all batches are merged, or given up."""
        assert not self.is_lagging, "weights that are set aside would come back without their batches"
        self.unmerged_batches = 0

    def begin_lag(self, tells_user: bool) -> None:
        """Begins a lag, if the disk has room."""
        self._lag.begin(tells_user)
        if self.is_lagging:
            self.take_base()

    def end_lag(self, restore: bool = True) -> None:
        if self.is_lagging:
            self._lag.end(restore)
            self._change_to(Weights.OWN)

    def end_training_in_lag(self) -> None:
        self._lag.end_training()
        self.clear_unmerged()
        self._change_to(Weights.OWN)  # the script may have loaded its final weights

    def has_script_changed_base(self) -> bool:
        """Returns whether the model should have the base, and has other weights. Forgets a load of equal weights."""
        self.refresh()
        if self.weights is not Weights.BASE:
            return False
        assert self._expected is not None
        expected = self._expected
        has_changed = replica.lead("the weights", lambda: bool(rows_differ(expected, self.sample()).any()))
        if not has_changed:
            self._loads.clear()
        return has_changed

    def has_trained_unseen(self) -> bool:
        """Returns whether the initial weights have changed, although Nexus has noticed no step and no load."""

        def have_weights_changed() -> bool:
            assert self._expected is not None
            for initial, current, tensor in zip(self._expected, self.sample(), self.tensors.trained.values()):
                # The script may have converted the model to 16 bits, which is no training.
                rounded_initial = initial.to(as_real(tensor).dtype).float()
                if not torch.equal(rounded_initial, current):
                    return True
            return False

        if self.weights is not Weights.INITIAL or self._loads:
            return False
        return replica.lead("unseen steps", have_weights_changed)
