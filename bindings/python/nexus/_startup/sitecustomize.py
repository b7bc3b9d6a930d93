"""Lets each Python process of a rank answer ``nexus job stack``, and tells ``nexus._tools`` when it imports a trainer.
With GPUs, it gives PyTorch to ``_torch_gpus.py``. It starts ``_job_seed.py``, and in a rehearsal the observer.

The worker puts this folder first in PYTHONPATH. faulthandler writes the stacks from a signal handler in C, so it needs
no GIL. actors/executor/stacks/faulthandler.h is the other side. Any Python 3 may run this. Unless the job has
``diloco``, calls it or is a rehearsal, it must not change what the program does.
"""

import os
import sys

TYPE_CHECKING = False  # the module typing takes milliseconds
if TYPE_CHECKING:
    from typing import Any

_SIGNAL = 61
_ENDING = ".nexus-stack"
_open = []  # type: list[tuple[int, os.stat_result]]
_TRAINERS = "transformers.trainer", "lightning.pytorch.trainer.trainer", "pytorch_lightning.trainer.trainer"
_watchers = {}  # type: dict[str, list[Any]]  # by the name of a module: functions that get it after its import
_HAS_DILOCO = "NEXUS_DILOCO" in os.environ
_MAY_LAUNCH = not (_HAS_DILOCO and "NEXUS_PROCESSES" in os.environ)


def _make_file() -> int:
    if hasattr(os, "memfd_create"):
        return os.memfd_create(_ENDING)
    path = os.environ["NEXUS_TASK_FILE"] + "." + str(os.getpid()) + _ENDING
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    os.unlink(path)
    return fd


def _register() -> None:
    try:
        import faulthandler

        fd = _make_file()
        faulthandler.register(_SIGNAL, fd)
        _open.append((fd, os.fstat(fd)))
        if len(_open) > 1:  # after a fork; the program may have given the parent's descriptor to another file
            former, status = _open.pop(0)
            if os.path.samestat(os.fstat(former), status):
                os.close(former)
    except Exception:  # the worker then sends no signal
        return


def _call_tools(name: str, *arguments: object) -> None:
    try:
        getattr(__import__("nexus._tools")._tools, name)(*arguments)
    except Exception:  # the package may not run on this Python
        if _HAS_DILOCO:
            raise


def _load(name: str) -> "Any":
    """Loads a module by its path, because the package may not run on this Python, or the job may bring another one."""
    path = os.path.join(os.path.dirname(os.path.dirname(__file__)), name + ".py")
    util = __import__("importlib.util").util
    spec = util.spec_from_file_location("nexus." + name, path)
    module = util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _watch_gpus(torch: "Any") -> None:
    try:
        _load("_torch_gpus").watch(torch)
    except Exception:  # it may be no PyTorch at all
        return


class _Finder:
    """Finds no module itself."""

    def find_spec(self, name: str, *_: object) -> "Any":
        if name == "torch.distributed.run" and not _MAY_LAUNCH:
            _call_tools("refuse_launcher")
        if name not in _watchers:
            return None
        watchers = _watchers.pop(name)  # so that the other finders are asked
        try:
            spec = __import__("importlib.util").util.find_spec(name)
        finally:
            _watchers[name] = watchers
        if spec and hasattr(spec.loader, "exec_module"):
            execute = spec.loader.exec_module

            def execute_and_watch(module: "Any") -> None:
                execute(module)
                if module.__name__ == name:  # the loader of an archive serves all its modules
                    for watch in watchers:
                        watch(module)

            spec.loader.exec_module = execute_and_watch
        return spec


_finder = _Finder()


def _on_import(name: str, watch: "Any") -> None:
    """Calls a function with a module, as soon as that is imported."""
    if name in sys.modules:
        watch(sys.modules[name])
        return
    _watchers.setdefault(name, []).append(watch)
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)


def _seed_generators() -> "str | None":
    """Returns the number of this process in its rank, if it gets the job's seed."""
    try:
        job_seed = _load("_job_seed")
        if not job_seed.is_wanted():
            return None
    except Exception:  # a program that embeds Python has no command line
        return None
    job_seed.start(_on_import)
    return str(job_seed.find_process())


def _explain_end() -> None:
    text = str(getattr(sys, "last_value", "")).lower()
    if "address already in use" in text and os.environ.get("MASTER_PORT", "no port") in text:
        _call_tools("explain_taken_port")


_register()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_register)
if _HAS_DILOCO or os.environ.get("NEXUS_WORLD_SIZE", "1") != "1":
    for _name in _TRAINERS:
        _on_import(_name, lambda module: _call_tools("watch_trainer", module))
if os.environ.get("CUDA_VISIBLE_DEVICES") and "NEXUS_RANK" in os.environ:  # a set-up has no rank
    _on_import("torch", _watch_gpus)
if _HAS_DILOCO and _MAY_LAUNCH and "TORCHELASTIC_RUN_ID" in os.environ:  # the processes of a torchrun are one replica
    os.environ.update(NEXUS_PROCESS=os.environ.get("RANK", "0"), NEXUS_PROCESSES=os.environ.get("WORLD_SIZE", "1"))
if "MASTER_PORT" in os.environ and not _HAS_DILOCO:
    __import__("atexit").register(_explain_end)

if __name__ == "sitecustomize":
    sys.modules["nexus._startup.sitecustomize"] = sys.modules.pop(__name__)  # so that nexus does not run it again
    sys.path[:] = [path for path in sys.path if os.path.abspath(path) != os.path.dirname(os.path.abspath(__file__))]
if "NEXUS_RANK" in os.environ and sys.version_info >= (3, 10):
    # If the package imports this module, the program runs already, and may have set seeds of its own.
    _seeded_process = _seed_generators() if __name__ == "sitecustomize" else None
    if "NEXUS_REHEARSAL" in os.environ:
        __import__("importlib").import_module("nexus._rehearsal.observer").start(_on_import, _seeded_process)
if __name__ == "sitecustomize":
    __import__(__name__)  # the module that this one hides; if there is none, site.py expects the ImportError
