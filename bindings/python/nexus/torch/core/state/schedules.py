"""Reads and writes the learning rates, and moves a schedule to a job of another size.

With twice the ranks an epoch has half the steps. A script that computes its schedule from ``len(loader)`` then makes a curve of half
the length, and must continue at half the step. One with a constant number of steps must not. The ends of its schedulers tell which.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any

import torch

from nexus.torch.core.state.snapshots import SavedRates, SavedSchedule, SavedVariables
from nexus.torch.core.state.state_file import plain
from nexus.torch.core.state.train_state import TrainState, last_step

_FRAMEWORK_SLACK = 0.1


def count_steps(state: dict[str, Any]) -> int:
    """Returns how often a scheduler has stepped. A chain of schedulers does not count itself."""
    return int(state.get("last_epoch", max(map(count_steps, state.get("_schedulers", ())), default=0)))


def _list_groups(holders: TrainState) -> list[dict[str, Any]]:
    return [group for optimizer in holders.optimizers for group in optimizer.param_groups]


def read_groups(holders: TrainState) -> list[dict[str, Any]]:
    """Returns the settings that schedulers change."""
    names = ("lr", "momentum", "betas")
    return [plain({name: deepcopy(group[name]) for name in names if name in group}) for group in _list_groups(holders)]


def read_rates(holders: TrainState) -> SavedRates:
    schedulers = holders.schedulers
    return SavedRates(
        read_groups(holders),
        [type(one).__name__ for one in schedulers],
        [plain(one.state_dict()) for one in schedulers],
    )


def write_rates(holders: TrainState, rates: SavedRates) -> None:
    for scheduler, state in zip(holders.schedulers, rates.states):
        scheduler.load_state_dict(deepcopy(state))
    for group, saved in zip(_list_groups(holders), rates.groups):
        for name, value in saved.items():
            if hasattr(group.get(name), "fill_"):  # a compiled step knows this tensor
                group[name].fill_(float(value))
            else:
                group[name] = value


def replay(holders: TrainState, first: SavedRates, counts: Sequence[int]) -> SavedRates | None:
    """Returns the rates after so many steps of each scheduler, from these first ones. The holders stay as they are.
    None: a scheduler needs arguments."""
    schedulers, groups = holders.schedulers, _list_groups(holders)
    present, settings = deepcopy(read_rates(holders)), [dict(group) for group in groups]
    inner = [id(one) for scheduler in schedulers for one in getattr(scheduler, "_schedulers", ())]
    events = sorted(
        (step / count, number)
        for number, (one, count) in enumerate(zip(schedulers, counts))
        if id(one) not in inner and not hasattr(one, "patience")
        for step in range(count_steps(first.states[number]), min(count, getattr(one, "total_steps", 0) or count))
    )
    try:
        for group, values in zip(groups, first.groups):
            tensors = {name for name, value in group.items() if isinstance(value, torch.Tensor)}
            group.update(
                {
                    name: torch.full_like(group[name], value) if name in tensors else value
                    for name, value in values.items()
                    if value is not None
                }
            )
        write_rates(holders, replace(first, groups=[]))
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # no optimizer has made these steps
            for _, number in events:
                schedulers[number].step()
        return deepcopy(read_rates(holders))
    except TypeError:
        return None
    finally:
        for group, values in zip(groups, settings):
            group.clear()
            group.update(values)
        write_rates(holders, present)


def _find_end(scheduler: Any) -> int:
    """Of a function, that is the largest integer that it uses."""
    values = [last_step(scheduler), *map(_find_end, getattr(scheduler, "_schedulers", ()))]
    for function in (one for one in getattr(scheduler, "lr_lambdas", ()) if hasattr(one, "__code__")):
        values += [
            *(cell.cell_contents for cell in function.__closure__ or ()),
            *map(function.__globals__.get, function.__code__.co_names),
            *function.__code__.co_consts,
        ]
    return max(value for value in [0, *values] if type(value) is int)


def describe(holders: TrainState, width: int, total: float = 0) -> SavedSchedule:
    return SavedSchedule(
        width, total, read_rates(holders), list(map(_find_end, holders.schedulers)), holders.read_loss()
    )


class Resizing:
    """saved: of the former job, after so many passes. total: the steps that a framework tells now.

    scale: the steps of this job for each one of that. default: the same, if nothing tells it.
    ratio: the former processes for each one of now. stretch: the epochs of this job for each one of that; 0: not known.
    """

    def __init__(
        self,
        holders: TrainState,
        saved: SavedSchedule,
        passes: int,
        default: float,
        total: float = 0,
        ratio: float = 0,
        stretch: float = 0,
    ):
        holders.forget()
        self._passes = passes
        self._counts = list(map(count_steps, saved.rates.states))
        ratio = ratio or default
        # The batches of a pass are rounded, so the ratio of two ends is inexact by that slack.
        ends = [
            (total, saved.total, _FRAMEWORK_SLACK),
            *(
                (_find_end(one), end, (passes + 1) / count * (1 + 1 / ratio))
                for one, end, count in zip(holders.schedulers, saved.ends, self._counts)
                if end >= count > passes + 1
            ),
        ]
        scale, slack = next(((now / then, slack) for now, then, slack in ends if now and then), (default, 0))
        if stretch and total and saved.total:
            self.scale: float = scale / stretch
        else:  # any other ratio comes from a new number of epochs
            self.scale = scale if scale == 1 or abs(scale / ratio - 1) <= slack else default

    def align(self, batches: int, given: int, moved: int) -> None:
        """Lets the steps fit the position in the open pass, which was rounded: a scheduler may refuse a step beyond its end.
        batches: of the former job. given, moved: those in that pass, then and now."""
        if self.scale != 1 and batches:
            self.scale = (round((batches - given) * self.scale) + moved) / batches

    def move_counts(self, back: float = 0) -> list[int] | None:
        """Returns the steps of each scheduler in this job; None: the saved ones.
        back: the schedulers that step within passes stay behind by this share of their former steps."""
        if self.scale == 1 and not back or max(self._counts, default=0) <= self._passes + 1:
            return None
        return [round(count * (self.scale - back)) if count > self._passes + 1 else count for count in self._counts]

    def move_counters(self, variables: SavedVariables, *counts: int) -> None:
        """Changes the variables of a script that have counted one of these: its steps, and its batches. In the first pass only
        the name tells them from a count of that pass."""
        variables.numbers = dict(variables.numbers)
        for name, first in variables.first.items():
            if not self._passes and not re.search("step|iter", name.rpartition(":")[2]):
                continue
            value = variables.numbers.get(name)
            if (
                type(value) is int
                and value - first > self._passes + 1
                and any(abs(value - first - count) <= 1 for count in counts)
            ):
                variables.numbers[name] = first + round((value - first) * self.scale)
