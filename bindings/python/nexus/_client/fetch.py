"""Chooses the files that jobs have kept."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

from nexus._client import old_checkpoints
from nexus._client.bundle import FOLDER, LEFT_OUT, LINK, REGULAR, File, Keeper, read_bundle
from nexus._client.old_checkpoints import OLD_FOLDER, Chosen
from nexus.errors import Error

if TYPE_CHECKING:
    from nexus._client.client import Connection
    from nexus.api import Task, TaskRun

logger = logging.getLogger("nexus")

KEPT_NOTE, KEPT_NOTICE = "it stays on worker ", "MORE-OUTPUTS-ON-WORKER.txt"  # actors/protocol/messages/kept.h


class _Output(NamedTuple):
    """An entry of the outputs of one run."""

    file: File
    attempt: int  # of the run
    outdated: bool  # a later run has stored the same directory


async def _read_run(connection: Connection, task: Task, run: TaskRun) -> list[File]:
    """Gets the entries of a run, from the masters and from its worker. If the worker does not list its
    files, notes with its error stand for them."""
    stored = await read_bundle(connection, run.outputs) if run.outputs else []
    if not run.kept.bundle:
        return stored
    keeper = Keeper(task.job_id, task.rank, run.attempt, run.worker_name)
    notes = [file for file in stored if file.kind == LEFT_OUT and file.text.startswith(KEPT_NOTE)]
    hidden = {KEPT_NOTICE, *(note.path for note in notes)}
    try:
        kept = await read_bundle(connection, run.kept.bundle, keeper)
    except Error as error:
        keeper.error = error
        kept = [File(path, 0, 0, kind=LEFT_OUT, keeper=keeper, age=age)
                for path, age in [(note.path, note.age) for note in notes] or [(run.kept.names, 0)]]
    return [file for file in stored if file.path not in hidden] + kept


def _find_writer(file: File, outputs: list[_Output]) -> int:
    """Returns the attempt that has written a file. One that several runs have stored is as old as in the
    first one: an older worker tells no ages, and a restored checkpoint has none."""
    version = file.kind, file.mtime_ms, file.text, file.chunks
    return min(attempt - other.age for other, attempt, _ in outputs if other is file
               or (other.kind <= LINK and (other.kind, other.mtime_ms, other.text, other.chunks) == version))


async def _read_runs(connection: Connection, task: Task) -> dict[str, list[_Output]]:
    """Gets the entries of all runs by path, those of the last run first."""
    outputs: dict[str, list[_Output]] = defaultdict(list)
    stored: set[str] = set()  # workers of later runs with outputs
    for run, later in reversed(list(zip(task.runs, [*task.runs[1:], None]))):
        outdated = run.worker in stored
        if not run.outputs and not run.kept.bundle:
            if stored and not outdated and later and later.worker != run.worker and not run.not_started:
                logger.warning("the earlier attempt %d of rank %d has stored no outputs (%s), so the fetched "
                               "files may be older than what it wrote; its files may still be on worker %s, in "
                               "tasks/%s.%d of the worker's folder", run.attempt, task.rank, run.ending,
                               run.worker_name, task.job_id, task.rank)
            continue
        stored.add(run.worker)
        # An outdated list only tells the age of files that compete with those of another worker.
        if outdated and (len(stored) == 1 or not run.outputs):
            continue
        for file in await (read_bundle(connection, run.outputs) if outdated else _read_run(connection, task, run)):
            outputs[file.path].append(_Output(file, run.attempt, outdated))
    return outputs


def _move_old_checkpoints(task: Task, outputs: list[Chosen]) -> set[str]:
    """Puts old checkpoints into their own folder. Returns the new paths."""
    old = old_checkpoints.find(outputs)
    files = {part.file.path: part.file for parts in old.values() for part in parts}
    for file in files.values():
        file.path = OLD_FOLDER + file.path
    if old:
        logger.warning("rank %d has left older checkpoints on another worker; they arrive in %s: %s%s", task.rank,
                       OLD_FOLDER, next(iter(old)), f" and {len(old) - 1} more" if len(old) > 1 else "")
    return {file.path for file in files.values()}


async def read_outputs(connection: Connection, task: Task) -> list[File]:
    """Gets the entries that a rank has stored on all its workers; of those with one path, the one that
    was written last. Logs what is left out."""
    found: list[Chosen] = []
    data: set[str] = set()  # the paths among them that are no folders
    for path, outputs in sorted((await _read_runs(connection, task)).items()):
        if any(path[:at] in data for at, letter in enumerate(path) if letter == "/"):
            continue
        for file, attempt, _ in sorted((output for output in outputs if not output.outdated),
                                       key=lambda output: -_find_writer(output.file, outputs)):
            if file.kind > LINK and not file.keeper:
                logger.warning("rank %d has left out %s: %s", task.rank, path, file.text)
                continue
            found.append(Chosen(file, attempt, _find_writer(file, outputs)))
            if file.kind != FOLDER:
                data.add(path)
            break
    moved = _move_old_checkpoints(task, found) if len(task.runs) > 1 else set()
    counts = Counter(attempt for file, attempt, _ in found if file.kind in (REGULAR, LINK) and file.path not in moved)
    for run in task.runs[:-1]:
        if counts[run.attempt]:
            logger.warning("rank %d: %d of its files are from its earlier attempt %d on worker %s", task.rank,
                           counts[run.attempt], run.attempt, run.worker_name)
    return [output.file for output in found]
