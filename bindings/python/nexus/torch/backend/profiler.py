"""Shows the calls of a group in ``torch.profiler``, as events such as ``nexus:all_reduce``.

An event lasts from the start of a call to its end, and has the shapes of its inputs. torch does that in the C++ class
``Work``, with arguments that Python cannot pass.
"""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from typing import Any, NamedTuple

import torch

from nexus.torch.backend.base import NAME
from nexus.torch.backend.nccl import list_tensors

_torch: Any = torch  # its type hints lack much of what it has
_autograd = _torch._C._autograd


class _Operation(NamedTuple):
    """The methods of a group that share the name of an event, and the position of their argument with the inputs."""

    input_position: int
    methods: list[str]


#: The operation for each name of an event. The names are gloo's.
_EVENTS = {
    "all_reduce": _Operation(0, ["allreduce", "allreduce_coalesced"]),
    "reduce": _Operation(0, ["reduce"]),
    "broadcast": _Operation(0, ["broadcast"]),
    "all_gather": _Operation(
        1,
        [
            "allgather",
            "allgather_coalesced",
            "all_gather_single",
            "all_gather_single_coalesced",
            "_allgather_base",
            "allgather_into_tensor_coalesced",
        ],
    ),
    "gather": _Operation(1, ["gather", "gather_single", "gather_into_tensor"]),
    "scatter": _Operation(1, ["scatter"]),
    "reduce_scatter": _Operation(
        1,
        [
            "reduce_scatter",
            "reduce_scatter_single",
            "reduce_scatter_single_coalesced",
            "_reduce_scatter_base",
            "reduce_scatter_tensor_coalesced",
        ],
    ),
    "all_to_all": _Operation(1, ["alltoall", "all_to_all_single", "alltoall_base"]),
    "barrier": _Operation(0, ["barrier"]),
    "monitored_barrier": _Operation(0, ["monitored_barrier"]),
    "send": _Operation(0, ["send"]),
    "recv": _Operation(0, ["recv"]),
    "recvAnySource": _Operation(0, ["recv_anysource"]),
}

#: Its attribute ``recording`` is true while this thread is in a method that has an event.
_thread = threading.local()
#: For each event that has not ended, the future that ends it.
_open_events: set[Any] = set()
_open_events_lock = threading.Lock()


def _begin_event(name: str, inputs: Any) -> Any:
    """Begins a profiler event with the shapes of the input tensors. Returns the future that ends the event."""
    _end_events_with_the_profile()
    event: Any = _torch.futures.Future()
    tensors = filter(torch.is_tensor, list_tensors(inputs))
    record = _autograd._record_function_with_args_enter(f"{NAME}:{name}", *tensors)
    _torch.ops.profiler._call_end_callbacks_on_jit_fut(record, event)
    with _open_events_lock:
        _open_events.add(event)
    return event


def _end_event(event: Any) -> None:
    """Ends a profiler event from a new thread, unless the event has already ended.

    torch treats an event as asynchronous only if another thread ends it. Otherwise the event would be the parent of all
    that the script does meanwhile.
    """
    with _open_events_lock:
        if event in _open_events:
            _open_events.remove(event)
            thread = threading.Thread(target=event.set_result, args=(None,), name="nexus-profiler")
            thread.start()
            thread.join()


@functools.cache
def _end_events_with_the_profile() -> None:
    """Patches torch's profiler once, so that it ends all open events before it stops.

    An event that ended after its profile would write to memory that torch has freed.
    """
    original = _torch.autograd.profiler._disable_profiler

    def disable_profiler() -> Any:
        with _open_events_lock:
            events = list(_open_events)
        for event in events:
            _end_event(event)
        return original()

    _torch.autograd.profiler._disable_profiler = disable_profiler


def _wrap_with_event(method: Callable[..., Any], name: str, input_position: int) -> Callable[..., Any]:
    """Wraps a method of a group, so that a running profiler gets an event that lasts until the operation ends."""
    is_profiling = _autograd._profiler_enabled

    @functools.wraps(method)
    def recorded(self: Any, *args: Any, **kwargs: Any) -> Any:
        # The ranges of other profilers than Kineto, such as NVTX, must end on their own thread.
        is_kineto_running = is_profiling() and _autograd._profiler_type().name == "KINETO"
        # A method that another recorded method calls gets no second event.
        if not is_kineto_running or getattr(_thread, "recording", False):
            return method(self, *args, **kwargs)
        event = _begin_event(name, args[input_position : input_position + 1])
        work = None
        _thread.recording = True
        try:
            work = method(self, *args, **kwargs)
            return work
        finally:
            _thread.recording = False
            if work is None:
                _end_event(event)
            else:
                work.call.add_done_callback(lambda _: _end_event(event))

    return recorded


def record_calls(group_class: type[Any]) -> None:
    """Wraps each operation of a class of process groups, so that it appears as an event in ``torch.profiler``."""
    for event_name, operation in _EVENTS.items():
        for method_name in operation.methods:
            method = vars(group_class)[method_name]
            setattr(group_class, method_name, _wrap_with_event(method, event_name, operation.input_position))
