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
STEPS_OUTSIDE_MESSAGE = (
    "the optimizer makes steps without batches of the loader that Nexus has got, so the ranks cannot train "
    "together. Give Nexus the loader that the loop uses; with Accelerate, call it after accelerator.prepare. "
    "Call itertools.cycle after Nexus, and instead of keeping a list of batches, iterate over the loader again"
)
CAPTURED_STEP_MESSAGE = (
    "the script captures optimizer.step in a CUDA graph, but Nexus does not see the steps that a graph "
    "replays, so the ranks cannot train together. Leave the step out of the graph: use "
    'torch.cuda.make_graphed_callables, or torch.compile with mode="reduce-overhead"'
)


def is_capturing() -> bool:
    """Returns whether the current CUDA stream is capturing a CUDA graph."""
    cuda: Any = torch.cuda
    return bool(cuda.is_initialized() and cuda.is_current_stream_capturing())


@functools.cache
def _warn_of_capture() -> None:
    """Warns, once per process, that Nexus cannot see optimizer steps in a CUDA graph."""
    log.warning("%s", CAPTURED_STEP_MESSAGE)


def call_after_step(optimizer: Any, function: Callable[[], None], before: Callable[[], Any] = lambda: None) -> None:
    """Wraps ``optimizer.step``, so that it calls ``before`` first and ``function`` afterwards.

    If ``before`` returns True, the optimizer leaves out its step, and only a closure runs.

    The method of the instance is replaced, because the hooks of torch 2 run twice if a user's optimizer calls the step
    of its parent, and torch 1 has no hooks. The script may make its schedulers before or after this call.
    """

    def announce_step() -> bool:
        is_left_out = before() is True
        if is_capturing() and in_job():
            _warn_of_capture()
        return is_left_out

    original_step = optimizer.step
    after_step = uncompiled(function)
    before_step = uncompiled(announce_step)
    accumulation = getattr(optimizer, "gradient_state", None)

    @functools.wraps(original_step)  # Also copies the attributes with which schedulers mark the method.
    def step(_: Any, *args: Any, **options: Any) -> Any:
        # Accelerate's optimizer ignores the call while it accumulates gradients.
        if accumulation is not None and not accumulation.sync_gradients:
            return original_step(*args, **options)
        if before_step():
            closure = args[0] if args else options.get("closure")
            result = closure() if callable(closure) else None
        else:
            result = original_step(*args, **options)
        after_step()
        return result

    optimizer.step = types.MethodType(step, optimizer)  # Schedulers ask for __self__ and __func__.


def call_after_skipped_step(optimizer: Any, function: Callable[[], None]) -> None:
    """Calls a function whenever a ``GradScaler`` skips a step of an optimizer because the gradients have overflowed."""
    scaler_class: Any = getattr(torch.amp, "GradScaler", torch.cuda.amp.grad_scaler.GradScaler)
    original_step = scaler_class.step
    after_skipped_step = uncompiled(function)
    has_stepped = set[bool]()  # A flag that both closures share: it is empty until the optimizer steps.
    call_after_step(optimizer, lambda: has_stepped.add(True))

    @functools.wraps(original_step)
    def step(*args: Any, **options: Any) -> Any:
        """Runs ``GradScaler.step``, and reports if the scaler has got the optimizer but has not stepped it."""
        has_stepped.clear()
        result = original_step(*args, **options)
        if not has_stepped and any(argument is optimizer for argument in (*args, *options.values())):
            after_skipped_step()
        return result

    scaler_class.step = step  # The class is patched, because the script may make its scaler later.


def replace_iteration(loader: Any, iterate: Callable[[Any], Iterator[Any]], length: int = 0) -> None:
    """Makes ``iter(loader)`` return ``iterate(loader)``, and with a length also ``len(loader)`` return that.

    A for loop looks up ``__iter__`` in the class, so the loader becomes an instance of a new subclass.
    """

    def method(self: Any) -> Iterator[Any]:
        return iterate(self)

    loader_class = type(loader)
    members: dict[str, Any] = {"__iter__": method, "__module__": loader_class.__module__}
    if length:
        members.update(__len__=lambda _: length)
    subclass = type(loader_class.__name__, (loader_class,), members)
    # This is ``loader.__class__ = subclass``, but Accelerate hides that attribute.
    vars(object)["__class__"].__set__(loader, subclass)


class AccelerateEpoch:
    """Tells Accelerate which batch is the script's last one, after which it makes a step. It ignores other loaders."""

    def __init__(self, loader: Any):
        self._loader = loader if hasattr(loader, "end_of_dataloader") else None
        self._is_open = False

    def mark(self, is_last: bool) -> None:
        if self._loader is None:
            return
        # The iterator over this rank's own batches may end earlier, and Accelerate then forgets the loader.
        if not self._is_open or self._loader.gradient_state.active_dataloader is None:
            self._is_open = True
            self._loader.begin()
        self._loader.gradient_state.active_dataloader.end_of_dataloader = is_last

    def end(self) -> None:
        if self._loader is not None and self._is_open:
            self._is_open = False
            self._loader.end()
