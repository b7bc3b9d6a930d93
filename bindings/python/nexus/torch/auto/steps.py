"""Finds out when an optimizer changes the parameters, and when a loop takes batches."""

from __future__ import annotations

import functools
import types
from collections.abc import Callable, Iterator
from typing import Any

import torch

from nexus.group import in_job
from nexus.torch.core.rank import log, uncompiled

#: So many steps may happen without a batch of the loader.
STEPS_OUTSIDE_MAX = 20
STEPS_OUTSIDE = (
    "the optimizer makes steps without batches of the loader that Nexus has got, so the ranks cannot train "
    "together. Give Nexus the loader that the loop uses; with Accelerate, call it after accelerator.prepare. "
    "Instead of itertools.cycle or a list of batches, iterate over the loader again"
)
CAPTURED = (
    "the script captures optimizer.step in a CUDA graph, but Nexus does not see the steps that a graph "
    "replays, so the ranks cannot train together. Leave the step out of the graph: use "
    'torch.cuda.make_graphed_callables, or torch.compile with mode="reduce-overhead"'
)


def is_capturing() -> bool:
    cuda: Any = torch.cuda
    return bool(cuda.is_initialized() and cuda.is_current_stream_capturing())


@functools.cache
def _warn_of_capture() -> None:
    log.warning("%s", CAPTURED)


def call_after_step(optimizer: Any, function: Callable[[], None], before: Callable[[], None] = lambda: None) -> None:
    """Calls a function after each step of an optimizer, and another one before it. Schedulers may be made before and
    after this call.

    The method of the instance is replaced. The hooks of torch 2 run twice where a user's optimizer calls
    the step of its parent, and torch 1 has none.
    """

    def begin() -> None:
        before()
        if is_capturing() and in_job():
            _warn_of_capture()

    old, function, begin_step = optimizer.step, uncompiled(function), uncompiled(begin)
    accumulation = getattr(optimizer, "gradient_state", None)  # Accelerate's optimizer ignores some calls

    @functools.wraps(old)  # copies the marks of schedulers too
    def step(_: Any, *args: Any, **options: Any) -> Any:
        if accumulation is not None and not accumulation.sync_gradients:
            return old(*args, **options)
        begin_step()
        result = old(*args, **options)
        function()
        return result

    optimizer.step = types.MethodType(step, optimizer)  # schedulers ask for __self__ and __func__


def call_after_skipped_step(optimizer: Any, function: Callable[[], None]) -> None:
    """Calls a function when a ``GradScaler`` has left out a step of an optimizer, because the gradients have overflowed."""
    kind: Any = getattr(torch.amp, "GradScaler", torch.cuda.amp.grad_scaler.GradScaler)
    old, function, steps = kind.step, uncompiled(function), set[bool]()
    call_after_step(optimizer, lambda: steps.add(True))

    @functools.wraps(old)
    def step(*args: Any, **options: Any) -> Any:
        steps.clear()
        result = old(*args, **options)
        if not steps and any(one is optimizer for one in (*args, *options.values())):
            function()
        return result

    kind.step = step  # the script may make its scaler later


def replace_iteration(loader: Any, iterate: Callable[[Any], Iterator[Any]]) -> None:
    """Lets a loop over the loader call a function with it. Only a subclass can change what a for loop calls, and
    Accelerate hides the attribute ``__class__``."""

    def method(self: Any) -> Iterator[Any]:
        return iterate(self)

    kind = type(loader)
    watched = type(kind.__name__, (kind,), {"__iter__": method, "__module__": kind.__module__})
    vars(object)["__class__"].__set__(loader, watched)
