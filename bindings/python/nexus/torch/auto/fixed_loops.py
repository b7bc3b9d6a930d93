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
from nexus.torch.auto.changes import Look
from nexus.torch.auto.counts import RANGE, Counts
from nexus.torch.auto.discovered_state import DiscoveredState, warn_of_schedulers
from nexus.torch.auto.engines import Engines
from nexus.torch.auto.epochs import ScriptEpochs
from nexus.torch.auto.last_batch import LastBatch
from nexus.torch.auto.last_epoch import LastEpoch
from nexus.torch.auto.script import ScriptState
from nexus.torch.auto.steps import call_after_skipped_step, call_after_step
from nexus.torch.auto.variables import Variables
from nexus.torch.core import start
from nexus.torch.core.data import Position, can_divide
from nexus.torch.core.model import ByName, read_gradients
from nexus.torch.core.rank import RESUMED, ending, log, uncompiled
from nexus.torch.core.state import SavedScript, SavedStep, Snapshot, State, generators, has_only_schedulers
from nexus.torch.explicit import DiLoCo
from nexus.torch.fixed.driver import FixedDriver, FixedLoop


def _explain_short_pass() -> None:
    error = getattr(sys, "last_value", None)
    if isinstance(error, StopIteration) or isinstance(getattr(error, "__cause__", None), StopIteration):
        log.error(
            "after a restart, the loader gives fewer than len(loader) batches until the open epoch has ended: "
            "write `for batch in loader`, or leave the loop when `next(batches, None)` gives None"
        )


