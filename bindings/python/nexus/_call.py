"""Calls of libnexus that run in the background."""

from __future__ import annotations

import asyncio
import ctypes
import os
import select
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Any, Generic, Protocol, TypeVar, cast

from nexus import _library
from nexus.errors import Deadline

T = TypeVar("T")

#: Python handles signals, such as Ctrl-C, between two waits of so many seconds.
_SLICE = 0.1
_ONE = (1).to_bytes(8, sys.byteorder)  # what an eventfd takes
#: The thread for callbacks waits so many seconds for more work, because starting it takes longer than a small call.
_IDLE = 2.0
#: Calls that the program does not wait for are collected when so many are open.
_OPEN_MAX = 64


class Part(Protocol):
    """Something that a call waits for."""

    def wait(self, seconds: float) -> bool:
        """Waits for the end. Returns whether it was reached, or raises an error."""


class Started:
    """A call that libnexus runs, and the tensors that it uses."""

    _function = "nexus_wait"
    _outcome: Callable[[], Any] = _library.Outcome

    def __init__(self, handle: int, tensors: Sequence[Any]):
        self.handle = ctypes.c_void_p(handle)
        self.tensors = tensors
        self.outcome = type(self)._outcome()

    def wait(self, seconds: float) -> bool:
        """Waits for the end. Returns whether it was reached; raises the error of the call."""
        try:
            _library.call(self._function, ctypes.byref(self.handle), int(seconds * 1000),
                          ctypes.byref(self.outcome))
        except Deadline:
            if self.handle:  # the call is open
                return False
            raise
        return True


class StartedMerge(Started):
    """A merge, whose outcome says more."""

    _function = "nexus_wait_merge"
    _outcome = _library.MergeOutcome


class Other:
    """Another call as a part. Its error stays with it."""

    def __init__(self, call: Call[Any]):
        self._call = call

    def wait(self, seconds: float) -> bool:
        return self._call._wait(seconds) if seconds else self._call.done()


class Call(Generic[T]):
    """A call that runs in the background. ``wait()`` and ``await`` return its result, or raise its
    error. Buffers belong to the call until then."""

    def __init__(self, watcher: Watcher, started: list[Any], finish: Callable[[], T],
                 owed: set[Call[Any]] | None = None):
        """owed: has this call until it has ended, or until the program has given up waiting for it."""
        self._watcher, self._finish = watcher, finish
        self._started: list[Part] = started
        self._owed = watcher.open if owed is None else owed
        self._lock = threading.Lock()  # of the thread that asks libnexus
        self._done = False
        self._callbacks: list[Callable[[Call[T]], None]] = []
        self._result: T | None = None
        self._error: BaseException | None = None
        watcher.collect()
        self._owed.add(self)
        watcher.open.add(self)

    def _wait(self, seconds: float) -> bool:
        """Waits in libnexus for the end of the call. Returns whether it was reached."""
        with self._lock:
            while self._started:
                try:
                    if not self._started[0].wait(seconds):
                        return False
                except Exception as error:
                    self._error = self._error or error
                self._started.pop(0)
            if self._done:
                return True
            if not self._error:
                try:
                    self._result = self._finish()
                except Exception as error:
                    self._error = error
            del self._finish  # and with it the references to the buffers
            self._done = True
            self._watcher.open.discard(self)
            self._owed.discard(self)
            callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback(self)
        return True

    def done(self) -> bool:
        """Returns whether the call has ended."""
        return self._done or not self._lock.locked() and self._wait(0)

    def wait(self, timeout: float | None = None) -> T:
        """Waits at most ``timeout`` seconds (None: as long as the call takes) for the result.
        Raises ``TimeoutError`` if the call has not ended then; it continues."""
        until = None if timeout is None else time.monotonic() + timeout
        while not self._done:
            left = _SLICE if until is None else min(max(until - time.monotonic(), 0), _SLICE)
            if not self._wait(left) and until is not None and time.monotonic() >= until:
                self._give_up()
                raise TimeoutError(f"the call has not ended within {timeout} s")
        if self._error:
            raise self._error
        return cast(T, self._result)

    result = wait

    def _give_up(self) -> None:
        if self._owed is not self._watcher.open:
            self._owed.discard(self)

    def add_done_callback(self, callback: Callable[[Call[T]], None]) -> None:
        """Calls ``callback(self)`` when the call has ended: in a thread of Nexus, in one that waits for the
        call, or now."""
        with self._lock:
            if not self._done:
                self._callbacks.append(callback)
                self._watcher.watch(self)
                return
        callback(self)

    def __await__(self) -> Generator[Any, None, T]:
        loop = asyncio.get_running_loop()
        ended = loop.create_future()

        def wake(_: Call[T]) -> None:
            loop.call_soon_threadsafe(_set, ended)

        self.add_done_callback(wake)
        yield from ended.__await__()
        return self.wait()

    @staticmethod
    def join(calls: Sequence[Call[Any]], finish: Callable[[list[Any]], T]) -> Call[T]:
        """Makes one call of several, which must not be used any more. ``finish`` gets their results, and returns
        that of the new call."""
        return Call(calls[0]._watcher, [Other(call) for call in calls], lambda: finish([call.wait() for call in calls]))


