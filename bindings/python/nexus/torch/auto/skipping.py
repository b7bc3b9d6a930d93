"""Lets a script pass through a batch that another rank computes, at almost no cost.

In such a batch a module returns what it has returned for the last computed batch, and a backward pass does nothing.
A call that does not fit to that batch is computed. So a failure to skip costs time, and changes no result.
"""

from __future__ import annotations

import functools
import warnings
from collections.abc import Callable, Hashable
from enum import IntEnum
from typing import Any, cast

import torch

from nexus._classes import is_a
from nexus.torch.auto import frames
from nexus.torch.auto.buffers import BufferCounters, keep_statistics
from nexus.torch.auto.calls import MISSING, RecordedCalls, list_tensors, map_tensors, walk_graph
from nexus.torch.auto.loop_end import LoopEnd
from nexus.torch.core.model import shards
from nexus.torch.core.rank import activity, uncompiled
from nexus.torch.core.state import TrainState

_Function = Callable[..., Any]
_is_compiling: Callable[[], bool] = getattr(getattr(torch, "compiler", None), "is_compiling", lambda: False)


class Turn(IntEnum):
    """What this rank does with a batch. Of batches that a loop uses together, the highest value counts."""

    SKIP = 0
    #: It computes the batch, to have results for skipped ones, but does not train it.
    DRY = 1
    OWN = 2
    #: The script is outside its loop.
    FREE = 3


def _wrap(owner: Any, name: str, wrapper: _Function) -> _Function:
    """Replaces a function, and returns the former one. The wrapper gets that, and then the arguments."""
    former: _Function = getattr(owner, name)
    hidden = uncompiled(wrapper)

    @functools.wraps(former)
    def call(*arguments: Any, **options: Any) -> Any:
        return hidden(former, *arguments, **options)

    setattr(owner, name, call)
    return former


