"""Chunks and lists of files.

Files are cut into chunks of 256 KiB, whose names are hashes of their bytes. A bundle is the list of
the files with the names of their chunks (actors/protocol/messages/bundle.h has the format).
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

import msgpack

from nexus._client.job_files import link_is_inside
from nexus.errors import Corrupt, Error, Invalid

if TYPE_CHECKING:
    from nexus._client.client import Connection

CHUNK = 256 << 10
NAME = 32  # bytes of a chunk's name
PARTS = 512  # chunks of a list of files
FILES = 1_000_000  # in a list
BATCH = 32  # chunks in one request (actors/protocol/messages/chunk_batch.h)
TRIES = 3  # to get a chunk that arrives damaged
REGULAR, FOLDER, LINK, LEFT_OUT = range(4)  # kinds of entries; from the last on they are notes


@dataclass
class Keeper:
    """A worker that has kept outputs of a run (actors/protocol/messages/kept.h)."""

    job: str
    rank: int
    attempt: int
    worker_name: str
    error: Error | None = None  # why it is not asked any more


@dataclass(slots=True)
class File:
    """An entry of a bundle."""

    path: str
    mode: int
    size: int
    chunks: bytes = b""  # their names
    mtime_ms: int = 0
    kind: int = REGULAR
    text: str = ""  # the target of a link, or why something is left out
    keeper: Keeper | None = None  # None: the masters have it
    age: int = 0  # of an output: how many attempts before its run it was written

    @property
    def count(self) -> int:
        """The number of chunks."""
        return len(self.chunks) // NAME

    def chunk_name(self, index: int) -> bytes:
        return self.chunks[index * NAME : (index + 1) * NAME]

    def chunk_size(self, index: int) -> int:
        return min(CHUNK, self.size - index * CHUNK)


def name_of(chunk: bytes) -> bytes:
    return blake2b(chunk, digest_size=NAME).digest()


def cut(data: bytes, size: int) -> list[bytes]:
    return [data[at : at + size] for at in range(0, len(data), size)]


def _list_fields(file: File) -> list[Any]:
    return [file.path, file.mode, file.size, file.mtime_ms, file.chunks, file.kind, file.text, file.age]


def encode(files: list[File], others: list[File]) -> list[bytes]:
    """Returns the chunks of a bundle of sorted entries. The name of the last one is the bundle's."""
    parts = cut(msgpack.packb([files, b"", others, [], 0], default=_list_fields), CHUNK)
    if len(parts) > PARTS:
        raise Invalid(f"the list of files is longer than {PARTS * CHUNK >> 20} MiB: pack the files into an archive")
    return parts if len(parts) == 1 else [*parts, msgpack.packb([[], b"".join(map(name_of, parts))])]


def join_batch(chunks: list[bytes]) -> bytes:
    return b"".join(len(chunk).to_bytes(4, "little") + chunk for chunk in chunks)


def split_batch(batch: bytes) -> list[bytes]:
    """Returns the chunks of a batch. The caller checks each with its name."""
    chunks: list[bytes] = []
    at = 0
    while at < len(batch) and len(chunks) < BATCH:
        end = at + 4 + int.from_bytes(batch[at : at + 4], "little")
        chunks.append(batch[at + 4 : end])
        at = end
    return chunks


async def get_chunk(connection: Connection, name: bytes, keeper: Keeper | None) -> bytes:
    """Gets a chunk and checks it."""
    run: dict[str, Any] = {"job": keeper.job, "rank": keeper.rank, "attempt": keeper.attempt} if keeper else {}
    for _ in range(TRIES):
        chunk = await connection.get_chunk(name.hex(), **run)
        if name_of(chunk) == name:
            return chunk
    raise Corrupt("a master has sent a damaged chunk; try again")


def _decode(data: bytes) -> Any:
    return msgpack.unpackb(data, max_array_len=FILES)


def _read_entry(
    keeper: Keeper | None,
    path: str,
    mode: int,
    size: int,
    mtime_ms: int,
    chunks: bytes,
    kind: int = REGULAR,
    text: str = "",
    age: int = 0,
    *_: Any,
) -> File:
    if not all(isinstance(number, int) and number >= 0 for number in (mode, size, mtime_ms, kind, age)):
        raise Corrupt(f"{path!r}: a number of its entry is negative or not whole")
    if len(chunks) != -(-size // CHUNK) * NAME:
        raise Corrupt(f"{path!r}: the number of chunks does not match the file's size")
    if kind == LINK and not link_is_inside(path, text):
        raise Corrupt(f"{path!r}: the link leads out of its folder")
    return File(path, mode & 0o777, size, chunks, mtime_ms, kind, text, keeper, age)


async def read_bundle(connection: Connection, name: str, keeper: Keeper | None = None) -> list[File]:
    """Gets the entries of a bundle. They come from a worker, so they are checked."""
    files, parts, *rest = _decode(await get_chunk(connection, bytes.fromhex(name), keeper))
    if len(parts) > PARTS * NAME:
        raise Corrupt("the list of files is too long")
    if parts:
        text = b"".join([await get_chunk(connection, part, keeper) for part in cut(parts, NAME)])
        whole: list[Any] = await connection.transport.call(partial(_decode, text))
        files, _, *rest = whole
    return [_read_entry(keeper, *entry) for entries in (files, *rest[:2]) for entry in entries]
