"""Wraps the functions of PyTorch and Nexus at which the recorder sees a training."""

from __future__ import annotations

import atexit
import functools
import logging
import os
import pkgutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import torch

from nexus._rehearsal.observer import WATCH_VARIABLE, OnImport, samples
from nexus._rehearsal.observer.recorder import Recorder
from nexus._rehearsal.plan import Plan

_Function = Callable[..., Any]


def _wrap(owner: Any, name: str, wrapper: _Function) -> None:
    """Replaces a function. The wrapper gets the former function, and then the arguments."""
    former = getattr(owner, name)

    @functools.wraps(former)
    def call(*arguments: Any, **options: Any) -> Any:
        return wrapper(former, *arguments, **options)

    setattr(owner, name, call)


def _keep_from_compiler(method: _Function) -> _Function:
    def call(optimizer: Any) -> None:  # PyTorch sets an attribute, which a method cannot have
        method(optimizer)

    disable: Callable[[_Function], _Function] = getattr(torch, "_disable_dynamo", lambda function: function)
    return disable(call)


class _Nesting:
    """Tells the outermost call of a function from those that it makes."""

    def __init__(self) -> None:
        self._depth = 0

    @contextmanager
    def entering(self) -> Iterator[bool]:
        self._depth += 1
        try:
            yield self._depth == 1
        finally:
            self._depth -= 1


def _watch_modules(recorder: Recorder, gives_batches: bool) -> None:
    """A global forward hook would not get the keyword arguments."""
    is_compiling = getattr(getattr(torch, "compiler", None), "is_compiling", lambda: False)
    call = torch.nn.Module.__call__

    def observe_call(module: torch.nn.Module, /, *arguments: Any, **options: Any) -> Any:
        if not is_compiling():
            if not torch.is_grad_enabled():
                recorder.note_call_without_gradients(module, (arguments, options))
            elif gives_batches:
                recorder.note_call(module, (arguments, options))
        return call(module, *arguments, **options)

    def observe_load(load: _Function, /, *arguments: Any, **options: Any) -> Any:
        result = load(*arguments, **options)
        recorder.note_load()
        return result

    _wrap(torch.nn.Module, "load_state_dict", observe_load)
    setattr(torch.nn.Module, "__call__", observe_call)  # noqa: B010 - mypy refuses an assignment


def _watch_method(recorder: Recorder, path: str) -> None:
    def observe_method(method: _Function, thing: Any, /, *arguments: Any, **options: Any) -> Any:
        if torch.is_grad_enabled():
            recorder.note_batch((arguments, options))
        return method(thing, *arguments, **options)

    @functools.cache
    def wrap_once() -> None:
        class_name, _, name = path.rpartition(".")
        _wrap(pkgutil.resolve_name(class_name), name, observe_method)

    def observe_init(init: _Function, /, *arguments: Any, **options: Any) -> None:
        wrap_once()  # earlier, the method's library may be in the middle of its import
        init(*arguments, **options)

    _wrap(torch.optim.Optimizer, "__init__", observe_init)


def _watch_backward(recorder: Recorder) -> None:
    nesting = _Nesting()  # gradient checkpointing calls backward again

    def observe_backward(backward: _Function, tensors: Any, *arguments: Any, **options: Any) -> None:
        with nesting.entering() as is_outermost:
            backward(tensors, *arguments, **options)
        if is_outermost:
            recorder.note_backward(tensors)

    def observe_scale(scale: _Function, scaler: Any, outputs: Any) -> Any:
        recorder.note_unscaled_loss(outputs)
        return scale(scaler, outputs)

    def observe_step(step: _Function, scaler: Any, optimizer: Any, *arguments: Any, **options: Any) -> Any:
        result = step(scaler, optimizer, *arguments, **options)
        recorder.note_scaler_step(optimizer)
        return result

    scaler_class = getattr(torch.amp, "GradScaler", torch.cuda.amp.grad_scaler.GradScaler)
    _wrap(torch.autograd, "backward", observe_backward)
    _wrap(scaler_class, "scale", observe_scale)
    _wrap(scaler_class, "step", observe_step)


def _watch_optimizers(recorder: Recorder) -> None:
    """PyTorch 1 has no hooks for steps, and those of PyTorch 2 run twice if an optimizer calls its parent."""
    nesting = _Nesting()
    watched: set[type] = set()
    note_before, note_after = map(_keep_from_compiler, (recorder.note_before_step, recorder.note_after_step))

    def observe_step(step: _Function, optimizer: Any, /, *arguments: Any, **options: Any) -> Any:
        with nesting.entering() as is_outermost:
            if is_outermost:
                note_before(optimizer)
            result = step(optimizer, *arguments, **options)
        if is_outermost:
            note_after(optimizer)
        return result

    def observe_init(init: _Function, optimizer: Any, /, *arguments: Any, **options: Any) -> None:
        init(optimizer, *arguments, **options)
        recorder.has_optimizer = True
        if type(optimizer) not in watched:
            watched.add(type(optimizer))
            _wrap(type(optimizer), "step", observe_step)

    def observe_plateau(init: _Function, /, *arguments: Any, **options: Any) -> None:
        recorder.write("fact", "plateau")
        init(*arguments, **options)

    _wrap(torch.optim.Optimizer, "__init__", observe_init)
    _wrap(torch.optim.lr_scheduler.ReduceLROnPlateau, "__init__", observe_plateau)


def _watch_loaders(module: Any) -> None:
    if fetcher := getattr(module, "_MapDatasetFetcher", None):
        _wrap(fetcher, "fetch", samples.fetch_repeatably)


def choose_options(plan: Plan, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options of DiLoCo in a rehearsal. A short training needs short cycles."""
    chosen = dict(options)
    if plan.is_repeatable or options.get("every"):
        chosen["every"] = min(options.get("every") or plan.every, plan.every)
        chosen["overlap"] = min(options.get("overlap") or 0, chosen["every"] - 1)
    if plan.is_repeatable:
        chosen["codec"] = "none"
    return chosen


def _watch_runs(recorder: Recorder, plan: Plan, on_import: OnImport) -> None:
    def observe_run(init: _Function, run: Any, /, *arguments: Any, **options: Any) -> None:
        init(run, *arguments, **options)
        recorder.run = run
        recorder.write("fact", "joined")

    def observe_diloco(init: _Function, run: Any, /, *arguments: Any, **options: Any) -> None:
        observe_run(init, run, *arguments, **choose_options(plan, options))

    def observe_turn(begin_batch: _Function, clock: Any, turn: Any) -> None:
        begin_batch(clock, turn)
        recorder.note_turn(clock)

    on_import("nexus.torch.auto.clock", lambda module: _wrap(module.Clock, "begin_batch", observe_turn))
    on_import("nexus.torch.explicit", lambda module: _wrap(module.DiLoCo, "__init__", observe_diloco))
    on_import("nexus.torch.ddp.module", lambda module: _wrap(module.DistributedDataParallel, "__init__", observe_run))


def install(plan: Plan, on_import: OnImport) -> None:
    recorder = Recorder(plan)
    watched = os.environ.get(WATCH_VARIABLE)
    if watched:
        _watch_method(recorder, watched)
    _watch_modules(recorder, gives_batches=not watched)
    _watch_backward(recorder)
    _watch_optimizers(recorder)
    on_import("torch.utils.data._utils.fetch", _watch_loaders)
    if not plan.is_baseline:
        _watch_runs(recorder, plan, on_import)
    logging.getLogger("nexus").addFilter(recorder.note_log)
    atexit.register(recorder.note_end)
