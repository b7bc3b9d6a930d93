"""The cluster from Python: submits jobs, follows them, and calls every operation of the API.

    with Client() as cluster:
        job = cluster.submit(Job("hello", ["echo", "hello"]))
        job.wait()

    async with AsyncClient() as cluster:
        job = await cluster.submit(Job("hello", ["echo", "hello"]))
        await job.wait()

Both classes have the same methods, and share all but the transport.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Any, TypeVar

from nexus._client import cluster_access, notebook
from nexus._client import drill as _drill
from nexus._client.client import Asynchronous, Blocking, Connection, run
from nexus._client.operations import AsyncOperations, Operations
from nexus._client.records import Response
from nexus.api import JobPlan
from nexus.api import Drill
from nexus.job_arrays import AsyncSubmittedArray, SubmittedArray, submit_array
from nexus.jobs import AsyncSubmittedJob, Job, SubmittedJob, plan, resume, submit

T = TypeVar("T")
Path = str | os.PathLike[str]


class AsyncClient(AsyncOperations):
    """A cluster, for asyncio.

    Without arguments it is found as the ``nexus`` command finds it: by ``NEXUS_API_ENDPOINT``,
    ``NEXUS_TOKEN``, ``NEXUS_CLIENT_CERTIFICATE``, ``NEXUS_CLIENT_KEY``,
    ``NEXUS_AUTHORITY``, ``NEXUS_DIR`` and ``NEXUS_CONTEXT``, or in
    ``./nexus-cluster``, or as the one that ``nexus context`` shows.

    endpoint: ``https://HOST:PORT`` of a master; several are separated by commas.
    token: The bearer token.
    authority: A PEM file of the certificates to trust.
    dir: The directory with ``client.yaml``, which ``nexus up`` creates.
    system_authorities: Also trust the certificate authorities of this machine.
    patience: Seconds to try until a master answers. Without it: 10, and if all masters refuse
        connections, none.
    verify: Decides which servers are trusted, instead of ``authority``.
    certificate: A PEM file of a client certificate, instead of a token.
    key: A PEM file of its private key, if that is another file. ``NEXUS_KEY_PASSWORD`` decrypts it.

    Raises :class:`NotFound` if no cluster is configured, and :class:`Invalid` if its configuration
    is wrong. Methods raise an :class:`Error` whose class says what kind it is.
    """

    def __init__(self, endpoint: str | None = None, *, token: str | None = None,
                 authority: Path | None = None, dir: Path | None = None,
                 system_authorities: bool = False, patience: float | None = None,
                 verify: ssl.SSLContext | None = None, certificate: Path | None = None,
                 key: Path | None = None):
        access = cluster_access.find(endpoint, token, authority, dir, system_authorities, verify, certificate, key)
        self._connection = Connection(access, Asynchronous, patience)

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None,
                        trace: TracebackType | None) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections."""
        await self._connection.transport.close()

    async def _call(self, read: Callable[[Response], T], method: str, path: str, /,
                    **values: Any) -> T:
        return await self._connection._call(read, method, path, **values)

    async def request(self, method: str, path: str, json: Any = None,
                      params: Mapping[str, Any] | None = None) -> Any:
        """Calls an endpoint of a plugin: ``request("POST", "/api/v1/custom/trigger", {"job": 7})``.

        json: The body. params: The query. Returns JSON as Python objects, and other content as bytes.
        """
        return await self._connection.call_path(method, path, json, params)

    async def submit(self, job: Job | Path | Mapping[str, Any], *,
                     files: Path | Sequence[Path] = ()) -> AsyncSubmittedJob:
        """Submits a job.

        job: A :class:`Job`, the path of a job file, or the fields of one.
        files: Files and folders of this machine that travel with the job, in addition to those that
            it names.

        Raises :class:`Invalid` with all errors of the job.
        """
        return AsyncSubmittedJob(self._connection, await submit(self._connection, job, files))

    async def resume(self, job_id: str, *, at: int | None = None, files: Path | Sequence[Path] = (),
                     **fields: Any) -> AsyncSubmittedJob:
        """Continues a stopped, failed or timed-out job as a new one, from its model and its checkpoints.

        at: The progress of an earlier model. None: the newest.
        files: Files and folders of this machine. They replace those with the same paths, and the others stay.
        fields: What changes: ``ranks``, ``cpu``, ``memory`` and ``gpus`` as in :class:`Job`, or any field of a
            job file, such as ``sites=["lab"]``. An elastic job stays elastic.
        """
        return self.job(await resume(self._connection, job_id, at, files, fields))

    async def submit_array(self, job: Job | Path | Mapping[str, Any], *,
                           files: Path | Sequence[Path] = ()) -> AsyncSubmittedArray:
        """Submits a job that has the field ``array``: one job for each index, all or none.

        The arguments are those of :meth:`submit`.
        """
        return self.job_array(await submit_array(self._connection, job, files))

    def job_array(self, array_id: str) -> AsyncSubmittedArray:
        """Returns an array that was submitted before, without asking for it."""
        return AsyncSubmittedArray(self._connection, array_id)

    async def plan(self, job: Job | Path | Mapping[str, Any], *, files: Path | Sequence[Path] = ()) -> JobPlan:
        """Returns where :meth:`submit` would run a job, its cost, and why other sites lose.

        It sends no files and submits nothing.
        """
        return await plan(self._connection, job, files)

    def job(self, job_id: str) -> AsyncSubmittedJob:
        """Returns a job that was submitted before, without asking for it."""
        return AsyncSubmittedJob(self._connection, job_id)

    async def wait_for_drill(self, drill: Drill) -> Drill:
        """Returns the report of a drill when it has ended: its ``phase`` is ``recovered`` or ``failed``.

        It also waits while no master can answer, until two minutes after the drill's ``timeout``.
        """
        return await _drill.wait(self._connection, drill)


