"""Notes the settings with which a script begins. In a job that resumes another, it lets their changes count.

differences.py compares the settings. Each saved state has those of the script that has trained it, so the changes
apply once: a later state of this job already has them.
"""

from __future__ import annotations

import math
import os
import zlib
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.model import Tensors, sample
from nexus.torch.core.rank import RESUMED, Refusal, log
from nexus.torch.core.state import differences, loading
from nexus.torch.core.state.model_index import read_model
from nexus.torch.core.state.schedules import count_steps, read_groups, read_rates, replay, write_rates
from nexus.torch.core.state.snapshots import SavedRates, SavedTrainState, Settings, State
from nexus.torch.core.state.train_state import TrainState

_TOLD_MAX = 20
_STATISTICS = "running_mean", "running_var"


def _unwrap(optimizer: Any) -> Any:
    return getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps it


def _has_stepped(optimizer: Any) -> bool:
    """Adagrad has a state before its first step."""
    states = getattr(optimizer, "state", None)
    first = next(iter(states.values()), None) if isinstance(states, dict) else None
    return isinstance(first, dict) and bool(first) and differences.simplify(first.get("step", 1)) != 0


def _read_numbers(scheduler: Any) -> State:
    """Returns the numbers that the functions of a scheduler use, by name. Its state lacks them."""
    values: State = {}
    for function in getattr(scheduler, "lr_lambdas", ()):
        values.update(getattr(function, "keywords", {}))
        if code := getattr(function, "__code__", None):
            values.update({name: function.__globals__.get(name) for name in code.co_names})
            for name, cell in zip(code.co_freevars, function.__closure__ or ()):
                try:
                    values[name] = cell.cell_contents
                except ValueError:  # the script sets it later
                    continue
    return {name: value for name, value in values.items() if type(value) in (int, float)}


def _has_other_function(scheduler: Any, saved: State) -> bool:
    """Returns whether a ``LambdaLR`` gives another rate at the saved step than it did."""
    if not isinstance(scheduler, torch.optim.lr_scheduler.LambdaLR) or count_steps(saved) < 1:
        return False
    try:
        return any(
            not math.isclose(float(base) * function(count_steps(saved)), float(last), rel_tol=1e-5)
            for function, base, last in zip(scheduler.lr_lambdas, saved["base_lrs"], saved["_last_lr"])
        )
    except (ArithmeticError, LookupError, ValueError):  # its curve ends earlier now
        return False


