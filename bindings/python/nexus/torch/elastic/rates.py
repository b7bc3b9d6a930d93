"""Lets the learning rate follow the progress of the group, as if one machine had trained all batches."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.core.state.holders import Holders, last_step
from nexus.torch.core.state.state_file import plain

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

    batches: that this rank's loop has got. is_void: the present one does not train.
    position: the progress that the schedulers have followed to.
    """

    def __init__(self, holders: Holders, progress: Callable[[], int]):
        self._holders, self._progress = holders, progress
        self._calls: WeakKeyDictionary[Any, _Calls] = WeakKeyDictionary()
        self._origin: int | None = None  # the progress at which this pass began; None: schedulers run as written
        self._is_stepping = self._has_warned = False
        self._disagreements = -1  # a rank that comes late has other values at first
        self._warm_steps: dict[int, int] = {}  # by optimizer
        self._told_total = 0
        self._rates: list[tuple[Any, ...]] = []  # in the warm-up: optimizer, group, the rate of the script, the lower one
        self.batches, self.is_void = 0, False
        self.position = 0

    # ---- schedulers ----

    @property
    def schedulers(self) -> list[Any]:
        return self._holders.schedulers

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if a scheduler that steps within passes tells them."""
        return max(((last_step(scheduler) or 0) * (calls.period or 0) for scheduler, calls in self._calls.items()),
                   default=0) or None

    @property
    def knows_periods(self) -> bool:
        return all(calls.gaps for calls in self._calls.values() if calls.last is not None)

    def search(self) -> None:
        """Takes the schedulers that the script has now."""
        self._holders.forget()
        for scheduler in self.schedulers:
            self._calls.setdefault(scheduler, _Calls())

    def follows(self, scheduler: Any) -> bool:
        """Returns whether a call of its ``step()`` belongs to the script, and to a pass."""
        return not self._is_stepping and self._origin is not None and scheduler in self._calls

    def step(self, scheduler: Any) -> None:
        """Takes the place of such a call."""
        calls = self._calls[scheduler]
        if calls.last is not None and calls.last < self.batches:
            calls.gaps[self.batches - calls.last] += 1
        progress = self._progress()
        is_repeat = calls.last != self.batches and progress == calls.progress  # of batches that were counted before
        calls.last, calls.progress = self.batches, progress
        calls.own += not self.is_void and not is_repeat
        self._advance(scheduler, calls, progress)

    def _advance(self, scheduler: Any, calls: _Calls, progress: int) -> None:
        assert self._origin is not None
        target = max(calls.own, (progress - self._origin) // calls.period if calls.period else 0)
        end, self.position = last_step(scheduler), progress
        self._is_stepping = True  # it may call other schedulers
        try:
            while calls.done < target:
                is_past_end = end is not None and getattr(scheduler, "last_epoch", 0) >= end
                if is_past_end and (calls.done >= calls.own or hasattr(scheduler, "total_steps")):  # OneCycleLR would fail
                    self._warn_of_end(scheduler, target - calls.done, end or 0)
                    break
                scheduler.step()
                calls.done += 1
        finally:
            self._is_stepping = False

    def _warn_of_end(self, scheduler: Any, beyond: int, end: int) -> None:
        if beyond > 10 + end // 10 and not self._has_warned:
            self._has_warned = True
            log.warning("the ranks together have passed the %d steps of the %s. In an elastic job, a loop that ends after "
                        "a number of steps must compare it with run.progress", end, type(scheduler).__name__)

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

    # ---- what ranks tell each other ----

    def _groups(self) -> list[dict[str, Any]]:
        return [group for optimizer in self._holders.optimizers for group in optimizer.param_groups]

    def read(self) -> dict[str, Any]:
        """Returns the rates and the states of the schedulers. Some schedulers also change the momentum."""
        names = ("lr", "momentum", "betas")
        return {"groups": [plain({name: deepcopy(group[name]) for name in names if name in group}) for group in self._groups()],
                "kinds": [type(scheduler).__name__ for scheduler in self.schedulers],
                "states": [plain(scheduler.state_dict()) for scheduler in self.schedulers]}

    def write(self, state: dict[str, Any]) -> None:
        """Takes what ``read`` has returned on another rank."""
        kinds = [type(scheduler).__name__ for scheduler in self.schedulers]
        if kinds == state["kinds"]:
            self._compare_metrics(state["states"])
            for scheduler, saved in zip(self.schedulers, state["states"]):
                scheduler.load_state_dict(saved)
        else:
            log.warning("this rank has the schedulers %s, and another one has %s, so their learning rates may differ: "
                        "make the schedulers before the training loop", kinds, state["kinds"])
        self.write_groups(state)

    def _compare_metrics(self, states: list[dict[str, Any]]) -> None:
        pairs = [(one.best, saved["best"]) for one, saved in zip(self.schedulers, states)
                 if hasattr(one, "patience") and hasattr(one, "best") and "best" in saved]
        others = [pair for pair in pairs if not math.isclose(*pair, rel_tol=0.01)]
        if others or self._disagreements < 0:
            self._disagreements += 1
            if self._disagreements == 2:
                log.warning("the ranks give their scheduler different values, such as %.4g and %.4g, and the rate follows "
                            "one of them. A rank trains only some batches of a pass, so its sum divided by len(loader) "
                            "depends on its speed: give the scheduler the result of a test of the model", *others[0])

    def write_groups(self, state: dict[str, Any]) -> None:
        for group, saved in zip(self._groups(), state["groups"]):
            for name, value in saved.items():
                if hasattr(group.get(name), "fill_"):  # a compiled step knows this tensor
                    group[name].fill_(float(value))
                else:
                    group[name] = value

    # ---- the warm-up ----

    def warm_up(self, total: int = 0) -> None:
        """The optimizers know nothing of the trained model, so their first steps would damage it. total: the batches of the
        whole training, if a framework tells them."""
        self._told_total = total
        self._warm_steps = {id(optimizer): 0 for optimizer in self._holders.optimizers}

    def lower(self, optimizer: Any) -> None:
        """Gives the optimizer the rates for its next step."""
        steps = self._warm_steps.get(id(optimizer), WARM_UP_STEPS) + 1
        if steps >= WARM_UP_STEPS or self.is_void:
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
