"""Keeps slow work from delaying the training: it goes to another thread, or gets a share of the time."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, TypeVar

T = TypeVar("T")
#: Less data is not worth a change of the thread.
SMALL_BYTES = 4 << 20
_IDLE_S = 60.0  # then the thread ends


def finished(result: T) -> Future[T]:
    future: Future[T] = Future()
    future.set_result(result)
    return future


class BackgroundThread:
    """Does one piece of work after the other. After an error, all later ones fail with it.

    Unlike an executor, it works while Python shuts down, and does not keep a process alive that has failed.
    is_inline: ``submit`` does the work itself, and raises its error.
    """

    def __init__(self, name: str, is_inline: bool = False):
        self._name, self._is_inline = f"nexus-{name}", is_inline
        self._queue: deque[tuple[Callable[[], Any], Future[Any]]] = deque()
        self._changed, self._has_thread = threading.Condition(), False
        self._last: Future[Any] = finished(None)
        self._error: BaseException | None = None

    def _run(self, idle_s: float) -> None:
        while True:
            with self._changed:
                if not self._changed.wait_for(lambda: self._queue, idle_s):
                    self._has_thread = False
                    return
                work, future = self._queue.popleft()
            try:
                if self._error:
                    raise self._error
                future.set_result(work())
            except BaseException as error:
                self._error = error
                future.set_exception(error)
            del work, future  # they may keep large tensors

    def submit(self, work: Callable[[], T]) -> Future[T]:
        if self._is_inline:
            return finished(work())
        future: Future[T] = Future()
        with self._changed:
            self._queue.append((work, future))
            self._changed.notify()
            self._last, has_thread, self._has_thread = future, self._has_thread, True
        if not has_thread:
            try:
                threading.Thread(target=self._run, args=(_IDLE_S,), name=self._name, daemon=True).start()
            except RuntimeError:  # the program is ending, and Python starts no thread
                self._run(0)
        return future

    @property
    def is_idle(self) -> bool:
        return self._last.done()

    def wait(self) -> None:
        """Waits for all work so far."""
        self._last.result()


def is_power_of_two(count: int) -> bool:
    """Work that is done at these counts becomes ever rarer."""
    return count.bit_count() == 1


class TimeBudget:
    """Allows some work to take ``share`` of the time, and ``free_seconds`` more."""

    def __init__(self, share: float, free_seconds: float = 0.0):
        self._share, self._free_seconds = share, free_seconds
        self._paid_at = time.monotonic()  # then the work so far has taken its share

    @property
    def has_room(self) -> bool:
        return self._paid_at <= time.monotonic() + self._free_seconds / self._share

    @contextmanager
    def spending(self) -> Iterator[None]:
        began = time.monotonic()
        try:
            yield
        finally:
            self._paid_at = max(self._paid_at, began) + (time.monotonic() - began) / self._share
