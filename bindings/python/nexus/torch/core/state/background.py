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
#: Work on less data is not worth handing to another thread.
SMALL_BYTES = 4 << 20
#: A background thread ends when it has had no work for this long.
_IDLE_S = 60.0


def completed_future(result: T) -> Future[T]:
    """Returns a future that is already done, with this result."""
    future: Future[T] = Future()
    future.set_result(result)
    return future


class BackgroundThread:
    """A thread that runs submitted functions in order. After one has failed, all later ones fail with its error.

    Unlike an executor, it works while Python shuts down, and does not keep a failed process alive.
    """

    def __init__(self, name: str, is_inline: bool = False):
        """The thread starts with the first function. If ``is_inline``, ``submit`` runs it, and raises its error."""
        self._name = f"nexus-{name}"
        self._is_inline = is_inline
        self._queue: deque[tuple[Callable[[], Any], Future[Any]]] = deque()
        self._queue_changed = threading.Condition()
        self._has_thread = False
        self._last_future: Future[Any] = completed_future(result=None)
        self._error: BaseException | None = None

    def _run(self, idle_s: float) -> None:
        """Runs the queued functions in order, and returns when the queue has been empty for ``idle_s`` seconds."""
        while True:
            with self._queue_changed:
                if not self._queue_changed.wait_for(lambda: self._queue, idle_s):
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
            del work, future  # They may keep large tensors alive while the thread waits.

    def submit(self, work: Callable[[], T]) -> Future[T]:
        """Queues a function, starts the thread if it is not running, and returns a future for the result."""
        if self._is_inline:
            return completed_future(work())
        future: Future[T] = Future()
        with self._queue_changed:
            self._queue.append((work, future))
            self._queue_changed.notify()
            self._last_future = future
            needs_thread = not self._has_thread
            self._has_thread = True
        if needs_thread:
            try:
                threading.Thread(target=self._run, args=(_IDLE_S,), name=self._name, daemon=True).start()
            except RuntimeError:  # The program is ending, and Python starts no more threads.
                self._run(idle_s=0)
        return future

    @property
    def is_idle(self) -> bool:
        """Whether all submitted work is done."""
        return self._last_future.done()

    def wait(self) -> None:
        """Waits until all submitted work is done. Raises the error of work that has failed."""
        self._last_future.result()


def is_power_of_two(count: int) -> bool:
    """Returns whether the count is 1, 2, 4, 8 and so on. Callers use it to repeat some work ever more rarely."""
    return count.bit_count() == 1


class TimeBudget:
    """A limit on the time that optional work may take away from the training."""

    def __init__(self, share: float, free_seconds: float = 0.0):
        """The work may take this share of the elapsed time, plus ``free_seconds``."""
        self._share = share
        self._free_seconds = free_seconds
        # The moment at which so much time has elapsed that the work so far has taken only its share.
        self._paid_off_at = time.monotonic()

    @property
    def has_room(self) -> bool:
        """Whether the work so far is within the budget, so that more work may begin."""
        return self._paid_off_at <= time.monotonic() + self._free_seconds / self._share

    @contextmanager
    def spending(self) -> Iterator[None]:
        """Charges the duration of the ``with`` block to the budget."""
        began = time.monotonic()
        try:
            yield
        finally:
            spent_s = time.monotonic() - began
            self._paid_off_at = max(self._paid_off_at, began) + spent_s / self._share