class _Sequel:
    """A call that starts when another one has succeeded."""

    def __init__(self, sequels: Sequels, first: Call[Any], start: Callable[[], Call[Any]]):
        self._sequels, self.first, self._start = sequels, first, start
        self.second: Call[Any] | Exception | None = None

    def begin(self) -> None:
        try:
            self.first.wait()
            self.second = self._start()
        except Exception as error:
            self.second = error

    def wait(self, seconds: float) -> bool:
        if not self._sequels.advance(self, seconds):
            return False
        return not isinstance(self.second, Call) or self.second._wait(seconds)

    def result(self) -> Any:
        if isinstance(self.second, Exception):
            raise self.second
        return cast(Call[Any], self.second).wait()


class Sequels:
    """Runs operations of two calls in the background. The second calls start in the order of the first ones, so
    that order is the same on all ranks."""

    def __init__(self, owed: set[Call[Any]]):
        self._owed = owed
        self._lock = threading.Lock()
        self._waiting: deque[_Sequel] = deque()

    def add(self, first: Call[Any], start: Callable[[], Call[T]]) -> Call[T]:
        """Returns a call that ends with the one that ``start`` makes after ``first``."""
        sequel = _Sequel(self, first, start)
        self._waiting.append(sequel)
        call: Call[T] = Call(first._watcher, [sequel], sequel.result, self._owed)
        call.add_done_callback(lambda _: None)  # other ranks need the second call before this one waits
        return call

    def advance(self, until: _Sequel, seconds: float) -> bool:
        """Starts second calls up to this one. Returns whether it was reached."""
        if until.second is None and self._lock.acquire(timeout=seconds):
            try:
                while until.second is None and self._waiting[0].first._wait(seconds):
                    self._waiting.popleft().begin()
            finally:
                self._lock.release()
        return until.second is not None


def wait_for_all(calls: set[Call[Any]]) -> None:
    """Waits for the end of calls. Their errors stay with them, for the caller that wants the result."""
    for call in list(calls):
        while not call._wait(_SLICE):
            pass


def _set(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


class Watcher:
    """Knows the open calls of a group. A thread tells those with a callback that they have ended; it runs
    while there are any, and a little longer."""

    def __init__(self, descriptor: int):
        self.open: set[Call[Any]] = set()  # keeps their buffers, too
        self._descriptor = descriptor
        self._open_max = _OPEN_MAX
        self._lock = threading.Condition()
        self._watched: list[Call[Any]] = []
        self._thread: threading.Thread | None = None
        self._stopping = False

    def collect(self) -> None:
        """Frees the buffers of calls that have ended, if many calls are open."""
        if len(self.open) <= self._open_max:
            return
        self._open_max = 2 * len(self.open)  # a call that ends may start another one
        for call in list(self.open):
            if not call._callbacks:  # they must not run in the middle of the start of another call
                call.done()
        self._open_max = max(_OPEN_MAX, 2 * len(self.open))

    def watch(self, call: Call[Any]) -> None:
        with self._lock:
            self._watched.append(call)
            self._lock.notify()
            if not self._thread:
                self._thread = threading.Thread(target=self._run, name="nexus-calls", daemon=True)
                self._thread.start()
        os.write(self._descriptor, _ONE)  # the call may have ended already

    def stop(self) -> None:
        """Ends the thread. If Python ended it in a callback with C++ code, the process would abort."""
        with self._lock:
            self._stopping, thread = True, self._thread
            self._lock.notify()
        os.write(self._descriptor, _ONE)
        if thread and thread is not threading.current_thread():
            thread.join(_IDLE)

    def _run(self) -> None:
        poll = select.poll()
        poll.register(self._descriptor, select.POLLIN)
        while True:
            with self._lock:
                self._watched = [call for call in self._watched if not call._done]
                if not self._lock.wait_for(lambda: self._watched or self._stopping, _IDLE) or self._stopping:
                    self._thread = None
                    return
                calls = list(self._watched)
            # If another thread waits for a call at this moment, done () says no: ask soon again.
            if poll.poll(1000 * _SLICE):
                try:
                    os.read(self._descriptor, 8)
                except BlockingIOError:
                    pass
            for call in calls:
                call.done()
