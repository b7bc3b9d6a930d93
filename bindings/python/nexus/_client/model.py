"""Chooses a model of a job, and downloads it into a file or a folder, as cli/client/model.h describes."""

from __future__ import annotations

import logging
import math
import os
import re
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from nexus._client.model_fetch import Fetch
from nexus._client.model_part import START, Part
from nexus.errors import Corrupt, Deadline, Exists, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from nexus._client.client import Connection
    from nexus.api import ModelContents, ModelList, SavedModel

logger = logging.getLogger("nexus")

WAIT, REMIND = 20.0, 60.0  # seconds
ATTEMPTS = 5
WEIGHTS, ADAPTER_WEIGHTS = "model.safetensors", "adapter_model.safetensors"
#: As model_file_name_is_safe in actors/protocol/messages/model_download.h.
SAFE_NAME = re.compile(r"\w[\w.-]*\.(safetensors|json|txt|jinja|model|spm|tiktoken|codes)", re.ASCII)


class _Target:
    """The file or the folder. Its parts stay locked until it is closed. parts: by their names; "" for a file."""

    def __init__(self, path: str | os.PathLike[str]):
        self.path = Path(path)
        self.is_folder = os.fspath(path).endswith(("/", os.sep))
        self.parts: dict[str, Part] = {}
        self._is_new = False

    def open(self) -> None:
        """The parts with tensors tell which model an earlier call has begun."""
        if self.is_folder and not self.path.is_dir():
            self.path.mkdir()
            self._is_new = True
        self.is_folder = self.path.is_dir()
        for name in (WEIGHTS, ADAPTER_WEIGHTS) if self.is_folder else ("",):
            self.find_part(name)

    def find_part(self, name: str) -> Part:
        if self.is_folder and not SAFE_NAME.fullmatch(name):
            raise Corrupt("the model names a file that a folder cannot get")
        if name not in self.parts:
            self.parts[name] = Part(self.path / name)
        return self.parts[name]

    def close(self) -> None:
        for part in self.parts.values():
            part.close()
        if self._is_new:
            with suppress(OSError):  # it is not empty
                self.path.rmdir()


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
        listed = await connection.list_job_models(
            job_id, index=listed.index, wait=math.ceil(min(WAIT, timeout - waited) * 1000)
        )


def _choose(listed: ModelList, job_id: str, at: int | None) -> SavedModel:
    if not listed.models:
        raise NotFound(f"job {job_id} has no model: {listed.note}")
    for model in reversed(listed.models):
        if at in (None, model.progress):
            return model
    if any(model.progress == at for model in listed.dropped):
        raise NotFound(
            f"the model of job {job_id} at progress {at} is gone; models of this job were last {listed.why_dropped}"
        )
    raise NotFound(
        f"job {job_id} has no model at progress {at}, only at "
        f"{', '.join(str(model.progress) for model in listed.models)}"
    )


def _tell(target: _Target, contents: ModelContents, average: bool) -> None:
    if contents.left_out:
        logger.warning("%s", contents.left_out.removeprefix("warning: "))
    if contents.average and not average:
        logger.info("the model also has the moving average %s, which average=True takes", contents.average)
    if not target.is_folder:
        if target.path.suffix in (".pt", ".pth", ".bin", ".ckpt"):
            logger.warning(
                "%s is in the format safetensors: read it with safetensors.torch.load_file, not with torch.load",
                target.path,
            )
        return
    if contents.folder_note:
        logger.warning("%s: %s", target.path, contents.folder_note)


def _refuse_other_model(folder: Path, names: list[str]) -> None:
    """Raises if the folder has a file of another model that Transformers would read together with this one."""
    read = ["config.json", "adapter_config.json", "model.safetensors.index.json"]
    if "config.json" in names:
        read.append("generation_config.json")
    if "tokenizer_config.json" in names:
        read += ["tokenizer.json", "added_tokens.json", "special_tokens_map.json", "chat_template.jinja"]
    for name in read:
        if name not in names and (folder / name).exists():
            raise Exists(
                f"{folder / name} is not of this model, and Transformers would use it: delete it, or choose an "
                "empty folder"
            )


