"""Chooses a model of a job, and downloads it into a file, as cli/client/model.h describes."""

from __future__ import annotations

import logging
import math
import os
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from nexus import _durable_file
from nexus._client.bundle import CHUNK
from nexus._client.progress import Progress
from nexus._client.transfer import adapt
from nexus._system import Locked, read_at, write_at
from nexus.errors import Conflict, Corrupt, Deadline, Exists, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from nexus._client.client import Connection
    from nexus.api import ModelList, SavedModel

logger = logging.getLogger("nexus")

WAIT, REMIND, RECENT = 20.0, 60.0, 600.0  # seconds
ATTEMPTS = 5
START = 4096  # bytes that tell whether a part is of this file


class _Part:
    """The file while it is incomplete. It is locked until it is closed."""

    def __init__(self, target: Path):
        if target.exists() and not target.is_file():
            raise Invalid(f"{target} is not a regular file; choose another name")
        self.path = f"{target}.part"
        try:
            self._locked = Locked(self.path)
        except BlockingIOError:
            raise Conflict(f"another download writes {target}; wait for it, or choose another name") from None
        assert self._locked.fd is not None
        self._fd = self._locked.fd
        status = os.fstat(self._fd)
        self.size = status.st_size
        self.recent = time.time() - status.st_mtime < RECENT

    def read_start(self) -> bytes:
        return read_at(self._fd, START, 0)

    def write(self, offset: int, data: bytes) -> None:
        """Replaces what follows the offset."""
        os.ftruncate(self._fd, offset)
        self.size = offset
        write_at(self._fd, data, offset)
        self.size += len(data)

    def finish(self, target: Path) -> None:
        self._locked.close(lambda path: _durable_file.replace(path, target))

    def close(self) -> None:
        self._locked.close(None if self.size else os.unlink)


async def _wait_for_fresh(connection: Connection, job_id: str, timeout: float) -> None:
    """Asks for a fresh model, and returns when the masters have it, or when the job has ended."""
    listed = await connection.refresh_job_model(job_id)
    requested, begun, due, told = listed.requested, time.monotonic(), REMIND, ""
    while not listed.ended and listed.answered < requested:
        waited = time.monotonic() - begun
        why = listed.note or "a rank saves it at its next exchange, and its worker copies it to the masters"
        if waited >= timeout:
            raise Deadline(f"job {job_id} has no fresh model after {timeout:g} s: {why}")
        if waited >= due or listed.note != told:
            logger.warning("waiting for a fresh model of %s: %s", job_id, why)
            due, told = waited + REMIND, listed.note
        listed = await connection.list_job_models(job_id, index=listed.index,
                                                  wait=math.ceil(min(WAIT, timeout - waited) * 1000))


def _choose(listed: ModelList, job_id: str, at: int | None) -> SavedModel:
    if not listed.models:
        raise NotFound(f"job {job_id} has no model: {listed.note}")
    for model in reversed(listed.models):
        if at in (None, model.progress):
            return model
    if any(model.progress == at for model in listed.dropped):
        raise NotFound(f"the model of job {job_id} at progress {at} is gone; models of this job were last "
                       f"{listed.why_dropped}")
    raise NotFound(f"job {job_id} has no model at progress {at}, only at "
                   f"{', '.join(str(model.progress) for model in listed.models)}")


async def _download(connection: Connection, job_id: str, model: SavedModel, part: _Part) -> None:
    read, call = partial(connection.read_model_file, job_id, model=model.bundle), connection.transport.call
    start = await read(length=START)
    if not start.size:
        raise Corrupt("the answer lacks X-Nexus-Size")
    with Progress("fetching", "fetched", start.size) as progress:
        if part.size <= start.size and await call(part.read_start) == start.data:
            progress.count(skipped=part.size)
        else:
            await call(partial(part.write, 0, start.data))
            progress.count(moved=part.size)
        length = CHUNK
        while part.size < start.size:
            begun = time.monotonic()
            piece = await read(offset=part.size, length=length)
            if not piece.data or piece.size != start.size:
                raise Corrupt("the masters disagree about the size of the model")
            await call(partial(part.write, part.size, piece.data))
            progress.count(moved=len(piece.data))
            length = adapt(length, length, time.monotonic() - begun, connection.round_trip)


async def _take_into(connection: Connection, job_id: str, part: _Part, at: int | None, fresh: bool) -> SavedModel:
    listed = await connection.list_job_models(job_id)
    model = _choose(listed, job_id, at)
    if at is None and not fresh and not listed.ended and part.recent:
        start = await connection.transport.call(part.read_start)
        for earlier in listed.models[:-1]:
            if earlier.bundle.encode() in start:
                logger.warning("continuing with the model in %s, although the job has a newer one", part.path)
                model = earlier
    if listed.note and at is None:
        logger.warning("job %s has no newer model: %s", job_id, listed.note)
    try:
        await _download(connection, job_id, model, part)
    except (Unavailable, Deadline) as error:
        raise type(error)(f"the transfer has stopped, and the same call continues it: {error}") from None
    return model


async def take(connection: Connection, job_id: str, target: Path, *, at: int | None, fresh: bool,
               timeout: float | None) -> SavedModel:
    """Writes or replaces the file, and returns its model."""
    if fresh and at is not None:
        raise Invalid("give either fresh or at")
    # The first request fails quickly if the cluster is not there. The later ones outlast a master.
    listed = await connection.list_job_models(job_id)
    patient, call = connection.make_patient(threading.Event()), connection.transport.call
    part = await call(partial(_Part, target))
    try:
        if fresh and not listed.ended:
            await _wait_for_fresh(patient, job_id, math.inf if timeout is None else timeout)
        for _ in range(ATTEMPTS - 1):  # the model may be replaced just before a master holds it
            with suppress(NotFound):
                model = await _take_into(patient, job_id, part, at, fresh)
                break
        else:
            model = await _take_into(patient, job_id, part, at, fresh)
        await call(partial(part.finish, target))
    finally:
        part.close()
    return model


def _is_there(target: Path, model: SavedModel) -> bool:
    """Returns whether the file is the whole download of this model. Raises if it is another one."""
    if not os.path.lexists(target):
        target.parent.mkdir(parents=True, exist_ok=True)
        return False
    if target.is_file():
        with target.open("rb") as stream:
            start = stream.read(START)
        if model.bundle.encode() in start and target.stat().st_size == 8 + int.from_bytes(start[:8], "little") + model.bytes:
            return True
    raise Exists(f"{target} exists and has another content; choose another directory")


async def fetch(connection: Connection, job_id: str, model: SavedModel, directory: Path) -> Path:
    """Puts the last model of a job that has not succeeded beside its outputs."""
    target = await connection.transport.call(directory.resolve) / "model.safetensors"
    if not await connection.transport.call(partial(_is_there, target, model)):
        await take(connection, job_id, target, at=None, fresh=False, timeout=None)
    logger.warning("%s has not succeeded; its last model, at progress %d, is %s", job_id, model.progress, target)
    return target
