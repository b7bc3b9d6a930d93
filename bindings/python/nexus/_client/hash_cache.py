"""Remembers the chunk names of large files, in the cache of the command (cli/client/hash_cache.h has the format).

Nothing here fails: without the cache, files are read. Only Linux has one, because it relies on how the times of
files change there.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from time import time

from nexus._client.bundle import NAME, name_of
from nexus._client.job_files import IGNORE
from nexus._system import LINUX

BLOCK = 64  # names under one seal
SMALL = 1 << 20  # bytes; smaller files are read again
LIMIT = 64 << 20  # bytes of the cache: enough for 500 GiB, or for 16384 files
PAGE = 4096  # the least that an entry takes on a disk
SETTLED = 3  # seconds; the coarsest times of files have steps of 2 s


def _find_folder() -> Path:
    for variable, below in ("XDG_CACHE_HOME", ""), ("HOME", ".cache"):
        if (base := os.environ.get(variable, "")).startswith("/") and LINUX:
            return Path(base, below, "nexus/hashes")
    raise FileNotFoundError("the user has no cache folder")


def _find_entry(status: os.stat_result) -> Path:
    return _find_folder() / f"{status.st_dev}-{status.st_ino}"


def _make_folder() -> None:
    """The folder must not travel with a job that is submitted from the home folder."""
    folder = _find_folder()
    if not (folder / IGNORE).exists():
        folder.mkdir(0o700, parents=True, exist_ok=True)
        (folder / IGNORE).write_text("*\n")


def _is_in_memory(fd: int) -> bool:
    """Only tmpfs has seals."""
    import fcntl

    with suppress(OSError, AttributeError):
        return fcntl.fcntl(fd, fcntl.F_GET_SEALS) >= 0
    return False


def _find_block(first: int) -> int:
    return (first + first // BLOCK) * NAME


class Entry:
    """The names of an open file, while it is entered. status is what fstat has just said."""

    def __init__(self, fd: int, status: os.stat_result):
        self.writes = False
        self._file, self._status, self._fd = fd, status, -1
        # A file that has just changed could change again, and keep its times.
        self._may_write = LINUX and status.st_size >= SMALL and status.st_ctime_ns // 10**9 <= time() - SETTLED

    def __enter__(self) -> Entry:
        if self._status.st_size >= SMALL:
            with suppress(OSError):
                self._open(os.O_RDONLY)
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def _close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            with suppress(OSError):
                os.close(fd)

    def _open(self, flags: int) -> None:
        fd = os.open(_find_entry(self._status), flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
        self._close()
        self._fd = fd
        if os.fstat(fd).st_uid == os.geteuid():
            os.utime(fd)
        else:
            self._close()

    def _begin_writing(self) -> None:
        """A write through a mapping changes the times of a file only if its page was clean, so the file is
        flushed before it is read. That does not help in tmpfs. It fails in images such as squashfs, whose
        times say nothing."""
        self._may_write = False
        if not _is_in_memory(self._file):
            with suppress(OSError):
                os.fsync(self._file)
                _make_folder()
                self._open(os.O_RDWR | os.O_CREAT)
                self.writes = self._fd >= 0

    def _seal(self, first: int, names: bytes) -> bytes:
        status = self._status
        key = (
            1,
            status.st_dev,
            status.st_ino,
            status.st_size,
            *divmod(status.st_mtime_ns, 10**9),
            *divmod(status.st_ctime_ns, 10**9),
            first,
            "",
        )
        return name_of(" ".join(map(str, key)).encode() + names)

    def get(self, first: int, count: int) -> bytes:
        """Returns the count names of the block that begins with chunk first. If it returns none, read the
        chunks after that, and put their names."""
        if self._fd >= 0:
            with suppress(OSError):
                block = os.pread(self._fd, (count + 1) * NAME, _find_block(first))
                if block[count * NAME :] == self._seal(first, names := block[: count * NAME]):
                    return names
        if self._may_write:
            self._begin_writing()
        return b""

    def put(self, first: int, names: bytes) -> None:
        if self.writes:
            with suppress(OSError):
                os.pwrite(self._fd, names + self._seal(first, names), _find_block(first))


def forget(status: os.stat_result) -> None:
    """Deletes the entry of a file."""
    with suppress(OSError):
        _find_entry(status).unlink()


def trim() -> None:
    """Keeps the entries that were used last; at least one."""
    with suppress(OSError):
        entries = [(path.lstat(), path) for path in _find_folder().iterdir() if not path.name.startswith(".")]
        size = 0
        for index, (status, path) in enumerate(sorted(entries, key=lambda entry: -entry[0].st_mtime)):
            size += (status.st_size // PAGE + 1) * PAGE
            if index and size > LIMIT:
                path.unlink(missing_ok=True)