class Skipper:
    """Stands between the script and PyTorch.

    Attributes:
        has_gradients: A backward pass of this rank's own has run since ``forget_gradients``.
        has_foreign_gradients: The parameters have gradients that must not train them.
        backward_passes: How many the script has begun, skipped ones included.
        has_missed: A module was computed in this skipped batch.
        keeps_results: The results of the present batch do not replace those of the last one.
        is_catching_up: The script's results are void, so its tests are skipped too.
        on_look: Is called once, before the script next tests or saves a model.
    """

    def __init__(self, train_state: TrainState, decide: Callable[[], None]):
        """``decide`` runs before each call of the script, and may call ``begin_batch``."""
        self._train_state = train_state
        self._decide = decide
        self.calls = RecordedCalls()
        self._counters = BufferCounters()
        self._test_results: dict[Hashable, Any] = {}
        self.turn = Turn.FREE
        self.has_gradients = self.has_missed = self.is_catching_up = self.keeps_results = False
        self.backward_passes = 0
        self.on_look: Callable[[], None] | None = None
        self.loop_end = LoopEnd()
        self._is_busy = False  # In a call of the script, whose inner calls are not watched.
        self._is_looking = False  # In a test or a save, such as the state_dict of all layers.
        self._is_hollow = False  # The last backward pass was skipped, and there is nothing to train.
        self.has_foreign_gradients = False
        self._has_made_gradients = False  # A skipped or dry pass has given parameters gradients that they lacked.
        self._gradients: list[tuple[torch.Tensor, torch.Tensor]] = []  # Of the last computed batch.
        self._norms: dict[int, Any] = {}  # By the number of the clipping within its step.
        self._clippings = 0
        self._inputs_with_gradients: list[torch.Tensor] = []
        self.is_installed = False

    def install(self) -> None:
        """Patches PyTorch. The script may make modules and scalers later, so their classes are patched."""
        if self.is_installed:
            return
        self.is_installed = True
        call = torch.nn.Module.__call__

        def call_module(module: torch.nn.Module, /, *arguments: Any, **options: Any) -> Any:
            if _is_compiling() or self._is_busy:
                return call(module, *arguments, **options)
            return self._call_module(call, module, arguments, options)

        setattr(torch.nn.Module, "__call__", call_module)  # noqa: B010 - mypy refuses an assignment
        _wrap(torch.autograd, "backward", self._run_backward)
        _wrap(torch.nn.Module, "state_dict", self._look)
        _wrap(torch.nn.Module, "load_state_dict", self._look)
        _wrap(torch, "save", self._look)
        frames.replace_imported(_wrap(torch.autograd, "grad", self._differentiate), torch.autograd.grad)
        utils: Any = torch.nn.utils
        frames.replace_imported(_wrap(utils, "clip_grad_norm_", self._clip), utils.clip_grad_norm_)
        scaler_class = getattr(torch.amp, "GradScaler", torch.cuda.amp.grad_scaler.GradScaler)
        _wrap(scaler_class, "step", self._step_scaler)
        _wrap(scaler_class, "unscale_", self._call_unless_hollow)
        _wrap(scaler_class, "update", self._call_unless_hollow)
        warnings.filterwarnings("ignore", "Detected call of `lr_scheduler.step")

    def begin_batch(self, turn: Turn) -> None:
        self.turn = Turn.DRY if turn is Turn.SKIP and not self.calls else turn
        self.has_missed = False
        self.calls.begin_batch()
        if self.turn in (Turn.DRY, Turn.OWN) and not self.keeps_results:
            self.forget_results()
        if not self.is_catching_up:
            self._test_results.clear()

    def forget_results(self) -> None:
        """Frees the results of the last computed batch. If the next batch is skipped, it is dry instead."""
        self.calls.clear()
        self._gradients = []

    def forget_gradients(self) -> None:
        """Records that a step has used the gradients."""
        self.has_gradients = False
        self._clippings = 0

    def disown_gradients(self) -> None:
        """Records that the present gradients must not train the model, although this rank has computed them."""
        self.has_gradients, self.has_foreign_gradients, self._has_made_gradients = False, True, True
        self.turn = min(self.turn, Turn.DRY)

    def adopt_gradients(self, has_any: bool) -> None:
        """Records that a restore has replaced the gradients."""
        self.has_gradients, self.has_foreign_gradients, self._is_hollow = has_any, False, False

    def _run(self, function: _Function, /, *arguments: Any, **options: Any) -> Any:
        self._is_busy = True
        try:
            return function(*arguments, **options)
        finally:
            self._is_busy = False

    # ---- modules ----

    def _look(self, function: _Function, /, *arguments: Any, **options: Any) -> Any:
        if not (self._is_looking or activity.is_exchanging):
            on_look, self.on_look = self.on_look, None
            # An exchange keeps the buffers that it makes, so they must not be inference tensors.
            with cast(Any, torch).inference_mode(False):
                if on_look:
                    on_look()
                self.loop_end.before_look()
        was_looking, self._is_looking = self._is_looking, True
        try:
            return function(*arguments, **options)
        finally:
            self._is_looking = was_looking

    def _call_module(self, call: _Function, module: torch.nn.Module, arguments: Any, options: Any) -> Any:
        compute = functools.partial(self._run, call, module, *arguments, **options)
        has_graph = torch.is_grad_enabled()
        may_test = not has_graph and any(parameter.requires_grad for parameter in module.parameters())
        is_test = may_test and not module.training
        if not is_test:
            self._decide()
        key = id(module), has_graph, module.training
        if self.turn is Turn.SKIP and not is_test:
            given = arguments, options
            result = MISSING if self.keeps_results else self.calls.replay(key, given, needs_equal=self.has_missed)
            if has_graph:
                self._inputs_with_gradients += [one for one in list_tensors((arguments, options)) if one.requires_grad]
            if result is not MISSING:
                if module.training:
                    self._counters.repeat(module)
                return result
            self.has_missed |= has_graph
        if may_test and self.is_catching_up and self.turn is Turn.SKIP:
            shaped = key, *(tensor.shape for tensor in list_tensors((arguments, options)))
            if shaped not in self._test_results:
                self._test_results = {shaped: compute()}
            return self._look(map_tensors, torch.clone, self._test_results[shaped])
        if self.turn <= Turn.DRY and module.training:
            compute = functools.partial(keep_statistics, module, compute)
        if self.turn in (Turn.DRY, Turn.OWN) and module.training:
            compute = functools.partial(self._counters.measure, module, compute)
        result = self._look(compute) if may_test or self.turn is Turn.FREE else compute()
        if self.turn in (Turn.DRY, Turn.OWN) and not (is_test or self.keeps_results):
            self.calls.record(key, (arguments, options), result)
        return result

    # ---- gradients ----

    def _list_parameters(self) -> list[torch.Tensor]:
        state = self._train_state
        if not state.optimizers:
            return [parameter for model in state.models for parameter in model.parameters()]
        return [one for optimizer in state.optimizers for group in optimizer.param_groups for one in group["params"]]

    def _run_backward(self, backward: _Function, tensors: Any, *arguments: Any, **options: Any) -> None:
        if self._is_busy:  # Checkpointing of activations calls it again.
            backward(tensors, *arguments, **options)
            return
        self._decide()
        self.backward_passes += 1
        losses = list_tensors(tensors)
        if self.turn is Turn.SKIP:
            shards.reshard()  # As after a computed pass. A test leaves FSDP2 with whole parameters.
            self._lend_gradients(losses)
            return
        is_own = self.turn is not Turn.DRY
        if is_own and self.has_foreign_gradients:
            self._clear_gradients()
        self._has_made_gradients = not is_own
        self.has_foreign_gradients = not (is_own or self.has_gradients)
        self.has_gradients |= is_own
        self._is_hollow = False
        self.calls.commit(losses)
        self._run(backward, tensors, *arguments, **options)
        if self.turn is not Turn.FREE:
            self._gradients = [(one, one.grad) for one in self._list_parameters() if one.grad is not None]

    def _clear_gradients(self) -> None:
        """A script that zeroes its gradients in place keeps them. New ones in each step would fragment its memory."""
        for parameter in self._list_parameters():
            if self._has_made_gradients:
                parameter.grad = None
            elif parameter.grad is not None:
                parameter.grad.detach().zero_()

    def _lend_gradients(self, losses: list[torch.Tensor]) -> None:
        """Scripts read gradients without asking whether there are any, also those of their inputs."""
        roots, self._inputs_with_gradients = [*losses, *self._inputs_with_gradients], []
        if len(roots) > len(losses) and not self.has_missed:
            leaves = (node.variable for node in walk_graph(roots[len(losses) :], set()) if hasattr(node, "variable"))
            for leaf in (*roots[len(losses) :], *leaves):
                if leaf.is_leaf and leaf.grad is None:
                    leaf.grad = None if is_a(leaf, torch.nn.Parameter) else torch.zeros_like(leaf)
        if self.has_gradients:
            return
        self._is_hollow = self.has_foreign_gradients = True
        for parameter, gradient in self._gradients:
            if parameter.grad is None and (parameter.dtype, parameter.shape) == (gradient.dtype, gradient.shape):
                parameter.grad, self._has_made_gradients = gradient, True

    def _differentiate(self, grad: _Function, outputs: Any, inputs: Any, *arguments: Any, **options: Any) -> Any:
        """Replaces ``torch.autograd.grad``, as in a gradient penalty. A replayed output has no graph to its input."""
        if self._is_busy:
            return grad(outputs, inputs, *arguments, **options)
        self._decide()
        inputs = (inputs,) if is_a(inputs, torch.Tensor) else tuple(inputs)
        key = "grad", *(tensor.shape for tensor in inputs)
        if self.turn is Turn.SKIP:
            result = self.calls.replay(key, (), needs_equal=False)
            return tuple(torch.zeros_like(one).requires_grad_() for one in inputs) if result is MISSING else result
        result = self._run(grad, outputs, inputs, *arguments, **options)
        if self.turn is not Turn.FREE and not self.keeps_results:
            self.calls.record(key, (), result)
        return result

    def _clip(self, clip: _Function, /, *arguments: Any, **options: Any) -> Any:
        self._clippings += 1
        if not (self._is_hollow and self._clippings in self._norms):
            self._norms[self._clippings] = clip(*arguments, **options)
        return self._norms[self._clippings].clone()

    def _call_unless_hollow(self, method: _Function, /, *arguments: Any, **options: Any) -> Any:
        return None if self._is_hollow else method(*arguments, **options)

    def _step_scaler(self, step: _Function, scaler: Any, optimizer: Any, *arguments: Any, **options: Any) -> Any:
        if self._is_hollow:
            return optimizer.step(*arguments, **options) if self._train_state.has_optimizer(optimizer) else None
        return step(scaler, optimizer, *arguments, **options)
