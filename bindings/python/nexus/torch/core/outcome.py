"""Warns of a training that succeeds with a poor result.

That is a saved file that is not the final model, or a learning rate schedule that ends long before the training ends,
or long after it.
"""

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

#: The most files of the working directory that are examined.
_FILES_MAX = 20_000
#: The modification times of files follow a coarse clock, which may be this far behind.
_FILE_CLOCK_TOLERANCE_S = 0.02
#: A training may run beyond its schedule by so many steps, or by this share of its steps, without a warning. A resumed
#: script may have changed what a step is, so it gets the warning sooner.
_OVERRUN_STEPS = 2 if RESUMED else 10
_OVERRUN_SHARE = 0.1
#: The steps between two checks whether a scheduler has passed its end.
_OVERRUN_CHECK_INTERVAL = 64
#: A training that ends before this share of its schedule gets a warning.
_REACHED_SHARE_MIN = 0.7


class File(NamedTuple):
    """A file with its modification time, its absolute path and its size in bytes. Files sort by their time."""

    modified_time: float
    path: str
    size: int


def _walk_working_directory() -> Iterator[File]:
    """Yields the files below the working directory, except hidden files and the files of Nexus."""
    job = os.environ.get("NEXUS_JOB_ID")
    skipped_prefixes = (
        ".",
        "__",
        f"state-{job}",
        f"history-{job}",
        f"trained-{job}",
        os.path.basename(os.environ.get("NEXUS_TASK_FILE", ".")),
    )
    for folder, subfolders, names in os.walk("."):
        subfolders[:] = [name for name in subfolders if not name.startswith(skipped_prefixes)]
        for name in names:
            if name.startswith(skipped_prefixes):
                continue
            with suppress(OSError):
                path = os.path.abspath(os.path.join(folder, name))
                status = os.stat(path)
                yield File(status.st_mtime, path, status.st_size)


def list_files() -> set[File]:
    """Returns up to ``_FILES_MAX`` files below the working directory, except hidden files and the files of Nexus."""
    return set(islice(_walk_working_directory(), _FILES_MAX))


def explain_unsaved_model(
    files: Iterable[File], began: float, changed: float, parameters: int, has_rejoined: bool
) -> str:
    """Returns a remark if the files suggest that the script has not saved the final model, or else an empty string.

    Args:
        began: The time at which the training has begun on this worker.
        changed: The time at which the training has last changed the model.
        parameters: The number of trained parameters. A saved model has at least one byte for each parameter.
        has_rejoined: Rank 0 has joined again after a restart, so it may have missed the line that saves the model.
    """
    possible_models = (file for file in files if file.modified_time >= began and file.size >= parameters)
    newest = max(possible_models, default=None)
    if newest and newest.modified_time < changed - _FILE_CLOCK_TOLERANCE_S:
        return (
            f"the script has saved {os.path.relpath(newest.path)} before the training has ended, so that is not the "
            "final model. If it should be, save after the loop"
        )
    if has_rejoined and not newest:
        return (
            "rank 0 has started again, and its script has saved no model in its folder. Save the model after the loop"
        )
    return ""


class SavedModelCheck:
    """A check that the model file which the script has saved is not older than the last change of the model."""

    def __init__(self, marker: Path):
        """Records the start of the training as the time of ``marker``. No older file counts as a saved model."""
        now = time.time()
        self._training_start_time = now
        self._model_change_time = now
        with suppress(OSError):
            marker.parent.mkdir(exist_ok=True)
            marker.open("a").close()  # This creates the file, and leaves the time of an existing file unchanged.
            self._training_start_time = marker.stat().st_mtime

    def record_model_change(self) -> None:
        """Records that the training has just changed the model, so that files which were saved before are outdated."""
        self._model_change_time = time.time()

    def log_if_outdated(self, parameters: int, has_rejoined: bool = False) -> None:
        """Logs if the script seems not to have saved the final model. That is no warning: it may keep its best one."""
        remark = explain_unsaved_model(
            list_files(), self._training_start_time, self._model_change_time, parameters, has_rejoined
        )
        if remark:
            log.info("%s", remark)


def _is_plain_zero(rate: object) -> bool:
    """Returns whether a learning rate is the number 0. A tensor is not read, because that would wait for its GPU."""
    return isinstance(rate, (int, float)) and not rate


class ScheduleWatch:
    """A check that the learning rate schedule ends at about the same step as the training."""

    def __init__(self, train_state: TrainState, is_enabled: bool):
        """Only one rank of a job is enabled, and logs the warnings."""
        self._train_state = train_state
        self._is_enabled = is_enabled
        self._steps = 0  # The steps of this attempt.
        self._last_step_with_rate = 0  # The last step at which a learning rate was above 0.

    def _has_scheduler_overrun(self) -> bool:
        """Returns whether a scheduler has stepped far beyond its last step. A cosine schedule rises again there."""
        for scheduler in self._train_state.schedulers:
            if hasattr(scheduler, "T_max"):  # Scripts let CosineAnnealingLR rise again on purpose.
                continue
            final_step = last_step(scheduler)
            if not final_step:
                continue
            allowed_overrun = max(_OVERRUN_STEPS, _OVERRUN_SHARE * final_step)
            if getattr(scheduler, "last_epoch", 0) > final_step + allowed_overrun:
                return True
        return False

    def _has_rate_stayed_zero(self) -> bool:
        """Returns whether all learning rates have fallen to 0, and have stayed there for many steps."""
        if not self._last_step_with_rate:
            return False
        steps_without_rate = self._steps - self._last_step_with_rate
        return steps_without_rate > max(_OVERRUN_STEPS, _OVERRUN_SHARE * self._steps)

    def step(self) -> None:
        """Counts an optimizer step, and warns once if the training goes on long after its schedule has ended."""
        if not self._is_enabled:
            return
        self._steps += 1
        rates: list[object] = []
        for optimizer in self._train_state.optimizers:
            rates += [group.get("lr") for group in optimizer.param_groups]
        if not all(map(_is_plain_zero, rates)):
            self._last_step_with_rate = self._steps
        is_check_due = self._steps % _OVERRUN_CHECK_INTERVAL == 0
        if self._has_rate_stayed_zero() or (is_check_due and self._has_scheduler_overrun()):
            self._is_enabled = False
            log.warning(
                "the schedule of the learning rate has ended, but the training goes on. Give the scheduler all steps "
                "of the training. One that Accelerate has prepared makes a step for each process: do not prepare it"
            )

    def end(self) -> None:
        """Warns of each scheduler that is still far from its last step. Call it when the training has ended."""
        if not self._is_enabled:
            return
        stepped = [scheduler for scheduler in self._train_state.schedulers if getattr(scheduler, "last_epoch", 0) > 0]
        for scheduler in stepped:
            reached_step = scheduler.last_epoch
            others = (other for other in stepped if other is not scheduler and not last_step(other))
            if any(getattr(other, "optimizer", None) is getattr(scheduler, "optimizer", False) for other in others):
                continue  # A scheduler without an end may have taken over, as SWALR does.
            final_step = last_step(scheduler) or 0
            if reached_step < _REACHED_SHARE_MIN * final_step:
                log.warning(
                    "the training has ended after %d of the %d steps of its %s, so the learning rate has not finished "
                    "its curve. Unless it has stopped early, give the scheduler as many steps as the script makes, and "
                    "do not prepare it with Accelerate",
                    reached_step,
                    final_step,
                    type(scheduler).__name__,
                )
