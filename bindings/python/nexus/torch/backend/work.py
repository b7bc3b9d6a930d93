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

# The type hints of this module lack much of what it has.
dist: Any = torch.distributed

#: Its attribute ``completing`` is true while this thread runs the callbacks of a future.
_thread = threading.local()


@functools.cache
def _derive_torch_error_class(error_class: type[Exception]) -> type[Exception]:
    """Returns a subclass with the same name that is also torch's ``DistBackendError``, or a ``RuntimeError``.

    Its instances are pickled as the original class, because pickle cannot find the subclass by name.
    """
    bases = (error_class, getattr(dist, "DistBackendError", RuntimeError))
    members = {"__module__": error_class.__module__, "__reduce__": lambda self: (error_class, self.args)}
    return type(error_class.__name__, bases, members)


def as_torch_error(error: Exception, hint: str = "") -> Exception:
    """Returns the error with a class that is also a ``RuntimeError``, which scripts for gloo and NCCL catch.

    The new text calls the timeout by torch's name, and ends with the hint.
    """
    text = str(error).replace("The communicator's timeout", "The timeout of init_process_group or new_group")
    return _derive_torch_error_class(type(error))(text + hint)  # type: ignore[arg-type]


def format_milliseconds(timeout: timedelta) -> str:
    return f"{timeout / timedelta(milliseconds=1):.10g}"


def _wait_for_call(call: Call[Any], timeout: timedelta | None, error_hint: str) -> None:
    """Waits for a call of Nexus, and raises its error in the form that scripts for torch.distributed catch."""
    try:
        call.wait(None if timeout is None else timeout.total_seconds())
    except (Error, TimeoutError) as error:
        raise as_torch_error(error, error_hint) from None


class Work(dist.Work):  # type: ignore[misc]
    """A call of Nexus that runs in the background, as a ``Work`` of torch. ``wait()`` raises the error of the call."""

    #: The works that nobody has waited for yet. The C++ code of older versions of torch keeps only the C++ half of a
    #: work, and would wait for ever without the Python half.
    _kept_alive: set[Work] = set()

    def __init__(self, call: Call[Any], tensors: list[torch.Tensor], error_hint: str = ""):
        """``tensors`` have the result when the call has ended. ``error_hint`` is appended to the text of an error."""
        super().__init__()
        self.call = call
        self._tensors = tensors
        self._error_hint = error_hint
        if TORCH_VERSION < (2, 7):
            self._kept_alive.add(self)

    def wait(self, timeout: timedelta | None = None) -> bool:
        """Waits until the call has ended, and raises its error. A timeout of zero is torch's way to pass no timeout."""
        self._kept_alive.discard(self)
        _wait_for_call(self.call, timeout or None, self._error_hint)
        return True

    def synchronize(self) -> None:
        self.wait()

    def result(self) -> list[torch.Tensor]:
        self.wait()
        return self._tensors

    def get_future(self) -> Any:
        """Returns a ``torch.futures.Future`` of the list of tensors."""
        self._kept_alive.discard(self)
        future: Any = torch.futures.Future()

        def complete(_: object = None) -> None:
            error = self._wait_for_error()
            was_completing = getattr(_thread, "completing", False)
            _thread.completing = True
            try:
                if error:
                    future.set_exception(error)
                else:
                    future.set_result(self._tensors)
            finally:
                _thread.completing = was_completing

        if getattr(_thread, "completing", False):
            # A callback may wait for this future, as PowerSGD's do, and so block the thread that would complete it.
            threading.Thread(target=complete, name="nexus-future", daemon=True).start()
        else:
            self.call.add_done_callback(complete)
        # C++ code gets an exception that Python has set only through ``then``.
        return future.then(lambda ended: ended.value())

    def _wait_for_error(self) -> Exception | None:
        """Waits until the call has ended, and returns its error instead of raising it."""
        try:
            self.wait()
        except Exception as error:
            return error
        return None

    def is_completed(self) -> bool:
        return self.call.done()

    def exception(self) -> Exception | None:
        """Returns the error of the call, or None if the call has succeeded or is still running."""
        return self._wait_for_error() if self.call.done() else None

    def is_success(self) -> bool:
        return self.exception() is None

    def _source_rank(self) -> int:
        """Waits for a receive, and returns the rank of the sender."""
        self.wait()
        return int(self.call.wait())

    source_rank = _source_rank


class Barrier(Work):
    """The work of a barrier. Unlike other works, it may have a timeout of its own, which may also be zero."""

    def __init__(self, call: Call[Any], opts: Any, error_hint: str = ""):
        """``opts`` is torch's ``BarrierOptions``, a timeout, or None."""
        super().__init__(call, [], error_hint)
        timeout = getattr(opts, "timeout", opts)
        # torch's options have a negative timeout if none is set.
        self._timeout: timedelta | None = None if timeout is None or timeout < timedelta(0) else timeout

    def wait(self, timeout: timedelta | None = None) -> bool:
        """Waits until all ranks have reached the barrier, at most for this timeout or else for the barrier's own."""
        self._kept_alive.discard(self)
        limit = timeout or self._timeout
        try:
            _wait_for_call(self.call, limit, self._error_hint)
        except TimeoutError:
            if limit is None or self.call.done():
                # The limit is not the cause, so report the outcome of the call itself.
                return super().wait()
            text = (
                f"Timed out waiting {format_milliseconds(limit)}ms for all ranks to reach the "
                "barrier. monitored_barrier names the ranks that are late"
            )
            raise as_torch_error(TimeoutError(text)) from None
        return True


def convert_works_for_reducers() -> None:
    """Patches torch's ``Reducer``, so that it gets a work of torch's own class instead of a work in Python.

    The C++ code of ``DistributedDataParallel.join`` keeps a work, and asks for its result later. It would keep only the
    C++ half of a Python object, and cannot call ``result`` in Python.
    """
    original = dist.Reducer._set_forward_pass_work_handle

    def set_work(reducer: Any, work: Any, divides_by_initial_size: bool) -> None:
        if isinstance(work, Work):
            work = vars(torch._C)["_distributed_c10d"]._create_work_from_future(work.get_future())
        original(reducer, work, divides_by_initial_size)

    dist.Reducer._set_forward_pass_work_handle = set_work
