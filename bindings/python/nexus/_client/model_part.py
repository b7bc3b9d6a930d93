"""A file of a model while it is downloaded, and its way to its name, as cli/client/model_part.h describes."""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import time
from contextlib import suppress
from pathlib import Path

from nexus import _durable_file
from nexus._system import Locked, read_at, write_at
from nexus.errors import Conflict, Invalid

RECENT = 600.0  # seconds
START = 4096  # bytes that tell whether a part is of this file
BLOCK = 1 << 20


def _has_access_list(path: Path) -> bool:
    with suppress(OSError):
        return hasattr(os, "listxattr") and "system.posix_acl_access" in os.listxattr(path)
    return False


class Part:
    """It is locked until it is closed. start: its first bytes when it was opened."""

    def __init__(self, target: Path):
        self._target = Path(os.path.realpath(target)) if target.is_symlink() else target
        exists = os.path.lexists(self._target)
        if exists and not target.is_file():
            raise Invalid(f"{target} is not a regular file; choose another name")
        if exists and not os.access(target, os.W_OK):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(target))
        self.path = f"{self._target}.part"
        try:
            self._locked = Locked(self.path)
        except BlockingIOError:
            raise Conflict(f"another download writes {target}; wait for it, or choose another name") from None
        assert self._locked.fd is not None
        self._fd = self._locked.fd
        if exists:  # the target may be private, so its part is
            with suppress(OSError):
                os.chmod(self.path, 0o600)
        status = os.fstat(self._fd)
        self.size = status.st_size
        self.recent = time.time() - status.st_mtime < RECENT
        self.start = self.read_start()

    def read_start(self) -> bytes:
        return read_at(self._fd, START, 0)

    def clear(self) -> None:
        os.ftruncate(self._fd, 0)
        self.size = 0

    def write(self, offset: int, data: bytes) -> None:
        write_at(self._fd, data, offset)
        self.size = max(self.size, offset + len(data))

    def matches(self, offset: int, length: int, checksum: str) -> bool:
        """Returns whether a range has this BLAKE2b-256."""
        own = hashlib.blake2b(digest_size=32)
        for first in range(offset, offset + length, BLOCK):
            own.update(read_at(self._fd, min(BLOCK, offset + length - first), first))
        return own.hexdigest() == checksum

    def _imitate_target(self) -> bool:
        """Gives the part the owner and the mode of the target. Returns False if a rename would lose more."""
        if not self._target.exists():
            return True
        old = self._target.stat()
        if old.st_nlink > 1 or _has_access_list(self._target):
            return False
        try:
            if hasattr(os, "chown"):
                os.chown(self.path, old.st_uid, old.st_gid)
            os.chmod(self.path, old.st_mode & 0o777)
        except OSError:
            return False
        return True

    def _move(self, path: str) -> None:
        try:
            if self._imitate_target():
                return _durable_file.replace(path, self._target)
        except OSError as error:
            if error.errno != errno.EBUSY:  # a container has the target as a mount
                raise
        shutil.copyfile(path, self._target)
        _durable_file.flush(self._target)
        os.unlink(path)

    def finish(self) -> None:
        """Gives the target the content of the part, and flushes it."""
        self._locked.close(self._move)

    def close(self) -> None:
        self._locked.close(None if self.size else os.unlink)
