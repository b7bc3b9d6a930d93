"""Writes files of bundles into a directory, as cli/client/download.h describes.

The parts and the stamps (cli/client/stamp.h) are those of the command, so each continues the other's work.
"""

from __future__ import annotations

import errno
import logging
import os
import shutil
import stat
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from nexus._client.bundle import CHUNK, FOLDER, LINK, REGULAR, File, get_chunk, name_of, split_batch
from nexus._client.names import choose_local
from nexus._client.progress import Progress, format_bytes
from nexus._client.transfer import Transfer
from nexus._system import LINUX, WINDOWS, Locked, opened, read_at, write_at
from nexus.errors import Corrupt, Error, Exhausted, Exists, Invalid, NotFound

if TYPE_CHECKING:
    from nexus._client.client import Connection

logger = logging.getLogger("nexus")

PARTS = ".nexus-fetch"
STAMP = "user.nexus.stamp"
STAMPED = 1 << 20  # bytes; smaller files are read again
WAITING = 8192  # chunks that are planned and not yet requested
SHOWN = 10  # files in an error


@dataclass(slots=True)
class _Target:
    """An entry that must be written."""

    file: File
    missing: int  # chunks
    present: frozenset[int] | None = None  # the chunks that the part had at the start; None: there was none
    error: Error | None = None


# ---- what is in the directory -------------------------------------------------------------------


