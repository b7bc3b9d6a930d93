"""Jobs: describing them, submitting them, and following them to their end."""

from __future__ import annotations

import contextlib
import json
import logging
import math
import os
import re
import shlex
import socket
import subprocess
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any, BinaryIO, TypeVar

from nexus._client import download, job_backend, job_exec, job_files, job_needs, kept, missing_outputs, notebook, upload
from nexus._client import fetch as _fetch, job_resume, model as _model, module as _module, program as _program
from nexus._client.client import Connection, iterate, run
from nexus._client.documents import Document, read_text
from nexus._client.job_forward import Forward
from nexus._client.names import for_workers, with_slashes
from nexus._client.records import Response, check_empty
from nexus._printable import escape_record
from nexus._system import is_executable
from nexus.api import JobDetail, JobInfo, JobPlan, MetricPoint, SavedModel
from nexus.errors import Deadline, Error, Invalid, NotFound, Unavailable

T = TypeVar("T")
Paths = str | os.PathLike[str] | Sequence[str | os.PathLike[str]]
Ranks = int | str | Sequence[int]
logger = logging.getLogger("nexus")
logger.addFilter(escape_record)  # for all modules of the client

ENDED = ("succeeded", "failed", "cancelled", "timed_out")
WAIT = 20.0
"""Seconds that a master waits for news of a job, before it answers that there are none."""
OUTAGE = 60.0
"""Seconds without any master after which following a job fails."""
PAUSE = 1.0
"""Seconds before the next try without a master, and between two looks at the metrics or a progress bar."""
INTERPRETERS = {".py": "python3", ".sh": "sh"}
"""How a program runs, by the end of its name."""
RANKS_MAX = 4096
TAIL = 20
SETUP_STEPS = ("[nexus: running the setup command]\n", "[nexus: the set-up is complete]\n")  # as in preparation.h
"""Lines of the failed rank in :class:`JobFailed`."""


# ---- submitting ---------------------------------------------------------------------------------

_LIMITS = ("max_runtime", "setup_timeout", "hang_timeout")


def _check_times(fields: Mapping[str, Any]) -> None:
    """Refuses times without a unit: the API takes milliseconds, and Python programs use seconds."""
    for name, value in fields.items():
        if isinstance(value, Mapping):
            _check_times(value)
        elif name in (*_LIMITS, "delay", "grace") and isinstance(value, (int, float)) and value:
            raise Invalid(f"{name}: write the time with its unit, for example \"{value}s\"")


def _listed(paths: Paths) -> list[str]:
    """Returns paths as a list. One path is not a sequence of letters."""
    return [with_slashes(path) for path in ([paths] if isinstance(paths, (str, os.PathLike)) else paths)]


def _read_range(name: str, value: Ranks) -> list[int] | None:
    """Returns the bounds of (2, 16) or "2:16", and None for a single number, which the masters check."""
    if isinstance(value, str) and ":" in value:
        bounds: list[Any] = [int(part) if re.fullmatch("[0-9]{1,9}", part) else part for part in value.split(":")]
    elif isinstance(value, (tuple, list)):
        bounds = list(value)
    else:
        return None
    if len(bounds) != 2 or not all(type(bound) is int and 1 <= bound <= RANKS_MAX for bound in bounds):
        raise Invalid(f"{name}: expected a number, or MIN and MAX from 1 to {RANKS_MAX}, for example (2, 16) or "
                      f'"2:16"; found {value!r}')
    if bounds[1] < bounds[0]:
        raise Invalid(f"{name}: MAX is below MIN in {value!r}: write the smaller number first")
    return bounds


def _make_gang(ranks: Ranks) -> dict[str, Any]:
    bounds = _read_range("ranks", ranks)
    return {"min": bounds[0], "max": bounds[1], "elastic": True} if bounds else {"min": ranks}


def _count_aggregators(gang: Mapping[str, Any], resources: Mapping[str, Any]) -> int:
    """Returns how many a job gets by default, as actors/protocol/rules/job_input.c does."""
    try:
        ranks, cpu = int(gang.get("min", 1)), str(resources.get("cpu", 1))
        if str(gang.get("elastic")).lower() in ("true", "yes", "on"):
            ranks = max(ranks, int(gang.get("max") or ranks))
        cores = float(cpu[:-1]) / 1000 if cpu.endswith("m") else float(cpu)
        return max(1, min(ranks * max(1, int(cores), int(resources.get("gpus") or 0)), 16))
    except (TypeError, ValueError, OverflowError):
        return 1  # the masters say what is wrong


