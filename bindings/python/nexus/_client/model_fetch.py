"""Fills the part of one file of a model, and checks it, as cli/client/model_fetch.h describes."""

from __future__ import annotations

import logging
import time
from functools import partial
from typing import TYPE_CHECKING, Any

from nexus._client.bundle import CHUNK
from nexus._client.model_part import START, Part
from nexus._client.progress import Progress
from nexus._client.transfer import adapt
from nexus.errors import Corrupt, NotFound

if TYPE_CHECKING:
    from nexus._client.client import Connection

logger = logging.getLogger("nexus")


class Fetch:
    """query: the arguments that name the file."""

    def __init__(self, connection: Connection, part: Part, **query: Any):
        self._connection, self._part, self._query, self._call = connection, part, query, connection.transport.call
        self._size = self._checked = 0
        self._has_repaired = False

    async def _fill(self, offset: int, end: int, progress: Progress) -> None:
        length = CHUNK
        while offset < end:
            begun = time.monotonic()
            wanted = min(length, end - offset)
            piece = await self._connection.read_model_file(**self._query, offset=offset, length=wanted)
            if not 0 < len(piece.data) <= wanted or piece.size != self._size:
                raise Corrupt("the masters disagree about the size of the model")
            await self._call(partial(self._part.write, offset, piece.data))
            offset += len(piece.data)
            progress.count(moved=len(piece.data))
            length = adapt(length, length, time.monotonic() - begun, self._connection.round_trip)

    async def _check_range(self, progress: Progress) -> None:
        first = self._checked
        found = await self._connection.read_model_checksum(**self._query, offset=first)
        if not 0 < found.length <= self._size - first:
            raise Corrupt("the masters disagree about the size of the model")
        self._checked += found.length
        progress.count()  # it does not stall
        matches = partial(self._part.matches, first, found.length, found.checksum)
        if await self._call(matches):
            return
        self._has_repaired = True
        progress.count(skipped=-found.length)
        await self._fill(first, self._checked, progress)
        if not await self._call(matches):
            raise Corrupt(
                f"{self._part.path} differs from the model after byte {first}, also after a second "
                "download; check this disk, and any proxy before the masters"
            )

    async def run(self) -> None:
        part, start = self._part, await self._connection.read_model_file(**self._query, length=START)
        if not start.size:
            raise Corrupt("the answer lacks X-Nexus-Size")
        self._size = start.size
        kept = part.size if part.size <= start.size and await self._call(part.read_start) == start.data else 0
        if not kept:
            await self._call(part.clear)
            await self._call(partial(part.write, 0, start.data))
        with Progress("fetching", "fetched", start.size) as progress:
            progress.count(skipped=kept, moved=part.size - kept)
            await self._fill(part.size, start.size, progress)
            try:
                while self._checked < start.size:
                    await self._check_range(progress)
                    kept = kept if self._checked < kept else 0
            except NotFound:  # the model is deleted by now. TLS has protected what this call has fetched
                if self._has_repaired:
                    raise
        if kept:
            logger.warning(
                "this master cannot check what an earlier call has left in %s; if this machine has crashed "
                "since, download the model again",
                part.path,
            )
        elif self._has_repaired:
            logger.warning("%s was damaged, and is repaired", part.path)
