"""Puts a new file in the place of another, as runtime/durable_file.h describes."""

from __future__ import annotations

import errno
import os

from nexus import _system


def flush(path: str | os.PathLike[str]) -> None:
    """Waits until a file or a folder is on the disk. Raises OSError."""
    descriptor = os.open(path, os.O_RDWR if _system.WINDOWS else os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def replace(new: str | os.PathLike[str], path: str | os.PathLike[str]) -> None:
    """Flushes the closed file `new`, renames it to `path`, and flushes the folder. Raises OSError."""
    flush(new)
    os.replace(new, path)
    try:
        flush(os.path.dirname(path) or ".")
    except OSError as error:
        # The user may not read the folder, or its file system cannot flush one. Windows cannot open one.
        if error.errno not in (errno.EACCES, errno.EINVAL):
            raise
