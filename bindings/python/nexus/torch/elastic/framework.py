"""The loop of a framework in an elastic job. A lease counts steps there, so the progress is the framework's step."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack
from typing import Any

import torch

from nexus.torch.core.data import share
from nexus.torch.core.job.ending import Refusal
from nexus.torch.elastic.batches import Batches, StreamBatches
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.loop import Loop
from nexus.torch.elastic.passes import Pass, check_loader


class Epoch:
    """The steps of one rank in an epoch of the group. ``len`` counts those of all ranks.

    origin: the progress at its beginning. joined: the progress at which this rank has begun to take part; None: earlier.
    """

    def __init__(self, learner: Learner, batches: Batches | StreamBatches, number: int, size: int, step: ExitStack):
        self._learner, self._size, self._length, self._step, self.number = learner, size, len(batches), step, number
        is_new = learner.returning or not learner.rates.batches
        self._pass = Pass(learner, batches, number)
        self._pass.open()
        self.joined = learner.status.progress if is_new and not learner.returning else None
        self._steps: Generator[list[Any], None, None] = self._pass.give()
        self._has_left = False

    def __len__(self) -> int:
        return self._length

    @property
    def origin(self) -> int:
        return self._pass.origin

    @property
    def progress(self) -> int:
        """The steps of the group, as far as they belong to this epoch or earlier ones."""
        return self._pass.progress

    @property
    def is_over(self) -> bool:
        """Whether the group has ended the epoch."""
        return self._pass.is_over

    @property
    def is_closed(self) -> bool:
        """Whether this rank has followed it there, so that ``progress`` is final."""
        return self._pass.is_closed

    def next_step(self) -> list[Any]:
        """Returns the batches of the next step, or none if the epoch is over. The last step of the data may have fewer,
        but need not be the last one of this rank. Its batches are repeated, because frameworks count them."""
        return (next(self._steps, []) * self._size)[:self._size]

    def close(self, for_all: bool = True) -> None:
        """The model becomes the common one. for_all: the other ranks leave the epoch too."""
        self._step.close()
        self._steps.close()
        self._learner.take_pending()
        self._has_left = self._has_left or not for_all
        if not self._has_left or self.is_over:
            self._pass.close()
        else:
            self._learner.leave_batch()
            self._learner.merge()


class Framework(Loop):
    """A :class:`nexus.torch.explicit.Framework`."""

    def __init__(self, learner: Learner):
        super().__init__(learner)
        learner.tests_in_batches = True
        self._data: tuple[Any, Batches | StreamBatches] | None = None  # and what it was made for
        self._epoch: Epoch | None = None
        self._step = ExitStack()  # ends the present step

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float,
               read_loop: Callable[[], dict[str, Any]] | None) -> dict[str, Any]:
        learner = self._learner
        learner.total = int(total) or learner.total
        (learner.take if learner.models else learner.join)(models, optimizers)
        return {}

    def start(self) -> None:
        """A handler of SIGTERM that the framework has set since calls that of the learner, and must not delay it."""
        self._enter()

    def lease(self, loader: Any, number: int, size: int, limit: int | None) -> Epoch:
        learner = self._learner
        if not self._data or self._data[0] != (loader, size, limit, share.find_length(loader)):
            check_loader(learner, loader)
            if not (length := limit or share.find_length(loader)):
                raise Refusal("with gang.elastic the ranks must know where a stream ends: give its dataset a length, or set a limit")
            self._data = (loader, size, limit, share.find_length(loader)), (
                Batches(loader, learner.world, size, length) if share.can_divide(loader) else StreamBatches(loader, size, length))
        if self._epoch is not None:
            self._epoch.close()
        learner.rates.search()
        self.epoch, self._epoch = number, Epoch(learner, self._data[1], number, size, self._step)
        return self._epoch

    def begin_step(self) -> None:
        self._step.close()
        self._learner.before_step()
        self._step.enter_context(self._following_group())

    def step(self) -> None:
        super().step()
        self._step.close()

    def finish(self) -> None:
        if self._epoch is not None:
            self._epoch.close()
        super().finish()
