"""Lets the learning rate follow the progress of the group, as if one machine had trained all batches."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import SavedRates, TrainState, last_step
from nexus.torch.core.state.schedules import count_steps, read_rates, write_rates
from nexus.torch.elastic.step_counter import StepCounter

#: The rate of a rank whose optimizer begins anew rises over so many steps, but at most over this share of the training.
WARM_UP_STEPS, WARM_UP_SHARE = 30, 0.1


@dataclass
class _Calls:
    """How a script calls a scheduler."""

    gaps: Counter[int] = field(default_factory=Counter)  # batches between two calls of one pass
    last: int | None = None  # this rank's batches at the last call of this pass
    progress: int = 0  # of the group, at that call
    own: int = 0  # calls of this pass that belong to a batch that is trained for the first time
    done: int = 0  # steps of the scheduler in this pass

    @property
    def period(self) -> int | None:
        """The usual gap. Others come from skipped steps, and from the end of a pass."""
        return max((count, gap) for gap, count in self.gaps.items())[1] if self.gaps else None


class Rates:
    """The schedulers of a script. A call of ``step()`` within a pass advances its scheduler to the group's progress.
    Calls with arguments, and calls between passes, run as written.

    position: the progress that the schedulers have followed to. on_found: gets each scheduler.
    """

    def __init__(
        self,
        holders: TrainState,
        tally: StepCounter,
        progress: Callable[[], int],
        on_found: Callable[[Any], None] = lambda _: None,
    ):
        self._holders, self._tally, self._progress, self._on_found = holders, tally, progress, on_found
        self._calls: WeakKeyDictionary[Any, _Calls] = WeakKeyDictionary()
        self._origin: int | None = None  # the progress at which this pass began; None: schedulers run as written
        self._is_stepping = self._has_warned = False
        self._disagreements = -1  # a rank that comes late has other values at first
        self._warm_steps: dict[int, int] = {}  # by optimizer
        self._told_total = 0
        self._rates: list[
            tuple[Any, ...]
        ] = []  # in the warm-up: optimizer, group, the rate of the script, the lower one
        self.position = 0

    # ---- schedulers ----

    @property
    def schedulers(self) -> list[Any]:
        return self._holders.schedulers

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if a scheduler that steps within passes tells them."""
        return (
            max(
                ((last_step(scheduler) or 0) * (calls.period or 0) for scheduler, calls in self._calls.items()),
                default=0,
            )
            or None
        )

    @property
    def knows_periods(self) -> bool:
        return all(calls.gaps for calls in self._calls.values() if calls.last is not None)

    def search(self) -> None:
        """Takes the schedulers that the script has now."""
        self._holders.forget()
        for scheduler in self.schedulers:
            self._calls.setdefault(scheduler, _Calls())
            self._on_found(scheduler)

    def follows(self, scheduler: Any) -> bool:
        """Returns whether a call of its ``step()`` belongs to the script, and to a pass."""
        return not self._is_stepping and self._origin is not None and scheduler in self._calls

    def step(self, scheduler: Any) -> None:
        """Takes the place of such a call."""
        calls = self._calls[scheduler]
        if calls.last is not None and calls.last < self._tally.batches:
            calls.gaps[self._tally.batches - calls.last] += 1
        progress = self._progress()
        is_repeat = (
            calls.last != self._tally.batches and progress == calls.progress
        )  # of batches that were counted before
        calls.last, calls.progress = self._tally.batches, progress
        calls.own += not self._tally.is_void and not is_repeat
        self._advance(scheduler, calls, progress)

    def _advance(self, scheduler: Any, calls: _Calls, progress: int) -> None:
        assert self._origin is not None
        target = max(calls.own, (progress - self._origin) // calls.period if calls.period else 0)
        end = last_step(scheduler)
        self._is_stepping = True  # it may call other schedulers
        try:
            while calls.done < target:
                is_past_end = end is not None and getattr(scheduler, "last_epoch", 0) >= end
                if is_past_end and (
                    calls.done >= calls.own or hasattr(scheduler, "total_steps")
                ):  # OneCycleLR would fail
                    self._warn_of_end(scheduler, target - calls.done, end or 0)
                    break
                scheduler.step()
                calls.done += 1
        finally:
            self._is_stepping, self.position = False, self._origin + calls.done * (calls.period or 1)

    def _warn_of_end(self, scheduler: Any, beyond: int, end: int) -> None:
        if beyond > 10 + end // 10 and not self._has_warned:
            self._has_warned = True
            log.warning(
                "the ranks together have passed the %d steps of the %s. In an elastic job it must count the steps of "
                "all processes of all ranks, and a loop that ends after a number of steps must compare that with run.progress",
                end,
                type(scheduler).__name__,
            )

    def follow(self, origin: int) -> None:
        """A pass begins. origin: the progress to which the present state of the schedulers belongs."""
        self._origin = self.position = origin
        for calls in self._calls.values():
            calls.last, calls.own, calls.done, calls.progress = None, 0, 0, origin

    def release(self, progress: int) -> None:
        """The pass has ended at this progress."""
        if self._origin is not None:
            for scheduler, calls in list(self._calls.items()):
                if calls.last is not None:
                    self._advance(scheduler, calls, progress)
        self._origin = None

    @contextmanager
    def following(self) -> Iterator[None]:
        """Surrounds a step of a loop whose schedulers run as written. Takes back their steps, and makes those of the group."""
        before = self.read()
        schedulers = [
            (one, state)
            for one, state in zip(self.schedulers, before.states)
            if self.follows(one) and not hasattr(one, "patience")
        ]
        starts = [min(count_steps(state), (last_step(one) or 2**63) - 1) for one, state in schedulers]
        for (scheduler, state), start in zip(schedulers, starts):
            if start < count_steps(state):  # at its end, OneCycleLR refuses a step
                scheduler.load_state_dict({**state, "last_epoch": start})
        for optimizer in self._holders.optimizers:
            self.lower(optimizer)
        try:
            yield
        finally:
            calls = [count_steps(one.state_dict()) - start for (one, _), start in zip(schedulers, starts)]
            self.raise_again(self._tally.has_stepped)
            for (scheduler, state), count, start in zip(schedulers, calls, starts):
                if count > 0 or start < count_steps(state):
                    scheduler.load_state_dict(state)
            if any(count > 0 for count in calls):
                write_rates(self._holders, SavedRates(before.groups))
            for (scheduler, _), count in zip(schedulers, calls):
                for _ in range(count):
                    self.step(scheduler)

    # ---- what ranks tell each other ----

    def read(self) -> SavedRates:
        return read_rates(self._holders)

    def write(self, state: SavedRates) -> None:
        """Takes what ``read`` has returned on another rank."""
        kinds = [type(scheduler).__name__ for scheduler in self.schedulers]
        if kinds == state.kinds:
            self._compare_metrics(state.states)
        else:
            log.warning(
                "this rank has the schedulers %s, and another one has %s, so their learning rates may differ: "
                "make the schedulers before the training loop",
                kinds,
                state.kinds,
            )
        write_rates(self._holders, state if kinds == state.kinds else SavedRates(state.groups))

    def _compare_metrics(self, states: list[dict[str, Any]]) -> None:
        pairs = [
            (one.best, saved["best"])
            for one, saved in zip(self.schedulers, states)
            if hasattr(one, "patience") and hasattr(one, "best") and "best" in saved
        ]
        others = [pair for pair in pairs if not math.isclose(*pair, rel_tol=0.01)]
        if others or self._disagreements < 0:
            self._disagreements += 1
            if self._disagreements == 2:
                log.warning(
                    "the ranks give their scheduler different values, such as %.4g and %.4g, and the rate follows "
                    "one of them. A rank trains only some batches of an epoch, so its sum divided by len(loader) "
                    "depends on its speed: give the scheduler the result of a test of the model",
                    *others[0],
                )

    # ---- the warm-up ----

    def warm_up(self, total: int = 0) -> None:
        """The optimizers know nothing of the trained model, so their first steps would damage it. total: the batches of the
        whole training, if a framework tells them."""
        self._told_total = total
        self._warm_steps = {id(optimizer): 0 for optimizer in self._holders.optimizers}

    def end_warm_up(self) -> None:
        self._warm_steps = {}

    def lower(self, optimizer: Any) -> None:
        """Gives the optimizer the rates for its next step."""
        steps = self._warm_steps.get(id(optimizer), WARM_UP_STEPS) + 1
        if steps >= WARM_UP_STEPS or self._tally.is_void:
            return
        length = min(WARM_UP_STEPS, WARM_UP_SHARE * (self._told_total or self.total or math.inf) / replica.size)
        if steps < length:
            for group in (group for group in optimizer.param_groups if group.get("lr") is not None):
                rate, group["lr"] = group["lr"], group["lr"] * steps / length
                self._rates.append((optimizer, group, rate, group["lr"]))

    def raise_again(self, has_stepped: bool) -> None:
        """Returns to the rates of the script, unless it has set others."""
        for optimizer, group, rate, lowered in self._rates:
            group["lr"] = rate if group["lr"] is lowered else group["lr"]
            self._warm_steps[id(optimizer)] += has_stepped and group is optimizer.param_groups[0]
        self._rates = []
