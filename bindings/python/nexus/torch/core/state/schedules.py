"""Reads and writes the learning rates, and converts a schedule to a job of another size.

With twice the ranks, an epoch has half the steps. A script that computes its schedule from ``len(loader)`` then makes a
curve of half the length, and must continue at half the step. A script with a constant number of steps must not. The
last steps of its schedulers tell which case it is.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any, NamedTuple

import torch

from nexus.torch.core.state.scheduler_length import guess_last_step
from nexus.torch.core.state.snapshots import SavedRates, SavedSchedule, SavedVariables
from nexus.torch.core.state.state_file import to_plain
from nexus.torch.core.state.train_state import TrainState

#: The relative error that is tolerated in the ratio of two step counts that a framework has told.
_FRAMEWORK_TOLERANCE = 0.1
#: The keys of a parameter group that schedulers change.
_SCHEDULED_KEYS = ("lr", "momentum", "betas")


def count_steps(state: dict[str, Any]) -> int:
    """Returns how often a scheduler has stepped, from its ``state_dict``.

    A chain of schedulers does not count its own steps, so it has the highest count of its members.
    """
    nested_steps = max(map(count_steps, state.get("_schedulers", ())), default=0)
    return int(state.get("last_epoch", nested_steps))


def list_param_groups(train_state: TrainState) -> list[dict[str, Any]]:
    """Returns the parameter groups of all optimizers in one list. They are not copied."""
    groups = []
    for optimizer in train_state.optimizers:
        groups.extend(optimizer.param_groups)
    return groups


def read_groups(train_state: TrainState) -> list[dict[str, Any]]:
    """Returns a copy of the settings that schedulers change, the learning rate and the momentum, for each group."""
    groups = []
    for group in list_param_groups(train_state):
        scheduled = {name: deepcopy(group[name]) for name in _SCHEDULED_KEYS if name in group}
        groups.append(to_plain(scheduled))
    return groups


def read_rates(train_state: TrainState) -> SavedRates:
    """Returns the present learning rates and momenta, and the class name and the state of each scheduler."""
    schedulers = train_state.schedulers
    groups = read_groups(train_state)
    class_names = [type(scheduler).__name__ for scheduler in schedulers]
    states = [to_plain(scheduler.state_dict()) for scheduler in schedulers]
    return SavedRates(groups, class_names, states)


def write_rates(train_state: TrainState, rates: SavedRates) -> None:
    """Restores the states of the schedulers, and the learning rates and other settings of the parameter groups."""
    for scheduler, state in zip(train_state.schedulers, rates.states):
        scheduler.load_state_dict(deepcopy(state))
    for group, saved_group in zip(list_param_groups(train_state), rates.groups):
        for name, value in saved_group.items():
            if hasattr(group.get(name), "fill_"):
                # A compiled step refers to this tensor, so it must change in place.
                group[name].fill_(float(value))
            else:
                group[name] = value


def _order_steps(schedulers: Sequence[Any], start: SavedRates, counts: Sequence[int]) -> list[int]:
    """Returns the order in which to step schedulers from ``start`` to ``counts`` steps, as indices of schedulers.

    The steps of several schedulers are interleaved evenly, as in a training. A nested scheduler is left out, because
    its owner steps it. So is a scheduler that follows a metric.
    """
    nested_ids: set[int] = set()
    for scheduler in schedulers:
        nested_ids.update(map(id, getattr(scheduler, "_schedulers", ())))
    timed_steps = []
    for index, (scheduler, count) in enumerate(zip(schedulers, counts)):
        if id(scheduler) in nested_ids or hasattr(scheduler, "patience"):
            continue
        # OneCycleLR refuses a step beyond its total_steps.
        end = min(count, getattr(scheduler, "total_steps", 0) or count)
        for step in range(count_steps(start.states[index]), end):
            timed_steps.append((step / count, index))
    return [index for _, index in sorted(timed_steps)]


def _set_temporary_settings(group: dict[str, Any], settings: dict[str, Any]) -> None:
    """Gives a parameter group the settings that are not None. Tensors are replaced, so the originals stay intact."""
    for name, value in settings.items():
        if value is None:
            continue
        if isinstance(group.get(name), torch.Tensor):
            group[name] = torch.full_like(group[name], value)
        else:
            group[name] = value


def replay(train_state: TrainState, start: SavedRates, counts: Sequence[int]) -> SavedRates | None:
    """Returns the rates that the schedulers give when they step from ``start`` until each has its count of steps.

    The optimizers and schedulers are put back as they were. Returns None if the step of a scheduler needs arguments.
    """
    schedulers = train_state.schedulers
    groups = list_param_groups(train_state)
    original_rates = deepcopy(read_rates(train_state))
    original_groups = [dict(group) for group in groups]
    step_order = _order_steps(schedulers, start, counts)
    try:
        for group, start_group in zip(groups, start.groups):
            _set_temporary_settings(group, start_group)
        write_rates(train_state, replace(start, groups=[]))
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # PyTorch warns that no optimizer has made these steps.
            for index in step_order:
                schedulers[index].step()
        return deepcopy(read_rates(train_state))
    except TypeError:
        return None
    finally:
        for group, original_group in zip(groups, original_groups):
            group.clear()
            group.update(original_group)
        write_rates(train_state, original_rates)


def read_schedule(train_state: TrainState, width: int, total: float = 0) -> SavedSchedule:
    """Returns what a job of another size needs to continue the learning rate schedule of this job."""
    rates = read_rates(train_state)
    last_steps = list(map(guess_last_step, train_state.schedulers))
    return SavedSchedule(width, total, rates, last_steps, train_state.read_loss())


class _ScheduleLength(NamedTuple):
    """The steps of a schedule in this job and in the former job, and the relative error of their ratio."""

    new: float
    former: float
    tolerance: float


class Resizing:
    """A conversion of the step counts of a former job to this job, which may have another size.

    Attributes:
        scale: The steps of this job for each step of the former job.
    """

    def __init__(
        self,
        train_state: TrainState,
        saved: SavedSchedule,
        finished_epochs: int,
        default: float,
        total: float = 0,
        ratio: float = 0,
        stretch: float = 0,
    ):
        """Works out ``scale``, by comparing the length of this job's learning rate schedule with the saved one.

        Args:
            default: The scale to use if the lengths of the schedules do not tell it.
            total: The steps that a framework plans for this job, or 0.
            ratio: The processes of the former job for each process of this job. With 0, it is ``default``.
            stretch: The epochs of this job for each epoch of the former job, or 0 if that is unknown.
        """
        train_state.invalidate_search()
        self._finished_epochs = finished_epochs
        self._saved_counts = list(map(count_steps, saved.rates.states))
        ratio = ratio or default

        lengths = [_ScheduleLength(total, saved.total, _FRAMEWORK_TOLERANCE)]
        for scheduler, former_end, count in zip(train_state.schedulers, saved.ends, self._saved_counts):
            if former_end >= count and self._counts_within_epochs(count):
                # The batches of an epoch are rounded, so the ratio of two lengths is inexact.
                tolerance = (self._finished_epochs + 1) / count * (1 + 1 / ratio)
                lengths.append(_ScheduleLength(guess_last_step(scheduler), former_end, tolerance))
        known = next((length for length in lengths if length.new and length.former), None)
        length_ratio = known.new / known.former if known else default
        tolerance = known.tolerance if known else 0

        self.scale: float
        if stretch and total and saved.total:
            self.scale = length_ratio / stretch
        elif length_ratio == 1 or abs(length_ratio / ratio - 1) <= tolerance:
            self.scale = length_ratio
        else:
            # Any other ratio comes from a new number of epochs, not from the size of the job.
            self.scale = default

    def _counts_within_epochs(self, count: int) -> bool:
        """Returns whether a counter has grown more often than once an epoch, so that it depends on the job's size."""
        return count > self._finished_epochs + 1

    def align(self, former_batches: int, former_in_epoch: int, new_in_epoch: int) -> None:
        """Adjusts ``scale`` so that the converted steps fit the rounded position in the open epoch.

        A scheduler may refuse a step beyond its end, so the steps must not run ahead of the data.
        """
        if self.scale != 1 and former_batches:
            new_before_epoch = round((former_batches - former_in_epoch) * self.scale)
            self.scale = (new_before_epoch + new_in_epoch) / former_batches

    def convert_scheduler_steps(self, back: float = 0) -> list[int] | None:
        """Returns the steps of each scheduler, converted to this job, or None if all keep their saved steps.

        A scheduler that steps once an epoch keeps its count.

        Args:
            back: The other schedulers stay behind by this share of their former steps.
        """
        if self.scale == 1 and not back:
            return None
        if not self._counts_within_epochs(max(self._saved_counts, default=0)):
            return None
        factor = self.scale - back
        return [round(count * factor) if self._counts_within_epochs(count) else count for count in self._saved_counts]

    def convert_script_counters(self, variables: SavedVariables, *counts: int) -> None:
        """Converts a script's saved counters to this job's size. A counter has grown by about one of ``counts``."""
        variables.numbers = dict(variables.numbers)
        for name, initial in variables.first.items():
            # In the first epoch, only its name tells a counter of all steps from a counter within the epoch.
            _, _, variable_name = name.rpartition(":")
            if not self._finished_epochs and not re.search("step|iter", variable_name):
                continue
            value = variables.numbers.get(name)
            if type(value) is not int:
                continue
            growth = value - initial
            if self._counts_within_epochs(growth) and any(abs(growth - count) <= 1 for count in counts):
                variables.numbers[name] = initial + round(growth * self.scale)