def _plain(value: object) -> str:
    """Converts what JSON has no type for."""
    if isinstance(value, timedelta):
        return f"{value / timedelta(milliseconds=1):f}ms"
    if isinstance(value, range) and value:
        return f"{value[0]}-{value[-1]}:{value.step}"
    if isinstance(value, os.PathLike):
        return with_slashes(os.fsdecode(value))
    raise TypeError(f"a job cannot contain {value!r}: write it as text, a number, a list or a dict")


class Job:
    """A job to submit.

    name: Lower-case letters, digits and dashes. The job's ID is the name and a number.
    command: The program and its arguments. No shell reads a list; one text is a command line.
    files: Files and folders of this machine that travel with the job. Each rank finds them in its
        working directory.
    outputs: Files, folders or patterns that the masters keep when a rank ends;
        :meth:`SubmittedJob.fetch` gets them. By default, they keep what rank 0 has written.
    ranks: How many processes run it, together. ``(2, 16)`` or ``"2:16"`` makes the job elastic: it starts with
        at least 2, and grows and shrinks while it runs.
    cpu, memory, gpus: What each rank needs: cores (or ``"500m"``), bytes (or ``"4GiB"``), devices. With
        ``gpus=(1, 8)``, each rank of an elastic job takes what its worker has free in this range.
    shards: Aggregators that share the parameters of a training; 0: the job needs none. None: as for a
        job file, one for each core or GPU, at most 16, if one of its files trains with Nexus.
    requirements: A requirements.txt or pyproject.toml of this machine. It travels with the job, and so
        do the local files that it names. Each worker builds a virtual environment from it. It may also be a
        script with a block ``# /// script``. None: that block of the job's script, where a worker needs it.
    setup: A command that each worker runs once before the ranks, written as ``command`` is.
    secrets: Names of the user's secrets. The ranks get each as an environment variable.
    image: A container image in which the ranks run. For a private registry, add the secret ``REGISTRY_LOGIN``,
        whose value is ``USER:PASSWORD``.
    workers: The only workers that get the job and its secrets: ``["w1", "w2"]`` or ``"w1,w2"``. None: all.
    fields: Any other field of the job file, for example ``env={"A": "b"}``, ``max_runtime="2h"``,
        ``prefer="cheap"``, ``near="lab"``, ``after=[other.id]``, ``constraints={"gpu_models": ["A100"]}``,
        ``array=range(100)``, ``processes="gpu"``, ``diloco=True`` or ``restart={"attempts": 0}``.
    """

    _program: Path | None = None  # the program, or the name of the module

    def __init__(self, name: str, command: Sequence[str], *,
                 files: Paths = (), outputs: Paths = (),
                 ranks: Ranks = 1, cpu: float | str = 1, memory: int | str = 0, gpus: Ranks = 0,
                 shards: int | None = None, requirements: str | os.PathLike[str] | None = None,
                 setup: Sequence[str] = (), secrets: Sequence[str] = (), image: str | None = None,
                 workers: Sequence[str] | None = None, **fields: Any):
        if isinstance(workers, str):
            workers = [worker.strip() for worker in workers.split(",")]
        _check_times({name: fields.get(name, 0) for name in (*_LIMITS, "restart", "stop")})
        check_empty({"files": files, "outputs": outputs, "requirements": requirements, "secrets": secrets,
                     "image": image, "workers": workers,
                     "setup": setup if isinstance(setup, str) else None,  # its arguments may be empty
                     **{name: value for name, value in fields.items() if name not in ("workdir", "bundle")}},
                    refused=("image", "workers", "processes"))

        def section(name: str, **values: Any) -> dict[str, Any]:
            return {**values, **fields.get(name, {})}

        if workers is not None:
            if not workers:
                raise Invalid("workers: the list is empty; to trust all workers, leave the argument out")
            fields["constraints"] = {**(fields.get("constraints") or {}), "workers": list(workers)}
        if bounds := _read_range("gpus", gpus):
            gpus, fields["max_gpus"] = bounds
        self.fields: dict[str, Any] = {
            **fields, "name": name, "command": command if isinstance(command, str) else list(command),
            "files": _listed(files), "outputs": _listed(outputs), "gang": section("gang", **_make_gang(ranks)),
            "resources": section("resources", cpu=cpu, memory=memory, gpus=gpus),
            "aggregation": section("aggregation", shards=shards or 0)}
        self._chooses_shards = shards is None and "shards" not in fields.get("aggregation", {})
        # Masters of older releases reject these fields, also if they are empty.
        needs = {"requirements": requirements, "setup": setup, "secrets": secrets, "image": image}
        self.fields.update({name: value for name, value in needs.items() if value})

    @classmethod
    def program(cls, path: str | os.PathLike[str], *arguments: str, name: str | None = None,
                files: Paths = (), ranks: Ranks = 1,
                shards: int | None = None, **fields: Any) -> Job:
        """Describes a program of this machine, as ``nexus job submit FILE`` does: a ``.py`` file
        runs with python3, another script with the interpreter that its first line names, a ``.sh``
        file without such a line with sh, and a binary as it is.

        arguments: What the program gets.
        shards: None: one aggregator for each core or GPU, at most 16, if the program contains the word
            "nexus", or one of its files imports nexus. If the program contains "init_process_group"
            and not "nexus", or names only that backend, ``launch`` is "torchrun" by default.
        The other arguments are those of :class:`Job`.
        """
        file = Path(path)
        if not file.is_file():
            raise NotFound(f"cannot read the program {file}: there is no such file")
        (place,) = job_files.find((Path(), [file]))
        interpreter = _program.find_interpreter(file)
        if interpreter is None and not is_executable(file):
            raise Invalid(f"{file} is no program: it is not executable, does not begin with #!, and its "
                          "name does not end in .py or .sh")
        command = [*(interpreter or ()), place if interpreter and not place.startswith("-") else f"./{place}"]
        text = _program.read(file)
        if text.startswith(b"#SBATCH") or b"\n#SBATCH" in text:
            logger.warning("the #SBATCH lines of %s are not read; use ranks, gpus, cpu, memory and max_runtime", file)
        job = cls(name or _program.make_name(file), [*command, *arguments], files=[file, *_listed(files)],
                  ranks=ranks, shards=shards, **fields)
        job._choose_defaults(file, file)
        return job

    @classmethod
    def module(cls, module: str, *arguments: str, name: str | None = None, files: Paths = (), **fields: Any) -> Job:
        """Describes a module, such as ``"package.train"``, as ``nexus job submit -m`` does: it runs with ``python3 -m``.

        If its package is in the current folder, that travels with the job. Otherwise it must be installed on the
        workers, and gets aggregators unless ``shards`` is 0. The other arguments are those of :meth:`program`.
        """
        found, named = _module.find(Path(), module), _listed(files)
        if found:  # with the whole folder, git decides what stays behind in the package, too
            own = [] if "." in named or "./" in named else [found.top]
        else:  # it may be a launcher, as nexus.torch is
            own = [word for word in map(str, arguments)
                   if word.endswith(".py") and not word.startswith("/") and ".." not in word and os.path.isfile(word)]
        job = cls(name or _program.make_name(Path(module.removesuffix(".__main__").rpartition(".")[2])),
                  ["python3", "-m", module, *arguments], files=[*own, *named], **fields)
        if module == "nexus.torch":
            job._prefer_torchrun()
        elif not found:
            logger.warning('the module %s is not in the current folder, so it must be installed %s; if it '
                           'calls init_process_group, it needs launch="torchrun"', module,
                           "in the image" if fields.get("image") else "on the workers")
        job._choose_defaults(Path(module), Path(found.main) if found else None)
        return job

    def _prefer_torchrun(self) -> None:
        if self.fields.get("diloco"):
            return
        if not self.fields.get("processes"):  # they get the variables of torchrun in another way
            self.fields.setdefault("launch", "torchrun")
        elif any(str(self.fields["gang"].get(bound, 1)) not in ("0", "1") for bound in ("min", "max")):
            logger.warning("with processes, init_process_group connects only the processes of one rank, so each rank "
                           "would train alone: train with nexus.torch.diloco, or start one rank for each process")

    def _choose_defaults(self, program: Path, main: Path | None) -> None:
        """Sets what the arguments have left open. main: the file that runs; None: it is installed, and may use Nexus."""
        self._program, fields = program, self.fields
        text = _program.read(main) if main else b"nexus"
        if main and b"init_process_group" in text and (b"nexus" not in text or job_backend.uses_only_nexus(main)):
            self._prefer_torchrun()
        if self._chooses_shards and b"nexus" in text:
            fields["aggregation"]["shards"] = _count_aggregators(fields["gang"], fields["resources"])
            fields["labels"] = {"shards": "auto", **(fields.get("labels") or {})}  # a large model may get more

    def __repr__(self) -> str:
        return f"Job({self.fields['name']!r}, {self.fields['command']!r})"


