"""What the callbacks of trainers have in common. A lease counts steps there, so the progress is the trainer's step."""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import Any

from nexus.torch.core import share
from nexus.torch.core.ending import Refusal
from nexus.torch.elastic.batches import Batches, StreamBatches
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.passes import Pass, check_loader


def find_step(old: int, reached: int, intervals: Iterable[float]) -> int:
    """Returns the next step of a trainer, which the group moves by many steps at once. Trainers log, test and save at
    the multiples of their intervals, so the step stops at one that it would pass."""
    multiples = (reached - reached % int(interval) for interval in intervals if interval and interval >= 1)
    return min([multiple for multiple in multiples if multiple > old], default=max(reached, old))


def refuse_resuming(learner: Learner, argument: str) -> None:
    """A rank that comes later ignores the argument: scripts pass it if an earlier attempt has left a checkpoint."""
    if not learner.rank and not learner.attempt:
        raise Refusal(f"with gang.elastic the group knows the position of the training, so {argument} cannot set it: load "
                      "the weights into the model and remove the argument; or remove gang.elastic")


def make_batches(learner: Learner, loader: Any, size: int, batches: int) -> Batches | StreamBatches:
    """size: the batches of a step. batches: of an epoch."""
    check_loader(learner, loader)
    return Batches(loader, learner.world, size, batches) if share.can_divide(loader) else StreamBatches(loader, size, batches)


class Epoch:
    """A pass of a trainer. joined: the progress at which this rank has begun to take part; None: earlier."""

    def __init__(self, learner: Learner, batches: Batches | StreamBatches, number: int, size: int):
        self._learner, self._size = learner, size
        is_new = learner.returning or not learner.rates.batches
        self.current = Pass(learner, batches, number)
        self.current.open()
        self.joined = learner.status.progress if is_new and not learner.returning else None
        self._steps: Generator[list[Any], None, None] = self.current.give()

    def next_step(self) -> list[Any]:
        """Returns the batches of the next step, or none if the epoch is over. The last step of the data may have fewer,
        but need not be the last one of this rank. Its batches are repeated, because trainers count them."""
        return (next(self._steps, []) * self._size)[:self._size]

    def end(self, for_all: bool) -> None:
        """The model becomes the common one. for_all: other ranks leave the epoch too."""
        self._steps.close()
        self._learner.take_pending()
        if for_all or self.current.is_over:
            self.current.close()
        else:
            self._learner.leave_batch()
            self._learner.merge()
