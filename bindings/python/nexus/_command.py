"""Finds the ``nexus`` command, and runs it: ``python3 -m nexus status``."""

from __future__ import annotations

import os
import shutil
import signal
import sys
from pathlib import Path

from nexus.errors import NotFound


def find() -> str:
    """Returns the path of the command: in the wheel, beside this package in the build tree or in an
    installation, or else in ``PATH``. Raises :class:`NotFound`."""
    package = Path(__file__).absolute().parent
    installed, own = package.parent.parent.parent.parent / "bin/nexus", package / "lib/nexus"
    # The launcher of a wheel goes first: it names missing libraries, and gives ranks this Python.
    near = (installed, own) if own.is_file() else (package.parent.parent / "nexus", installed)
    found = next((str(path) for path in near if path.is_file()), None) or shutil.which("nexus")
    if not found:
        raise NotFound("the nexus command is not installed, only the Python client: run pip install at the root "
                       "of the repository of Nexus, or install the Debian package nexus-cluster")
    return found


def main() -> None:
    """Replaces this process by the command."""
    try:
        path = find()
    except NotFound as error:
        print(f"nexus: {error}", file=sys.stderr)
        sys.exit(os.EX_OSFILE)
    for ignored_by_python in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(ignored_by_python, signal.SIG_DFL)
    os.execv(path, [path, *sys.argv[1:]])
