"""Finds what ``python -m NAME`` runs in a folder.

cli/client/module.c follows the same rules. tests/twins/module.txt has cases for both.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from nexus.errors import Invalid, NotFound

_PART = r"(?:[\w-]|[^\0-\x7f])+"  # Python also runs modules that no statement can import, such as 01-train
_ADVICE = "expected the name of a module, such as package.train"


class Module(NamedTuple):
    """The paths are relative to the folder."""

    top: str  # the outermost package, or the file of a module without one
    main: str  # the file that runs


def _has_python(path: Path) -> bool:
    """A folder without Python files, such as that of wandb's logs, hides no installed package."""
    try:
        return any(name.endswith(".py") for name in os.listdir(path))
    except OSError:
        return False


def find(folder: Path, name: str) -> Module | None:
    """Returns None if the module is not in the folder, so that it must be installed.

    Raises :class:`Invalid` if name is no module's name, and :class:`NotFound` if its package is there and lacks it.
    """
    if not re.fullmatch(rf"(?!-){_PART}(?:\.{_PART})*", name, re.ASCII):
        raise Invalid(f'{_ADVICE}; found "{name}"')
    path, top = name.replace(".", "/"), name.partition(".")[0]
    file, start = f"{path}.py", f"{path}/__main__.py"
    # As in Python, a folder precedes a file of its name only if it has __init__.py.
    if not os.path.isfile(folder / path / "__init__.py") and os.path.isfile(folder / file):
        return Module(top if "." in name else file, file)
    if os.path.isfile(folder / start):
        return Module(top, start)
    if name.endswith(".py") or ("." in name and os.path.isfile(folder / name)):
        raise Invalid(f"{_ADVICE}; found the name of a file, {name}")
    if _has_python(folder / path):
        raise NotFound(f"{name} is a package without __main__.py: name one of its modules")
    if _has_python(folder / top) or os.path.isfile(folder / f"{top}.py"):
        raise NotFound(f"cannot find the module {name}: there is no file {file}")
    return None


def find_all(folder: Path, words: Sequence[str]) -> Iterator[Module]:
    """Yields the modules in the folder that the words of a command name after -m."""
    for option, name in pairwise(words):
        with suppress(Invalid, NotFound):
            if option == "-m" and (found := find(folder, name)):
                yield found
