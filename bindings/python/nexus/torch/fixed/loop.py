"""The loop of :class:`nexus.torch.DiLoCo` in a fixed job.

The state is saved only where a restarted loop can begin: before an epoch, and before a batch.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from itertools import repeat
from typing import Any

from nexus.errors import Invalid
from nexus.torch.core.data import share, streams
from nexus.torch.core.data.passes import Passes, Position
from nexus.torch.core.model.tensors import read_gradients
from nexus.torch.fixed.learner import Learner


class Loop:
    """A :class:`nexus.torch.explicit.Loop`."""

    def __init__(self, learner: Learner):
        self._learner, self._passes = learner, Passes()
        self._passes.position.ended = True
        self._target: Position | None = None  # in the middle of a pass
        self._dividers: dict[int, tuple[share.Share | None, streams.Stream | None]] = {}  # by the result of ``divide``
        self.is_over = False
        learner.defers_saving, learner.read_loop = True, self._read
        learner.seed()

    @property
    def epoch(self) -> int:
        position = self._passes.position
        return position.number + position.ended

    def divide(self, data: Any) -> tuple[Iterable[Any], int | None]:
        if isinstance(data, int):
            if data < (count := self._learner.world * self._learner.processes):
                raise Invalid(f"there are {data} batches for {count} ranks or processes: use fewer")
            return repeat(None), data // count
        data = share.as_loader(data)
        own = share.copy_loader(data) if share.can_divide(data) or streams.can_deal(data) else data
        if stream := self._learner.data.deal(own):
            stream.settle()
            self._learner.data.watch(stream)
        self._dividers[id(own)] = None if stream else self._learner.data.divide(own, is_first=self.epoch == 0), stream
        return own, share.find_length(own)

    def _read(self) -> dict[str, Any]:
        position = self._passes.position
        return {"position": position.encode(), "over": self.is_over,
                "gradients": read_gradients(self._learner.holders.optimizers) if position.pending else None}

    def start(self) -> None:
        learner = self._learner
        if not learner.returning:
            return
        position = self._passes.position = Position(*learner.saved["position"])
        self.is_over = learner.saved.get("over", False)
        if position.ended:
            learner.restore()
        else:
            learner.load()  # and again at the first batch: the beginning of the epoch runs a second time
            self._target = position

    def end_epoch(self, number: int) -> None:
        position = self._passes.position
        if self._target and number < position.number:
            return
        self._arrive()
        position.number, position.ended = number, True
        self._learner.merge()
        self._learner.save_state(first=True)

    def _arrive(self) -> None:
        if self._target:
            self._target = None
            self._learner.restore()

    def give(self, data: Iterable[Any], length: int | None) -> Generator[Any, None, None]:
        learner, passes = self._learner, self._passes
        if not self._target:
            passes.begin(trains=True)
        learner.begin_pass()
        passes.share, passes.stream = self._dividers.get(id(data), (None, None))
        batches, _ = passes.open(lambda: iter(data), self._target)
        self._arrive()
        position = passes.position
        for _, batch in zip(range(position.given, length) if length and isinstance(data, repeat) else repeat(0), batches):
            passes.begin_batch(position)
            learner.before_step()
            yield batch
            passes.end_batch(position)
            learner.after_batch()
            if position.given != length:
                learner.save_state()
        learner.merge()

    def step(self) -> None:
        self._passes.steps += 1
        self._learner.after_step()

    def finish(self) -> None:
        self._arrive()
        self._passes.position.ended = self.is_over = True
        self._learner.finish()
