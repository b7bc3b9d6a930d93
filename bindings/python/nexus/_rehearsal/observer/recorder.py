"""Turns the calls that ``hooks`` sees into records.

A *batch* is the input of the first module that runs with gradients before a backward pass. A *step* is a step of an
optimizer that follows batches. In a program without an optimizer of PyTorch, each backward pass is a step.

Only the steps that this rank trains are recorded. The skipper of the two lines stands between the script and the hooks,
so they get only some calls of another rank's step: a forward or backward pass that it computes, but never the step.
"""

from __future__ import annotations

import logging
import os
import time
import weakref
from contextlib import suppress
from typing import Any

import torch

from nexus._rehearsal import records
from nexus._rehearsal.observer import samples, saved_files
from nexus._rehearsal.observer.buffers import Buffers
from nexus._rehearsal.observer.faults import Fault
from nexus._rehearsal.observer.prefetch import Prefetch
from nexus._rehearsal.observer.weights import Weights
from nexus._rehearsal.plan import Plan

_FURTHER_INPUTS_MAX = 3


def _read_number(value: Any) -> float | None:
    try:
        return float(value.detach() if isinstance(value, torch.Tensor) else value)
    except (TypeError, ValueError, RuntimeError):  # several numbers, or none
        return None


def _list_parameters(optimizer: Any) -> list[torch.Tensor]:
    return [parameter for group in optimizer.param_groups for parameter in group["params"]]


