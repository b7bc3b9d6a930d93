"""Gives the default generators of torch, numpy and ``random`` the job's seed, before the first line of a program.

A split or a shuffle without a seed is then the same on every rank, restart and resume. Only a program that calls
``diloco`` gets the seed. Other programs need different random numbers in their ranks. The script often splits its data
before it imports Nexus, so this module looks for the call in the program's text.

``_startup/sitecustomize.py`` loads it without the package.
"""

from __future__ import annotations

import os
import re
import sys
import zlib
from contextlib import suppress

TYPE_CHECKING = False  # the module typing takes milliseconds, in each process of each job
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

_MODULES_MAX = 500
_BYTES_MAX = 4 << 20  # of all files together
_COMMENT_OR_STRING = re.compile(
    r"""#.*|'''[\s\S]*?'''|\"""[\s\S]*?\"""|'[^'\\\n]*(?:\\.[^'\\\n]*)*'|"[^"\\\n]*(?:\\.[^"\\\n]*)*["]"""
)
_CALL = re.compile(r"(?<!def )\bdiloco *\(|\bdiloco +as\b")
_IMPORT = re.compile(r"(?:\bfrom +([\w.]+) +)?\bimport +(\([^()]*\)|[^\n;]*)")
_POOL_WORKER = re.compile(r"from multiprocessing\.\w+ import (spawn_)?main\b|.*\bloky\.backend\.")


def _list_imports(code: str) -> Iterator[str]:
    """Yields the modules that the code may import. Relative names begin with dots."""
    for package, names in _IMPORT.findall(code):
        if package:
            yield package
        for name in re.findall(r"(?:^|[(,])\s*([\w.]+)", names):
            yield package + name if package.endswith(".") or not package else f"{package}.{name}"


def _list_paths(module: str, importer: str, folders: list[str]) -> list[str]:
    """Returns the paths, without an ending, at which a module and its packages may be."""
    names = module.lstrip(".").split(".")
    if dots := len(module) - len(module.lstrip(".")):
        folders = [os.path.join(importer, *[os.pardir] * dots)]
    elif names[0] == "nexus":
        return []
    return [os.path.normpath(os.path.join(folder, *names[: i + 1])) for folder in folders for i in range(len(names))]


def _calls_diloco(command: str, files: list[str], folders: list[str]) -> bool:
    """Reads the command, the files, and what they import from the folders. Another program in these does not count."""
    room, seen = _BYTES_MAX, set()
    for count, file in enumerate(queue := ["", *files]):
        text = "" if file else command
        if os.path.isfile(file):  # a pipe can be read only once
            with suppress(OSError), open(file, encoding="latin-1") as stream:
                text = stream.read(room)
        code = _COMMENT_OR_STRING.sub("", text)
        if _CALL.search(code):
            return True
        if (room := room - len(text)) <= 0 or count == _MODULES_MAX:
            break
        for path in (path for module in _list_imports(code) for path in _list_paths(module, file, folders)):
            if path not in seen:
                seen.add(path)
                queue += filter(os.path.isfile, (path + ".py", path + "/__init__.py"))
    return False


def is_wanted() -> bool:
    """Returns whether this process needs the job's seed. Call it before Python runs the program."""
    kind = sys.argv[0]
    target = sys.orig_argv[-len(sys.argv)]
    if kind in ("-c", "-m"):
        target = re.sub(r"^-\w*?[cm]", "", target)  # python -mtrain
    if _POOL_WORKER.match(target):  # the workers of a pool must differ from each other
        return False
    if "NEXUS_DILOCO" in os.environ:
        return True
    # Python adds the program's folder to sys.path later. Many scripts add the working directory themselves.
    standard = os.path.dirname(os.__file__)
    folders = [
        os.getcwd(),
        *(path for path in sys.path if not (path.startswith(standard) or path.endswith("-packages"))),
    ]
    if kind == "-c":
        return _calls_diloco(target, [], folders)
    if kind == "-m":
        paths = _list_paths(target, "", [os.getcwd(), *sys.path])
        files = [path + ending for path in paths for ending in (".py", "/__init__.py", "/__main__.py")]
        return _calls_diloco("", list(filter(os.path.isfile, files)), folders)
    script = os.path.realpath(os.path.join(kind, "__main__.py") if os.path.isdir(kind) else kind)
    return _calls_diloco("", [script], [os.path.dirname(script), *folders])


def find_process() -> str:
    """Returns the number of this process in its rank."""
    # A launcher in the command sets only LOCAL_RANK. With launch: torchrun, that counts the ranks of a worker.
    launched = "0" if "PET_NODE_RANK" in os.environ else os.environ.get("LOCAL_RANK", "0")
    return os.environ.get("NEXUS_PROCESS", launched)


def find_seed() -> int:
    """Returns this process's seed. It has 31 bits, so that numpy also takes it after a script has added its rank."""
    # From the second resume on, job_resume_complete names the first job in NEXUS_SEED.
    job = os.environ.get("NEXUS_SEED") or os.environ.get("NEXUS_RESUMED") or os.environ.get("NEXUS_JOB_ID")
    return zlib.crc32(os.fsencode(f"{job} {find_process()}")) % 2**31


def start(on_import: Callable[[str, Callable[[Any], None]], None]) -> None:
    """Seeds each generator when its module is imported, so that a seed of the script always comes later."""
    seed, pid = find_seed(), os.getpid()

    def seed_module(module: Any) -> None:
        if os.getpid() == pid:  # not in the forked workers of a pool
            with suppress(AttributeError):  # a file of the job may have the module's name
                (module.manual_seed if hasattr(module, "manual_seed") else module.seed)(seed)

    for name in "random", "numpy.random", "torch":
        on_import(name, seed_module)