def _read_job_file(path: Path) -> Document:
    if path.suffix in INTERPRETERS:
        raise Invalid(f"{path} is a program, not a job file: submit Job.program(\"{path}\")")
    return Document(read_text(path, "job file"))


def _explain_command(path: Path, document: Document, sent: Collection[str]) -> None:
    """Warns of files beside a job file that its command names and that do not travel."""
    if document.texts("workdir") or document.texts("bundle"):
        return
    missing = [name for name in job_needs.find_named(path.parent, document.texts("command")) if name not in sent]
    if missing:
        logger.warning("the command names files that are not sent with the job; to send them, add to %s: files: [%s]",
                       path, ", ".join(missing))


def _find_files(document: Document, folder: Path, files: list[str], program: Path | None) -> job_files.Found | None:
    """Finds the files of a job, with those that its requirements and setup need. None: it has none."""
    named, requirements, setup = (document.texts(name) for name in ("files", "requirements", "setup"))
    if (document.texts("bundle") or document.texts("workdir")) and not named and not files:
        return None
    if len(requirements) > 1:
        raise Invalid("requirements: expected the path of one requirements.txt or pyproject.toml")
    if requirements:
        named += job_needs.find_requirements(folder, with_slashes(requirements[0]))
    elif not document.texts("image"):
        folders = [*([program.parent] if program else ()), *(folder / name for name in named), *map(Path, files)]
        job_needs.explain_unused(folders, setup + document.texts("command"))
    named += job_needs.find_scripts(folder, setup)
    found = job_files.find((folder, named), (Path(), files)) if named or files else None
    job_needs.explain_setup(folder, setup, found.list_paths() if found else ())
    return found