class Client(Operations):
    """A cluster. The arguments and errors are those of :class:`AsyncClient`."""

    def __init__(self, endpoint: str | None = None, *, token: str | None = None,
                 authority: Path | None = None, dir: Path | None = None,
                 system_authorities: bool = False, patience: float | None = None,
                 verify: ssl.SSLContext | None = None, certificate: Path | None = None,
                 key: Path | None = None):
        access = cluster_access.find(endpoint, token, authority, dir, system_authorities, verify, certificate, key)
        self._connection = Connection(access, Blocking, patience)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None,
                 trace: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections."""
        run(self._connection.transport.close())

    def _call(self, read: Callable[[Response], T], method: str, path: str, /, **values: Any) -> T:
        return run(self._connection._call(read, method, path, **values))

    def request(self, method: str, path: str, json: Any = None,
                params: Mapping[str, Any] | None = None) -> Any:
        """Calls an endpoint of a plugin: ``request("POST", "/api/v1/custom/trigger", {"job": 7})``.

        json: The body. params: The query. Returns JSON as Python objects, and other content as bytes.
        """
        return run(self._connection.call_path(method, path, json, params))

    def submit(self, job: Job | Path | Mapping[str, Any], *,
               files: Path | Sequence[Path] = ()) -> SubmittedJob:
        """Submits a job.

        job: A :class:`Job`, the path of a job file, or the fields of one.
        files: Files and folders of this machine that travel with the job, in addition to those that
            it names.

        Raises :class:`Invalid` with all errors of the job.
        """
        return SubmittedJob(AsyncSubmittedJob(
            self._connection, run(submit(self._connection, job, files))))

    def resume(self, job_id: str, *, at: int | None = None, files: Path | Sequence[Path] = (),
               **fields: Any) -> SubmittedJob:
        """Continues a stopped, failed or timed-out job as a new one, from its model and its checkpoints.

        at: The progress of an earlier model. None: the newest.
        files: Files and folders of this machine. They replace those with the same paths, and the others stay.
        fields: What changes: ``ranks``, ``cpu``, ``memory`` and ``gpus`` as in :class:`Job`, or any field of a
            job file, such as ``sites=["lab"]``. An elastic job stays elastic.
        """
        return self.job(run(resume(self._connection, job_id, at, files, fields)))

    def submit_array(self, job: Job | Path | Mapping[str, Any], *,
                     files: Path | Sequence[Path] = ()) -> SubmittedArray:
        """Submits a job that has the field ``array``: one job for each index, all or none.

        The arguments are those of :meth:`submit`.
        """
        return self.job_array(run(submit_array(self._connection, job, files)))

    def job_array(self, array_id: str) -> SubmittedArray:
        """Returns an array that was submitted before, without asking for it."""
        return SubmittedArray(AsyncSubmittedArray(self._connection, array_id))

    def plan(self, job: Job | Path | Mapping[str, Any], *, files: Path | Sequence[Path] = ()) -> JobPlan:
        """Returns where :meth:`submit` would run a job, its cost, and why other sites lose.

        It sends no files and submits nothing.
        """
        return run(plan(self._connection, job, files))

    def job(self, job_id: str) -> SubmittedJob:
        """Returns a job that was submitted before, without asking for it."""
        return SubmittedJob(AsyncSubmittedJob(self._connection, job_id))

    def wait_for_drill(self, drill: Drill) -> Drill:
        """Returns the report of a drill when it has ended: its ``phase`` is ``recovered`` or ``failed``.

        It also waits while no master can answer, until two minutes after the drill's ``timeout``.
        """
        return run(_drill.wait(self._connection, drill))

    def _repr_html_(self) -> str:
        return notebook.cluster(self)
