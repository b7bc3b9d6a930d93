"""How a rank ends: it fails if the ranks do not have one model, and tells its worker if no restart can help."""

from __future__ import annotations

import atexit
import functools
import json
import math
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from nexus.errors import Deadline, Error, Invalid, exit_code
from nexus.group import Group, in_job
from nexus.torch.core.rank.messages import log
from nexus.torch.core.rank.replica import replica
from nexus.torch.core.rank.task_files import patience_s, task_path

_EXIT_REFUSED = 78  # GANG_EXIT_REFUSED of actors/protocol/rules/gang.h


class Refusal(Invalid):
    """No restart can mend this error. If it ends the script, the rank exits with code 78, and is not restarted."""

    def __init__(self, *arguments: object):
        super().__init__(*arguments)
        if in_job():
            show_errors()


class Disagreement(Refusal):
    """The ranks have different models."""


class DifferentWeights(Invalid):
    """The scripts of the ranks have set weights, and not the same ones."""


@contextmanager
def refusing() -> Iterator[None]:
    """Surrounds the set-up of a training. Wrong arguments, models or data are the same at the next start, so there each
    :class:`Invalid` becomes a :class:`Refusal`. It also serves as a decorator."""
    try:
        yield
    except Refusal:
        raise
    except TypeError as error:  # such as an unknown keyword
        vars(error)["is_refusal"] = True
        if in_job():
            show_errors()
        raise
    except Invalid as error:
        raise Refusal(*error.args).with_traceback(error.__traceback__) from error.__cause__


@functools.lru_cache(maxsize=None)
def show_errors() -> None:
    """If an error of Nexus ends the script, ``nexus job show`` will have its text."""
    call_at_any_exit(_show_exception)


def check_group(group: Group) -> None:
    """Raises :class:`Refusal` if the ranks of this job cannot end with one model."""
    show_errors()
    if group.quorum < group.world_size:
        raise Refusal(
            f"the job has aggregation.quorum {group.quorum}, so slow ranks would end with another model: "
            "remove the quorum from the job file"
        )
    if task_path(group, "disagreement").exists():
        raise Disagreement(task_path(group, "disagreement").read_text())


def disagree(group: Group, text: str) -> Disagreement:
    """Returns the error. If the script ends with another one, its next attempt fails with this one at once."""
    task_path(group, "disagreement").write_text(text)
    return Disagreement(text)


def explain_unfinished_return(rank: int, name: str = "run") -> Invalid:
    """The script of a new or restarted rank has ended on its way to where the training is. name: of what it asks."""
    return Invalid(
        f"rank {rank} has returned to a training that had begun, and its script has ended before it was where the "
        f"training is. A script must not skip epochs to resume, and must not stop early while {name}.replaying is true"
    )


def has_failed() -> bool:
    """Returns at the exit whether an exception has ended the script."""
    return getattr(sys, "last_value", None) is not None


def call_at_any_exit(function: Callable[[], object]) -> None:
    """Calls a function also after an exception, but not in a fork. It comes before the functions of earlier calls."""
    process = os.getpid()
    atexit.register(lambda: function() if os.getpid() == process else None)


def call_at_exit(group: Group, finish: Callable[[], None], is_training: Callable[[], bool] = lambda: False) -> None:
    """Calls a function when the script has ended without an exception. If it fails, so does the rank.

    is_training: the loop has not ended properly. So the other processes of the rank may wait for this one in a step."""

    def end() -> None:
        if has_failed():
            return
        try:
            seconds = patience_s() if replica.size > 1 and is_training() else math.inf
            if not replica.lead("the end", lambda: group.stopping, seconds):
                replica.gather("the end", None, seconds)
                finish()
        except Invalid as error:
            _fail(error)
        except Deadline as error:
            log.warning("rank %d ends, and has not compared its model with the others: %s", group.rank, error)
        except Error as error:
            log.warning("the models of the ranks were not compared: %s", error)

    call_at_any_exit(end)


def _show(error: Error) -> None:
    """Gives the error to ``nexus job show``."""
    process = os.environ.get("NEXUS_PROCESS", "0")
    ending = ".error" if process == "0" else f".error.{process}"  # as in actors/executor/process/error_file.h
    with suppress(OSError, KeyError):
        Path(os.environ["NEXUS_TASK_FILE"] + ending).write_text(json.dumps({"message": str(error)}))


def _show_exception() -> None:
    error = getattr(sys, "last_value", None)
    if isinstance(error, Refusal):
        _fail(error)
    elif getattr(error, "is_refusal", False):
        _fail(Refusal(f"TypeError: {error}"))
    elif isinstance(error, Error):
        _show(error)


def _fail(error: Error) -> None:
    """Ends the process. Python ignores exceptions at this time."""
    log.error("%s", error)
    _show(error)
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    os._exit(_EXIT_REFUSED if isinstance(error, Refusal) else exit_code(error))
