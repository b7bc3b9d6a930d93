"""Limits the share of the time that a rank spends on saving."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager


class Budget:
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
