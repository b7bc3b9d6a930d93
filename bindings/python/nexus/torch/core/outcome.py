"""Warns of a training that succeeds with a poor result: a saved file that is not the final model, or a learning rate whose
schedule ends long before the training or long after it."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from nexus.torch.core.rank import RESUMED, log
from nexus.torch.core.state import TrainState, last_step

_FILES_MAX = 20_000  # in the working directory
_CLOCK_S = 0.02  # the times of files follow a coarse clock
# Beyond the end. A resumed script may have changed what a step is, so it gets the warning sooner.
_STEPS_MIN, _SHARE_MIN = 2 if RESUMED else 10, 0.1
_REACHED_MIN = 0.7  # of a schedule


class File(NamedTuple):
    changed: float
    path: str
    size: int


def _walk() -> Iterator[File]:
    job = os.environ.get("NEXUS_JOB_ID")
    skipped = (
        ".",
        "__",
        f"state-{job}",
        f"history-{job}",
        f"trained-{job}",
        os.path.basename(os.environ.get("NEXUS_TASK_FILE", ".")),
    )
    for folder, folders, names in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith(skipped)]
        for name in (name for name in names if not name.startswith(skipped)):
            with suppress(OSError):
                status = os.stat(path := os.path.abspath(os.path.join(folder, name)))
                yield File(status.st_mtime, path, status.st_size)


def list_files() -> set[File]:
    """Returns those of the working directory, without hidden ones and those of Nexus."""
    return set(islice(_walk(), _FILES_MAX))


def explain(files: Iterable[File], began: float, changed: float, parameters: int, has_returned: bool) -> str:
    """Returns what is wrong with the files, or nothing. A model has a byte or more for each trained parameter.

    began, changed: the times at which the training has begun on this worker, and has last changed the model.
    has_returned: rank 0 has joined again, so it may have missed the line that saves.
    """
    newest = max((file for file in files if file.changed >= began and file.size >= parameters), default=None)
    if newest and newest.changed < changed - _CLOCK_S:
        return (
            f"the script has saved {os.path.relpath(newest.path)} before the training has ended, so that is not the final "
            "model. If it should be, save after the loop"
        )
    if has_returned and not newest:
        return (
            "rank 0 has started again, and its script has saved no model in its folder. Save the model after the loop"
        )
    return ""


class SavedModel:
    """marker: a file that keeps the beginning of the training for later attempts."""

    def __init__(self, marker: Path):
        self._began = self._changed = time.time()
        with suppress(OSError):
            marker.parent.mkdir(exist_ok=True)
            marker.open("a").close()
            self._began = marker.stat().st_mtime

    def note_change(self) -> None:
        self._changed = time.time()

    def tell(self, parameters: int, has_returned: bool = False) -> None:
        """The script has ended."""
        if text := explain(list_files(), self._began, self._changed, parameters, has_returned):
            log.warning("%s", text)


class ScheduleWatch:
    """warns: one rank does."""

    def __init__(self, holders: TrainState, warns: bool):
        self._holders, self._warns = holders, warns
        self._steps = self._last_moving = 0  # steps of this attempt; the last one with a rate above 0

    def _is_past_end(self) -> bool:
        """A cosine rises again there. Scripts use that of ``CosineAnnealingLR`` on purpose."""
        return any(
            getattr(one, "last_epoch", 0) > last + max(_STEPS_MIN, _SHARE_MIN * last)
            for one in self._holders.schedulers
            if not hasattr(one, "T_max") and (last := last_step(one))
        )

    def step(self) -> None:
        if not self._warns:
            return
        self._steps += 1
        rates = [group.get("lr") for optimizer in self._holders.optimizers for group in optimizer.param_groups]
        if not all(isinstance(rate, (int, float)) and not rate for rate in rates):  # a tensor would wait for its GPU
            self._last_moving = self._steps
        is_idle = self._last_moving and self._steps - self._last_moving > max(_STEPS_MIN, _SHARE_MIN * self._steps)
        if is_idle or not self._steps % 64 and self._is_past_end():
            self._warns = False
            log.warning(
                "the schedule of the learning rate has ended, but the training goes on. Give the scheduler all steps of "
                "the training. One that Accelerate has prepared makes a step for each process: do not prepare it"
            )

    def end(self) -> None:
        """The training has ended."""
        for scheduler in self._holders.schedulers if self._warns else ():
            if (
                0
                < (reached := getattr(scheduler, "last_epoch", 0))
                < _REACHED_MIN * (last := last_step(scheduler) or 0)
            ):
                log.warning(
                    "the training has ended after %d of the %d steps of its %s, so the learning rate has not finished "
                    "its curve. Unless it has stopped early, make the scheduler after the call of diloco, for epochs * "
                    "len(loader) steps, and do not prepare it with Accelerate",
                    reached,
                    last,
                    type(scheduler).__name__,
                )
