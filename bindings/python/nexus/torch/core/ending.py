"""Lets a rank fail at the end of its script, if the ranks do not have one model."""

from __future__ import annotations

import atexit
import functools
import json
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

from nexus.errors import Deadline, Error, Invalid, exit_code
from nexus.group import Group
from nexus.torch.core.messages import log
from nexus.torch.core.task_files import task_path

_EXIT_REFUSED = 78  # GANG_EXIT_REFUSED of actors/protocol/gang.h


class Disagreement(Invalid):
    """The training is over, and the ranks have different models. A restart does not change that."""


class Refusal(Invalid):
    """The script cannot run in an elastic job. If this ends the script, the rank is not restarted."""


@functools.lru_cache(maxsize=None)
def show_errors() -> None:
    """If an error of Nexus ends the script, ``nexus job show`` will have its text."""
    atexit.register(_show_exception, os.getpid())


def check_group(group: Group) -> None:
    """Raises :class:`Invalid` if the ranks of this job cannot end with one model."""
    show_errors()
    if group.quorum < group.world_size:
        raise Invalid(f"the job has aggregation.quorum {group.quorum}, so slow ranks would end with another model: "
                      "remove the quorum from the job file")
    if task_path(group, "disagreement").exists():
        raise Disagreement(task_path(group, "disagreement").read_text())


def disagree(group: Group, text: str) -> Disagreement:
    """Returns the error. The next attempts of this rank fail with it at once."""
    task_path(group, "disagreement").write_text(text)
    return Disagreement(text)


def _watch_exit_codes() -> list[object]:
    """Returns a list that gets the argument of each ``sys.exit``. Python tells an exit handler nothing about it."""
    codes: list[object] = [None]
    exit = sys.exit

    @functools.wraps(exit)
    def watched(code: Any = None, /) -> NoReturn:
        codes.append(code)
        exit(code)

    sys.exit = watched
    return codes


def call_at_exit(group: Group, finish: Callable[[], None], clean_up: Callable[[], None] | None = None) -> None:
    """Calls a function when the script has ended without an exception. If it fails, so does the rank. clean_up: follows
    unless the rank will be restarted."""
    process, codes = os.getpid(), _watch_exit_codes() if clean_up else []

    def end() -> None:
        if getattr(sys, "last_value", None) is not None or os.getpid() != process:
            return
        try:
            if not group.stopping:
                finish()
        except Invalid as error:
            _fail(error)
        except Deadline as error:
            log.warning("rank %d ends, and has not compared its model with the others: %s", group.rank, error)
        except Error as error:
            log.warning("the models of the ranks were not compared: %s", error)
        if clean_up and not codes[-1] and not group.stopping:
            clean_up()

    atexit.register(end)


def _show(error: Error) -> None:
    """Gives the error to ``nexus job show``."""
    with suppress(OSError, KeyError):
        Path(os.environ["NEXUS_TASK_FILE"] + ".error").write_text(json.dumps({"message": str(error)}))


def _show_exception(process: int) -> None:
    error = getattr(sys, "last_value", None) if os.getpid() == process else None
    if isinstance(error, Refusal):
        _fail(error)
    elif isinstance(error, Error):
        _show(error)


def _fail(error: Error) -> None:
    """Ends the process. Python ignores exceptions at this time."""
    log.error("%s", error)
    _show(error)
    for stream in (sys.stdout, sys.stderr):
        stream.flush()
    os._exit(_EXIT_REFUSED if isinstance(error, Refusal) else exit_code(error))
