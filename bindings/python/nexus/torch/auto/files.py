"""Lets a script catch up without a trace in its files.

The script writes as it likes, and can read that back. An undo log records each change, and when the rank has caught up:

- A file that was there before is as it was.
- Rows that were appended are gone.
- New files of a series, such as ``epoch-2.pt``, are withheld. They return if the script uses them, as it does to keep
  only its last three checkpoints.
- Other new files stay, such as ``best.pt``. The script may need them, and their names claim no place in the training.

Outside its own folder a rank may share files with running ranks. So new files stay there, and only rank 0 removes rows.
"""

from __future__ import annotations

import functools
import glob
import os
import re
import stat
import threading
import zipfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch

from nexus.group import in_job
from nexus.torch.auto import row_marks, writes
from nexus.torch.auto.undo_log import Entry, UndoLog, read_entry, remove
from nexus.torch.auto.writes import Access
from nexus.torch.core.outcome import list_files
from nexus.torch.core.rank import ending, replica

#: The newest files are copied up to these limits, for writers that announce nothing, such as OpenCV or a subprocess.
_SPARE_BYTES_MAX, _SPARE_FILES_MAX = 64 << 20, 200
#: The shards of one model, as in model-00001-of-00002.safetensors, are no series.
_NUMBER = re.compile(r"(\d+-of-\d+)|\d+")
_FIELD_WITH_NUMBER = re.compile(rb"(?<![^\s,;:=])[-+.]?\d")


def _find_folder() -> Path:
    """Returns the folder for the undo log of this attempt."""
    logs = Path(os.environ["NEXUS_TASK_FILE"]).with_name(f".nexus-undo-{os.environ.get('NEXUS_JOB_ID')}")
    return logs / os.environ.get("NEXUS_ATTEMPT", "0")


def _name_series(path: str) -> str:
    folder, name = os.path.split(path)
    return os.path.join(folder, _NUMBER.sub(lambda number: number[1] or "#", name))


def _measure_header(path: str, first_size: int) -> int:
    """Returns the size of what a script writes only once: a table's line of names, or a binary file's first record."""
    with open(path, "rb") as file:
        line = file.readline(1 << 16)
    if b"\0" in line:
        return first_size
    return len(line) if line.endswith(b"\n") and not _FIELD_WITH_NUMBER.search(line) else 0


def _is_open_anywhere(path: str) -> bool:
    for link in glob.iglob("/proc/[0-9]*/fd/*"):
        with suppress(OSError):
            if os.readlink(link) == path:
                return True
    return False


def _is_guarded(path: str) -> bool:
    """Returns False for hidden files, caches, devices and the files of Nexus."""
    folder, task = os.path.split(os.environ["NEXUS_TASK_FILE"])
    inner, job = path.removeprefix(os.path.realpath(folder) + "/"), os.environ.get("NEXUS_JOB_ID")
    ignored = (".", "__pycache__", "torchinductor_", f"state-{job}", f"history-{job}", f"trained-{job}")
    if inner == task or inner.startswith((f"{task}.", "/dev/", "/proc/", "/sys/")):
        return False
    return not any(name.startswith(ignored) for name in inner.split("/"))


def _list_writing() -> dict[int, str]:
    return {number: path for number, path in writes.list_writing().items() if _is_guarded(path)}


