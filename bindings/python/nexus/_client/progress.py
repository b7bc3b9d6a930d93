"""Shows on standard error how far a transfer is, as cli/client/progress.h describes."""

from __future__ import annotations

import os
import sys
import threading
from collections import deque
from contextlib import suppress
from time import monotonic

LARGE = 16 << 20  # bytes; a bar is shown from the start
SMALL = 1 << 20  # nothing is shown unless it stalls
TICK, FIRST_BAR, FIRST_LINE, LINE, STALLED = 0.2, 1.0, 5.0, 30.0, 10.0  # seconds
SAMPLES = 50  # the rate is that of so many ticks
BAR_COLUMNS = 24
TEXT_COLUMNS = 68  # of the longest line without the bar


def format_bytes(count: float) -> str:
    units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]
    while count >= 1024 and len(units) > 1:
        count /= 1024
        del units[0]
    return f"{count:.{0 if units[0] == 'B' or count >= 100 else 1 if count >= 10 else 2}f} {units[0]}"


def format_time(seconds: float) -> str:
    whole = int(seconds)
    if whole < 60:
        return f"{whole}s" if whole else f"{int(seconds * 1000)}ms"
    if whole >= 86400:
        return f"{whole // 86400}d{whole // 3600 % 24:02}h"
    return f"{whole // 60}m{whole % 60:02}s" if whole < 3600 else f"{whole // 3600}h{whole // 60 % 60:02}m"


def _count_columns() -> int:
    """Returns the width of a line that can be replaced, or 0 if standard error has none."""
    if type(sys.stderr).__module__.startswith(("ipykernel", "google.colab")):
        return 100  # a notebook
    with suppress(AttributeError, OSError, ValueError):
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            return os.get_terminal_size(sys.stderr.fileno()).columns or 80
    return 0


def _write(text: str) -> None:
    with suppress(AttributeError, OSError, ValueError):  # a closed stream is no reason to fail
        sys.stderr.write(text)
        sys.stderr.flush()


class Progress:
    """Shows the progress while it is entered. Thread-safe."""

    def __init__(self, verb: str, past: str, total: int):
        self._verb, self._past, self._total = verb, past, total
        self._moved = self._skipped = 0
        self._begun = self._changed = monotonic()
        self._samples = deque([(self._begun, 0, 0)], SAMPLES)
        self._due = self._begun + (FIRST_LINE if not _count_columns() else FIRST_BAR if total < LARGE else 0)
        self._shown = False
        self._drawn = 0  # columns
        self._lock, self._end = threading.Lock(), threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Progress:
        self._tick()
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._end.set()
        self._thread.join()
        self.erase()
        if self._shown and self._moved and not kind:
            taken = monotonic() - self._begun
            rate = f" ({format_bytes(self._moved / taken)}/s)" if self._moved >= SMALL else ""
            skipped = f"; {format_bytes(self._skipped)} were there already" if self._skipped else ""
            _write(
                f"{'' if _count_columns() else 'nexus: '}{self._past} {format_bytes(self._moved)} in "
                f"{format_time(taken)}{rate}{skipped}\n"
            )

    def set_verb(self, verb: str) -> None:
        """Begins another phase, unless the verb is the same. The rate and the time count from then."""
        with self._lock:
            if verb != self._verb:
                self._verb, self._begun = verb, monotonic()
                self._samples = deque([(self._begun, self._moved, self._skipped)], SAMPLES)

    def count(self, *, moved: int = 0, skipped: int = 0) -> None:
        """Counts bytes that were moved, or that were there already."""
        with self._lock:
            self._moved += moved
            self._skipped += skipped
            self._changed = monotonic()

    def erase(self) -> None:
        """Removes the bar until the next tick. Notebooks know no other way than spaces."""
        with self._lock:
            if self._drawn:
                _write(f"\r{'':{self._drawn}}\r")
            self._drawn = 0

    def _run(self) -> None:
        while not self._end.wait(TICK):
            with self._lock:
                self._tick()

    def _describe(self, now: float, columns: int) -> str:
        then, moved, skipped = self._samples[0]
        rate = (self._moved - moved or max(self._skipped - skipped, 0)) // max(now - then, 1e-3)
        done = min(self._moved + self._skipped, self._total)
        part = done / self._total if self._total else 1
        width = min(columns - TEXT_COLUMNS, BAR_COLUMNS)
        bar = f"[{'#' * int(part * width):{width}}] " if width >= 8 else ""
        line = f"{self._verb} {bar}{int(part * 100)}%, {format_bytes(done)} of {format_bytes(self._total)}"
        if now - self._changed >= STALLED:
            return f"{line}, no progress for {format_time(now - self._changed)}"
        return f"{line}, {format_bytes(rate)}/s, {format_time((self._total - done) / rate + 1)} left" if rate else line

    def _tick(self) -> None:
        now = monotonic()
        self._samples.append((now, self._moved, self._skipped))
        if now < self._due or (self._total < SMALL and not self._shown and now - self._changed < STALLED):
            return
        self._shown = True
        if columns := _count_columns():
            line = self._describe(now, columns).ljust(self._drawn)[: columns - 1]
            self._drawn = len(line)
            _write(f"\r{line}")
        else:
            _write(f"nexus: {self._describe(now, 0)}\n")
            self._due = now + LINE
