"""Sends the files of a job to the masters, as cli/client/upload.h describes."""

from __future__ import annotations

import logging
import os
import stat
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

from nexus._client import bundle, hash_cache
from nexus._client.bundle import CHUNK, FILES, FOLDER, LINK, NAME, File, name_of
from nexus._client.progress import Progress, format_bytes
from nexus._client.job_files import IGNORE, Found
from nexus._client.transfer import Transfer
from nexus._system import WINDOWS, is_executable, read_at
from nexus.errors import Conflict, Exhausted, Invalid

if TYPE_CHECKING:
    from nexus._client.client import Connection

logger = logging.getLogger("nexus")

QUESTION = 2048  # names in one request
QUESTION_SECONDS = 0.05  # of reading, before the masters are asked
WAITING = 8192  # chunks that are named and not yet sent


class Piece(NamedTuple):
    """A chunk that may have to be sent."""

    name: bytes
    size: int
    source: Path | bytes  # a file, or the bytes of a chunk of the list
    offset: int = 0
    version: tuple[int, int] = 0, 0  # size and time of the file when the chunk was named


def _version(fd: int) -> tuple[int, int]:
    status = os.fstat(fd)
    return status.st_size, status.st_mtime_ns


def _changed(path: Path) -> Conflict:
    return Conflict(
        f"{path} has changed while it was read; submit the job again when the file is complete, or name it in {IGNORE}"
    )


