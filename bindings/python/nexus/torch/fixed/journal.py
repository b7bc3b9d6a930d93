"""What a rank keeps on the disk of its worker: a snapshot now and then, and the result of each cycle since.

A restarted rank loads the snapshot, and trains the later cycles again with these results. So it gets the same bits,
although snapshots are rare. docs/internals/disk-format.md describes the files.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nexus.errors import Corrupt
from nexus.torch.core.rank import log
from nexus.torch.core.state import (
    SMALL_BYTES,
    BackgroundThread,
    Draft,
    State,
    TimeBudget,
    flush_files,
    loading,
    write_state,
)
from nexus.torch.fixed.sync_header import RecordWithHeaders, SyncHeaders

#: The shares of the time for snapshots, and for waiting until results are written.
SNAPSHOT_SHARE, LOG_SHARE, LOG_FREE_SECONDS = 0.02, 0.005, 5.0
#: After so many results, or so many bytes if that is more, a snapshot follows. They take at most this share of the free space.
LOG_RESULTS, LOG_BYTES, LOG_SPACE_SHARE = 4, 1 << 30, 0.25


@dataclass
class CycleResult(RecordWithHeaders):
    """The common parameters and buffers after a cycle, and its notes. A job with one rank has only the seconds of its steps."""

    base: Any = None
    buffers: Any = None
    notes: SyncHeaders | None = None
    seconds: float = 0.0
    momentum: Any = None  # of the outer optimizer, in the result that comes from release 0.1.0

    @property
    def size(self) -> int:
        return 0 if self.base is None else len(self.base)


@dataclass
class Mark(RecordWithHeaders):
    number: int | None = None  # in the file "generation": that of the fragments
    notes: SyncHeaders | None = None  # in the file "end": the last ones


@dataclass(frozen=True)
class Trail:
    """A snapshot, and the cycles that can follow it."""

    first: int  # the cycle of the snapshot
    last: int
    seconds: float  # that the script has needed for these


class Journal:
    """The files of a rank. It warns of errors: without its files a rank continues as one that has moved."""

    def __init__(self, folder: Path, rank: int):
        self.folder, self._rank = folder, rank
        self._writer, self._flusher = BackgroundThread("results"), BackgroundThread("snapshots")
        self._snapshot_time, self._log_time = TimeBudget(SNAPSHOT_SHARE), TimeBudget(LOG_SHARE, LOG_FREE_SECONDS)
        self._room = self._logged = self._result_size = 0  # bytes: for results; of those since the snapshot; of one
        self._written = -1  # the cycle of the last result
        self._warned: set[str] = set()

    def _warn(self, why: str) -> None:
        if why not in self._warned:
            self._warned.add(why)
            log.warning(
                "rank %d cannot keep all of its state: %s. If the rank fails, it may continue with the state of "
                "another one",
                self._rank,
                why,
            )

    def _warn_of(self, error: OSError) -> None:
        self._warn(f"{error.strerror or error} in {self.folder}")

    def _list(self, kind: str) -> list[int]:
        numbers = (path.name[len(kind) + 1 :] for path in self.folder.glob(f"{kind}-*"))
        return sorted(int(number) for number in numbers if number.isdecimal())

    def _write(self, name: str, state: State) -> bool:
        try:
            write_state(self.folder / name, state, flush=False)
            loading.release(state)  # if it comes from another file
            return True
        except OSError as error:
            self._warn_of(error)
            return False

    def _delete(self, is_unwanted: Callable[[int], bool]) -> None:
        for kind in ("snapshot", "result"):
            for cycle in filter(is_unwanted, self._list(kind)):
                with suppress(OSError):
                    (self.folder / f"{kind}-{cycle}").unlink()

    def _measure_room(self) -> None:
        with suppress(OSError):
            self._room = int(LOG_SPACE_SHARE * shutil.disk_usage(self.folder).free)

    # ---- reading ---------------------------------------------------------------------------------------

    def _find(self, name: str) -> State | None:
        try:
            return loading.read(self.folder / name)
        except FileNotFoundError:
            return None
        except (OSError, Corrupt) as error:
            log.warning("rank %d skips a file of its state: %s", self._rank, error)
            return None

    def _find_result(self, cycle: int) -> CycleResult | None:
        stored = self._find(f"result-{cycle}")
        return None if stored is None else CycleResult.from_dict(stored)

    @property
    def has_snapshot(self) -> bool:
        """It reads no file, so the snapshot may be damaged."""
        return bool(self._list("snapshot"))

    def find_trail(self) -> Trail | None:
        """Returns how far the intact files lead. Deletes the later ones."""
        for first in reversed(self._list("snapshot")):
            if self._find(f"snapshot-{first}") is None or not (result := self._find_result(first)):
                continue
            last, seconds, size = first, 0.0, result.size
            # A replay cannot pass the cycle in which frozen parameters have joined.
            while (result := self._find_result(last + 1)) and result.size == size:
                last, seconds = last + 1, seconds + result.seconds
            self._delete(last.__lt__)
            self._written = last
            self._measure_room()
            return Trail(first, last, seconds)
        return None

    def read_snapshot(self, cycle: int) -> State:
        return loading.read(self.folder / f"snapshot-{cycle}")

    def read_result(self, cycle: int) -> CycleResult:
        return CycleResult.from_dict(loading.read(self.folder / f"result-{cycle}"))

    def recall(self, name: str) -> Mark:
        """Returns what ``remember`` has written, or an empty one."""
        return Mark.from_dict(self._find(name) or {})

    # ---- writing ---------------------------------------------------------------------------------------

    def remember(self, name: str, mark: Mark) -> None:
        self._write(name, mark.to_dict())

    def reaches(self, cycle: int) -> bool:
        """Tells whether the log has all results up to this one."""
        self.wait()
        return self._written == cycle

    def _start_result(self, cycle: int, result: CycleResult) -> None:
        def write() -> None:
            if self._write(f"result-{cycle}", result.to_dict()):
                self._written = cycle

        self._writer.submit(write)

    def append(self, cycle: int, result: CycleResult, size: int) -> None:
        """Begins to write a result of so many bytes. Its tensors must not change before ``wait``. If the log takes
        too much time or space, it ends until the next snapshot."""
        if not self.reaches(cycle - 1):
            return
        self._logged, self._result_size = self._logged + size, size
        if self._logged > min(self._room, 2 * self._log_bytes):
            self._warn("the results since its last snapshot take too much space")
        elif not self._log_time.has_room:
            self._warn("its disk is too slow for the result of each exchange")
        else:
            self._start_result(cycle, result)

    def wait(self) -> None:
        """Waits until the last result is written."""
        if not self._writer.is_idle:
            with self._log_time.spending():
                self._writer.wait()

    def settle(self) -> None:
        """Waits for all files."""
        self._writer.wait()
        self._flusher.wait()

    @property
    def _log_bytes(self) -> int:
        return max(LOG_RESULTS * self._result_size, LOG_BYTES)

    @property
    def has_time_for_snapshot(self) -> bool:
        """It also has if the next result fills the log."""
        return (
            self._snapshot_time.has_room or self._logged + self._result_size >= self._log_bytes
        ) and self._flusher.is_idle

    def start_snapshot(self, cycle: int, read: Callable[[], State], result: CycleResult) -> None:
        """Writes the state after a cycle, and its result if the log lacks that. Older files go when these are flushed.
        The state may change at once, the result after ``wait``. The background finishes a large file."""

        def write_result() -> None:
            if self._written == cycle or self._write(f"result-{cycle}", result.to_dict()):
                self._written = cycle

        def finish() -> None:
            has_result.result()
            try:
                draft.finish(flush=False)
            except OSError as error:
                self._warn_of(error)

        def flush() -> None:
            with suppress(OSError):  # also if one is missing
                flush_files(
                    self.folder / f"snapshot-{cycle}", self.folder / f"result-{cycle}", self.folder, self.folder.parent
                )
                self._delete(cycle.__gt__)

        # The one before the first step is free, so another follows soon: a trainer that repeats its whole run would
        # also load its own checkpoints.
        with self._snapshot_time.spending() if cycle else nullcontext():
            try:
                draft = Draft(self.folder / f"snapshot-{cycle}", read())
            except OSError as error:
                return self._warn_of(error)
            has_result = self._writer.submit(write_result)
            if draft.size < SMALL_BYTES:
                finish()
            else:
                self._flusher.submit(finish)
        self._logged = 0
        self._measure_room()
        self._flusher.submit(flush)

    def write_snapshot(self, cycle: int, read: Callable[[], State], result: CycleResult) -> bool:
        """The same, but waits. Returns whether both are written."""
        self.start_snapshot(cycle, read, result)
        self.settle()
        return self._written == cycle and (self.folder / f"snapshot-{cycle}").exists()

    def clear(self) -> None:
        """Deletes all files."""
        self.settle()
        shutil.rmtree(self.folder, ignore_errors=True)
        self._written = -1
