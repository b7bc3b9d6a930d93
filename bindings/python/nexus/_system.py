"""What Linux, macOS and Windows do in different ways. Ranks run only on Linux; the client and a training alone run on all."""

from __future__ import annotations

import ctypes
import functools
import os
import selectors
import socket
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

LINUX, WINDOWS = sys.platform == "linux", sys.platform == "win32"
_EVERY_OPEN = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_BINARY", 0)


def explain_absent(what: str) -> str:
    """Returns why something is missing on a system that is not Linux."""
    return f"{what} runs only on Linux: here, nexus.Client submits jobs to a cluster, and nexus.torch trains alone"


@functools.cache
def find_c_function(name: str, *arguments: type) -> Any:
    """Returns a function of the C library. Call it when the function is needed: on Windows it fails."""
    function = getattr(ctypes.CDLL(None), name)
    function.argtypes = arguments or None
    return function


def wait_for_sockets(events: Mapping[socket.socket, int], seconds: float) -> None:
    """Waits until a socket has one of its events, which are those of ``selectors``."""
    with getattr(selectors, "PollSelector", selectors.SelectSelector)() as selector:
        for connection, wanted in events.items():
            if wanted:
                selector.register(connection, wanted)
        selector.select(seconds)


# ---- files --------------------------------------------------------------------------------------


def is_executable(path: Path) -> bool:
    """Windows has no such permission, so there the first bytes decide."""
    if not WINDOWS:
        return os.access(path, os.X_OK)
    with path.open("rb") as file:
        return file.read(4).startswith((b"#!", b"\x7fELF"))


@contextmanager
def opened(path: str | Path, flags: int, folder: int | None = None) -> Iterator[int]:
    """Yields a descriptor that passes bytes unchanged. The path must not be a link."""
    fd = os.open(path, flags | _EVERY_OPEN, 0o666, dir_fd=folder)
    try:
        yield fd
    finally:
        os.close(fd)


def read_at(fd: int, size: int, offset: int) -> bytes:
    """Reads from a file that no other thread uses."""
    os.lseek(fd, offset, os.SEEK_SET)
    return os.read(fd, size)


def write_at(fd: int, data: bytes, offset: int) -> None:
    """Writes all bytes into a file that no other thread uses."""
    os.lseek(fd, offset, os.SEEK_SET)
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(fd, rest) :]


def _lock(fd: int) -> None:
    try:
        if sys.platform == "win32":
            import msvcrt

            msvcrt.locking(fd, msvcrt.LK_NBLCK, 1)
        else:
            import fcntl

            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # other errors mean that the file system has no locks
        if isinstance(error, PermissionError if WINDOWS else BlockingIOError):
            raise BlockingIOError from None


def _try_unlink(path: str) -> None:
    with suppress(OSError):
        os.unlink(path)


class Locked:
    """A folder, or a file that is created if necessary, which no other download uses.

    Windows cannot open a folder, and cannot rename or delete an open file. So there the lock is on a file beside it.
    The constructor raises BlockingIOError if another download has the lock, or has just moved or deleted the path.

    fd: it is open for reading and writing; None for a folder on Windows.
    """

    def __init__(self, path: str, *, is_folder: bool = False):
        self.path = path
        self.fd: int | None = None
        flags = getattr(os, "O_DIRECTORY", 0) if is_folder else os.O_RDWR | os.O_CREAT
        with ExitStack() as stack:
            if WINDOWS:
                stack.callback(_try_unlink, f"{path}.lock")  # it stays while another download has it open
                _lock(stack.enter_context(opened(f"{path}.lock", os.O_RDWR | os.O_CREAT)))
            self._own = stack.enter_context(ExitStack())
            if not (WINDOWS and is_folder):
                self.fd = self._own.enter_context(opened(path, flags))
                if not WINDOWS:
                    _lock(self.fd)
            status = os.stat(path) if os.path.exists(path) else None
            if not status or not (WINDOWS or self.fd is None or os.path.samestat(os.fstat(self.fd), status)):
                raise BlockingIOError
            self._all = stack.pop_all()

    def find(self, name: str) -> str:
        """Returns the path of a file in the folder, for a call with ``dir_fd=self.fd``."""
        return name if self.fd is not None else os.path.join(self.path, name)

    def close(self, last: Callable[[str], object] | None = None) -> None:
        """Unlocks it, unless that has happened. Before, it calls ``last``, which may rename or delete the path."""
        with self._all:
            if WINDOWS:
                self._own.close()
            if last:
                last(self.path)
