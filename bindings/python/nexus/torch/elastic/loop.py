"""The loop of :class:`nexus.torch.DiLoCo` in an elastic job. A rank that comes late begins in the newest pass."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from itertools import repeat
from typing import Any

from nexus.torch.core.data import share
from nexus.torch.core.job.ending import Refusal
from nexus.torch.core.state.holders import last_step
from nexus.torch.elastic.batches import Batches, StreamBatches
from nexus.torch.elastic.first_step import FirstStep
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.passes import Pass, check_loader


def _count_steps(state: dict[str, Any]) -> int:
    """Returns how often a scheduler has stepped. A chain of schedulers does not count itself."""
    return int(state.get("last_epoch", max(map(_count_steps, state.get("_schedulers", ())), default=0)))


class Loop:
    """A :class:`nexus.torch.explicit.Loop`."""

    is_over = False  # a restarted rank finds that out in the last pass

    def __init__(self, learner: Learner):
        self._learner = learner
        self._pass: Pass | None = None
        self._first: FirstStep | None = None  # if the loop draws its batches itself
        self.epoch = 0

    def divide(self, data: Any) -> tuple[Batches | StreamBatches, int]:
        if isinstance(data, int):
            self._first = self._first or FirstStep(self._learner)
            return StreamBatches(repeat(None), 1, data), data
        data = share.as_loader(data)
        data = share.copy_loader(data) if share.can_divide(data) else data
        check_loader(self._learner, data)
        length = share.find_length(data)
        if length is None:
            raise Refusal("with gang.elastic the ranks must know where a stream ends: give its dataset a length, or read it "
                          "in a loop over run.batches(count)")
        return Batches(data, self._learner.world) if share.can_divide(data) else StreamBatches(data, 1, length), length

    def start(self) -> None:
        self._learner.stop_signal.install()
        self._enter()

    def _enter(self) -> None:
        learner = self._learner
        learner.enter()
        learner.update()
        if learner.note and learner.status.progress:
            learner.returning, self.epoch = True, learner.note.number
            learner.load(learner.note)  # and again at the first batch: the note follows the beginning of the epoch
            learner.rates.write(learner.note.rates)
        else:
            learner.returning = False

    def end_epoch(self, number: int) -> None:
        if self._pass:
            self._pass.close()
        self.epoch = number + 1

    def give(self, batches: Batches | StreamBatches, length: int | None) -> Generator[Any, None, None]:
        self._learner.rates.search()
        current = self._pass = Pass(self._learner, batches, self.epoch)
        current.open()
        with closing(current.give()) as units:
            for (batch,) in units:
                if self._first:
                    self._first.before_batch()
                self._learner.before_step()
                with self._following_group():
                    yield batch

    @contextmanager
    def _following_group(self) -> Iterator[None]:
        """Takes back the steps that the script lets its schedulers make in a batch, and makes those of the group."""
        learner, rates = self._learner, self._learner.rates
        before = rates.read()
        schedulers = [(one, state) for one, state in zip(rates.schedulers, before["states"])
                      if rates.follows(one) and not hasattr(one, "patience")]
        starts = [min(_count_steps(state), (last_step(one) or 2**63) - 1) for one, state in schedulers]
        for (scheduler, state), start in zip(schedulers, starts):
            if start < _count_steps(state):  # at its end, OneCycleLR refuses a step
                scheduler.load_state_dict({**state, "last_epoch": start})
        for optimizer in learner.holders.optimizers:
            rates.lower(optimizer)
        try:
            yield
        finally:
            calls = [_count_steps(one.state_dict()) - start for (one, _), start in zip(schedulers, starts)]
            rates.raise_again(learner.has_stepped)
            for (scheduler, state), count, start in zip(schedulers, calls, starts):
                if count > 0 or start < _count_steps(state):
                    scheduler.load_state_dict(state)
            if any(count > 0 for count in calls):
                rates.write_groups(before)
            for (scheduler, _), count in zip(schedulers, calls):
                for _ in range(count):
                    rates.step(scheduler)

    def step(self) -> None:
        self._learner.after_step()
        if self._first:
            self._first.after_step()

    def finish(self) -> None:
        learner = self._learner
        if self._pass:
            self._pass.close()
        if learner.returning:  # the training was over before this rank came
            learner.arrive(learner.note)
            learner.settle(request=True)
        learner.finish()