class Revision:
    """applies: no rank of release 0.4.0 can take part, which would keep the saved settings.

    A script may set rates and make schedulers until its loop begins. The loop may then set the rate for each step, and
    begins at another step in a resumed job. So the settings are those at its beginning.
    """

    def __init__(self, holders: TrainState, applies: bool = True, is_resumed: bool = bool(RESUMED)):
        self._holders, self._applies, self._is_resumed = holders, applies, is_resumed
        self._own = holders.settings = Settings(os.environ.get("NEXUS_JOB_ID", ""))
        self._fresh = SavedRates()  # as in ``_own``, but with tensors and tables
        self._is_in_loop = self._is_complete = False
        self._former: Settings | None = None  # once the log has named the changes

    # ---- the start of this script ----

    def look(self) -> None:
        """Notes the present settings."""
        optimizers = list(map(_unwrap, self._holders.optimizers))
        self._own.is_loaded = any(map(_has_stepped, optimizers))
        self._own.optimizers = [
            (type(one).__name__, [len(group["params"]) for group in one.param_groups]) for one in optimizers
        ]
        self._note(self._read())

    def begin_loop(self) -> None:
        """The script takes its first batch, or asks where its loop must begin."""
        if not (self._is_in_loop or self._is_complete):
            self._is_in_loop = True
            self._holders.forget()
            self.look()

    def find_schedulers(self) -> None:
        """Notes those that the script has made since."""
        if self._is_complete or self._own.rates and self._list_kinds() == self._fresh.kinds:
            return
        if not self._own.rates:
            return self.look()
        now = self._read()
        now.groups[: len(self._fresh.groups)] = [
            group if "initial_lr" in group else {**group, **earlier}
            for group, earlier in zip(now.groups, self._fresh.groups)
        ]
        self._note(now)

    def complete(self, searches: bool = True) -> None:
        """The first step begins. searches: the holders may not know the newest schedulers."""
        if searches and not self._is_complete:
            self._holders.forget()
        self.find_schedulers()
        self.close()

    def close(self) -> None:
        """The training has begun, so later settings do not count."""
        self._is_complete = True

    def note_length(self, total: float, epochs: float) -> None:
        """The loop tells its steps and its epochs; 0: it does not."""
        own, then = self._own, self._former.epochs if self._former else 0
        if then and epochs not in (0, then) and not own.epochs:
            log.info("the script has changed %s", differences.describe_change("the number of epochs", then, epochs))
        own.total, own.epochs = total or own.total, epochs or own.epochs

    def note_buffers(self) -> None:
        """Call it before the models get a saved state."""
        buffers = {
            name: one
            for model in self._holders.models
            for name, one in model.named_buffers()
            if name.rpartition(".")[2] not in _STATISTICS and one.is_floating_point()
        }
        rows = sample(buffers.values())
        self._own.buffers = {name: zlib.crc32(row.numpy().tobytes()) for name, row in zip(buffers, rows)}

    def note_loader(self, loader: Any) -> None:
        sizes = (getattr(one, "batch_size", None) for one in (loader, getattr(loader, "batch_sampler", None)))
        self._own.batch_size = self._own.batch_size or next((size for size in sizes if type(size) is int), 0)

    def _list_kinds(self) -> list[str]:
        return [type(one).__name__ for one in self._holders.schedulers]

    def _list_groups(self) -> list[State]:
        return [group for optimizer in self._holders.optimizers for group in optimizer.param_groups]

    def _read(self) -> SavedRates:
        groups = list(map(differences.select_settings, self._list_groups()))
        return replace(deepcopy(read_rates(self._holders)), groups=groups)

    def _note(self, rates: SavedRates) -> None:
        own, self._fresh = self._own, rates
        own.rates = replace(rates, states=list(map(differences.simplify, rates.states)))
        own.functions = list(map(_read_numbers, self._holders.schedulers))
        own.is_loaded = own.is_loaded or any(count_steps(one) > 1 for one in rates.states)

    # ---- a saved state ----

    def is_former(self, saved: Settings | None) -> bool:
        """Returns whether the script of a former job has trained a state with these settings."""
        return self._is_resumed and (not saved or saved.job != self._own.job)

    def is_longer(self, former: Settings, scale: float) -> bool:
        return differences.is_longer(former, self._own, scale)

    def find_stretch(self, former: Settings | None) -> float:
        """Returns how many times the former epochs this script has; 0: not known."""
        return self._own.epochs / former.epochs if former and former.epochs else 0

    def write(
        self, held: SavedTrainState, rates: SavedRates | None = None, counts: Sequence[int] | None = None
    ) -> None:
        """Gives the holders a saved state. rates: they count before those in the state of a former job.
        counts: as for ``revise``."""
        holders, former = self._holders, held.settings
        is_former, present = self._begin(former), self._read() if counts else None
        if is_former and rates and not (former and former.rates):
            held = replace(held, settings=self._guess(rates))
        holders.write(held)
        if not (is_former or counts):
            return
        saved = self._read()
        if rates:
            saved.kinds, saved.states = rates.kinds, rates.states
            saved.groups[: len(rates.groups)] = [{**one, **other} for one, other in zip(saved.groups, rates.groups)]
        self._write_changes(self.revise(former, saved, counts, present))
        if differences.has_other_schedulers(held.settings, holders.settings):
            self._forget_base()

    def write_optimizers(self, held: SavedTrainState, has_thawed: bool) -> bool:
        """Gives the optimizers the saved moments and settings, and returns whether these fit. Their rates stay."""
        holders, former = self._holders, held.settings
        is_former = self.is_former(former) and self._applies
        if is_former and differences.has_other_optimizers(former, self._own):
            return False
        rates = SavedRates(read_groups(holders))
        holders.write_optimizers(held.optimizers or (), has_thawed)
        if is_former:
            saved = SavedRates(self._read().groups)
            merged = differences.merge(former if former and former.rates else self._guess(saved), self._own, saved)
            self._write_changes(differences.begin_schedule(SavedRates(self._fresh.groups), merged))
            self._forget_base()
        write_rates(holders, rates)
        return True

    def _forget_base(self) -> None:
        """A scheduler that the script makes later would take the rate of the former one."""
        for group, fresh in zip(self._list_groups(), self._fresh.groups):
            if "initial_lr" not in fresh:
                group.pop("initial_lr", None)

    def _write_changes(self, rates: SavedRates) -> None:
        """A setting that has not changed keeps its object."""
        groups = [
            {
                name: value
                for name, value in group.items()
                if name not in present or differences.simplify(value) != differences.simplify(present[name])
            }
            for group, present in zip(rates.groups, self._list_groups())
        ]
        states = rates.states if rates.kinds == self._list_kinds() else []
        write_rates(self._holders, SavedRates(groups, rates.kinds, states))

    def _begin(self, former: Settings | None) -> bool:
        """Returns whether a state with these settings is that of a former job. The next states of this rank get the
        settings with which its rates have begun: a restarted script may have loaded a checkpoint of its own."""
        self.complete()
        own, is_former = self._own, self.is_former(former)
        if not is_former and former and former.rates:
            self._holders.settings = replace(former, job=own.job, epochs=own.epochs or former.epochs)
        elif is_former and not self._applies:
            self._holders.settings = replace(former or Settings(), job=own.job)
        elif is_former and former and former.optimizers and len(former.optimizers) != len(own.optimizers):
            raise Refusal(
                f"the checkpoint has {len(former.optimizers)} optimizers, and the script has "
                f"{len(own.optimizers)}: give it as many, or take the model with nexus job model and "
                "submit a new job"
            )
        return is_former

    def _guess(self, saved: SavedRates) -> Settings:
        """The training may have replaced the first schedulers by the saved ones."""
        return differences.guess_former(saved, self._fresh.kinds if saved.kinds == self._list_kinds() else saved.kinds)

    def revise(
        self,
        former: Settings | None,
        saved: SavedRates,
        counts: Sequence[int] | None = None,
        present: SavedRates | None = None,
    ) -> SavedRates:
        """Returns the settings with which this script continues. former: with which the saved ones have begun.

        counts: the steps of the schedulers at the size of this job; None: the saved ones.
        present: those of the script, if the holders have the saved ones already.
        """
        is_former, present = self._begin(former), present or (self._read() if counts else None)
        if not is_former:
            return self._replay(saved, present, counts)
        former = former if former and former.rates else self._guess(saved)
        functions = [
            f"the function of {kind}"
            for kind, one, state in zip(saved.kinds, self._holders.schedulers, saved.states)
            if not counts and kind == type(one).__name__ and _has_other_function(one, state)
        ]
        if self._applies:
            revised = self._apply(former, saved, counts, present, bool(functions))
        else:
            revised = self._replay(saved, present, counts)
        if not self._former:
            self._former = former
            is_named = former.functions not in ([], self._own.functions)
            self._tell(former, [] if is_named else functions, saved, revised)
        return revised

    def _apply(
        self,
        former: Settings,
        saved: SavedRates,
        counts: Sequence[int] | None,
        present: SavedRates | None,
        has_other_function: bool,
    ) -> SavedRates:
        own, fresh = self._own, self._fresh
        merged = differences.merge(former, own, saved)
        if is_anew := differences.has_other_optimizers(former, own):
            merged = replace(merged, groups=fresh.groups)
        if differences.has_other_schedulers(former, own):
            return differences.begin_schedule(fresh, merged)
        has_first = (
            fresh.kinds == saved.kinds
            and not own.is_loaded
            and (is_anew or differences.has_first_schedulers(former, saved))
        )
        if counts:
            return self._replay(merged, fresh if has_first else present, counts)
        has_changed = is_anew or has_other_function or differences.has_other_curve(former, own)
        if has_first and has_changed and not self._holders.follow_metrics:
            return self._replay(merged, fresh, list(map(count_steps, saved.states)))
        return merged

    def _replay(self, saved: SavedRates, first: SavedRates | None, counts: Sequence[int] | None) -> SavedRates:
        """Returns the settings that the schedulers of the script give after so many steps."""
        if not (first and counts and any(counts) and first.kinds == saved.kinds == self._list_kinds()):
            return saved
        if not (moved := replay(self._holders, first, counts)):
            return saved
        states = [
            old if hasattr(one, "patience") else new
            for one, old, new in zip(self._holders.schedulers, saved.states, moved.states)
        ]
        return SavedRates([{**old, **new} for old, new in zip(saved.groups, moved.groups)], saved.kinds, states)

    # ---- the log ----

    def _tell(self, former: Settings, functions: list[str], saved: SavedRates, revised: SavedRates) -> None:
        changes = [*differences.describe_changes(former, self._own), *functions]
        if len(changes) > _TOLD_MAX:
            changes[_TOLD_MAX:] = [f"{len(changes) - _TOLD_MAX} more settings"]
        if not self._applies:
            if changes:
                log.warning(
                    "the script has changed %s. But workers of release 0.4.0 may run its ranks, so the "
                    "optimizers and schedulers keep their settings: upgrade all workers",
                    "; ".join(changes),
                )
            return
        for change in changes:
            log.info("the script has changed %s", change)
        for text in differences.list_warnings(former, self._own, revised):
            log.warning("%s", text)
        rates = [differences.simplify(one.groups[0].get("lr")) for one in (revised, saved) if one.groups]
        if changes and len(set(rates) - {None}) == 2 and rates[0] != self._fresh.groups[0].get("lr"):
            log.info("so the learning rate continues at %.6g instead of %.6g", *rates)


def load_model(path: Path, tensors: Tensors) -> None:
    """Gives the model the values in a checkpoint. Raises :class:`Refusal` if that is of another model."""
    present = {**tensors.frozen, **tensors.own, **tensors.exchanged}
    for name, values in (read_model(path, tensors) or {}).items():
        if name in present and present[name].shape == values.shape:
            loading.copy(present[name], values)


def tell_of_early_end(rank: int, name: str = "run") -> None:
    """The script of a resumed job has ended on its way to the checkpoint. name: of what it asks."""
    if not rank:
        log.warning(
            "the script has ended before the place of the checkpoint, so it has trained nothing, and the job "
            "keeps the model of that checkpoint. To train on, give the script more epochs or steps, and guard "
            'early stopping with "if not %s.replaying"',
            name,
        )
