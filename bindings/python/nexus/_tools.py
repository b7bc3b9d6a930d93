"""Gives DiLoCo to the trainer of a command that knows nothing of Nexus, in a job with ``diloco``.

``_startup/sitecustomize.py`` calls this module when a process imports a trainer. It imports PyTorch only when the training
begins: ``nexus.torch`` must know by then which processes form the rank.
"""

from __future__ import annotations

import atexit
import functools
import importlib
import json
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from types import MethodType, ModuleType
from typing import Any, NoReturn

_EXIT_REFUSED = 78  # GANG_EXIT_REFUSED of actors/protocol/rules/gang.h
_OPTIONS = os.environ.get("NEXUS_DILOCO")  # as JSON; None: the job lacks the field


@dataclass
class _State:
    joiner: int = 0  # the ID of the process that has joined; its forks have not
    is_ours: bool = False  # this module has called diloco, not the script
    has_failed: bool = False


_state = _State()


# ---- what the worker learns: actors/executor/process/join_file.h ----


def _write(ending: str, mode: str, text: str) -> None:
    with suppress(OSError, KeyError), open(os.environ["NEXUS_TASK_FILE"] + ending, mode) as file:
        file.write(text)


def _show(text: str) -> None:
    """Gives an error to ``nexus job show``. The first one stays: a parent only says that its child has failed."""
    _write(".error", "x", json.dumps({"message": text}))


def _is_first() -> bool:
    return _state.joiner == os.getpid() and os.environ.get("NEXUS_PROCESS", "0") == "0"


def _note_end(code: int = 0) -> None:
    if (error := getattr(sys, "last_value", None)) is not None:
        _show(str(error) if code == _EXIT_REFUSED else f"{type(error).__name__}: {error}")
    if code == _EXIT_REFUSED:
        _write(".joins", "a", "R")
    elif not (code or error or _state.has_failed) and _is_first():
        _write(".joins", "a", "E")


@functools.lru_cache(maxsize=None)
def _watch_end() -> None:
    """Refusals, multiprocessing and some scripts end a process with ``os._exit``, which runs no exit handler."""
    leave = os._exit

    def note_and_leave(status: int) -> NoReturn:
        _note_end(status)
        leave(status)

    os._exit = note_and_leave
    atexit.register(_note_end)


def note_join() -> None:
    """This process joins a training with DiLoCo."""
    _state.joiner = os.getpid()
    if _OPTIONS is None:
        return
    _watch_end()
    if _is_first():
        _write(".joins", "a", "J")
        if not _state.is_ours and json.loads(_OPTIONS):
            print("nexus: the script calls diloco itself, so the job's diloco_options have no effect", file=sys.stderr)


def _refuse(text: str) -> NoReturn:
    _watch_end()
    raise importlib.import_module("nexus.torch").Refusal(text)


# ---- commands that start processes ----


def refuse_launcher() -> None:
    """A process of a job with ``diloco`` and ``processes`` imports torchrun."""
    _refuse("the command starts its own processes: remove --processes, and it uses all GPUs of its rank")


def explain_taken_port() -> None:
    """A process has ended because it could not open MASTER_PORT."""
    text = (
        "MASTER_PORT is in use. If the command starts its own processes, as trl does, use --diloco instead of "
        "launch: torchrun or --processes"
    )
    print(f"nexus: {text}", file=sys.stderr)
    _show(text)


def _form_replica(trainer: Any) -> None:
    """Makes one replica of the processes that the command has started for a trainer."""
    if hasattr(trainer, "strategy"):
        launcher, place = trainer.strategy.launcher, (trainer.global_rank, trainer.world_size)
        if hasattr(launcher, "_start_method"):
            _refuse("with the strategies ddp_spawn and ddp_fork, a copy of the trainer trains: use the strategy ddp")
        if launcher:  # Lightning starts its other processes in fit, but the join waits for them
            launcher.launch(lambda: None, trainer=trainer)
    else:
        place = trainer.args.process_index, trainer.args.world_size
    if "NEXUS_PROCESSES" not in os.environ and "nexus.torch" not in sys.modules:
        # Also for one process: other ranks of an elastic job may have more.
        os.environ["NEXUS_PROCESS"], os.environ["NEXUS_PROCESSES"] = map(str, place)


# ---- trainers ----


def _train_together(method: Callable[..., Any], trainer: Any) -> Callable[..., Any]:
    """Joins the job. Returns what trains in place of the method."""
    if _state.is_ours:
        _refuse("the command trains a second time, but a job with --diloco trains once: submit a job for each training")
    _state.is_ours = True
    _form_replica(trainer)
    # diloco wraps the trainer's attribute. That must not be the method of a subclass, which is running already.
    setattr(trainer, method.__name__, MethodType(method, trainer))
    importlib.import_module("nexus.torch").diloco(trainer, **json.loads(_OPTIONS or "{}"))
    train: Callable[..., Any] = vars(trainer).pop(method.__name__)
    return train


def _trains_apart(trainer: Any) -> bool:
    """Returns whether neither the trainer nor the script exchanges anything with the other ranks."""
    if getattr(sys.modules.get("nexus.group"), "_joined", None):
        return False
    is_lightning = hasattr(trainer, "strategy")
    world = trainer.world_size if is_lightning else trainer.args.world_size
    # With launch: torchrun, LOCAL_WORLD_SIZE counts the ranks on the worker.
    own = (
        1
        if "PET_NODE_RANK" in os.environ
        else int(os.environ.get("LOCAL_WORLD_SIZE", getattr(trainer, "num_devices", 1)))
    )
    return bool(world <= own)


def _refuse_apart() -> NoReturn:
    text = (
        f"each of the {os.environ['NEXUS_WORLD_SIZE']} ranks would train a model of its own. For one model, submit "
        "the job with --diloco; for several, with --array in place of --ranks"
    )
    _show(text)
    _refuse(text)


def watch_trainer(module: ModuleType) -> None:
    """Wraps the method that trains, in the class ``Trainer`` of a module that has just been imported."""
    name = "fit" if hasattr(module.Trainer, "fit") else "train"
    method = getattr(module.Trainer, name)

    @functools.wraps(method)
    def train(self: Any, *arguments: Any, **options: Any) -> Any:
        is_tuner = any(getattr(callback, "_early_exit", False) for callback in getattr(self, "callbacks", ()))
        if is_tuner or (_state.joiner and not _state.is_ours):
            return method(self, *arguments, **options)
        if _OPTIONS is None:
            if _trains_apart(self):
                _refuse_apart()
            return method(self, *arguments, **options)
        try:
            return _train_together(method, self)(*arguments, **options)
        except BaseException as error:  # the command may catch it, and exit with 0
            _state.has_failed = True
            if isinstance(error, getattr(sys.modules.get("nexus.torch"), "Refusal", ())):
                _show(str(error))
                _note_end(_EXIT_REFUSED)
            raise

    setattr(module.Trainer, name, train)
    if _OPTIONS is not None:
        _watch_end()