def _make_stamp(fd: int, file: File) -> bytes:
    status, boot = os.fstat(fd), Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    mtime, ctime = divmod(status.st_mtime_ns, 10**9), divmod(status.st_ctime_ns // 10**7, 100)
    text = " ".join(map(str, (boot, status.st_ino, status.st_size, *mtime, *ctime, "")))
    return name_of(text.encode() + file.chunks)


def _has_stamp(fd: int, file: File) -> bool:
    with suppress(OSError, AttributeError):  # not every system has extended attributes
        return file.size >= STAMPED and os.getxattr(fd, STAMP) == _make_stamp(fd, file)
    return False


def _write_stamp(fd: int, file: File) -> None:
    with suppress(OSError, AttributeError):
        for _ in range(3 if file.size >= STAMPED else 0):
            os.setxattr(fd, STAMP, _make_stamp(fd, file))
            if _has_stamp(fd, file):
                return


def _has_chunk(fd: int, file: File, index: int) -> bool:
    return name_of(read_at(fd, file.chunk_size(index), index * CHUNK)) == file.chunk_name(index)


def _has_content(fd: int, file: File, progress: Progress) -> bool:
    if _has_stamp(fd, file):
        progress.count(skipped=file.size)
        return True
    changed = os.fstat(fd).st_ctime_ns
    for index in range(file.count):
        if not _has_chunk(fd, file, index):
            return False
        progress.count(skipped=file.chunk_size(index))
    if os.fstat(fd).st_ctime_ns == changed:
        _write_stamp(fd, file)
    return True


def _is_there(target: str, file: File, progress: Progress) -> bool:
    """Returns whether the target has this content already. Raises if it has another."""
    if not os.path.lexists(target):
        return False
    if file.kind == FOLDER and os.path.isdir(target):
        return True
    if file.kind == LINK and os.path.islink(target) and os.readlink(target) == file.text:
        return True
    if file.kind == REGULAR and os.path.isfile(target) and os.stat(target).st_size == file.size:
        with open(target, "rb", buffering=0) as stream:
            if _has_content(stream.fileno(), file, progress):
                return True
    raise Exists(f"{target} exists and has another content; choose another directory")


def choose(root: Path, file: File) -> Path:
    """Returns where a file belongs. Its path comes from a worker, so it must not leave the root."""
    path = PurePosixPath(file.path)
    target = root / path
    if path.is_absolute() or ".." in path.parts or not target.parent.resolve().is_relative_to(root):
        raise Invalid(f"{file.path!r} leads out of {root}")
    if file.kind == LINK and target.parent.resolve() != target.parent:
        raise Invalid(f"{file.path!r} is behind a link, so it may lead out of {root}")
    return target


def _part_of(file: File) -> str:
    return name_of(file.path.encode())[:16].hex()


def _set_time(path: str | Path, file: File, folder: int | None = None) -> None:
    if file.mtime_ms > 0:
        with suppress(OSError, OverflowError, NotImplementedError):  # not every system keeps times
            os.utime(path, ns=(file.mtime_ms * 10**6,) * 2, dir_fd=folder, follow_symlinks=WINDOWS)  # it has no choice


class _Download:
    def __init__(self, connection: Connection, root: Path, progress: Progress):
        self._connection, self._root, self._progress = connection, root, progress
        self._transfer = Transfer(connection, self._get)
        self.targets: list[_Target] = []
        self._parts: Locked  # the folder, while the targets are written
        self._mode = 0  # what the umask leaves of 0o777
        self._lock = threading.Lock()  # for the two above, and the targets

    def find_targets(self, files: Sequence[File]) -> None:
        checked = set()
        for file in files:
            folder, _, name = file.path.rpartition("/")
            if file.kind == LINK or folder not in checked or name == ".." or file.path.startswith("/"):
                choose(self._root, file)
                checked.add(folder)
            if not _is_there(f"{self._root}/{file.path}", file, self._progress):
                self.targets.append(_Target(file, file.count))

    # ---- parts ----------------------------------------------------------------------------------

    def _try_lock(self) -> bool:
        self._root.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.mkdir(self._root / PARTS, 0o700)
        with suppress(BlockingIOError, FileNotFoundError):
            self._parts = Locked(str(self._root / PARTS), is_folder=True)
            return True
        return False

    def _unlock(self) -> None:
        with self._lock, suppress(OSError):
            self._parts.close(os.rmdir)  # unless it has parts

    def _resume(self, target: _Target) -> None:
        """Finds the chunks that an earlier download has left in the part."""
        file, part = target.file, self._parts.find(_part_of(target.file))
        status = os.stat(part, dir_fd=self._parts.fd, follow_symlinks=False)
        if not stat.S_ISREG(status.st_mode) or status.st_nlink != 1:
            os.unlink(part, dir_fd=self._parts.fd)
            return
        os.chmod(part, 0o600, dir_fd=self._parts.fd)  # a complete part has the permissions of its file
        present = []
        with opened(part, os.O_RDONLY, self._parts.fd) as fd:
            for index in range(file.count):
                if _has_chunk(fd, file, index):
                    present.append(index)
                    self._progress.count(skipped=file.chunk_size(index))
        target.present = frozenset(present)
        target.missing -= len(present)

    def _prepare(self) -> None:
        # Reading the umask changes it for all threads, so a new folder tells.
        probe = self._parts.find("umask")
        with suppress(FileExistsError):
            os.mkdir(probe, dir_fd=self._parts.fd)
        self._mode = stat.S_IMODE(os.stat(probe, dir_fd=self._parts.fd).st_mode)
        os.rmdir(probe, dir_fd=self._parts.fd)
        parts = set(os.listdir(self._parts.fd or self._parts.path))
        for target in self.targets:
            if parts and target.file.kind == REGULAR and _part_of(target.file) in parts:
                self._resume(target)
        disk = shutil.disk_usage(self._root)
        needed = sum(min(target.file.size, target.missing * CHUNK) for target in self.targets)
        if disk.total and needed > disk.free:
            raise Exhausted(
                f"the files need {format_bytes(needed)} more in {self._root}, and its disk has "
                f"{format_bytes(disk.free)} free; make room, or choose another directory"
            )

    def _finish(self, file: File, part: str) -> None:
        """Gives a complete part its name."""
        path = f"{self._root}/{file.path}"
        _set_time(part, file, self._parts.fd)
        try:
            os.rename(part, path, src_dir_fd=self._parts.fd)
        except FileNotFoundError:
            os.makedirs(os.path.dirname(path), exist_ok=True)
            os.rename(part, path, src_dir_fd=self._parts.fd)

    def _write(self, target: _Target, index: int, chunk: bytes) -> None:
        """Writes a chunk, unless it is empty, and finishes the part if nothing is missing then."""
        file, part = target.file, self._parts.find(_part_of(target.file))
        with self._lock:
            self._transfer.check()  # a request may end after the download has been interrupted
            with opened(part, os.O_WRONLY | os.O_CREAT, self._parts.fd) as fd:
                write_at(fd, chunk, index * CHUNK)
                os.close(os.dup(fd))  # a network file system reports a full disk only then
                target.missing -= bool(chunk)
                if target.missing:
                    return
                os.ftruncate(fd, file.size)
                if not WINDOWS:
                    os.fchmod(fd, file.mode & self._mode)
                    self._finish(file, part)
                    _write_stamp(fd, file)
                    return
            self._finish(file, part)  # Windows renames no open file, and has neither permissions nor stamps

    # ---- getting the files ----------------------------------------------------------------------

    async def _get_alone(self, target: _Target, index: int) -> bytes | None:
        """Returns a chunk, or notes why its file cannot arrive."""
        keeper = target.file.keeper
        target.error = target.error or (keeper.error if keeper else None)
        if target.error:
            return None
        try:
            return await get_chunk(self._transfer.connection, target.file.chunk_name(index), keeper)
        except Error as error:
            if not keeper and not isinstance(error, NotFound):
                raise
            if keeper and not isinstance(error, (NotFound, Corrupt)):
                keeper.error = error
            target.error = error
            return None

    async def _get_batch(self, pieces: list[tuple[_Target, int]]) -> dict[bytes, bytes]:
        """Returns chunks of the masters by their names."""
        names = [target.file.chunk_name(index).hex() for target, index in pieces if not target.file.keeper]
        if not names:
            return {}
        batch = await self._transfer.connection.get_chunks(hashes=",".join(names))
        return {name_of(chunk): chunk for chunk in split_batch(batch)}

    async def _get(self, pieces: list[tuple[_Target, int]]) -> None:
        """A chunk that the batch lacks is requested alone: then the master repairs it, or says why not."""
        batch = await self._get_batch(pieces)
        for target, index in pieces:
            file = target.file
            if (chunk := batch.get(file.chunk_name(index)) or await self._get_alone(target, index)) is None:
                continue
            if len(chunk) != file.chunk_size(index):
                raise Corrupt(f"{file.path!r}: a chunk does not match the file's size")
            await self._connection.transport.call(partial(self._write, target, index, chunk))
            self._progress.count(moved=len(chunk))

    async def _produce(self) -> None:
        for target in sorted(self.targets, key=lambda target: target.file.keeper is not None):
            if target.file.kind == REGULAR and not target.missing:
                await self._connection.transport.call(partial(self._write, target, 0, b""))
            for index in range(target.file.count):
                if index not in (target.present or ()):
                    self._transfer.add((target, index), target.file.chunk_size(index))
                    await self._transfer.drain(WAITING)

    def _make_others(self) -> None:
        """Creates the links and folders. Their times come last, because new entries change them."""
        others = [target.file for target in self.targets if target.file.kind != REGULAR]
        for file in others:
            path = choose(self._root, file)  # again, because there are new links
            (path if file.kind == FOLDER else path.parent).mkdir(parents=True, exist_ok=True)
            if file.kind == LINK:
                path.symlink_to(file.text)
        for file in others:
            _set_time(self._root / file.path, file)

    async def write_targets(self) -> None:
        transport, waits = self._connection.transport, False
        while not self._try_lock():
            if not waits:
                self._progress.erase()
                logger.warning("waiting for another fetch into %s", self._root)
            waits = True
            await transport.sleep(0.1)
        try:
            if waits:  # the other one may have written the same files
                files, self.targets = [target.file for target in self.targets], []
                await transport.call(lambda: self.find_targets(files))
            await transport.call(self._prepare)
            self._progress.set_verb("fetching")
            await self._transfer.run(sum(target.missing for target in self.targets), self._produce)
            await transport.call(self._make_others)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise Exhausted(
                    f"cannot write into {self._root}: {error.strerror}; make room, and the same call continues"
                ) from error
            raise
        finally:
            self._unlock()


def _describe_failure(file: File, error: Error) -> str:
    if keeper := file.keeper:
        return f"rank {keeper.rank}: {file.path} is on worker {keeper.worker_name}: {error}"
    return f"cannot fetch {file.path}: {error}"


def _adapt(files: list[File]) -> list[File]:
    """Returns the entries as macOS or Windows can store them, and tells what differs."""
    if WINDOWS:  # links need a privilege there, and their targets mean other things
        if links := [f"{file.path} -> {file.text}" for file in files if file.kind == LINK]:
            logger.warning("%d links are left out on Windows: %s", len(links), ", ".join(links[:SHOWN]))
        files = [file for file in files if file.kind != LINK]
    local = choose_local((file.path for file in files), WINDOWS)
    if changed := [f"{path} as {new}" for path, new in local.items() if path != new]:
        logger.warning("%d files arrive with names that suit this system: %s", len(changed), ", ".join(changed[:SHOWN]))
    return [replace(file, path=local[file.path]) for file in files]


async def download(connection: Connection, files: Sequence[File], directory: Path) -> list[Path]:
    """Writes entries into a directory, and returns the paths of the files and links.

    One that is there already is left alone. Raises :class:`Exists` if it has another content. If the
    cluster cannot deliver some files, the others arrive, and then the first reason is raised.
    """
    failures = [(file, file.keeper.error) for file in files if file.kind > LINK and file.keeper and file.keeper.error]
    files, root = [file for file in files if file.kind <= LINK], await connection.transport.call(directory.resolve)
    files = files if LINUX else _adapt(files)
    with Progress("checking", "fetched", sum(file.size for file in files)) as progress:
        job = _Download(connection, root, progress)
        await connection.transport.call(lambda: job.find_targets(files))
        if job.targets:
            await job.write_targets()
    failures += [(target.file, target.error) for target in job.targets if target.error]
    if failures:
        more = [f"and {len(failures) - SHOWN} more"] if len(failures) > SHOWN else []
        raise type(failures[0][1])("\n".join([*(_describe_failure(*failure) for failure in failures[:SHOWN]), *more]))
    return [root / file.path for file in files if file.kind != FOLDER]
