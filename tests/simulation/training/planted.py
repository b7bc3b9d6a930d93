"""Faults that the engines once had. The simulation must find each, or its checks are too weak."""

from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple


class Plant(NamedTuple):
    engine: str
    finding: str  # a pattern for the check that must fail
    place: str  # of a function, below nexus
    change: Callable  # gets that function, and returns the wrong one
    first_seed: int = 0  # of the search, for a fault that few seeds show

    def apply(self, modules):
        path, _, name = self.place.rpartition(".")
        owner = attrgetter(path)(modules["nexus"])
        setattr(owner, name, self.change(getattr(owner, name)))


def _returns(value):
    return lambda _: lambda *_, **__: value


def _takes_repeats_for_new(step):
    def wrong(rates, scheduler):
        rates._calls[scheduler].progress_at_last_call = -1000
        step(rates, scheduler)

    return wrong


PLANTS = {
    "older-model-full-progress": Plant(
        "elastic", "false progress", "elastic.Coordinator.base_progress", lambda _: lambda self: self.status().progress
    ),
    "stream-ends-without-closing": Plant(
        "elastic", "two models", "torch.elastic.participant.Participant.close_pass", _returns(None)
    ),
    "upload-blamed-on-script": Plant(
        "elastic", "blamed script", "torch.elastic.learner.ElasticLearner.leave", lambda leave: leave.__wrapped__
    ),
    # repaired by 97f9aeed
    "repeats-move-the-scheduler": Plant(
        "elastic", "the scheduler", "torch.elastic.rates.GroupLearningRates.step", _takes_repeats_for_new, 505
    ),
    # repaired by a3f88ebe
    "resume-loses-optimizers": Plant(
        "elastic", "the optimizer", "torch.core.state.train_state.TrainState.read_common_optimizers", _returns([])
    ),
    # repaired by 80b28af0
    "no-final-checkpoint": Plant(
        "elastic", "job model|no model", "torch.core.state.group_checkpoint.GroupCheckpoint.write_final", _returns(None)
    ),
    # as in 6e49d9eb
    "thawed-parameters-train-alone": Plant(
        "fixed", "differ in thawed", "torch.fixed.frozen.find_unfrozen", _returns([])
    ),
}
