"""What a rank keeps on the disk of its worker: an occasional snapshot, and the result of each cycle since.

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

#: The share of the time that a rank may spend on snapshots.
SNAPSHOT_SHARE = 0.02
#: The share of the time that a rank may wait until results are written, and the seconds that it may wait on top.
_RESULT_WAIT_SHARE = 0.005
_RESULT_WAIT_FREE_SECONDS = 5.0
#: A snapshot follows after this many results, or after this many bytes of results if that is more.
_RESULTS_PER_SNAPSHOT = 4
_RESULT_BYTES_PER_SNAPSHOT = 1 << 30
#: The results take at most this share of the free disk space.
_RESULT_SPACE_SHARE = 0.25


@dataclass
class CycleResult(RecordWithHeaders):
    """The base after a cycle. In a job with one rank, a result has no tensors or headers.

    Attributes:
        base: The trained parameters, as one flat tensor.
        buffers: The averaged buffers, as one flat tensor.
        seconds: The time that the script has needed for the cycle.
        momentum: The momentum of the outer optimizer, only in a result that comes from release 0.1.0.
    """

    KEYS = {"headers": "notes"}

    base: Any = None
    buffers: Any = None
    headers: SyncHeaders | None = None
    seconds: float = 0.0
    momentum: Any = None

    @property
    def size(self) -> int:
        """The number of elements of the trained parameters. 0 in a job with one rank."""
        return 0 if self.base is None else len(self.base)


@dataclass
class Mark(RecordWithHeaders):
    """The contents of a small named file in the journal.

    Attributes:
        number: In the file "generation": the generation of the fragments.
        headers: In the file "end": the last sync headers of the training.
    """

    KEYS = {"headers": "notes"}

    number: int | None = None
    headers: SyncHeaders | None = None


@dataclass(frozen=True)
class ReplayRange:
    """The range of cycles that a journal can replay: a snapshot, and the results that follow it without a gap.

    Attributes:
        first: The cycle of the snapshot.
        last: The cycle of the last result.
        seconds: The time that the script has needed for the cycles after the snapshot.
    """

    first: int
    last: int
    seconds: float


class Journal:
    """The snapshots and results of a rank.

    A failed write only gives a warning, because a rank without its files can continue with the state of another rank.
    """

    def __init__(self, folder: Path, rank: int):
        self.folder = folder
        self._rank = rank
        self._result_thread = BackgroundThread("results")
        self._snapshot_thread = BackgroundThread("snapshots")
        self._snapshot_budget = TimeBudget(SNAPSHOT_SHARE)
        self._result_budget = TimeBudget(_RESULT_WAIT_SHARE, _RESULT_WAIT_FREE_SECONDS)
        self._space_for_results = 0  # In bytes.
        self._bytes_since_snapshot = 0
        self._bytes_per_result = 0
        self._last_written_cycle = -1  # The cycle of the last result that is written.
        self._warned_reasons: set[str] = set()

    def _warn_once(self, reason: str) -> None:
        if reason not in self._warned_reasons:
            self._warned_reasons.add(reason)
            log.warning(
                "rank %d cannot keep all of its state: %s. If the rank fails, it may continue with the state of "
                "another one",
                self._rank,
                reason,
            )

    def _warn_of_write_error(self, error: OSError) -> None:
        self._warn_once(f"{error.strerror or error} in {self.folder}")

    def _list_cycles(self, prefix: str) -> list[int]:
        """Returns the cycles that have a file with this prefix ("snapshot" or "result"), sorted."""
        suffixes = (path.name.removeprefix(f"{prefix}-") for path in self.folder.glob(f"{prefix}-*"))
        return sorted(int(suffix) for suffix in suffixes if suffix.isdecimal())

    def _try_write(self, name: str, state: State) -> bool:
        """Writes a file of the journal, without flushing it. Warns and returns False if that fails."""
        try:
            write_state(self.folder / name, state, flush=False)
            loading.release_pages(state)  # Frees the memory of tensors that are mapped from another file.
            return True
        except OSError as error:
            self._warn_of_write_error(error)
            return False

    def _delete_cycles(self, is_unwanted: Callable[[int], bool]) -> None:
        """Deletes the files of these cycles. Ignores errors."""
        for prefix in ("snapshot", "result"):
            for cycle in filter(is_unwanted, self._list_cycles(prefix)):
                with suppress(OSError):
                    (self.folder / f"{prefix}-{cycle}").unlink()

    def _measure_space(self) -> None:
        with suppress(OSError):
            self._space_for_results = int(_RESULT_SPACE_SHARE * shutil.disk_usage(self.folder).free)

    # ---- reading ---------------------------------------------------------------------------------------

    def _try_read(self, name: str) -> State | None:
        """Returns the contents of a file of the journal, or None if the file is missing or damaged."""
        try:
            return loading.read(self.folder / name)
        except FileNotFoundError:
            return None
        except (OSError, Corrupt) as error:
            log.warning("rank %d skips a file of its state: %s", self._rank, error)
            return None

    def _try_read_result(self, cycle: int) -> CycleResult | None:
        stored = self._try_read(f"result-{cycle}")
        return None if stored is None else CycleResult.from_dict(stored)

    @property
    def has_snapshot(self) -> bool:
        """Whether a snapshot file exists. This reads no file, so the snapshot may be damaged."""
        return bool(self._list_cycles("snapshot"))

    def find_replay_range(self) -> ReplayRange | None:
        """Returns the range that begins at the newest intact snapshot, if there is one. Deletes later files."""
        for first in reversed(self._list_cycles("snapshot")):
            if self._try_read(f"snapshot-{first}") is None:
                continue
            result = self._try_read_result(first)
            if result:
                break
        else:
            return None
        last = first
        seconds = 0.0
        model_size = result.size
        # A replay cannot pass the cycle in which unfrozen parameters have joined, which changes the size.
        while (result := self._try_read_result(last + 1)) and result.size == model_size:
            last += 1
            seconds += result.seconds
        self._delete_cycles(lambda cycle: cycle > last)
        self._last_written_cycle = last
        self._measure_space()
        return ReplayRange(first, last, seconds)

    def read_snapshot(self, cycle: int) -> State:
        """Reads the state after a cycle. Raises an error if the file is missing or damaged."""
        return loading.read(self.folder / f"snapshot-{cycle}")

    def read_result(self, cycle: int) -> CycleResult:
        """Reads the result of a cycle. Raises an error if the file is missing or damaged."""
        return CycleResult.from_dict(loading.read(self.folder / f"result-{cycle}"))

    def read_mark(self, name: str) -> Mark:
        return Mark.from_dict(self._try_read(name) or {})

    # ---- writing ---------------------------------------------------------------------------------------

    def write_mark(self, name: str, mark: Mark) -> None:
        self._try_write(name, mark.to_dict())

    def reaches(self, cycle: int) -> bool:
        """Waits for the running write. Returns whether the results end exactly at ``cycle``."""
        self.wait_for_result()
        return self._last_written_cycle == cycle

    def _write_result(self, cycle: int, result: CycleResult) -> None:
        if self._last_written_cycle != cycle and self._try_write(f"result-{cycle}", result.to_dict()):
            self._last_written_cycle = cycle

    def append(self, cycle: int, result: CycleResult, size_bytes: int) -> None:
        """Begins to write a result, which must not change before ``wait_for_result``.

        If the results take too much time or space, they are left out until the next snapshot.
        """
        if not self.reaches(cycle - 1):
            return
        self._bytes_since_snapshot += size_bytes
        self._bytes_per_result = size_bytes
        if self._bytes_since_snapshot > min(self._space_for_results, 2 * self._bytes_per_snapshot):
            self._warn_once("the results since its last snapshot take too much space")
        elif not self._result_budget.has_room:
            self._warn_once("its disk is too slow for the result of each exchange")
        else:
            self._result_thread.submit(lambda: self._write_result(cycle, result))

    def wait_for_result(self) -> None:
        """Waits until the last result is written, and charges the wait to its time budget."""
        if not self._result_thread.is_idle:
            with self._result_budget.spending():
                self._result_thread.wait()

    def wait_for_writes(self) -> None:
        self._result_thread.wait()
        self._snapshot_thread.wait()

    @property
    def _bytes_per_snapshot(self) -> int:
        """The bytes of results after which a new snapshot is due, so that they can be deleted."""
        return max(_RESULTS_PER_SNAPSHOT * self._bytes_per_result, _RESULT_BYTES_PER_SNAPSHOT)

    @property
    def has_time_for_snapshot(self) -> bool:
        """Whether to write a snapshot: the time budget allows it, or the results near their size limit."""
        is_nearly_full = self._bytes_since_snapshot + self._bytes_per_result >= self._bytes_per_snapshot
        return (self._snapshot_budget.has_room or is_nearly_full) and self._snapshot_thread.is_idle

    def start_snapshot(self, cycle: int, read_state: Callable[[], State], result: CycleResult) -> None:
        """Begins to write the state after a cycle, and its result unless ``append`` has done that.

        The state may change as soon as this returns, and the result after ``wait_for_result``. The background finishes
        a large file, and deletes the older files when the new files are flushed.
        """
        snapshot_path = self.folder / f"snapshot-{cycle}"

        def finish_snapshot() -> None:
            """Completes the snapshot after the result, because it is useless without that."""
            result_written.result()
            try:
                draft.finish(flush=False)
            except OSError as error:
                self._warn_of_write_error(error)

        def flush_and_delete_older() -> None:
            """Flushes both files, and then deletes those of older exchanges. These stay if a new file is missing."""
            with suppress(OSError):
                flush_files(snapshot_path, self.folder / f"result-{cycle}", self.folder, self.folder.parent)
                self._delete_cycles(lambda other_cycle: other_cycle < cycle)

        # The snapshot before the first step is not charged to the budget, so that another snapshot follows soon: a
        # trainer that repeats its whole run would also load its own checkpoints.
        with self._snapshot_budget.spending() if cycle else nullcontext():
            try:
                draft = Draft(snapshot_path, read_state())
            except OSError as error:
                self._warn_of_write_error(error)
                return
            result_written = self._result_thread.submit(lambda: self._write_result(cycle, result))
            if draft.size < SMALL_BYTES:
                finish_snapshot()
            else:
                self._snapshot_thread.submit(finish_snapshot)
        self._bytes_since_snapshot = 0
        self._measure_space()
        self._snapshot_thread.submit(flush_and_delete_older)

    def write_snapshot(self, cycle: int, read_state: Callable[[], State], result: CycleResult) -> bool:
        """Calls ``start_snapshot``, and waits. Returns whether it succeeded."""
        self.start_snapshot(cycle, read_state, result)
        self.wait_for_writes()
        return self._last_written_cycle == cycle and (self.folder / f"snapshot-{cycle}").exists()

    def clear(self) -> None:
        """Waits for the background threads, and deletes all files of the journal."""
        self.wait_for_writes()
        shutil.rmtree(self.folder, ignore_errors=True)
        self._last_written_cycle = -1
