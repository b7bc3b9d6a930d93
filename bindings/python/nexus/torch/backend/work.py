"""Calls of Nexus as the ``Work`` objects of torch.distributed."""

from __future__ import annotations

import functools
import threading
from datetime import timedelta
from typing import Any

import torch
import torch.distributed

from nexus._call import Call
from nexus.errors import Error
from nexus.torch.core.rank import TORCH_VERSION

dist: Any = torch.distributed  # its type hints lack much of what it has

_thread = threading.local()  # completing: this thread runs the callbacks of a future


@functools.cache
def _add_runtime_error(kind: type[Exception]) -> type[Exception]:
    return type(
        kind.__name__,
        (kind, getattr(dist, "DistBackendError", RuntimeError)),
        {"__module__": kind.__module__, "__reduce__": lambda self: (kind, self.args)},
    )


def as_torch_error(error: Exception, note: str = "") -> Exception:
    """Returns the error with a class that is also a ``RuntimeError``, which scripts for gloo and NCCL catch."""
    text = str(error).replace("The communicator's timeout", "The timeout of init_process_group or new_group")
    return _add_runtime_error(type(error))(text + note)  # type: ignore[arg-type]


def milliseconds(timeout: timedelta) -> str:
    return f"{timeout / timedelta(milliseconds=1):.10g}"


def wait(call: Call[Any], timeout: timedelta | None, note: str) -> None:
    try:
        call.wait(None if timeout is None else timeout.total_seconds())
    except (Error, TimeoutError) as error:
        raise as_torch_error(error, note) from None


class Work(dist.Work):  # type: ignore[misc]
    """An operation in the background. ``wait()`` raises its error."""

    #: The C++ code of older versions of torch keeps only its own half of this object, and would wait for ever without
    #: the other one.
    _waited_for: set[Work] = set()

    def __init__(self, call: Call[Any], tensors: list[torch.Tensor], note: str = ""):
        """tensors: the result. note: is added to the text of an error."""
        super().__init__()
        self.call, self._tensors, self._note = call, tensors, note
        if TORCH_VERSION < (2, 7):
            self._waited_for.add(self)

    def wait(self, timeout: timedelta | None = None) -> bool:
        """A timeout of zero is torch's way to pass none."""
        self._waited_for.discard(self)
        wait(self.call, timeout or None, self._note)
        return True

    def synchronize(self) -> None:
        self.wait()

    def result(self) -> list[torch.Tensor]:
        self.wait()
        return self._tensors

    def get_future(self) -> Any:
        """Returns a ``torch.futures.Future`` of the list of tensors."""
        self._waited_for.discard(self)
        future: Any = torch.futures.Future()

        def complete(_: object = None) -> None:
            error = self._wait_for_error()
            nested, _thread.completing = getattr(_thread, "completing", False), True
            try:
                future.set_exception(error) if error else future.set_result(self._tensors)
            finally:
                _thread.completing = nested

        if getattr(_thread, "completing", False):
            # A callback may wait for this future, as PowerSGD's do, and so block the thread that would complete it.
            threading.Thread(target=complete, name="nexus-future", daemon=True).start()
        else:
            self.call.add_done_callback(complete)
        # C++ code gets an exception that Python has set only through then ().
        return future.then(lambda ended: ended.value())

    def _wait_for_error(self) -> Exception | None:
        try:
            self.wait()
        except Exception as error:
            return error
        return None

    def is_completed(self) -> bool:
        return self.call.done()

    def exception(self) -> Exception | None:
        return self._wait_for_error() if self.call.done() else None

    def is_success(self) -> bool:
        return self.exception() is None

    def _source_rank(self) -> int:
        """Returns the sender of a received message."""
        self.wait()
        return int(self.call.wait())

    source_rank = _source_rank


class Barrier(Work):
    """It may have a timeout of its own, also one of zero."""

    def __init__(self, call: Call[Any], opts: Any, note: str = ""):
        super().__init__(call, [], note)
        timeout = getattr(opts, "timeout", opts)
        self._timeout: timedelta | None = None if timeout is None or timeout < timedelta(0) else timeout

    def wait(self, timeout: timedelta | None = None) -> bool:
        self._waited_for.discard(self)
        limit = timeout or self._timeout
        try:
            wait(self.call, limit, self._note)
        except TimeoutError:
            if limit is None or self.call.done():
                return super().wait()
            raise as_torch_error(
                TimeoutError(
                    f"Timed out waiting {milliseconds(limit)}ms for all ranks to reach the "
                    "barrier. monitored_barrier names the ranks that are late"
                )
            ) from None
        return True


def hand_works_to_reducers() -> None:
    """The C++ code of ``DistributedDataParallel.join`` keeps a work, and asks for its result later. It would keep only
    its own half of a Python object, and cannot call ``result`` in Python. So it gets a work of torch's own."""
    usual = dist.Reducer._set_forward_pass_work_handle

    def set_work(reducer: Any, work: Any, divides_by_initial_size: bool) -> None:
        if isinstance(work, Work):
            work = vars(torch._C)["_distributed_c10d"]._create_work_from_future(work.get_future())
        usual(reducer, work, divides_by_initial_size)

    dist.Reducer._set_forward_pass_work_handle = set_work