class _Recorder:
    """Writes the changes of this process into the undo log, from its creation until ``undo``."""

    def __init__(self) -> None:
        task_file = Path(os.environ["NEXUS_TASK_FILE"])
        self.log = UndoLog(_find_folder())
        self.is_catching_up = False  # Before that, the script may prepare its data, so new files are not recorded.
        self.touched: dict[str, bool] = {}  # While it catches up: whether each path is new.
        self.blocked: set[str] = set()
        self.logs: set[str] = set()  # After ``undo``: the files that get rows.
        self._home = os.path.realpath(task_file.parent) + "/"
        self._began_ns = task_file.stat().st_mtime_ns  # The worker writes it for each attempt.
        self._end_marker = self.log.folder / f"end-{os.environ.get('NEXUS_PROCESS', '0')}"
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._is_busy = False
        self._has_ended = False
        self._first_sizes: dict[str, int] = {}  # Of the files that get rows.
        self._of_threads: set[str] = set()
        self._withheld: set[str] = set()
        with self._working():
            for folder in list(self.log.folder.parent.glob("[0-9]*")):
                if folder != self.log.folder:  # That attempt may have been killed while it caught up.
                    UndoLog(folder).undo(lambda entry: entry if entry.mode or self._is_own(entry.path) else None)
                    remove(folder)
        self._original_save = torch.save
        self._save: Any = functools.update_wrapper(functools.partial(self._guard_save), torch.save)
        torch.save = self._save
        writes.watch_safetensors()
        self._stop_listening = writes.listen(self._on_event)
        ending.call_at_any_exit(self.close)

    @contextmanager
    def _working(self) -> Iterator[None]:
        """Excludes other threads and processes, and ignores the events that the work itself raises."""
        with self._lock:
            self._is_busy = True
            try:
                with self.log.lock():
                    yield
            finally:
                self._is_busy = False

    def _is_own(self, path: str) -> bool:
        return path.startswith(self._home)

    def _is_earlier(self, entry: Entry) -> bool:
        return bool(entry.mode) and entry.modified_ns <= self._began_ns

    def _on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if os.getpid() != self._pid:  # The workers of a loader may fill caches.
            return
        with self._lock:
            # The simulator of trainings has many ranks in one process.
            if self._is_busy or not in_job() or _find_folder() != self.log.folder:
                return
            for path, access in writes.list_accesses(event, arguments, with_reads=self._has_ended):
                if self._has_ended:
                    self._return_withheld(path)
                # A child process that imports Nexus sees from the marker that its parent has caught up.
                elif access is not Access.READ and _is_guarded(path) and not self._end_marker.exists():
                    with self._working():
                        self._record(path, access)

    def _record(self, path: str, access: Access) -> None:
        present, entry = read_entry(path), self.log.find(path)
        is_file = stat.S_ISREG(present.mode)
        if present.mode and not is_file and access is not Access.RENAME:
            return
        if not entry and not self.is_catching_up and not self._is_earlier(present):
            return
        if access is Access.APPEND and not self._is_own(path) and os.environ.get("NEXUS_RANK", "0") != "0":
            return
        if not entry or entry.is_spare:
            entry = replace(entry or present, is_spare=False)
            self.log.add(entry)
        if self.is_catching_up:
            self.touched.setdefault(path, not entry.mode)
        if threading.current_thread() is not threading.main_thread():
            self._of_threads.add(path)
        if access is Access.APPEND:
            self._first_sizes.setdefault(path, present.size)
            return
        self._first_sizes.pop(path, None)
        if present.mode:
            # An empty file may be a lock, which must keep its inode.
            moves_away = access is Access.REWRITE and present.size > 0 and os.access(path, os.W_OK)
            self.log.keep_content(entry, may_link=access is Access.RENAME or moves_away)
            if moves_away and os.stat(path).st_nlink > 1:
                os.unlink(path)

    def blocks_save(self, path: str | os.PathLike[str]) -> bool:
        path = os.path.realpath(path)
        if self._has_ended or not self.is_catching_up or path in self.touched or not zipfile.is_zipfile(path):
            return False
        self.blocked.add(path)
        return True

    def _guard_save(self, obj: Any, f: Any, *arguments: Any, **options: Any) -> None:
        """Implements ``torch.save``. It saves the time for a file that would be restored anyway."""
        if not (isinstance(f, (str, os.PathLike)) and self.blocks_save(f)):
            writes.announce(f)
            self._original_save(obj, f, *arguments, **options)

    def _flush_open_files(self) -> tuple[dict[int, str], set[str]]:
        """Returns the open files that get rows, by descriptor, and the other files that are being written."""
        paths = _list_writing()
        streams = writes.flush_streams([number for number, path in paths.items() if path not in self._of_threads])
        logs = {number: paths.pop(number) for number in streams}
        return logs, set(paths.values()).difference(logs.values(), self._first_sizes)

    def begin_catching_up(self) -> None:
        """Begins to record new files too. Records those that can change without an event."""
        logs, _ = self._flush_open_files()
        with self._working():
            self.is_catching_up = True
            self._end_marker.unlink(missing_ok=True)  # The script may train a second model.
            self._first_sizes.clear()
            for path in logs.values():
                self._record(path, Access.APPEND)
            room = _SPARE_BYTES_MAX
            for file in sorted(list_files(), reverse=True)[:_SPARE_FILES_MAX]:
                entry = replace(read_entry(file.path), is_spare=True)
                is_wanted = self._is_own(file.path) and self._is_earlier(entry) and not self.log.find(file.path)
                if is_wanted and stat.S_ISREG(entry.mode) and entry.size <= room:
                    room -= entry.size
                    with suppress(OSError):
                        self.log.keep_content(entry, may_link=False)
                        self.log.add(entry)

    def _withhold_series(self, in_use: set[str]) -> None:
        sizes = Counter(map(_name_series, self.blocked.union(self.touched)))
        for path in sorted(path for path, is_new in self.touched.items() if is_new and self._is_own(path)):
            is_used = any(f"{used}/".startswith(f"{path}/") for used in in_use)
            if sizes[_name_series(path)] > 1 and not is_used and path not in self._first_sizes:
                with suppress(OSError):  # The script has removed it, or it has gone with its folder.
                    os.rename(path, self.log.locate(path).with_suffix(".withheld"))
                    self._withheld.add(path)

    def _return_withheld(self, path: str) -> None:
        while path != "/" and path not in self._withheld:
            path = os.path.dirname(path)
        if path in self._withheld:
            self._withheld.remove(path)
            if not os.path.lexists(path):
                with self._working(), suppress(OSError):
                    os.rename(self.log.locate(path).with_suffix(".withheld"), path)

    def undo(self, keeps_new: bool) -> None:
        """Undoes the changes since the script began to catch up, or forgets them if it never did."""
        if torch.save is self._save:  # Otherwise somebody else has patched it since.
            torch.save = self._original_save
        logs, databases = self._flush_open_files()
        held = set(logs.values())

        def choose(entry: Entry) -> Entry | None:
            path = entry.path
            if not self.is_catching_up or (path in databases and path not in self._of_threads):
                return None
            if entry.is_spare:
                return None if read_entry(path) == entry or _is_open_anywhere(path) else entry
            if self._is_earlier(entry) and entry.size:
                return entry
            has_rows = (path in held or path in self._first_sizes) and os.path.isfile(path)
            if not has_rows or (entry.size and self.log.locate(path).exists()):
                return entry if entry.mode else None
            if not keeps_new or (entry.mode and not self._is_own(path)):
                os.truncate(path, entry.size or _measure_header(path, self._first_sizes.get(path, 0)))
            return None

        with self._working():
            self.log.undo(choose, held)
            for number in logs if self.is_catching_up else ():
                os.lseek(number, 0, os.SEEK_END)
            if not keeps_new:
                self._withhold_series(held | databases)
            self._end_marker.touch()
            self._has_ended = True
        self.logs = held.union(self._first_sizes)
        if not self._withheld:
            self.close()

    def close(self) -> None:
        """Ends all recording, and deletes the withheld files."""
        self._stop_listening()
        for path in self._withheld:
            remove(self.log.locate(path).with_suffix(".withheld"))