async def _download(connection: Connection, job_id: str, model: SavedModel, target: _Target, average: bool) -> None:
    """No file gets its name before all are whole."""
    contents, call = await connection.read_model_contents(job_id, model=model.bundle), connection.transport.call
    if average and not contents.average:
        raise Invalid(
            f"the model of job {job_id} at progress {model.progress} has no moving average: "
            'its script had none, or must name it, as in state={"ema": ema}'
        )
    if target.is_folder:
        await call(partial(_refuse_other_model, target.path, contents.files))
    names = contents.files if target.is_folder else [""]
    for name in names:
        part = await call(partial(target.find_part, name))
        file = name or None
        await Fetch(connection, part, job_id=job_id, model=model.bundle, file=file, average=average or None).run()
    for name in dict.fromkeys(names):
        await call(target.parts[name].finish)
    await call(partial(_tell, target, contents, average))


async def _take_into(
    connection: Connection, job_id: str, target: _Target, at: int | None, fresh: bool, average: bool
) -> SavedModel:
    listed = await connection.list_job_models(job_id)
    model = _choose(listed, job_id, at)
    for part in target.parts.values() if at is None and not fresh and not listed.ended else ():
        for earlier in listed.models[:-1]:
            if part.recent and earlier.bundle.encode() in part.start:
                logger.warning("continuing with the model in %s, although the job has a newer one", part.path)
                model = earlier
    if listed.note and at is None:
        logger.warning("job %s has no newer model: %s", job_id, listed.note)
    try:
        await _download(connection, job_id, model, target, average)
    except (Unavailable, Deadline) as error:
        raise type(error)(f"the transfer has stopped, and the same call continues it: {error}") from None
    return model


async def take(
    connection: Connection,
    job_id: str,
    path: str | os.PathLike[str],
    *,
    at: int | None,
    fresh: bool,
    timeout: float | None,
    average: bool = False,
) -> SavedModel:
    """Writes the file or the folder, and returns its model."""
    if fresh and at is not None:
        raise Invalid("give either fresh or at")
    # The first request fails quickly if the cluster is not there. The later ones outlast a master.
    listed = await connection.list_job_models(job_id)
    patient, target = connection.make_patient(threading.Event()), _Target(path)
    try:
        await connection.transport.call(target.open)
        if fresh and not listed.ended:
            await _wait_for_fresh(patient, job_id, math.inf if timeout is None else timeout)
        for _ in range(ATTEMPTS - 1):  # the model may be replaced just before a master holds it
            with suppress(NotFound):
                return await _take_into(patient, job_id, target, at, fresh, average)
        return await _take_into(patient, job_id, target, at, fresh, average)
    finally:
        target.close()


def _is_there(target: Path, model: SavedModel) -> bool:
    """Returns whether the file is the whole download of this model. Raises if it is another one."""
    if not os.path.lexists(target):
        target.parent.mkdir(parents=True, exist_ok=True)
        return False
    if target.is_file():
        with target.open("rb") as stream:
            start = stream.read(START)
        if (
            model.bundle.encode() in start
            and target.stat().st_size == 8 + int.from_bytes(start[:8], "little") + model.bytes
        ):
            return True
    raise Exists(f"{target} exists and has another content; choose another directory")


async def fetch(connection: Connection, job_id: str, model: SavedModel, directory: Path) -> Path:
    """Puts the last model of a job that has not succeeded beside its outputs."""
    target = await connection.transport.call(directory.resolve) / "model.safetensors"
    if not await connection.transport.call(partial(_is_there, target, model)):
        await take(connection, job_id, target, at=None, fresh=False, timeout=None)
    logger.warning("%s has not succeeded; its last model, at progress %d, is %s", job_id, model.progress, target)
    return target