async def _send(connection: Connection, job: Job | str | os.PathLike[str] | Mapping[str, Any],
                files: Paths, *, dry_run: bool, as_array: bool = False) -> Response:
    """Sends a job and its files; in a dry run, only the job. Returns the answer."""
    transport = connection.transport
    folder, fields, document, kind = Path(), {}, None, "application/json"
    if isinstance(job, (str, os.PathLike)):
        path = Path(job)
        document = _read_job_file(path)
        folder = path.parent
        kind = kind if path.suffix == ".json" else "application/yaml"
    else:
        fields = dict(job.fields if isinstance(job, Job) else job)
    if isinstance(job, Job) and job._chooses_shards:
        fields["aggregation"] = {key: value for key, value in fields["aggregation"].items() if key != "shards" or value}
    bundle = fields.get("bundle", "")
    described = document or Document(json.dumps(fields, default=_plain))
    if not dry_run and bool(described.texts("array")) != as_array:
        raise Invalid('the job has no field array: add one, such as array="0-9", or use submit' if as_array else
                      "the job has the field array: use submit_array, which follows all its members")
    program = job._program if isinstance(job, Job) else None
    found = await transport.call(lambda: _find_files(described, folder, _listed(files), program))
    for name in described.texts("requirements"):
        if for_workers(name) != name:  # on Windows
            if document:
                raise Invalid(f"requirements: write {name} with slashes, and relative to the job file")
            fields["requirements"] = for_workers(name)
    if found is not None:
        bundle = "" if dry_run else await upload.send(connection, found)
    if document:  # sent as it is, so that the master reads it and errors name its lines
        _explain_command(path, document, found.list_paths() if found else ())
        text = document.add("bundle", bundle) if bundle else document.text
    else:
        text = json.dumps({**fields, "bundle": bundle}, default=_plain)

    async def post(content: str) -> Response:
        return await connection.request("POST", "/api/v1/jobs/plan" if dry_run else "/api/v1/jobs",
                                        content=content.encode(), headers={"Content-Type": kind})

    def add_defaults() -> str:
        wants, whole = _program.uses_nexus if program else _program.needs_aggregators, text
        if found and "shards" not in described.entries("aggregation") and any(map(wants, found.values())):
            shards = _count_aggregators(described.entries("gang"), described.entries("resources"))
            whole = Document(whole).add_entry("aggregation", "shards", shards) or whole
            if "shards" not in described.entries("labels"):
                whole = Document(whole).add_entry("labels", "shards", "auto") or whole
        return job_backend.add(Document(whole), folder) or whole

    if (whole := await transport.call(add_defaults)) != text:
        with contextlib.suppress(Invalid):
            return await post(whole)
    return await post(text)  # its error names the lines that the user has written


