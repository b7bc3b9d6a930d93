"""Watches a training loop without a loader, in a fixed job."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from dataclasses import replace
from functools import partial
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.auto import frames
from nexus.torch.auto.clock import Clock
from nexus.torch.auto.counts import StepVariableCheck
from nexus.torch.auto.files import FileGuard
from nexus.torch.auto.fixed_loops import TakingTurns, restore_rota
from nexus.torch.auto.probe import ValueProbe
from nexus.torch.auto.rewind import VoidTests
from nexus.torch.auto.seeds import StepSeeds
from nexus.torch.auto.skipping import Turn
from nexus.torch.auto.steps import call_after_skipped_step, call_after_step
from nexus.torch.core import start
from nexus.torch.core.data import Rota
from nexus.torch.core.model import TensorsByName
from nexus.torch.core.rank import uncompiled
from nexus.torch.core.state import SavedStep, Snapshot, State, generators, has_only_schedulers
from nexus.torch.explicit import DiLoCo
from nexus.torch.fixed.driver import FixedDriver


def _call_before_forward(function: Callable[[], None]) -> Callable[[], None]:
    """Arranges one call of ``function``, before the next forward pass of any module that computes gradients.

    Returns:
        A function that makes this call at once, unless the call has already happened.
    """

    def call_once(*_: Any) -> None:
        if pending_hooks and torch.is_grad_enabled():
            pending_hooks.pop().remove()
            function()

    pending_hooks = [torch.nn.modules.module.register_module_forward_pre_hook(uncompiled(call_once))]

    def call_now() -> None:
        with torch.enable_grad():
            call_once()

    return call_now


class OwnStepLoop(TakingTurns):
    """A script's own loop without a loader, in a fixed job, that counts only the steps of its rank.

    The steps of its last optimizer decide when the ranks exchange, including the steps that a scaler skips.

    Schedulers follow after a step, so the state is saved just before the next step. The loop begins at ``run.steps``,
    but the script may load weights and make schedulers before the loop. So a restarted rank gets its state again with
    the first forward pass, and its variables with the first step.

    Values in ``state=`` that change on the way to a step, such as the generator of the batches, are *early*. A
    restarted loop begins with the early values as they were after the last step.
    """

    has_epochs = False

    def __init__(self, run: DiLoCo, driver: FixedDriver):
        super().__init__(run, driver)
        # From an exchange to the next step: a copy of what the next batch and forward pass change.
        self._after_exchange: Snapshot | None = None
        self._restore_now: Callable[[], None] = lambda: None
        self._step_variable_check: StepVariableCheck | None = None

    def start(self) -> None:
        """Hooks into the steps of the optimizers. A restarted rank also gets what it needs to draw its next batch."""
        train_state = self._train_state
        saved = self._driver.saved
        self._variables = train_state.variables
        self._saved = saved
        # The values in ``state=`` that change before a step, such as the generator of the batches.
        self._early_names = list(saved.early) if saved and saved.early else []
        # The first step compares the named values with these probes, to find the early values.
        self._initial_probes = {}
        if not saved:
            self._initial_probes = {name: ValueProbe(value, set()) for name, value in self._run.state.items()}
        self._has_reached_first_step = False
        start.seed_rank(self._run.rank)

        for optimizer in train_state.optimizers:
            is_last = optimizer is train_state.optimizers[-1]
            call_after_step(optimizer, partial(self.count_step, is_last), self._before_step)
            if is_last:
                call_after_skipped_step(optimizer, self._count_skipped_step)
        self._driver.revision.record_settings()
        if any(map(has_only_schedulers, self._run.state.values())):
            # Named schedulers are restored below, so the script's settings must be recorded before that.
            self._driver.revision.stop_recording()

        if not saved:
            self._driver.restore_or_save()
            return
        self._driver.load_model()
        self._driver.set_steps(saved.steps)
        named = {**train_state.leave_out_replaced(saved).named, **(saved.early or {})}
        for name, value in named.items():
            with suppress(Invalid):  # The script names that object later.
                train_state.named.write({name: value})
        generators.set_state(saved.generators)
        self._restore_now = _call_before_forward(self._restore)

    def _restore(self) -> None:
        """Restores a restarted rank's state at its first forward pass, except what drawing a batch has changed.

        The random generators, and the values in ``state=`` that change before a step, keep their present state.
        """
        assert self._saved
        self._driver.restore(
            generators=generators.get_state(), named={**self._saved.named, **self._read_early_values()}
        )

    def restore_early(self) -> None:
        """Restores the saved state at once, if a restarted rank is still waiting for its first forward pass."""
        self._restore_now()

    def _read_early_values(self) -> State:
        """Returns a copy of the values in ``state=`` that change before a step, such as the generator of batches."""
        named = self._train_state.named.read() if self._early_names else {}
        return deepcopy({name: named[name] for name in self._early_names if name in named})

    def offer_saving(self, local_tensors: TensorsByName) -> None:
        """Prepares to save this rank's state for a restart, after the ranks have merged their weights.

        The state is written just before the next step, when the schedulers have stepped. So this method copies what
        the next batch and forward pass will change. Without an optimizer, it saves the state at once.
        """
        if not self._train_state.optimizers:
            self._driver.save_state()
            return
        # A forward pass may change buffers, but no parameters.
        local_tensors = {
            name: tensor.detach() if isinstance(tensor, torch.nn.Parameter) else tensor.clone()
            for name, tensor in local_tensors.items()
        }
        self._after_exchange = Snapshot(
            generators=generators.get_state(), own=local_tensors, early=self._read_early_values()
        )

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Puts the generators, tensors and variables that were copied since the last merge into the state to save."""
        if copied := self._after_exchange:
            snapshot.generators = copied.generators
            snapshot.own = copied.own
            snapshot.early = copied.early
            snapshot.at_step = copied.at_step

    def _before_first_step(self) -> None:
        """Finds the values in ``state=`` that change before a step, and gives a restarted script its variables."""
        saved = self._saved
        named_values = self._run.state
        self._early_names += [
            name
            for name, initial in self._initial_probes.items()
            if initial.differs(ValueProbe(named_values.get(name), set()))
        ]
        self._has_reached_first_step = True
        self._saved = None
        self._initial_probes = {}
        self._variables.record_initial(is_in_step=True)
        if saved and saved.at_step:
            self._step_variable_check = StepVariableCheck(
                self._variables.initial_numbers,
                saved.at_step.variables,
                saved.steps,
                checks=len(self._train_state.optimizers) + 2,  # Reaches into the next iteration of the loop.
            )
            self._variables.write(saved.at_step.variables)
            self._variables.log_restored()
            self._train_state.named.write(saved.named)
            self._train_state.untrained.write(saved.untrained)
            generators.set_state(saved.at_step.generators)  # The script may have seeded them again.

    def _before_step(self) -> None:
        """Runs before each ``optimizer.step``: completes a restore, and lets the run write a pending snapshot."""
        self.restore_early()
        if not self._has_reached_first_step:
            self._before_first_step()
        if self._step_variable_check:
            self._step_variable_check.check(self._variables.read)
        if self._after_exchange:
            self._after_exchange.at_step = SavedStep(self._variables.describe(), generators.get_state())
        self._run.begin_step()
        self._after_exchange = None

    def count_step(self, is_last: bool = True) -> None:
        """Runs after each ``optimizer.step``, and tells the driver. The step of the last optimizer ends the batch."""
        self.restore_early()
        if is_last:
            self._train_state.early_batch.step()
        self._driver.step(is_last)

    def _count_skipped_step(self) -> None:
        """Counts a step that a ``GradScaler`` has skipped like any other, so that all ranks count the same steps."""
        self._before_step()
        self.count_step()