class Recorder:
    """The state of the observer in one process."""

    def __init__(self, plan: Plan):
        self.run: Any = None  # the DiLoCo or DistributedDataParallel of a rank
        self.has_optimizer = False
        self._output = os.dup(1)  # the program may redirect its own
        self._fault = Fault(plan)
        self._weights = Weights()
        self._buffers = Buffers()
        self._prefetch = Prefetch()
        # Reading ``run.steps`` would tell Nexus that the script counts the steps of its rank.
        self._clock: Any = None
        self._script_step: int | None = None  # to which the batches belong
        self._model: weakref.ref[torch.nn.Module] | None = None  # that has got the last batch
        self._batch: records.Batch | None = None  # since the last backward pass
        self._inputs: list[records.Batch] = []  # that the same module has got after that batch
        self._is_test_batch = False  # its module was in the mode for tests
        self._unscaled_loss: float | None = None
        self._batches: list[records.Batch] = []  # since the last step
        self._further: list[list[records.Batch]] = []
        self._losses: list[float] = []
        self._weights_before: list[float] = []
        self._has_evaluated = True  # since the last step
        self._loaded: list[float] = []  # since the last step
        self._optimizers: list[int] = []
        self._prefetched = ""  # the variable that had the last batch one step earlier
        self._steps = 0
        self._pid = 0  # that has made the steps; its forks have not

    def write(self, kind: str, value: Any) -> None:
        with suppress(OSError):
            for line in records.encode(os.getpid(), kind, value):
                os.write(self._output, line)

    def note_turn(self, clock: Any) -> None:
        """The script begins a batch, which may be that of another rank."""
        self._clock = clock
        self._prefetch.note_step()
        if clock.is_skipping and (model := self._model() if self._model else None) is not None:
            self._buffers.note_forward(model)  # what the script writes into a buffer from now on is no exchange

    def _is_skipping(self) -> bool:
        return self._clock is not None and bool(self._clock.is_skipping)

    def _follow_clock(self) -> None:
        """Forgets the batches of a step that Nexus has left out after their backward pass."""
        if self._clock is not None and self._clock.steps != self._script_step:
            self._script_step = self._clock.steps
            self._batch, self._batches, self._further, self._losses = None, [], [], []

    def note_call(self, module: torch.nn.Module, arguments: Any) -> None:
        if self._is_skipping():
            return
        self._follow_clock()
        is_wanted = self._batch is None or (self._is_test_batch and module.training)
        if is_wanted and next(module.parameters(), None) is not None:
            self.note_batch(arguments)
            self._prefetched = self._prefetch.find_holder(arguments)
            self._buffers.note_forward(module)
            self._model = weakref.ref(module)
            self._is_test_batch = not module.training
        elif self._model and self._model() is module and len(self._inputs) < _FURTHER_INPUTS_MAX:
            self._inputs += [samples.name_batch(arguments)] if samples.is_data(arguments) else []

    def note_call_without_gradients(self, module: torch.nn.Module, arguments: Any) -> None:
        if not self._has_evaluated and next(module.parameters(), None) is not None:
            self._has_evaluated = True
            first_sample = samples.name_batch(arguments)[:1]
            self.write("evaluation", records.Evaluation(self._steps, first_sample, self._weights.sum_all()))

    def note_load(self) -> None:
        self._loaded = self._weights.sum_all()

    def note_batch(self, arguments: Any) -> None:
        self._follow_clock()
        self._batch = samples.name_batch(arguments) or None
        self._inputs = []
        self._is_test_batch = False

    def note_unscaled_loss(self, loss: Any) -> None:
        self._unscaled_loss = _read_number(loss)

    def note_backward(self, tensors: Any) -> None:
        self._follow_clock()
        if self._is_void():  # a restarted loop that accumulates gradients may repeat batches within its first step
            self._batch = self._unscaled_loss = None
            return
        loss = _read_number(tensors) if self._unscaled_loss is None else self._unscaled_loss
        if loss is not None:
            self._losses.append(loss)
        self._batches.append(self._batch or [])
        self._further.append(self._inputs)
        self._batch = self._unscaled_loss = None
        self._inputs = []
        if (model := self._model() if self._model else None) is None:
            return
        self._buffers.note_backward(model)
        if not self.has_optimizer:
            parameters: list[torch.Tensor] = list(model.parameters())
            self._weights_before = self._weights.note_before_step(parameters)
            self._end_step(parameters, rate=None, optimizer=0)

    def note_before_step(self, optimizer: Any) -> None:
        self._weights_before = self._weights.note_before_step(_list_parameters(optimizer))

    def note_scaler_step(self, optimizer: Any) -> None:
        """A step counts even if a ``GradScaler`` has skipped it."""
        self._follow_clock()
        if self._batches:
            self.note_before_step(optimizer)
            self.note_after_step(optimizer)

    def note_after_step(self, optimizer: Any) -> None:
        self._follow_clock()
        if not self._batches and self._batch:  # the program has computed its gradients in another way
            self._batches, self._further, self._batch = [self._batch], [self._inputs], None
        if id(optimizer) not in self._optimizers:
            self._optimizers.append(id(optimizer))
        rate = _read_number(optimizer.param_groups[0].get("lr"))
        self._end_step(_list_parameters(optimizer), rate, self._optimizers.index(id(optimizer)))

    def _is_void(self) -> bool:
        """Whether the present batch does not train, as one of another rank, or one that a restarted script repeats."""
        return self.run is not None and bool(getattr(self.run, "is_void", False) or self.run.replaying)

    def _end_step(self, parameters: list[torch.Tensor], rate: float | None, optimizer: int) -> None:
        batches, self._batches = self._batches, []
        further, self._further = self._further, []
        losses, self._losses = self._losses, []
        # A rank may accumulate its gradients up to a step in the batch of another rank.
        is_void = self._is_void() and not (batches and self._is_skipping())
        self._has_evaluated &= not is_void  # the first job may have been stopped before its last test
        if is_void or all(parameter.grad is None for parameter in parameters):
            return
        weights = self._weights.note_after_step(parameters)
        if not batches:  # a second optimizer for the same batch
            return
        if not self._steps:
            self._pid = os.getpid()
            self.write("number", int(os.environ.get("LOCAL_RANK") or 0))
        loss = sum(losses) if losses else None
        step = records.Step(
            time.time(), batches, rate, loss, weights, optimizer, self._weights_before, further, self._script_step
        )
        self.write("step", step)
        self._steps += 1
        self._has_evaluated = False
        self._loaded = []
        self._prefetch.note_step()
        self._fault.note_step(self._steps, lambda: self.write("fact", "ready"))

    def note_log(self, record: logging.LogRecord) -> bool:
        """A filter for the logger of Nexus. It lets each record pass."""
        if record.levelno >= logging.WARNING:
            self.write("warning", record.getMessage())
        return True

    def note_end(self) -> None:
        if self._pid != os.getpid():
            return
        self.write("loaded", self._loaded)
        self.write("prefetched", self._prefetched)
        for tensor in self._weights.describe():
            self.write("tensor", tensor)
        for name in self._buffers.list_replaced():
            self.write("buffer", name)
        for file in saved_files.find_saved():
            self.write("file", file)
        self.write("fact", "ended")