_early: list[_Recorder] = []


def record_from_here() -> None:
    """Begins to record before ``diloco``, because a script may empty its log at its top.

    Only a guard ends the recording. So this does nothing unless the script had one in an earlier attempt.
    """
    with suppress(KeyError, OSError):
        if _find_folder().with_name("first").read_text() != _find_folder().name:
            _early.append(_Recorder())


class FileGuard:
    """The guard of a script's files. Call ``protect`` if the script has to catch up, and ``release`` in any case."""

    def __init__(self) -> None:
        self._recorder = _early.pop() if _early else None
        self._has_blocked_save = False
        self._sees_other_model = False
        self._logs: set[str] = set()
        self._uncut: dict[str, int] = {}
        if in_job():
            _find_folder().parent.mkdir(exist_ok=True)
            with suppress(FileExistsError), open(_find_folder().with_name("first"), "x") as file:
                file.write(_find_folder().name)

    @property
    def has_blocked_save(self) -> bool:
        """Whether the script has tried to save over a model that was there before."""
        return self._has_blocked_save or bool(self._recorder and self._recorder.blocked)

    def protect(self) -> None:
        """Marks the beginning of the catching up. Further calls do nothing."""
        if not in_job():
            return
        self._recorder = self._recorder or _Recorder()
        if not self._recorder.is_catching_up:
            self._recorder.begin_catching_up()
            ending.call_at_any_exit(self.release)

    def blocks_save(self, path: str | os.PathLike[str]) -> bool:
        """Returns whether a save can be skipped, because it would replace a model that was there before."""
        return bool(self._recorder and self._recorder.blocks_save(path))

    def track_writes(self) -> None:
        """Notes that the script sees another model than it had at its place. Without that, all new files are true."""
        self._sees_other_model = True

    def release(self) -> list[str]:
        """Undoes what the script has written while it caught up. Returns the new files that stay."""
        self._has_blocked_save = self.has_blocked_save
        recorder, self._recorder = self._recorder, None
        if not recorder:
            return []
        recorder.undo(keeps_new=not self._sees_other_model)
        self._logs = recorder.logs
        return sorted(
            os.path.relpath(path) for path, is_new in recorder.touched.items() if is_new and os.path.isfile(path)
        )

    def mark_rows(self, place: object) -> None:
        """Notes the lengths of the script's files at the place of a snapshot, which ``str`` must identify."""
        if in_job() and not replica.process and not self._recorder:
            writes.flush_streams(_list_writing())
            row_marks.add(_find_folder().with_name("rows"), str(place), self._uncut)

    def cut_rows(self, place: object) -> None:
        """After ``release``, removes the rows that came after a snapshot, because the script writes them again."""
        logs, self._logs = self._logs, set()
        if replica.process or not in_job():
            return
        marks = _find_folder().with_name("rows")
        row_marks.cut(marks, str(place), logs)
        self._uncut = row_marks.cut_when_appended(marks, str(place), Path(os.environ["NEXUS_TASK_FILE"]))
        for number, path in _list_writing().items() if logs else ():
            if path in logs:
                os.lseek(number, 0, os.SEEK_END)