async def send_job(connection: Connection, job: Job | str | os.PathLike[str] | Mapping[str, Any],
                   files: Paths, *, as_array: bool) -> JobInfo:
    """Sends a job and its files. Returns the job, or the first member of the array."""
    info = JobInfo.read(await _send(connection, job, files, dry_run=False, as_array=as_array))
    job_needs.explain_secrets(info.spec.env)
    return info


async def submit(connection: Connection, job: Job | str | os.PathLike[str] | Mapping[str, Any],
                 files: Paths) -> str:
    """Sends a job and its files. Returns the job's ID."""
    return (await send_job(connection, job, files, as_array=False)).id


async def resume(connection: Connection, job_id: str, at: int | None, files: Paths, fields: Mapping[str, Any]) -> str:
    """Continues an ended job. Returns the ID of the new one."""
    _check_times({name: fields.get(name, 0) for name in (*_LIMITS, "restart", "stop")})
    changes = dict(fields)
    if "ranks" in changes:
        changes["gang"] = _make_gang(changes.pop("ranks"))
    if "gpus" in changes:
        changes["gpus"], changes["max_gpus"] = _read_range("gpus", changes["gpus"]) or (changes["gpus"], 0)
    resources = {name: changes.pop(name) for name in ("cpu", "memory", "gpus") if name in changes}
    changes["resources"] = {**resources, **changes.get("resources", {})}
    return await job_resume.resume(connection, job_id, at, _listed(files), changes, _plain)


async def plan(connection: Connection, job: Job | str | os.PathLike[str] | Mapping[str, Any],
               files: Paths) -> JobPlan:
    """Returns where a job would run."""
    return JobPlan.read(await _send(connection, job, files, dry_run=True))


# ---- following ----------------------------------------------------------------------------------


class JobFailed(Error):
    """A job has ended, but not with success. The text has all of the following."""

    job_id: str = ""
    phase: str = ""
    """``failed``, ``cancelled`` or ``timed_out``."""
    reason: str = ""
    """Why, as a sentence."""
    rank: int | None = None
    """The first rank that has failed; None: none has."""
    log_tail: str = ""
    """The last lines of its output."""


class LogLine(str):
    """A line of output, with its end. ``print (line, end="")`` prints it."""

    rank: int
    attempt: int
    """Which run of the rank: 0 at first."""
    time: datetime
    """When it came; the start of 1970 if that is not known."""

    @classmethod
    def parse(cls, line: str) -> LogLine:
        """Reads "RANK.ATTEMPT TIME TEXT"."""
        run, time, text = line.split(" ", 2)
        self = cls(text + "\n")
        self.rank, self.attempt = map(int, run.split("."))
        self.time = (datetime.fromtimestamp(0, timezone.utc) if time == "-"
                     else datetime.fromisoformat(time.replace("Z", "+00:00")))
        return self