def _describe(status: os.stat_result) -> tuple[int, int]:
    """Returns the permissions and the time with which something travels."""
    return 0o755 if status.st_mode & stat.S_IXUSR else 0o644, max(status.st_mtime_ns // 10**6, 0)


def read_piece(piece: Piece, checked: bool = False) -> bytes:
    """Reads a chunk again. Unless checked, it trusts a file whose size and time are unchanged: the master
    checks. A file may grow meanwhile, as a log does."""
    if isinstance(piece.source, bytes):
        return piece.source
    with piece.source.open("rb", buffering=0) as stream:
        chunk, version = read_at(stream.fileno(), piece.size, piece.offset), _version(stream.fileno())
    if version != piece.version and version[0] <= piece.version[0]:
        raise _changed(piece.source)
    if (checked or version != piece.version) and name_of(chunk) != piece.name:
        hash_cache.forget(piece.source.stat())  # the name may be a remembered one
        raise _changed(piece.source)
    return chunk


def _name_file(path: Path, fd: int, status: os.stat_result, cache: hash_cache.Entry) -> Iterator[Piece]:
    """Yields the chunks of a file. Reads those whose names are not remembered."""
    version, offsets = (status.st_size, status.st_mtime_ns), range(0, status.st_size, CHUNK)
    for first in range(0, len(offsets), hash_cache.BLOCK):
        block = offsets[first : first + hash_cache.BLOCK]
        known, names = bundle.cut(cache.get(first, len(block)), NAME), []
        for index, offset in enumerate(block):
            size = min(CHUNK, status.st_size - offset)
            chunk = b"" if known else read_at(fd, size, offset)
            if (not known and len(chunk) != size) or _version(fd) != version:
                raise _changed(path)
            names.append(known[index] if known else name_of(chunk))
            yield Piece(names[-1], size, path, offset, version)
        if not known:
            cache.put(first, b"".join(names))


def name_pieces(files: Found, base: Sequence[File] = ()) -> Iterator[Piece]:
    """Yields the chunks of the files, then those of their list. The last one names the bundle. It also has
    the entries of base that the files do not replace."""
    entries, others, has_grown = [], [], False
    for target in sorted(files, key=str.encode):
        path, names = files[target], bytearray()
        with path.open("rb", buffering=0) as stream:
            status = os.fstat(stream.fileno())
            with hash_cache.Entry(stream.fileno(), status) as cache:
                for piece in _name_file(path, stream.fileno(), status, cache):
                    names += piece.name
                    yield piece
        has_grown |= cache.writes
        mode, mtime_ms = _describe(status)
        if WINDOWS:
            mode = 0o755 if is_executable(path) else 0o644
        entries.append(File(target, mode, status.st_size, bytes(names), mtime_ms))
    if has_grown:
        hash_cache.trim()
    for target, other in sorted(files.others.items(), key=lambda item: item[0].encode()):
        mode, mtime_ms = _describe(other.source.lstat())
        others.append(File(target, mode, 0, b"", mtime_ms, LINK if other.link else FOLDER, other.link))
    for entry in base:
        if entry.path not in files and entry.path not in files.others:
            (others if entry.kind in (FOLDER, LINK) else entries).append(entry)
    for chunk in bundle.encode(*(sorted(part, key=lambda entry: entry.path.encode()) for part in (entries, others))):
        yield Piece(name_of(chunk), len(chunk), chunk)


def _measure(files: Found, limit: int) -> int:
    """Returns the size of all files. Raises if the masters do not accept so many."""
    if (count := max(len(files), len(files.others))) > FILES:
        raise Invalid(f"{count} files are too many, the limit is {FILES}: pack them into an archive")
    total = sum(os.stat(path).st_size for path in files.values())
    if total <= limit:
        return total
    sizes = sorted(((path.stat().st_size, target) for target, path in files.items()), reverse=True)
    largest = ", ".join(f"{target} ({format_bytes(size)})" for size, target in sizes[:3])
    raise Invalid(
        f"the files of the job have {format_bytes(total)}, and the limit is {format_bytes(limit)}. The "
        f"largest are {largest}. To leave files out, name them in {IGNORE}. The masters' files.job_size "
        "and files.size, or their disk, set the limit"
    )


class _Upload:
    def __init__(self, connection: Connection, files: Found, progress: Progress, base: Sequence[File] = ()):
        self.transfer = Transfer(connection, self._send)
        self.bundle = b""
        self._connection, self._progress = self.transfer.connection, progress
        self._pieces = name_pieces(files, base)
        self._seen: set[bytes] = set()

    def _read_some(self, seconds: float) -> list[Piece] | None:
        """Returns the new chunks that can be named in this time, or None after the last one."""
        until, pieces, ended = monotonic() + seconds, [], True
        for piece in self._pieces:
            self.bundle, ended = piece.name, False
            if piece.name in self._seen:
                self._skip(piece)
            else:
                self._seen.add(piece.name)
                pieces.append(piece)
            if len(pieces) == QUESTION or monotonic() > until:
                break
        return None if ended else pieces

    def _skip(self, piece: Piece) -> None:
        self._progress.count(skipped=0 if isinstance(piece.source, bytes) else piece.size)

    async def produce(self) -> None:
        transport, taken = self._connection.transport, 0.0
        # Over a long round trip, questions take at most half of the time.
        while (pieces := await transport.call(partial(self._read_some, QUESTION_SECONDS + taken))) is not None:
            self.transfer.check()
            if not pieces:
                continue
            begun = monotonic()
            answer = await self._connection.find_missing_chunks(hashes=[piece.name.hex() for piece in pieces])
            taken, missing = min(monotonic() - begun, 1.0), set(answer.missing)
            for piece in pieces:
                if piece.name.hex() in missing:
                    self._progress.set_verb("sending")
                    self.transfer.add(piece, piece.size)
                else:
                    self._skip(piece)
            await self.transfer.drain(WAITING)

    async def _put(self, piece: Piece) -> None:
        transport = self._connection.transport
        chunk = await transport.call(lambda: read_piece(piece))
        try:
            await self._connection.put_chunk(piece.name.hex(), chunk)
        except Invalid:  # the master refuses a chunk with another hash, but only this side can name the file
            await transport.call(lambda: read_piece(piece, checked=True))
            raise

    async def _put_batch(self, pieces: list[Piece]) -> None:
        chunks = await self._connection.transport.call(lambda: [read_piece(piece, checked=True) for piece in pieces])
        await self._connection.put_chunks(bundle.join_batch(chunks))

    async def _send(self, pieces: list[Piece]) -> None:
        try:
            await (self._put(pieces[0]) if len(pieces) == 1 else self._put_batch(pieces))
        except Exhausted as error:
            raise Exhausted(f"cannot send the files of the job: {error}") from None
        self._progress.count(moved=sum(piece.size for piece in pieces if not isinstance(piece.source, bytes)))


async def send(connection: Connection, files: Found, base: Sequence[File] = ()) -> str:
    """Sends the chunks that the masters don't have. Returns the name of the bundle."""
    limit = (await connection.find_missing_chunks(hashes=["00" * NAME])).job_size  # a question needs a chunk
    total = await connection.transport.call(lambda: _measure(files, limit))
    if left_out := files.describe_left_out():
        logger.warning("%s", left_out)
    with Progress("reading", "sent", total) as progress:
        upload = _Upload(connection, files, progress, base)
        await upload.transfer.run(len(files) + total // CHUNK, upload.produce)
    return upload.bundle.hex()
