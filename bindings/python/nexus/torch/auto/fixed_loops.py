"""Connects a :class:`Learner` with a training loop that a script has written itself."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.torch.auto.changes import Look
from nexus.torch.auto.holders import FoundHolders, warn_of_schedulers
from nexus.torch.auto.passes import ScriptPasses
from nexus.torch.auto.script import Script
from nexus.torch.auto.steps import call_after_skipped_step, call_after_step
from nexus.torch.auto.variables import Variables
from nexus.torch.core.data.passes import Position
from nexus.torch.core.data.share import can_divide
from nexus.torch.core.job.messages import log
from nexus.torch.core.model.tensors import read_gradients
from nexus.torch.core.state import generators
from nexus.torch.fixed.learner import Learner


class LoaderLoop:
    """A loop over a loader. Its batches decide about exchanges."""

    def __init__(self, learner: Learner, holders: FoundHolders, loader: Any):
        self._learner, self._optimizers = learner, learner.holders.optimizers
        self.begin_pass, self._has_begun = learner.begin_pass, False
        self.merge, self.leave_pass, self.restore_model = learner.merge, learner.leave_pass, learner.restore_model
        learner.seed()
        before = len(loader) if can_divide(loader) else 0
        learner.data.watch(stream := learner.data.deal(loader))
        share = None if stream else learner.data.divide(loader)
        self._batches = len(loader) if share else 0  # of a pass
        target = Position(*learner.saved["position"]) if learner.returning else None
        self._script = Script(learner.group, holders)
        self._script.expect(learner.saved.get("script", {}))
        self._passes = ScriptPasses(loader, share, self, target, self._script, stream, learner.leave_saved_state)
        learner.read_loop, learner.on_step = self._read, self._after_step
        learner.is_in_batch = lambda: not self._passes.position.ended
        for optimizer in self._optimizers:
            call_after_step(optimizer, self._after_step, self._before_step)
        if target:
            self._script.files.spare()  # also before the first pass: a script may save its first model as the best one
            log.info("rank %d was restarted. It runs the script again, but skips most batches before step %d: "
                     "ignore the losses that it prints again", learner.rank, learner.saved["steps"])
        elif share and not learner.rank:
            warn_of_schedulers(self._optimizers, before, len(loader))

    @property
    def returning(self) -> bool:
        return self._learner.returning

    def _begin(self) -> None:
        """Saves the first state. All processes take part in that, so it must not follow a look of one at a batch."""
        if not self._has_begun and not self.returning:
            self._has_begun = True
            self._learner.save_state(first=True)

    def _before_step(self) -> None:
        self._begin()
        self._learner.before_step()

    def after_batch(self) -> None:
        self._begin()
        self._learner.after_batch()

    def _after_step(self) -> None:
        self._passes.count_step(max(len(self._optimizers), 1))
        self._learner.after_step()

    def _read(self) -> dict[str, Any]:
        position = self._passes.position
        return {"position": position.encode(),
                "gradients": read_gradients(self._optimizers) if position.pending else None,
                "script": self._script.read(for_others=self._learner.is_asked and not self._learner.process)}

    def restore(self) -> None:
        """The loop gets its first new batch: undoes what the script did on its way there. At the first start,
        saves the state instead."""
        if not self.returning:
            if self._learner.processes == 1:
                self._begin()
            return
        position = self._passes.position = Position(*self._learner.saved["position"])
        self._learner.saved.setdefault("gradients", None)
        self._learner.restore()
        if position.ended or self._passes.share and position.given >= self._batches:
            position.ended = True
            self._learner.leave_pass()  # the state may be from before the last exchange of the pass


def _call_before_forward(function: Callable[[], None]) -> Callable[[], None]:
    """Calls a function once: before the next forward pass that computes gradients, or when the result is called."""
    def call(*_: Any) -> None:
        if hooks and torch.is_grad_enabled():
            hooks.pop().remove()
            function()

    compiler = getattr(torch, "compiler", None)
    hooks = [torch.nn.modules.module.register_module_forward_pre_hook(compiler.disable(call) if compiler else call)]

    def call_now() -> None:
        with torch.enable_grad():
            call()

    return call_now


class StepLoop:
    """A loop without a loader. The steps of its last optimizer decide about exchanges, also those that a scaler skips.

    Schedulers follow after a step, so the state is saved just before the next one. The loop begins at ``run.steps``,
    but the script may load weights and make schedulers before it. So a restarted rank gets its state again with the
    first forward pass, and its variables with the first step.

    Named values that change on the way to a step, such as the generator of the batches, are *early*. A restarted loop
    begins with them as they were after the last step.
    """

    def __init__(self, learner: Learner, holders: FoundHolders):
        self._learner, self._holders = learner, holders
        self._after_exchange: dict[str, Any] = {}  # what the next batch and forward pass change
        self._variables, self._saved = Variables(learner.models), learner.saved
        self._early = list(self._saved.get("early", ()))
        self._has_begun = False
        self._named = {} if learner.returning else {name: Look(value, set()) for name, value in learner.state.items()}
        optimizers = holders.optimizers
        learner.seed()
        learner.on_step, learner.read_loop, learner.on_deferred = self._after_step, self._read, self._keep_state
        learner.defers_saving = bool(optimizers)
        for optimizer in optimizers:
            last = optimizer is optimizers[-1]
            call_after_step(optimizer, self._after_step if last else learner.after_step, self._before_step)
        if optimizers:
            call_after_skipped_step(optimizers[-1], self._skip_step)
        if learner.returning:
            learner.restore_model()
            learner.steps = learner.saved["steps"]
            for name, value in {**self._saved.get("named", {}), **self._saved.get("early", {})}.items():
                with suppress(Invalid):  # the script names that object later
                    holders.named.write({name: value})
            generators.set(learner.saved["generators"])
            learner.resume = _call_before_forward(self._restore)
        else:
            learner.save_state(first=True)

    def _read_early(self) -> dict[str, Any]:
        named = self._holders.named.read() if self._early else {}
        return deepcopy({name: named[name] for name in self._early if name in named})

    def _restore(self) -> None:
        """The loop has drawn a batch with the saved generators and early values."""
        self._learner.saved = {**self._saved, "generators": generators.get(),
                               "named": {**self._saved.get("named", {}), **self._read_early()}}
        self._learner.restore()

    def _read(self) -> dict[str, Any]:
        return self._after_exchange

    def _begin(self) -> None:
        """The loop has reached its first step."""
        saved, state = self._saved, self._learner.state
        self._early += [name for name, first in self._named.items() if first.differs(Look(state.get(name), set()))]
        self._has_begun, self._saved, self._named = True, {}, {}
        self._variables.begin()
        if saved.get("at step"):
            self._variables.write(saved["at step"]["variables"])
            self._variables.tell()
            self._holders.named.write(saved.get("named", {}))
            self._holders.untrained.write(saved.get("model rest", {}))
            generators.set(saved["at step"]["generators"])  # the script may have seeded them again

    def _before_step(self) -> None:
        self._learner.resume()
        if not self._has_begun:
            self._begin()
        if self._after_exchange:
            self._after_exchange["at step"] = {"variables": self._variables.describe(), "generators": generators.get()}
        self._learner.save_state()
        self._after_exchange = {}
        self._learner.before_step()

    def _after_step(self) -> None:
        learner = self._learner
        learner.resume()
        self._holders.changes.step()
        learner.after_step()
        learner.after_batch()

    def _skip_step(self) -> None:
        self._before_step()
        self._after_step()

    def _keep_state(self) -> None:
        own = {name: tensor.detach() if isinstance(tensor, torch.nn.Parameter) else tensor.clone()
               for name, tensor in self._learner.own_tensors().items()}
        self._after_exchange = {"generators": generators.get(), "own": own, "early": self._read_early()}