class FixedLoaderLoop(FixedLoop):
    """A loop over a loader. Its batches decide about exchanges. It is the :class:`Owner` of their passes."""

    is_framework = False
    is_guessed = True

    def __init__(self, loader: Any, run: DiLoCo, driver: FixedDriver):
        super().__init__(driver)
        self._loader, self._run, self._has_begun = loader, run, False
        self._is_counted = False  # the present batch, by the exchange that ends its pass
        self.restore_model = driver.load_model
        self.leave_pass = partial(driver.leave_pass, self.merge)

    def start(self) -> None:
        run, holders, saved = self._run, cast(DiscoveredState, self._driver.holders), self._driver.saved
        loader, self._loader = self._loader, None  # a reference would keep its workers alive
        start.seed_rank(run.rank)
        before = len(loader) if can_divide(loader) else 0
        stream = run.deal(loader)
        share = None if stream else run.divide(loader)
        self._batches = len(loader) if share else 0  # of a pass
        self._script = ScriptState(self._driver.group, holders)
        self._script.expect(saved and saved.script or SavedScript())
        # A process may test alone while the others of its rank wait for it, so it must not begin an exchange there.
        last_batch = LastBatch(holders.models, self._before_test) if run.world > 1 and run.processes == 1 else None
        self._passes = ScriptEpochs(
            loader,
            share,
            self,
            Position(*saved.position) if saved else None,
            self._script,
            stream,
            self._driver.drop_saved,
            last_batch,
        )
        self._last_pass = LastEpoch(holders, self._script.variables)
        self._script.on_end_of_pass = lambda: self._last_pass.keep(self._passes.position)
        for optimizer in holders.optimizers:
            call_after_step(optimizer, self.count_step, self._before_step)
        if RESUMED and saved and saved.script and not saved.script.variables.numbers and not run.rank:
            log.warning(
                "the checkpoint has no variables of the script, as after sys.exit within an epoch. A "
                "variable that counts steps will be too low: use run.steps instead"
            )
        self._engines: list[str] = []
        if saved and not self._driver.former_width:
            engines = Engines(holders.named, saved.named, (saved.batches or 0) + saved.since)
            self._engines = engines.names
            if engines.names:
                self._passes.skip_to_target(engines.require_position)
        if saved:
            ending.call_at_any_exit(_explain_short_pass)
            self._script.files.spare()  # also before the first pass: a script may save its first model as the best one
            log.info(
                "rank %d %s. It runs the script again, but skips most batches before step %d: ignore the losses that it "
                "prints again",
                run.rank,
                "continues the training" if RESUMED else "was restarted",
                saved.steps,
            )
        elif share and not run.rank:
            warn_of_schedulers(holders.optimizers, before, len(loader))

    @property
    def returning(self) -> bool:
        return self._run.replaying

    @property
    def until_epoch_end(self) -> int:
        return self._passes.until_end

    @property
    def can_rewind(self) -> bool:
        return self._last_pass.is_kept

    def begin_pass(self) -> None:
        self._is_counted = False
        self._driver.begin_pass()

    def _begin(self) -> None:
        """Saves the first state. All processes take part in that, so it must not follow a look of one at a batch."""
        if not self._has_begun and not self.returning:
            self._has_begun = True
            self._driver.save_state()

    def _before_step(self) -> None:
        self._begin()
        self._run.begin_step()

    def merge(self) -> None:
        """A loop whose steps Nexus cannot see, as that of Keras, has trained its last batch too."""
        shows_steps = self._driver.holders.optimizers or self._driver.steps
        if self._passes.is_in_last_batch and not (shows_steps or self._is_counted):
            self._is_counted = True
            self._driver.end_batch()
        self._run.merge(may_lag=True)

    def _before_test(self) -> None:
        self._is_counted = True
        self.merge()

    def count_step(self) -> None:
        self._is_counted = False
        self._passes.count_step(max(len(self._driver.holders.optimizers), 1))
        self._driver.step()
        self._last_pass.forget()

    def after_batch(self) -> None:
        self._last_pass.forget()
        self._begin()
        if not self._is_counted:
            self._driver.end_batch()
        self._is_counted = False
        self._driver.save_state()

    def offer_saving(self, own: ByName) -> None:
        if self._passes.position.ended:  # in the body of its loop a restarted script could not continue
            self._driver.save_state()

    def describe(self, snapshot: Snapshot, for_others: bool) -> None:
        position, values = self._last_pass.rewind(snapshot) or (self._passes.position, None)
        snapshot.position, snapshot.script = position.encode(), self._script.describe(values, for_others)
        snapshot.gradients = read_gradients(self._driver.holders.optimizers) if position.pending else {}

    def restore(self) -> None:
        """The loop gets its first new batch: undoes what the script did on its way there. At the first start,
        saves the state instead."""
        if not (saved := self._driver.saved):
            if self._run.processes == 1:
                self._begin()
            return
        position = self._passes.position = Position(*saved.position)
        self._script.watch_counts(position, saved.steps, (saved.batches or 0) + saved.since)
        self._driver.restore(named={name: value for name, value in saved.named.items() if name not in self._engines})
        if position.ended or self._passes.share and position.given >= self._batches:
            position.ended = True
            self.leave_pass()  # the state may be from before the last exchange of the pass


def _call_before_forward(function: Callable[[], None]) -> Callable[[], None]:
    """Calls a function once: before the next forward pass that computes gradients, or when the result is called."""

    def call(*_: Any) -> None:
        if hooks and torch.is_grad_enabled():
            hooks.pop().remove()
            function()

    hooks = [torch.nn.modules.module.register_module_forward_pre_hook(uncompiled(call))]

    def call_now() -> None:
        with torch.enable_grad():
            call()

    return call_now


