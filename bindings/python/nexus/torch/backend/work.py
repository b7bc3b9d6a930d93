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

dist: Any = torch.distributed  # its type hints lack much of what it has
TORCH_VERSION = tuple(int(number) for number in torch.__version__.split(".")[:2])

_thread = threading.local()  # completing: this thread runs the callbacks of a future


@functools.cache
def _add_runtime_error(kind: type[Exception]) -> type[Exception]:
    return type(kind.__name__, (kind, getattr(dist, "DistBackendError", RuntimeError)),
                {"__module__": kind.__module__, "__reduce__": lambda self: (kind, self.args)})


def as_torch_error(error: Exception, note: str = "") -> Exception:
    """Returns the error with a class that is also a ``RuntimeError``, which scripts for gloo and NCCL catch."""
    text = str(error).replace("The communicator's timeout", "The timeout of init_process_group or new_group")
    return _add_runtime_error(type(error))(text + note)  # type: ignore[arg-type]


def wait(call: Call[Any], timeout: timedelta | None, note: str) -> None:
    try:
        call.wait(timeout.total_seconds() if timeout else None)
    except (Error, TimeoutError) as error:
        raise as_torch_error(error, note) from None


class Work(dist.Work):  # type: ignore[misc]
    """An operation in the background. ``wait()`` raises its error."""

    #: The C++ code of older versions of torch keeps only its own half of this object, and would wait for ever without
    #: the other one.
    _waited_for: set[Work] = set()
    #: For ``wait`` without a timeout.
    timeout: timedelta | None = None

    def __init__(self, call: Call[Any], tensors: list[torch.Tensor], note: str = ""):
        """tensors: the result. note: is added to the text of an error."""
        super().__init__()
        self.call, self._tensors, self._note = call, tensors, note
        if TORCH_VERSION < (2, 7):
            self._waited_for.add(self)

    def wait(self, timeout: timedelta | None = None) -> bool:
        self._waited_for.discard(self)
        wait(self.call, timeout or self.timeout, self._note)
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
