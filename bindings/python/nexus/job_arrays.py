"""Arrays of jobs: one submission, and a job for each index."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from typing import Any

from nexus._client.client import Connection, run
from nexus.api import JobArrayDetail, JobInfo
from nexus.errors import Deadline, Unavailable
from nexus.jobs import ENDED, OUTAGE, PAUSE, WAIT, Job, JobFailed, Paths, send_job

PAGE = 1000


async def submit_array(
    connection: Connection, job: Job | str | os.PathLike[str] | Mapping[str, Any], files: Paths
) -> str:
    """Sends a job with the field ``array``, and its files. Returns the array's ID."""
    return (await send_job(connection, job, files, as_array=True)).array_id


class AsyncSubmittedArray:
    """An array of jobs, for asyncio."""

    def __init__(self, connection: Connection, array_id: str):
        self._connection = connection
        self.id = array_id

    def __repr__(self) -> str:
        return f"<nexus array {self.id}>"

    async def detail(self) -> JobArrayDetail:
        """Returns how many members wait, run and have ended."""
        return await self._connection.get_job_array(self.id)

    async def members(self) -> list[JobInfo]:
        """Returns all members, in the order of the field ``array``. Each has its ``array_index``."""
        page = await self._connection.list_jobs(array=self.id, limit=PAGE)
        members = list(page.jobs)
        while page.next:
            page = await self._connection.list_jobs(array=self.id, limit=PAGE, cursor=page.next)
            members += page.jobs
        return members

    async def stop(self) -> None:
        """Stops all members that have not ended."""
        await self._connection.stop_job_array(self.id)

    async def wait(self, timeout: float | None = None) -> JobArrayDetail:
        """Waits until all members have ended.

        timeout: Seconds to wait at most. The array continues afterwards.

        Raises :class:`JobFailed` if a member has not succeeded, and :class:`Deadline` after ``timeout``.
        """
        answered = time.monotonic()
        until = answered + (float("inf") if timeout is None else timeout)
        index = 0
        while True:
            wait_ms = int(1000 * max(0.0, min(WAIT, until - time.monotonic())))
            try:
                detail = await self._connection.get_job_array(self.id, index=index, wait=f"{wait_ms}ms")
            except (Unavailable, Deadline):
                if time.monotonic() - answered > OUTAGE:
                    raise
            else:
                answered, index = time.monotonic(), detail.index
                if detail.phase == "succeeded":
                    return detail
                if detail.phase in ENDED:
                    raise _describe_failure(detail)
            if time.monotonic() >= until:
                raise Deadline(f"array {self.id} has not ended within {timeout:g} s; it continues")
            await self._connection.transport.sleep(PAUSE / 4)


def _describe_failure(detail: JobArrayDetail) -> JobFailed:
    array = detail.array
    reason = f"of {array.size} members, {array.failed} have failed and {array.cancelled} were cancelled"
    examples = [
        f"\n  {member.id} (index {member.index}): {member.message}"
        for member in detail.members
        if member.phase != "succeeded"
    ]
    failure = JobFailed(f"array {array.id}: {reason}{''.join(examples)}")
    failure.job_id, failure.phase, failure.reason = array.id, detail.phase, reason
    return failure


class SubmittedArray:
    """An array of jobs. Its methods are those of :class:`AsyncSubmittedArray`."""

    def __init__(self, array: AsyncSubmittedArray):
        self._array = array
        self.id = array.id

    def __repr__(self) -> str:
        return repr(self._array)

    def detail(self) -> JobArrayDetail:
        """Returns how many members wait, run and have ended."""
        return run(self._array.detail())

    def members(self) -> list[JobInfo]:
        """Returns all members, in the order of the field ``array``."""
        return run(self._array.members())

    def stop(self) -> None:
        """Stops all members that have not ended."""
        run(self._array.stop())

    def wait(self, timeout: float | None = None) -> JobArrayDetail:
        """Waits until all members have ended. Raises :class:`JobFailed` if one has not succeeded."""
        return run(self._array.wait(timeout))
