"""Sends or gets many chunks at once, as cli/client/transfer.h describes."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Awaitable, Callable
from time import monotonic
from typing import TYPE_CHECKING, Generic, TypeVar

from nexus._client.bundle import BATCH, CHUNK
from nexus.errors import Cancelled, Deadline, Unavailable

if TYPE_CHECKING:
    from nexus._client.client import Connection

T = TypeVar("T")

RUNNERS = 32
QUICK, SLOW = 0.4, 1.2  # seconds for a request
PAUSE = 0.005  # seconds, of the first runner that has no work; the others look less often


def adapt(window: int, size: int, seconds: float, round_trip: float) -> int:
    """Returns the next window, in bytes, after a request of this size has ended."""
    if seconds < QUICK + 2 * round_trip:
        return min(window + size, RUNNERS * CHUNK)
    return max(window - size, CHUNK) if seconds > SLOW + 7 * round_trip else window


class Transfer(Generic[T]):
    """Does some work for batches of items, with as many at once as the link carries without a long queue."""

    def __init__(self, connection: Connection, work: Callable[[list[T]], Awaitable[None]]):
        self._ended = threading.Event()
        self.connection = connection.make_patient(self._ended)
        self._round_trip = connection.round_trip
        self._work = work
        self._lock = threading.Lock()
        self._items: deque[tuple[T, int]] = deque()
        self._running, self._window = 0, 2 * CHUNK  # bytes that are under way, and may be
        self._complete = False  # no more items are added

    def check(self) -> None:
        """Raises if the transfer has failed or was interrupted."""
        if self._ended.is_set():
            raise Cancelled("the transfer has ended")

    def add(self, item: T, size: int) -> None:
        self._items.append((item, max(size, CHUNK // BATCH)))

    async def drain(self, most: int) -> None:
        """Waits until at most so many items have not started."""
        while len(self._items) > most:
            self.check()
            await self.connection.transport.sleep(10 * PAUSE)

    async def run(self, most: int, produce: Callable[[], Awaitable[None]] | None = None) -> None:
        """Runs the items, of which there are at most so many. produce adds more of them meanwhile."""

        async def play(role: int) -> None:
            if role >= 0:
                return await self._run_items(role)
            if produce:
                await produce()
            self._complete = True

        try:
            await self.connection.transport.gather(play, range(-1, min(RUNNERS, int(most**0.5) + 1)))
        except (Unavailable, Deadline) as error:
            raise type(error)(f"the transfer has stopped, and the same call continues it: {error}") from None
        finally:
            self._ended.set()

    def _take(self) -> tuple[list[T], int] | None:
        """Returns the next items and their size. They travel together only if enough are left for others."""
        with self._lock:
            if not self._items or self._running + self._items[0][1] > self._window:
                return None
            items: list[T] = []
            size, most = 0, (len(self._items) - 1) // RUNNERS + 1
            while len(items) < most and size + self._items[0][1] <= CHUNK:
                item, cost = self._items.popleft()
                items.append(item)
                size += cost
            self._running += size
            return items, size

    async def _run_items(self, number: int) -> None:
        while not self._ended.is_set() and (not self._complete or self._items):
            if not (taken := self._take()):
                await self.connection.transport.sleep(PAUSE * (1 + number / 2))
                continue
            items, size = taken
            begun = monotonic()
            await self._work(items)
            with self._lock:
                window = adapt(self._window, size, monotonic() - begun, self._round_trip)
                # A window that is not used says nothing about the link.
                if window < self._window or self._running + CHUNK > self._window:
                    self._window = window
                self._running -= size
