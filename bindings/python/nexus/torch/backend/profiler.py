"""Shows the calls of a group in ``torch.profiler``, as events such as ``nexus:all_reduce``.

An event lasts from the start of a call to its end, and has the shapes of its inputs. torch does that in the C++ class
``Work``, with arguments that Python cannot pass.
"""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from typing import Any

import torch

from nexus.torch.backend.base import NAME
from nexus.torch.backend.nccl import list_tensors

_torch: Any = torch  # its type hints lack much of what it has
_autograd = _torch._C._autograd

#: For each event, the position of the argument with the inputs, and the methods of a group. The names are gloo's.
_EVENTS: dict[str, tuple[Any, ...]] = {
    "all_reduce": (0, "allreduce", "allreduce_coalesced"),
    "reduce": (0, "reduce"),
    "broadcast": (0, "broadcast"),
    "all_gather": (
        1,
        "allgather",
        "allgather_coalesced",
        "all_gather_single",
        "all_gather_single_coalesced",
        "_allgather_base",
        "allgather_into_tensor_coalesced",
    ),
    "gather": (1, "gather", "gather_single", "gather_into_tensor"),
    "scatter": (1, "scatter"),
    "reduce_scatter": (
        1,
        "reduce_scatter",
        "reduce_scatter_single",
        "reduce_scatter_single_coalesced",
        "_reduce_scatter_base",
        "reduce_scatter_tensor_coalesced",
    ),
    "all_to_all": (1, "alltoall", "all_to_all_single", "alltoall_base"),
    "barrier": (0, "barrier"),
    "monitored_barrier": (0, "monitored_barrier"),
    "send": (0, "send"),
    "recv": (0, "recv"),
    "recvAnySource": (0, "recv_anysource"),
}

_thread = threading.local()  # recording: this thread is in a method that has an event
_lock = threading.Lock()  # of the next one
_open: set[Any] = set()  # for each event, the future that ends it


def _begin(name: str, inputs: Any) -> Any:
    _end_events_with_the_profile()
    event: Any = _torch.futures.Future()
    record = _autograd._record_function_with_args_enter(
        f"{NAME}:{name}", *filter(torch.is_tensor, list_tensors(inputs))
    )
    _torch.ops.profiler._call_end_callbacks_on_jit_fut(record, event)
    with _lock:
        _open.add(event)
    return event


def _end(event: Any) -> None:
    """torch takes an event for asynchronous only if another thread ends it. Otherwise it would be the parent of all
    that the script does meanwhile."""
    with _lock:
        if event in _open:
            _open.remove(event)
            thread = threading.Thread(target=event.set_result, args=(None,), name="nexus-profiler")
            thread.start()
            thread.join()


@functools.cache
def _end_events_with_the_profile() -> None:
    """An event that ended after its profile would write to memory that torch has freed."""
    usual = _torch.autograd.profiler._disable_profiler

    def disable_profiler() -> Any:
        with _lock:
            events = list(_open)
        for event in events:
            _end(event)
        return usual()

    _torch.autograd.profiler._disable_profiler = disable_profiler


def _with_event(method: Callable[..., Any], name: str, position: int) -> Callable[..., Any]:
    is_profiling = _autograd._profiler_enabled

    @functools.wraps(method)
    def recorded(self: Any, *arguments: Any, **options: Any) -> Any:
        # The ranges of other profilers, such as NVTX, must end on their own thread.
        if not is_profiling() or _autograd._profiler_type().name != "KINETO" or getattr(_thread, "recording", False):
            return method(self, *arguments, **options)
        event, work = _begin(name, arguments[position : position + 1]), None
        _thread.recording = True
        try:
            work = method(self, *arguments, **options)
            return work
        finally:
            _thread.recording = False
            if work is None:
                _end(event)
            else:
                work.call.add_done_callback(lambda _: _end(event))

    return recorded


def record_calls(kind: type[Any]) -> None:
    """Gives each operation of a class of groups its event."""
    for name, (position, *methods) in _EVENTS.items():
        for method in methods:
            setattr(kind, method, _with_event(vars(kind)[method], name, position))