class AsyncSubmittedJob:
    """A job of the cluster, for asyncio."""

    def __init__(self, connection: Connection, job_id: str):
        if "/" in job_id or job_id.startswith("."):
            raise Invalid(f'"{job_id}" is no job ID: expected a name and a number, such as train-1')
        self._connection = connection
        self.id = job_id

    def __repr__(self) -> str:
        return f"<nexus job {self.id}>"

    async def detail(self) -> JobDetail:
        """Returns the job's phase, its ranks and its aggregators."""
        return await self._connection.get_job(self.id)

    async def stop(self) -> None:
        """Asks the ranks to stop. They get the time that the job allows."""
        await self._connection.stop_job(self.id)

    async def exec(self, command: str | Sequence[str], *, rank: int | None = None, input: bytes = b"",
                   stdout: BinaryIO | None = None, timeout: float | None = None) -> subprocess.CompletedProcess[bytes]:
        """See :meth:`SubmittedJob.exec`."""
        if isinstance(input, str) or isinstance(stdout, int):
            raise TypeError("input must be bytes, and stdout a binary file; without it, the result has the output")
        words, cancelled = shlex.split(command) if isinstance(command, str) else list(command), threading.Event()
        answer = await self._connection.exec_job(self.id, rank=rank, command=words)
        session = await self._connection.open_session(answer.ticket)
        until = math.inf if timeout is None else time.monotonic() + timeout
        try:
            return await self._connection.transport.call(
                lambda: job_exec.run(session, words, input, stdout, until, cancelled))
        finally:
            cancelled.set()

    async def forward(self, port: int, *, rank: int | None = None, local_port: int = 0) -> Forward:
        """See :meth:`SubmittedJob.forward`."""
        with socket.create_server(("127.0.0.1", local_port)) as listener:
            answer = await self._connection.forward_job(self.id, rank=rank, port=port)
            return Forward(await self._connection.open_session(answer.ticket), listener.dup())

    async def wait(self, timeout: float | None = None) -> JobDetail:
        """Waits until the job has ended with success.

        timeout: Seconds to wait at most. The job continues afterwards.

        Raises :class:`JobFailed` if the job ends otherwise, and :class:`Deadline` (a
        ``TimeoutError``) after ``timeout``. Failures of single masters don't matter.
        """
        told = False
        async for detail in self._changes(timeout):
            told = told or await self._explain_retry(detail)
            for line in kept.describe(detail) if detail.job.phase in ENDED else ():
                logger.warning("%s", line)
            if detail.job.phase in ENDED and detail.models.is_behind:
                newer = "newer " if detail.models.models else ""
                logger.warning("job %s has no %smodel: %s", self.id, newer, detail.models.note)
            if detail.job.phase == "succeeded":
                if missing := missing_outputs.describe(detail):
                    logger.warning("%s%s", missing, missing_outputs.describe_place(detail))
                return detail
            if detail.job.phase in ENDED:
                raise await self._failure(detail)
        raise Deadline(f"job {self.id} has not ended within {timeout:g} s; it is "
                       f"{detail.job.phase} and continues")

    async def _changes(self, timeout: float | None = None) -> AsyncGenerator[JobDetail, None]:
        """Yields the job now and after each change, until it has ended or the time is up."""
        until = time.monotonic() + (float("inf") if timeout is None else timeout)
        index = 0
        while True:
            wait = max(0.0, min(WAIT, until - time.monotonic())) if index else 0.0
            detail = await self._insist(lambda: self._connection.get_job(
                self.id, index=index, wait=int(wait * 1000)))
            yield detail
            if detail.job.phase in ENDED or time.monotonic() >= until:
                return
            index = detail.index

    async def _insist(self, ask: Callable[[], Awaitable[T]]) -> T:
        """Asks again until a master answers."""
        until = time.monotonic() + OUTAGE
        while True:
            try:
                return await ask()
            except (Unavailable, Deadline):
                if time.monotonic() > until:
                    raise
                await self._connection.transport.sleep(PAUSE)

    async def _last_lines(self, rank: int, attempt: int | None = None) -> str:
        """Returns the end of a run's output, without the steps of a set-up that have succeeded."""
        try:
            answer = await self._insist(lambda: self._connection.read_job_lines(
                self.id, rank=rank, attempt=attempt, tail=TAIL, max=1 << 20))
        except Error as error:
            return f"(its output can't be read: {error})"
        tail = ""
        for line in map(LogLine.parse, answer.data.decode("utf-8", "replace").split("\n")[:-1]):
            shown = line.rstrip("\r\n").rpartition("\r")[2] + "\n"  # the last state of a progress bar
            tail = shown if line.endswith(SETUP_STEPS) else tail + shown
        return f"{tail}(its output can't be read: {answer.missing})" if answer.missing else str(tail)

    async def _explain_retry(self, detail: JobDetail) -> bool:
        """Warns of a failure after which the job continues. Returns whether there is one."""
        if detail.job.phase in (*ENDED, "stopping"):
            return False
        for task in detail.tasks:
            for failed in reversed(task.runs):
                if failed.counted and not failed.not_started:
                    logger.warning("job %s continues, but attempt %d of rank %d failed on worker %s: %s\n%s",
                                   self.id, failed.attempt, task.rank, failed.worker_name, failed.ending,
                                   (await self._last_lines(task.rank, failed.attempt)).rstrip("\n"))
                    return True
        return False

    async def _failure(self, detail: JobDetail) -> JobFailed:
        job = detail.job
        rank = next((task.rank for task in detail.tasks if task.phase == "failed"), None)
        reason, tail = job.message or job.reason, "" if rank is None else await self._last_lines(rank)
        text = f"job {job.id} {job.phase.replace('_', ' ')}: {reason}"
        failure = JobFailed(f"{text}\n{tail}" if tail else text)
        failure.job_id, failure.phase, failure.reason = job.id, job.phase, reason
        failure.rank, failure.log_tail = rank, tail
        return failure

    async def logs(self, rank: int | None = None, *, follow: bool = False, tail: int | None = None,
                   since: datetime | None = None) -> AsyncGenerator[LogLine, None]:
        """Yields the output of the ranks, line by line, in the order of time.

        Where output is missing, a line that begins with ``[nexus:`` says how much, and why.

        rank: Only this rank.
        follow: Wait for more output until the job ends, also over restarts of ranks.
        tail: Begin at most this many lines before the end of each rank's output.
        since: Begin with the lines of this time.
        """
        position: dict[str, Any] = {
            "tail": tail, "since": int(since.timestamp() * 1000) if since else None}
        wait = int(WAIT * 1000) if follow else 0
        while True:
            answer = await self._insist(lambda: self._connection.read_job_lines(
                self.id, rank=rank, wait=wait, **position))
            for line in answer.data.decode("utf-8", "replace").split("\n")[:-1]:
                yield LogLine.parse(line)
            if answer.missing and not follow and not answer.more:
                raise Unavailable(answer.missing)
            if not answer.next or not (answer.more or follow):
                return
            if (answer.missing and not answer.data) or (b"\r" in answer.data and not answer.more):
                await self._connection.transport.sleep(PAUSE)
            position = {"next": answer.next}

    async def metrics(self, name: str = "", *,
                      follow: bool = False) -> AsyncGenerator[MetricPoint, None]:
        """Yields the values that the job has reported, in the order of their steps.

        name: Only this metric.
        follow: Wait for more values until the job ends.
        """
        last: dict[str, int] = {}
        ended = False
        while True:
            answer = await self._insist(lambda: self._connection.read_job_metrics(
                self.id, name=name, from_step=min(last.values(), default=0), limit=100000))
            for point in answer.points:
                if point.step > last.get(point.name, -1):
                    last[point.name] = point.step
                    yield point
            if ended or not follow:
                return
            async for detail in self._changes(PAUSE):
                ended = detail.job.phase in ENDED

    async def fetch(self, directory: str | os.PathLike[str] = ".", *,
                    rank: int | None = None) -> list[Path]:
        """Gets the files that the job has kept (its ``outputs``), and returns their paths.

        directory: Gets a folder ``rank-N`` for each rank. If a training has ended without success, also its
            last model, as ``model.safetensors``.
        rank: Get only the files of this rank, and write them directly into the directory.

        Raises :class:`NotFound` if there are none, and :class:`Exists` if a file exists with
        another content.
        """
        files, detail = [], await self.detail()
        if detail.job.purged_ms:
            raise NotFound(f"job {self.id} was purged by {detail.job.purged_by}: its outputs are deleted")
        missing, place = missing_outputs.describe(detail), missing_outputs.describe_place(detail, rank or 0)
        for task in detail.tasks:
            if rank not in (None, task.rank):
                continue
            if task.outputs_lost and not (task.runs and task.runs[-1].kept.files):
                logger.warning("the outputs of rank %d of job %s could not be stored: %s", task.rank,
                               self.id, task.reason)
            for file in await _fetch.read_outputs(self._connection, task):
                file.path = file.path if rank is not None else f"rank-{task.rank}/{file.path}"
                files.append(file)
        has_model = detail.models.models and detail.models.ended and detail.job.phase != "succeeded" and rank is None
        if not files and not has_model:
            raise NotFound(f"job {self.id} has kept no files; {missing or 'rank 0 has stored none'}{place}")
        if missing:
            logger.warning("%s%s", missing, place)
        paths = await download.download(self._connection, files, Path(directory))
        try:
            if has_model:
                paths.append(await _model.fetch(self._connection, self.id, detail.models.models[-1], Path(directory)))
        except (Error, OSError) as error:
            if not files:
                raise
            logger.warning("the model has not arrived: %s", error)  # the outputs are still worth having
        return paths

    async def models(self) -> list[SavedModel]:
        """Returns the models that the masters keep of the training, the newest last."""
        return (await self._connection.list_job_models(self.id)).models

    async def model(self, path: str | os.PathLike[str], *, at: int | None = None, fresh: bool = False,
                    timeout: float | None = None, average: bool = False) -> SavedModel:
        """See :meth:`SubmittedJob.model`."""
        return await _model.take(self._connection, self.id, path, at=at, fresh=fresh, timeout=timeout, average=average)


