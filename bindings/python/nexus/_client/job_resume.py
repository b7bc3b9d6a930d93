"""Continues an ended job as a new one, as cli/job/job_resume.c does."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from nexus._client import bundle, job_files, upload
from nexus._client.client import Connection
from nexus.api import JobInfo, JobSpec
from nexus.errors import NotFound

_OWN_START = ("after", "after_any", "after_failure", "array", "env")  # the masters add the former env
_WITH_CODEC = ("aggregation", "diloco_options")


def describe(former: JobInfo, at: int | None, changes: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields of the new job. A section of the changes replaces only the entries that it has."""
    fields = {name: value for name, value in dataclasses.asdict(former.spec).items() if name not in _OWN_START}
    if "placement" in changes:
        del fields["across_sites"]  # it follows from placement
    for name, value in changes.items():
        is_section = name != "gang" and isinstance(value, Mapping) and isinstance(fields.get(name), dict)
        if is_section and name in _WITH_CODEC and "codec" in value:
            del fields[name]["int2"]  # it follows from codec
        fields[name] = {**fields[name], **value} if is_section else value
    return {**fields, "resume": former.id, "resume_at": -1 if at is None else at}


async def _read_former_files(connection: Connection, former: JobSpec, files: list[str]) -> list[bundle.File]:
    """If the masters have given them up for room, the user can send all of them again."""
    try:
        return await bundle.read_bundle(connection, former.bundle) if former.bundle else []
    except NotFound as error:
        if not former.files or set(former.files) - set(files):
            raise NotFound(f"the former files are gone; send all of {', '.join(former.files)}: {error}") from None
        return []


async def resume(
    connection: Connection,
    job_id: str,
    at: int | None,
    files: list[str],
    changes: Mapping[str, Any],
    convert: Callable[[object], str],
) -> str:
    """Returns the ID of the new job. convert: for values that JSON has no type for."""
    former = (await connection.get_job(job_id)).job
    fields = describe(former, at, changes)
    if files and not former.purged_ms:
        found = await connection.transport.call(lambda: job_files.find((Path(), files)))
        fields["bundle"] = await upload.send(
            connection, found, await _read_former_files(connection, former.spec, files)
        )
        fields["files"] = list(dict.fromkeys([*former.spec.files, *files]))
    answer = await connection.request(
        "POST",
        "/api/v1/jobs",
        content=json.dumps(fields, default=convert).encode(),
        headers={"Content-Type": "application/json"},
    )
    return JobInfo.read(answer).id
