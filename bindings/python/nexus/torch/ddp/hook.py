"""The communication hook of torch's DDP: it collects what ``backward`` delivers, and completes torch's futures."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Any, NamedTuple

import torch

from nexus.errors import Cancelled
from nexus.torch.core.rank import activity
from nexus.torch.ddp.gradients import GradientAverager


class HookState(Enum):
    COLLECTING = auto()  # Backward has not delivered everything yet.
    EXCHANGING = auto()
    INTERRUPTED = auto()  # An exchange has failed, so this rank has missed a step. All later steps fail.


class _Pending(NamedTuple):
    """A tensor of torch, and the future with which torch waits for its all-reduce."""

    tensor: torch.Tensor
    future: Any


def _make_future(tensor: torch.Tensor) -> Any:
    """Returns a future that can hold this tensor, which may be on a GPU."""
    devices: Any = [tensor.device] if tensor.is_cuda else None
    return torch.futures.Future(devices=devices)


def _raise_after_backward(error: BaseException) -> None:
    """Raises an error at the end of backward. If the hook raised the error, it would become a RuntimeError."""

    def throw() -> None:
        raise error

    engine: Any = torch.autograd.Variable._execution_engine
    engine.queue_callback(throw)


class BackwardHook:
    """Runs one exchange in each backward. It waits for the result in Python, where Ctrl-C works."""

    def __init__(self, averager: GradientAverager, waits_for_usage: bool, on_exchanged: Callable[[], None]):
        """With ``waits_for_usage``, torch reports the used parameters in each step, after the last bucket."""
        self._averager = averager
        self._waits_for_usage = waits_for_usage
        self._on_exchanged = on_exchanged
        self._state = HookState.COLLECTING
        self._buckets: list[_Pending] = []
        self._usage: _Pending | None = None

    def add_bucket(self, bucket: Any) -> Any:
        """Starts to average a bucket of gradients, and returns a future of the averaged bucket."""
        buffer = bucket.buffer()
        future = _make_future(buffer)
        if not self._takes_part_in_step():
            future.set_result(buffer)
            return future
        self._buckets.append(_Pending(buffer, future))
        self._averager.parts.add_bucket(buffer, bucket.parameters())
        self._finish_step_if_ready()
        return future

    def report_usage(self, used: torch.Tensor) -> Any:
        """Stands in for the all-reduce with which torch finds unused parameters, and returns its future.

        ``used`` has 1 for each parameter that this rank has used, and afterwards for each that any rank has used.
        """
        future = _make_future(used)
        if not self._takes_part_in_step():
            future.set_result([used])
            return future
        self._usage = _Pending(used, future)
        self._averager.metadata.set_usage(used)
        self._finish_step_if_ready()
        return future

    def _takes_part_in_step(self) -> bool:
        assert self._state is not HookState.EXCHANGING, "backward delivers nothing during an exchange"
        try:
            return self._averager.enter_step()
        except BaseException as error:
            _raise_after_backward(error)
            return False

    def _finish_step_if_ready(self) -> None:
        """Waits for the averaged gradients and completes torch's futures, once backward has delivered everything."""
        buckets = self._buckets
        usage = self._usage
        if not self._averager.parts.are_sent or (self._waits_for_usage and not usage):
            return
        try:
            self._exchange()
        except BaseException as error:
            self._state = HookState.INTERRUPTED
            self._averager.abandon_step()
            _raise_after_backward(error)
        self._buckets = []
        self._usage = None
        for bucket in buckets:
            bucket.future.set_result(bucket.tensor)
        if usage:
            usage.future.set_result([usage.tensor])

    def _exchange(self) -> None:
        if self._state is HookState.INTERRUPTED:
            raise Cancelled(
                "an exchange of gradients was interrupted, so this rank has missed a step: restart the program"
            )
        self._state = HookState.EXCHANGING
        device = self._averager.parts.device
        if device.type == "cuda":
            # The rest of backward must not count as the time of the exchange.
            stream: Any = torch.cuda.current_stream(device)
            stream.synchronize()
        used = self._usage.tensor if self._usage else None
        self._averager.exchange([bucket.tensor for bucket in self._buckets], used)
        self._on_exchanged()
        activity.count_step()
        self._state = HookState.COLLECTING