class SubmittedJob:
    """A job of the cluster."""

    def __init__(self, job: AsyncSubmittedJob):
        self._job = job
        self.id = job.id

    def __repr__(self) -> str:
        return repr(self._job)

    def _repr_html_(self) -> str:
        return notebook.job(self)

    def detail(self) -> JobDetail:
        """Returns the job's phase, its ranks and its aggregators."""
        return run(self._job.detail())

    def stop(self) -> None:
        """Asks the ranks to stop. They get the time that the job allows."""
        run(self._job.stop())

    def exec(self, command: str | Sequence[str], *, rank: int | None = None, input: bytes = b"",
             stdout: BinaryIO | None = None, timeout: float | None = None) -> subprocess.CompletedProcess[bytes]:
        """Runs a command in the sandbox, folder and environment of a rank. Returns its exit code and its output.

        command: The program and its arguments, or a command line. No shell reads it.
        rank: None: the first one that runs.
        stdout: An open file that gets the output instead.
        timeout: Seconds after which the command is killed, and :class:`Deadline` is raised.
        """
        return run(self._job.exec(command, rank=rank, input=input, stdout=stdout, timeout=timeout))

    def forward(self, port: int, *, rank: int | None = None, local_port: int = 0) -> Forward:
        """Brings a port of a rank to 127.0.0.1: ``with job.forward(6006) as local: print(local.port)``.

        local_port: 0: a free one.
        """
        return run(self._job.forward(port, rank=rank, local_port=local_port))

    def wait(self, timeout: float | None = None) -> JobDetail:
        """Waits until the job has ended with success.

        timeout: Seconds to wait at most. The job continues afterwards.

        Raises :class:`JobFailed` if the job ends otherwise, and :class:`Deadline` (a
        ``TimeoutError``) after ``timeout``. Failures of single masters don't matter.
        """
        return run(self._job.wait(timeout))

    def logs(self, rank: int | None = None, *, follow: bool = False, tail: int | None = None,
             since: datetime | None = None) -> Iterator[LogLine]:
        """Yields the output of the ranks, line by line, in the order of time.

        Where output is missing, a line that begins with ``[nexus:`` says how much, and why.

        rank: Only this rank.
        follow: Wait for more output until the job ends, also over restarts of ranks.
        tail: Begin at most this many lines before the end of each rank's output.
        since: Begin with the lines of this time.
        """
        return iterate(self._job.logs(rank, follow=follow, tail=tail, since=since))

    def metrics(self, name: str = "", *, follow: bool = False) -> Iterator[MetricPoint]:
        """Yields the values that the job has reported, in the order of their steps.

        name: Only this metric.
        follow: Wait for more values until the job ends.
        """
        return iterate(self._job.metrics(name, follow=follow))

    def fetch(self, directory: str | os.PathLike[str] = ".", *,
              rank: int | None = None) -> list[Path]:
        """Gets the files that the job has kept (its ``outputs``), and returns their paths.

        directory: Gets a folder ``rank-N`` for each rank. If a training has ended without success, also its
            last model, as ``model.safetensors``.
        rank: Get only the files of this rank, and write them directly into the directory.

        Raises :class:`NotFound` if there are none, and :class:`Exists` if a file exists with
        another content.
        """
        return run(self._job.fetch(directory, rank=rank))

    def models(self) -> list[SavedModel]:
        """Returns the models that the masters keep of the training, the newest last."""
        return run(self._job.models())

    def model(self, path: str | os.PathLike[str], *, at: int | None = None, fresh: bool = False,
              timeout: float | None = None, average: bool = False) -> SavedModel:
        """Writes the newest model of the training as a safetensors file. Returns its progress, time and loss.

        The file is written only when it is whole and checked. The same call continues a broken download.

        path: If it is a folder, or a text that ends with a slash, a model of Transformers or PEFT gets what
            ``save_pretrained`` would write.
        average: Take the moving average that the script keeps of its model.
        at: Take the earlier model with this progress.
        fresh: Let the running job save its model now, and wait for that one.
        timeout: Seconds to wait for it at most. Then :class:`Deadline` is raised.

        Raises :class:`NotFound`, with the reason, if there is no such model.
        """
        return run(self._job.model(path, at=at, fresh=fresh, timeout=timeout, average=average))

    def curve(self, *names: str) -> None:
        """Shows a curve of these metrics in a notebook, and updates it until the job ends. Without
        names: of the loss."""
        notebook.follow(self, names or ("loss",))
