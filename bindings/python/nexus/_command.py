"""Finds the ``nexus`` command, and runs it: ``python3 -m nexus status``. Without it, only ``login`` works."""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
from pathlib import Path

import nexus
from nexus import _system
from nexus._printable import escape
from nexus.errors import Error, NotFound, exit_code

_EXIT_MISSING, _EXIT_IO = 72, 74  # EX_OSFILE, EX_IOERR
_INSTEAD = """Log in with: python -m nexus login https://HOST:PORT. Then use Python:

    job = nexus.Client().submit(nexus.Job.program("train.py", ranks=2, requirements="requirements.txt"))
    for line in job.logs(follow=True):
        print(line, end="")
    job.wait()
    job.model("model.safetensors")  # or job.fetch() for its outputs"""


def _is_command(path: str | Path) -> bool:
    """The wheel in pure Python has a script of that name, which leads to this module."""
    try:
        with open(path, "rb") as file:
            return __name__.encode() not in file.read(4096)
    except OSError as error:
        return isinstance(error, PermissionError) and os.path.isfile(path)


def find() -> str:
    """Returns the path of the command: in the wheel, beside this package in the build tree or in an
    installation, or else in ``PATH``. Raises :class:`NotFound`."""
    if not _system.LINUX:
        raise NotFound(_system.explain_absent("the whole nexus command"))
    package = Path(__file__).absolute().parent
    installed, own = package.parent.parent.parent.parent / "bin/nexus", package / "lib/nexus"
    # The launcher of a wheel goes first: it names missing libraries, and gives ranks this Python.
    near = (installed, own) if own.is_file() else (package.parent.parent / "nexus", installed)
    in_path = (shutil.which("nexus", path=folder or ".") for folder in os.get_exec_path())
    found = next((str(path) for path in (*near, *in_path) if path and _is_command(path)), None)
    if not found:
        raise NotFound("the nexus command is not installed, only the Python client: run pip install at the root "
                       "of the repository of Nexus, or install the Debian package nexus-cluster")
    return found


def _log_in(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser("nexus login", description="Store the address of a cluster and your token.")
    parser.add_argument("url", metavar="URL", help="https://HOST:PORT of a master")
    parser.add_argument("-f", "--fingerprint", metavar="HEX", help="accept only the authority with this fingerprint")
    options = parser.parse_args(arguments)
    try:
        caller = nexus.login(options.url, fingerprint=options.fingerprint)
    except (Error, OSError) as error:
        print(f"nexus: {escape(str(error))}", file=sys.stderr)
        return exit_code(error) if isinstance(error, Error) else _EXIT_IO
    print(escape(f"You are {caller.name} ({caller.role}). nexus.Client() now finds this cluster."))
    return 0


def main() -> None:
    """Replaces this process by the command."""
    try:
        path = find()
    except NotFound as error:
        if sys.argv[1:2] == ["login"]:
            sys.exit(_log_in(sys.argv[2:]))
        if sys.argv[1:] in (["version"], ["--version"]):
            print(f"nexus {nexus.__version__}, only the Python package")
            return
        print(f"nexus: {error}\n{_INSTEAD}", file=sys.stderr)
        sys.exit(_EXIT_MISSING)
    for ignored_by_python in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(ignored_by_python, signal.SIG_DFL)
    os.execv(path, [path, *sys.argv[1:]])
