"""Finds the objects whose state a restarted rank needs: optimizers, schedulers, scalers and moving averages."""

from __future__ import annotations

import functools
import gc
import re
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

import torch

from nexus._classes import is_class
from nexus.errors import Invalid
from nexus.torch.auto import frames
from nexus.torch.auto.changes import Changes
from nexus.torch.auto.variables import is_number
from nexus.torch.core.model import shards
from nexus.torch.core.rank import activity, log
from nexus.torch.core.state import TrainState, plain
from nexus.torch.core.state.differences import CHANGING
from nexus.torch.core.state.export import is_processor

#: Names of classes that have a state, but no reference to the optimizer.
_AVERAGES = re.compile(r"AveragedModel|ExponentialMovingAverage|EMA(Model)?$|Ema(V\d)?$")
_OTHERS = re.compile(f"GradScaler|{_AVERAGES.pattern}")


def _inner(optimizer: Any) -> Any:
    """Returns the optimizer that Accelerate has wrapped."""
    return getattr(optimizer, "optimizer", optimizer)


def _has_state(kind: type) -> bool:
    return all(any(name in vars(base) for base in kind.__mro__) for name in ("state_dict", "load_state_dict"))


def _is_average(kind: type) -> bool:
    """A progress bar of tqdm smooths its speed with a class EMA."""
    return bool(_AVERAGES.search(kind.__name__)) and not is_class(kind, "tqdm.EMA")


def _list_candidates() -> Iterable[Any]:
    things = gc.get_objects()
    kinds = {kind for kind in set(map(type, things)) if _has_state(kind) or _is_average(kind)}
    return (thing for thing in things if type(thing) in kinds)


def _find_processors() -> list[Any]:
    things = gc.get_objects() if "transformers" in sys.modules else []
    kinds = set(filter(is_processor, set(map(type, things))))
    return [thing for thing in things if type(thing) in kinds]


def _order(thing: Any) -> str:
    constants = {
        name: value
        for name, value in getattr(thing, "__dict__", {}).items()
        if name not in CHANGING and isinstance(value, (int, float, str, list, tuple))
    }
    return f"{type(thing).__name__} {sorted(plain(constants).items()) if _is_scheduler(thing) else ''}"


def _is_scheduler(thing: Any) -> bool:
    return "optimizer" in getattr(thing, "__dict__", ()) and not isinstance(
        thing, (torch.optim.Optimizer, torch.nn.Module)
    )


def _find(optimizers: Sequence[Any], others: bool) -> list[Any]:
    """Returns the objects in an order that is the same after a restart. Scripts often make them later, and
    nothing leads from an optimizer to them."""
    ours = {id(_inner(optimizer)) for optimizer in optimizers}

    def is_wanted(thing: Any) -> bool:
        if not _has_state(type(thing)):
            return others and isinstance(getattr(thing, "__dict__", None), dict)
        if _is_scheduler(thing):
            return id(_inner(thing.optimizer)) in ours
        return others and bool(_OTHERS.search(type(thing).__name__))

    return sorted(filter(is_wanted, _list_candidates()), key=_order)


def find_schedulers(optimizers: Sequence[Any]) -> list[Any]:
    """Returns the learning rate schedulers of the optimizers, whatever their class."""
    return _find(optimizers, False)


def longest(scheduler: Any) -> int:
    """Returns the largest integer that a scheduler was made with, also in its functions."""
    values = list(vars(scheduler).values())
    for function in getattr(scheduler, "lr_lambdas", ()):
        values += getattr(function, "keywords", {}).values()
        values += [cell.cell_contents for cell in getattr(function, "__closure__", None) or ()]
    return max(value for value in [0, *values] if isinstance(value, int))


def warn_of_schedulers(optimizers: Sequence[Any], before: int, now: int) -> None:
    """Warns of schedulers that seem to count the batches that the loader had before."""
    for scheduler in find_schedulers(optimizers) if before != now else ():
        if (steps := longest(scheduler)) >= before:
            log.warning(
                "%s was made for %d steps. If it steps after each batch, make it after the call of diloco: then "
                "len(loader) is %d instead of %d",
                type(scheduler).__name__,
                steps,
                now,
                before,
            )


class DiscoveredState(TrainState):
    """Also has the objects that the script has not named."""

    _found: list[Any] | None = None
    _averages: list[Any]  # from the same search

    @functools.cached_property
    def changes(self) -> Changes:
        return Changes(self)

    @property
    def batch(self) -> int:
        return self.changes.batch

    def read_loss(self) -> float | None:
        """Otherwise its variable of that name has the loss of one batch."""
        found = (value for _, variables in frames.find_scopes() if is_number(value := variables.get("loss")))
        with suppress(RuntimeError):  # it is an output of a CUDA graph that has run again
            if self._loss is None and (loss := next(found, None)) is not None:
                return float(shards.local(loss) if isinstance(loss, torch.Tensor) else loss)
        return super().read_loss()

    @property
    def has_searched(self) -> bool:
        return self._found is not None

    def forget(self) -> None:
        self._found, self._averages = None, []

    @property
    def averages(self) -> list[Any]:
        _ = self.found  # searches
        return self._averages

    @property
    def found(self) -> list[Any]:
        if self._found is None:
            self._found = self._search()
            kinds = [type(thing).__name__ for thing in (*self._found, *self._averages)]
            if len(set(kinds)) < len(kinds):  # one may be a replaced one that is not freed yet
                self.forget()
                gc.collect()
                self._found = self._search()
        return self._found

    @activity.exchanging
    def _search(self) -> list[Any]:
        self.processors = self.processors or _find_processors()
        things = [thing for thing in _find(self.optimizers, True) if not any(thing is one for one in self.given)]
        self._averages = [thing for thing in things if not _has_state(type(thing))]
        return [thing for thing in things if _has_state(type(thing))]

    @property
    def schedulers(self) -> list[Any]:
        """Named ones stand where release 0.2.0 has found them: stored states know them by their place."""
        things = super().schedulers
        last = [
            thing
            for thing in things
            if any(thing is getattr(one, "scheduler", one) for one in self.also)
            and not any(thing is one for one in self.found)
        ]
        return [*sorted((thing for thing in things if not any(thing is one for one in last)), key=_order), *last]

    def list_objects(self) -> list[tuple[str, Any]]:
        variables = [(str(name), value) for _, scope in frames.find_scopes() for name, value in scope.items()]
        return [*super().list_objects(), *variables]

    def find_unsaved(self) -> list[str]:
        return self.changes.find()

    def match_found(self, count: int, kinds: list[str] | None) -> list[Any]:
        """kinds: None if release 0.1.0 has saved the states."""
        self.forget()
        if kinds is None:
            schedulers = [thing for thing in self.found if _is_scheduler(thing)]
            if len(schedulers) == count:
                return schedulers
            log.warning("the saved state is from Nexus 0.1.0, which did not save all schedulers: they begin anew")
            return []
        left, things = [*self.found, *self.given], []  # release 0.2.0 has found what trainers name
        for kind in kinds:
            thing = next((thing for thing in left if type(thing).__name__ == kind), None)
            if thing is None:
                raise Invalid(
                    f"the saved state has a {kind}, but the restarted script has not made it yet: make it "
                    "before the training loop"
                )
            left = [other for other in left if other is not thing]
            things.append(thing)
        return things
