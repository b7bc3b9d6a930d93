"""Watches a training loop that a script has written itself, in a fixed job."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from functools import partial
from typing import Any, cast

import torch

from nexus.errors import Invalid
from nexus.torch.auto.counts import RANGE_ADVICE, StepVariableCheck
from nexus.torch.auto.discovered_state import DiscoveredState, warn_of_schedulers
from nexus.torch.auto.engines import RestoredEngines
from nexus.torch.auto.epochs import ScriptEpochs
from nexus.torch.auto.last_batch import EvaluationDetector
from nexus.torch.auto.last_epoch import LastEpoch
from nexus.torch.auto.probe import ValueProbe
from nexus.torch.auto.script import ScriptState
from nexus.torch.auto.steps import call_after_skipped_step, call_after_step
from nexus.torch.core import start
from nexus.torch.core.data import Position, can_divide
from nexus.torch.core.model import TensorsByName, read_gradients
from nexus.torch.core.rank import RESUMED, ending, log, uncompiled
from nexus.torch.core.state import SavedScript, SavedStep, Snapshot, State, generators, has_only_schedulers
from nexus.torch.explicit import DiLoCo
from nexus.torch.fixed.driver import FixedDriver, FixedLoop


def _explain_short_epoch() -> None:
    """Logs a hint at exit if a restarted script has died of ``StopIteration``, as it does if it expects full epochs."""
    error = getattr(sys, "last_value", None)
    if isinstance(error, StopIteration) or isinstance(getattr(error, "__cause__", None), StopIteration):
        log.error(
            "after a restart, the loader gives fewer than len(loader) batches until the open epoch has ended: "
            "write `for batch in loader`, or leave the loop when `next(batches, None)` gives None"
        )


def _count_saved_batches(saved: Snapshot) -> int:
    """Returns how many batches a rank had trained at a saved state: up to its last merge of weights, and since then."""
    return (saved.batches or 0) + saved.since


class FixedLoaderLoop(FixedLoop):
    """A script's own loop over a loader, in a fixed job. The count of its batches decides when the ranks exchange.

    It is the :class:`EpochListener` of the loader's epochs, and passes their events on to the driver.
    """

    is_framework = False
    is_inferred = True

    def __init__(self, loader: Any, run: DiLoCo, driver: FixedDriver):
        super().__init__(driver)
        self._loader = loader
        self._run = run
        self._has_saved_first_state = False
        self._is_batch_counted = False  # The exchange at the end of the epoch has already counted the present batch.
        self.restore_model = driver.load_model
        self.leave_epoch = partial(driver.leave_epoch, self.merge)

    def start(self) -> None:
        """Divides the loader among the ranks, and hooks into its iteration and into the steps of the optimizers."""
        run = self._run
        train_state = cast(DiscoveredState, self._driver.train_state)
        saved = self._driver.saved
        loader = self._loader
        self._loader = None  # A reference would keep the loader's workers alive.

        start.seed_rank(run.rank)
        whole_length = len(loader) if can_divide(loader) else 0
        stream = run.deal(loader)
        share = None if stream else run.divide(loader)
        self._batches_per_epoch = len(loader) if share else 0

        self._script = ScriptState(self._driver.group, train_state)
        self._script.set_target(saved.script if saved and saved.script else SavedScript())
        # A process may test alone while the others of its rank wait for it, so it must not begin an exchange there.
        merges_before_test = run.world > 1 and run.processes == 1
        test_detector = EvaluationDetector(train_state.models, self._merge_before_test) if merges_before_test else None
        self._epochs = ScriptEpochs(
            loader,
            share,
            listener=self,
            target=Position(*saved.position) if saved else None,
            script=self._script,
            stream=stream,
            on_self_resume=self._driver.drop_saved,
            test_detector=test_detector,
        )
        self._last_epoch = LastEpoch(train_state, self._script.variables)
        self._script.on_epoch_end = lambda: self._last_epoch.capture(self._epochs.position)
        for optimizer in train_state.optimizers:
            call_after_step(optimizer, self.count_step, self._before_step)

        self._engine_names: list[str] = []
        if saved:
            self._prepare_catching_up(saved)
            return
        self._script.files.release()
        if share and not run.rank:
            warn_of_schedulers(train_state.optimizers, whole_length, len(loader))

    def _prepare_catching_up(self, saved: Snapshot) -> None:
        """Prepares a restarted or resumed script to run again up to its saved position, and tells the user so."""
        lacks_variables = saved.script and not saved.script.variables.numbers
        if RESUMED and lacks_variables and not self._run.rank:
            log.warning(
                "the checkpoint has no variables of the script, as after sys.exit within an epoch. A "
                "variable that counts steps will be too low: use run.steps instead"
            )
        if not self._driver.former_process_count:
            # An engine, such as Ignite's, continues at its own saved position, and repeats no epoch.
            engines = RestoredEngines(self._driver.train_state.named, saved.named, _count_saved_batches(saved))
            self._engine_names = engines.names
            if engines.names:
                self._epochs.skip_to_target(engines.require_position)
        ending.call_at_any_exit(_explain_short_epoch)
        # Files need protection even before the first epoch: a script may save its first model as the best model.
        self._script.files.protect()
        log.info(
            "rank %d %s. It runs the script again, but skips most batches before step %d: ignore the losses that it "
            "prints again",
            self._run.rank,
            "continues the training" if RESUMED else "was restarted",
            saved.steps,
        )

    @property
    def is_catching_up(self) -> bool:
        """Whether the restarted script is still catching up to its saved position."""
        return self._run.replaying

    @property
    def until_epoch_end(self) -> int:
        """The number of batches until the next end of an epoch, or 0 if that is not known."""
        return self._epochs.batches_until_end

    @property
    def can_rewind(self) -> bool:
        """Whether an epoch has ended and no training has followed, so that a save gets the state from that end."""
        return self._last_epoch.is_captured

    def skip_epochs(self, count: int) -> int:
        target = self._epochs.target
        return self._script.skip_epochs(count, target.epoch) if target and self.is_catching_up else 0

    def count_epochs(self) -> int:
        return self._script.count_epochs(self._epochs.position)

    def refuse_early_end(self) -> None:
        self._script.rewind.refuse_early_end()

    def begin_epoch(self) -> None:
        """Tells the driver that the script begins to iterate over its loader."""
        self._is_batch_counted = False
        self._driver.begin_epoch()

    def _save_first_state(self) -> None:
        """Saves the state at the beginning of the training, once.

        All processes of a rank take part in saving. So do not call this when a single process may only look at a batch.
        """
        if not self._has_saved_first_state and not self.is_catching_up:
            self._has_saved_first_state = True
            self._driver.save_state()

    def _before_step(self) -> None:
        """Runs before each ``optimizer.step``, and announces the step to the run."""
        self._save_first_state()
        self._run.begin_step()

    def merge(self) -> None:
        """Merges the models of the ranks at the end of an epoch."""
        # A loop whose steps Nexus cannot see, such as that of Keras, has trained its last batch too.
        shows_steps = self._driver.train_state.optimizers or self._driver.steps
        if self._epochs.is_in_last_batch and not shows_steps and not self._is_batch_counted:
            self._is_batch_counted = True
            self._driver.end_batch()
        self._run.merge(may_lag=True)

    def _merge_before_test(self) -> None:
        """Merges when the script begins to test within the last batch of an epoch. The merge counts that batch."""
        self._is_batch_counted = True
        self.merge()

    def count_step(self) -> None:
        """Runs after each ``optimizer.step``, and counts the step in the epoch and in the driver."""
        self._is_batch_counted = False
        self._epochs.count_step(max(len(self._driver.train_state.optimizers), 1))
        self._driver.step()
        self._last_epoch.discard()

    def after_batch(self) -> None:
        """Counts a trained batch, which may begin a merge of the ranks' weights, and saves the state if that is due."""
        self._last_epoch.discard()
        self._save_first_state()
        if not self._is_batch_counted:
            self._driver.end_batch()
        self._is_batch_counted = False
        self._driver.save_state()

    def offer_saving(self, local_tensors: TensorsByName) -> None:
        """Saves the state after a merge of weights if the epoch has ended. Otherwise the batch's end saves it."""
        # A restarted script could not continue in the middle of the body of its loop.
        if self._epochs.position.ended:
            self._driver.save_state()

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds the position in the data, the script's variables and any accumulated gradients to a snapshot."""
        position, values, objects = self._last_epoch.rewind(snapshot) or (self._epochs.position, None, None)
        snapshot.position = position.encode()
        self._script.files.mark_rows((position.epoch, position.batches_given))
        snapshot.script = self._script.describe(values, for_others, objects)
        snapshot.gradients = read_gradients(self._driver.train_state.optimizers) if position.pending_batches else {}

    def restore(self) -> None:
        """Restores the saved state just before the loop gets its first new batch.

        That undoes what the script did while it was catching up. If there is nothing to restore, this method saves the
        first state instead.
        """
        saved = self._driver.saved
        if not saved:
            if self._run.processes == 1:
                self._save_first_state()
            return
        position = Position(*saved.position)
        self._script.files.cut_rows((position.epoch, position.batches_given))
        self._epochs.position = position
        self._script.watch_step_variables(position, saved.steps, _count_saved_batches(saved))
        # The engines were restored before the loop.
        named = {name: value for name, value in saved.named.items() if name not in self._engine_names}
        self._driver.restore(named=named)
        if position.ended or (self._epochs.share and position.batches_given >= self._batches_per_epoch):
            position.ended = True
            self.leave_epoch()  # The state may be from before the last exchange of the epoch.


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


class FixedStepLoop(FixedLoop):
    """A script's own loop without a loader, in a fixed job.

    The steps of its last optimizer decide when the ranks exchange, including the steps that a scaler skips.

    Schedulers follow after a step, so the state is saved just before the next step. The loop begins at ``run.steps``,
    but the script may load weights and make schedulers before the loop. So a restarted rank gets its state again with
    the first forward pass, and its variables with the first step.

    Values in ``state=`` that change on the way to a step, such as the generator of the batches, are *early*. A
    restarted loop begins with the early values as they were after the last step.
    """

    has_epochs = False
    is_inferred = True

    def __init__(self, run: DiLoCo, driver: FixedDriver):
        super().__init__(driver)
        self._run = run
        self._train_state = cast(DiscoveredState, driver.train_state)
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
                totals=[saved.steps],
                checks=len(self._train_state.optimizers) + 2,  # Reaches into the next iteration of the loop.
                advice=RANGE_ADVICE,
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
