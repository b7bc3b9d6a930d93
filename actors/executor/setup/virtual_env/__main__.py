"""Builds the virtual environment of a job. The preparer runs this folder with the worker's Python.

    check SCRIPT WISHES PROGRAM          exits with 10 if the packages that the script names must be installed,
                                         with 11 if it cannot even start without them,
                                         and with 12 if it would run with other versions
    identify FILE WISHES SECRETS         prints a digest of all that decides the result
    build FILE WISHES VENV DOWNLOADS     builds it, empty for /dev/null; the current folder has the job's files
    relocate ENVIRONMENT                 makes its editable installs follow NEXUS_PROJECT_DIR

FILE is a requirements.txt, a pyproject.toml, or a script with a block "# /// script".
In ORIGINALS/./SCRIPT, the current folder is a copy of ORIGINALS.
WISHES has some of these words:

    tracked    the preparer notices changes below the current folder by itself
    named      the job has named this Python
    nexus      the job uses the package nexus
    gpus       it has GPUs
    image      it runs in an image

Python 3.6 must be able to fetch a newer one. So the modules that are imported here quote their annotations.

The worker's Python may have no package at all. So cmake/embed.cmake adds packaging to this program, and tomli under
the name tomllib. They replace those of the worker, so that all workers read a script alike.
"""

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import ModuleType

MODULES: "dict[str, str]" = {}  # cmake/embed.cmake puts the other files here, in hex


class Embedded:
    def find_spec(self, name: str, *_: object) -> "ModuleSpec | None":
        spec = ModuleSpec(name, self, origin="embedded", is_package="." not in name)  # type: ignore[arg-type]
        return spec if name in MODULES else None

    def create_module(self, spec: ModuleSpec) -> None:
        pass

    def exec_module(self, module: ModuleType) -> None:
        code = compile(bytes.fromhex(MODULES[module.__name__]), module.__name__ + ".py", "exec")
        exec(code, vars(module))  # noqa: S102


sys.meta_path.insert(0, Embedded())

from basics import OLDEST, WORKER_LACKS, fail, say
from script_block import Block, explain_malformed, is_script, read_block

OLDEST_FOR_NEXUS = (3, 10)
THIS_PYTHON = f"{sys.executable} is Python {sys.version_info[0]}.{sys.version_info[1]}"


def build_with(python: str, file: str, wishes: "list[str]", folder: str, downloads: str) -> int:
    shutil.rmtree(folder, ignore_errors=True)
    with suppress(OSError):
        os.lseek(0, 0, os.SEEK_SET)  # this program may be the standard input
    words = [sys.argv[0], "build", file, " ".join([*wishes, "named"]), folder, downloads]
    return subprocess.call([python, "-Iu", *words])


def build_with_newer_python(minor: int, file: str, wishes: "list[str]", folder: str, downloads: str) -> "int | None":
    """Returns the exit status, or None if no Python of at least that minor version can be had."""
    from fetching import find_newer_python

    say(f"{THIS_PYTHON}; looking for a newer one")
    python = find_newer_python(Path(file), Path(folder).parent / "python", Path(downloads), minor)
    if not python:
        return None
    say(f"the job gets {python}, and so it does not see the packages of {sys.executable}")
    return build_with(python, file, wishes, folder, downloads)


def build_with_this_python(file: str, wishes: "list[str]", folder: str, downloads: str) -> int:
    from building import build

    minor = build(Path(file), wishes, Path(folder), Path(downloads))
    if not minor:
        return 0
    problem = f"{THIS_PYTHON}, and the requirements need Python 3.{minor} or newer"
    if "named" in wishes:
        fail(problem)
    status = build_with_newer_python(minor, file, wishes, folder, downloads)
    if status is None:
        fail(f"{problem}. That cannot be fetched: install it on the worker", WORKER_LACKS)
    return status


def build_with_old_python(file: str, wishes: "list[str]", folder: str, downloads: str) -> int:
    """A job that can do with the old Python keeps it, and with it the worker's packages."""
    is_usable = sys.version_info >= OLDEST
    status = None
    if is_usable and "nexus" not in wishes:
        status = build_with(sys.executable, file, wishes, folder, downloads)
        if not status:
            return 0
    newer_status = build_with_newer_python(OLDEST_FOR_NEXUS[1], file, wishes, folder, downloads)
    if newer_status is not None:
        return newer_status
    if is_usable and not status:
        return build_with(sys.executable, file, wishes, folder, downloads)
    if is_usable:
        print(f"{THIS_PYTHON}, and the requirements fail with it, as the log shows. A newer one cannot be fetched.")
    else:
        print(f"{THIS_PYTHON}, and a newer one cannot be fetched: install Python 3.10 or newer")
    return status or WORKER_LACKS


def build_with_required_python(block: Block, file: str, wishes: "list[str]", folder: str, downloads: str) -> None:
    """Exits unless this Python has to serve. `uv init` writes its own version as the least one, so it often can."""
    from fetching import PYTHONS, find_python

    say(f"{THIS_PYTHON}, and the script asks for {block.python}")
    versions = [x for x in (*PYTHONS, "3.15", "3.9", "3.8") if block.allows(int(x[2:])) and "named" not in wishes]
    python = versions and find_python(Path(file), Path(folder).parent / "python", Path(downloads), versions)
    if python:
        say(f"the job gets {python}, and so it does not see the packages of {sys.executable}")
        sys.exit(build_with(python, file, wishes, folder, downloads))
    say("warning: the job gets no such Python, and tries this one")


def find_block(file: Path) -> "Block | None":
    try:
        return read_block(file) if is_script(file) else None
    except ValueError as error:
        fail(explain_malformed(file, error))


def main(action: str, path: str, wish_list: str = "", *rest: str) -> None:
    if action == "check":
        from script_needs import check

        sys.exit(check(Path(path), rest[0].endswith(".py")))
    wishes = wish_list.split()
    may_change = sys.version_info < OLDEST_FOR_NEXUS and "named" not in wishes and path != os.devnull
    if sys.version_info < OLDEST and not may_change:
        fail(f"{sys.executable} is older than Python 3.8", WORKER_LACKS)
    block = find_block(Path(path)) if action != "relocate" and sys.version_info >= OLDEST else None
    if block and action == "build":
        base = Path(path.split("/./", 1)[-1]).parent
        path = str(block.write(Path(rest[0]).parent / "script", Path(path), base))
        if not block.allows(sys.version_info[1]):
            build_with_required_python(block, path, wishes, *rest)
    if action == "identify":
        from identity import identify

        wishes = [x for x in wishes if may_change or x != "nexus"]
        identify(Path(path), wishes, rest[0].split(), block.describe() if block else None)
    elif action == "build" and may_change:
        sys.exit(build_with_old_python(path, wishes, *rest))
    elif action == "build":
        sys.exit(build_with_this_python(path, wishes, *rest))
    else:
        from building import relocate

        relocate(Path(path))


try:
    main(*sys.argv[1:])
except OSError as error:
    fail(str(error), WORKER_LACKS)