class StepLoop(FixedLoop):
    """A loop without a loader. The steps of its last optimizer decide about exchanges, also those that a scaler skips.

    Schedulers follow after a step, so the state is saved just before the next one. The loop begins at ``run.steps``,
    but the script may load weights and make schedulers before it. So a restarted rank gets its state again with the
    first forward pass, and its variables with the first step.

    Named values that change on the way to a step, such as the generator of the batches, are *early*. A restarted loop
    begins with them as they were after the last step.
    """

    has_passes = False
    is_guessed = True

    def __init__(self, run: DiLoCo, driver: FixedDriver):
        super().__init__(driver)
        self._run, self._holders = run, cast(DiscoveredState, driver.holders)
        self._after_exchange: Snapshot | None = None  # what the next batch and forward pass change
        self._restore_now: Callable[[], None] = lambda: None
        self._counts: Counts | None = None

    def start(self) -> None:
        holders, saved = self._holders, self._driver.saved
        self._variables, self._saved = Variables(holders.models), saved
        self._early = list(saved and saved.early or ())
        self._looks = {} if saved else {name: Look(value, set()) for name, value in self._run.state.items()}
        self._has_begun = False
        start.seed_rank(self._run.rank)
        for optimizer in holders.optimizers:
            is_last = optimizer is holders.optimizers[-1]
            call_after_step(optimizer, partial(self.count_step, is_last), self._before_step)
            if is_last:
                call_after_skipped_step(optimizer, self._skip_step)
        self._driver.revision.look()
        if any(map(has_only_schedulers, self._run.state.values())):  # they are restored now
            self._driver.revision.close()
        if not saved:
            return self._driver.resume()
        self._driver.load_model()
        self._driver.set_steps(saved.steps)
        for name, value in {**holders.leave_out_replaced(saved).named, **(saved.early or {})}.items():
            with suppress(Invalid):  # the script names that object later
                holders.named.write({name: value})
        generators.set(saved.generators)
        self._restore_now = _call_before_forward(self._restore)

    def _restore(self) -> None:
        """The loop has drawn a batch with the saved generators and early values."""
        assert self._saved
        self._driver.restore(generators=generators.get(), named={**self._saved.named, **self._read_early()})

    def arrive(self) -> None:
        self._restore_now()

    def _read_early(self) -> State:
        named = self._holders.named.read() if self._early else {}
        return deepcopy({name: named[name] for name in self._early if name in named})

    def offer_saving(self, own: ByName) -> None:
        if not self._holders.optimizers:
            return self._driver.save_state()
        own = {
            name: tensor.detach() if isinstance(tensor, torch.nn.Parameter) else tensor.clone()
            for name, tensor in own.items()
        }
        self._after_exchange = Snapshot(generators=generators.get(), own=own, early=self._read_early())

    def describe(self, snapshot: Snapshot, for_others: bool) -> None:
        if kept := self._after_exchange:
            snapshot.generators, snapshot.own, snapshot.early, snapshot.at_step = (
                kept.generators,
                kept.own,
                kept.early,
                kept.at_step,
            )

    def _begin(self) -> None:
        """The loop has reached its first step."""
        saved, state = self._saved, self._run.state
        self._early += [name for name, first in self._looks.items() if first.differs(Look(state.get(name), set()))]
        self._has_begun, self._saved, self._looks = True, None, {}
        self._variables.begin()
        if saved and saved.at_step:
            self._counts = Counts(
                self._variables.first, saved.at_step.variables, [saved.steps], len(self._holders.optimizers) + 2, RANGE
            )
            self._variables.write(saved.at_step.variables)
            self._variables.tell()
            self._holders.named.write(saved.named)
            self._holders.untrained.write(saved.untrained)
            generators.set(saved.at_step.generators)  # the script may have seeded them again

    def _before_step(self) -> None:
        self.arrive()
        if not self._has_begun:
            self._begin()
        if self._counts:
            self._counts.check(self._variables.read)
        if self._after_exchange:
            self._after_exchange.at_step = SavedStep(self._variables.describe(), generators.get())
        self._run.begin_step()
        self._after_exchange = None

    def count_step(self, is_last: bool = True) -> None:
        self.arrive()
        if is_last:
            self._holders.changes.step()
        self._driver.step(is_last)

    def _skip_step(self) -> None:
        self._before_step()
        self.count_step()