class FixedStepLoop(OwnStepLoop):
    """A loop without a loader that makes the steps of all ranks, unless it counts by ``run.steps`` or ``run.world``.

    Its state is saved right after a step. A restarted script skips to that step, and gets its state there. A loop
    that has all its position in variables gets it after its first step.
    """

    def start(self) -> None:
        driver, saved = self._driver, self._driver.saved
        self.files = FileGuard()
        self.has_one_clock = bool(saved.clock) if saved else not frames.counts_ranks()
        self.has_one_clock &= bool(self._train_state.optimizers)
        if not (saved and self.has_one_clock):
            self.files.release()
        if not self.has_one_clock:
            super().start()
            return
        self.is_framework = False
        self._variables = self._train_state.variables
        self.clock = clock = Clock(self._train_state, self)
        self._seeds = StepSeeds(clock.skipper)
        self._void_tests = VoidTests(self._variables, clock.skipper)
        self._rota = Rota(driver.world, driver.rank, block=1, next_own=driver.rank)
        self._is_in_step_hook = False
        clock.watch_steps()
        if saved or driver.world > 1:
            clock.skipper.install()
        driver.revision.record_settings()
        if saved:
            assert saved.clock
            self._rota = restore_rota(saved, self._rota, saved.clock.steps)
            driver.load_model()
            self.files.protect()
            self.files.track_writes()
            self._void_tests.begin(is_at_start=True)
        else:
            driver.save_state()
        self._begin_next_step()

    def read_steps(self) -> int:
        if self.has_one_clock and not self.clock.updates and not self._driver.saved:
            self.clock.stop()
            self.has_one_clock, self.is_framework = False, True
            super().start()
        return self.count_steps()

    def read_progress(self) -> int:
        return self.clock.steps * self._run.processes if self.has_one_clock else self._driver.progress

    def _begin_next_step(self) -> None:
        clock, saved = self.clock, self._driver.saved
        is_due = not saved or (saved.clock and clock.steps == saved.clock.steps)
        is_own = bool(is_due) and self._rota.is_due(clock.steps, None, is_in_step=False)
        if is_own:
            self._rota.advance()
        if clock.steps and self._rota.turns > 1:
            self._seeds.begin_step(clock.steps, is_own)
        clock.begin_batch(Turn.SKIP if not is_own else Turn.OWN if self._rota.turns > 1 else Turn.FREE)
        if saved and is_due:  # The former script had left its loop, so its schedulers had made their last step.
            self._restore_now = _call_before_forward(self._restore_after_loop)

    def _restore_after_loop(self) -> None:
        self._restore_clock(generators=generators.get_state())

    def _restore_clock(self, **changes: Any) -> None:
        saved = self._driver.saved
        assert saved and saved.clock
        self._void_tests.end()
        self.files.release()
        self.files.cut_rows(saved.clock.steps)
        if saved.at_step:
            self._variables.write(saved.at_step.variables)
            self._variables.log_restored()
        self._driver.restore(**changes)
        self.clock.restore(saved.clock)
        self.clock.skipper.adopt_gradients(False)
        self._has_stepped_since_merge = False

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        self._seeds.find_seed()
        self.restore_early()
        clock = self.clock
        if not clock.updates:
            self._variables.record_initial(is_in_step=True)
        clock.rates.record(clock.steps)
        if is_computed:
            self._run.begin_step()
        else:
            self._driver.revision.complete_recording(searches=True)
        return True

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        clock, driver, saved = self.clock, self._driver, self._driver.saved
        self._has_stepped_since_merge = True
        if is_computed:
            driver.step(is_last)
        if not is_last:
            return
        clock.end_batch()
        self._void_tests.after_step()
        if not saved:
            self._count_own_batch()
            self._is_in_step_hook = True
            driver.save_state()
            self._is_in_step_hook = False
        elif saved.clock and not saved.clock.is_after_loop:
            is_in_variables = clock.steps == 1 and not frames.is_within_for() and not self._variables.has_iterator()
            if is_in_variables or clock.steps >= saved.clock.steps:
                self._restore_clock()
        self._begin_next_step()

    def count_open_batches(self, has_stepped: bool) -> int:
        if not self.has_one_clock or self._driver.saved:
            return int(has_stepped)
        return self._complete_round(self.clock.steps)

    def end_script(self) -> None:
        if self.has_one_clock and not self._driver.saved:
            self._run.merge()

    def offer_saving(self, local_tensors: TensorsByName) -> None:
        if not self.has_one_clock:
            super().offer_saving(local_tensors)

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        if not self.has_one_clock:
            super().fill_snapshot(snapshot, for_others)
            return
        clock, rota = self.clock, self._rota
        if not self._is_in_step_hook:  # The turn of the next step has been taken.
            rota = replace(rota, next_own=rota.find(rota.count(clock.steps, rota.turn)))
        snapshot.clock = replace(
            clock.describe(clock.steps), is_after_loop=not self._is_in_step_hook, rota=rota.to_dict()
        )
        if self._is_in_step_hook:
            self.files.mark_rows(clock.steps)
            snapshot.at_step = SavedStep(self._variables.describe(), {})
