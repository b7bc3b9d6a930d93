"""The files that a job's requirements and setup need on the workers, as cli/client/job_needs.h describes."""

from __future__ import annotations

import logging
import os
import posixpath
import re
from collections.abc import Collection, Iterable
from pathlib import Path, PurePosixPath

from nexus._client import module, program, text_file
from nexus._client.names import for_workers
from nexus._client.requirements import Kind, Named, Requirements
from nexus.errors import Invalid, NotFound

logger = logging.getLogger("nexus")

LISTS_MAX = 256
SCRIPTS = (".sh", ".py", ".yml", ".yaml")
SECRET_ENDINGS = ("_TOKEN", "_PASSWORD", "_SECRET", "_SECRET_KEY", "_ACCESS_KEY", "_API_KEY")
USUAL_NAMES = ("requirements.txt", "pyproject.toml")


def _read(path: Path) -> Requirements:
    problem = f"cannot read the requirements {path}"
    if os.path.exists(path) and not os.path.isfile(path):
        raise Invalid(f"{problem}: expected a requirements.txt or a pyproject.toml")
    try:
        return Requirements(os.fsdecode(text_file.read(path).encode()), path.suffix.lower() == ".toml")
    except OSError as error:
        raise NotFound(f"{problem}: {error.strerror}") from None
    except ValueError as error:
        raise Invalid(f"{problem}: {error}") from None


def _find_place(name: str) -> str:
    """Returns where a file of the job arrives."""
    path = PurePosixPath(for_workers(name))
    return path.name if path.is_absolute() or ".." in path.parts else str(path)


def _resolve(file: str, named: Named) -> str:
    folder = "" if named.kind == Kind.PACKAGE else posixpath.dirname(file)
    return posixpath.normpath(posixpath.join(folder, named.path))


def _explain_locks(project: Path) -> None:
    """Warns of a lock file that no worker reads."""
    for path in map(project.with_name, ("poetry.lock", "pdm.lock")):
        if os.path.exists(path):
            logger.warning("the versions in %s are not used; to get them, export it to a requirements.txt", path)


def find_requirements(base: Path, name: str) -> list[str]:
    """Returns a requirements file and all that it names, relative to base."""
    if name.lower().endswith((".yml", ".yaml")):
        raise Invalid(
            f"{name} is no requirements.txt or pyproject.toml: create a conda environment with a setup command"
        )
    if name.lower().endswith(".py") and os.path.isfile(base / name) and b"# /// script" in program.read(base / name):
        return [name]  # only the workers read it
    names, lists = [name], [name]
    for file in lists:
        content = _read(base / file)
        if file.lower().endswith(".toml"):
            lock = posixpath.join(posixpath.dirname(file), "uv.lock")
            names += [lock] * os.path.exists(base / lock)
            _explain_locks(base / file)
        elif content.nexus_line:
            raise Invalid(
                f"{base / file}:{content.nexus_line}: remove this line: each worker provides the package nexus"
            )
        for named in content.paths:
            where, found = f"{base / file}:{named.line}: {named.path}", _resolve(file, named)
            place = _resolve(_find_place(file), named)
            if named.path.startswith(("/", "~")):
                logger.warning("%s is not sent with the job, so each worker must have it", where)
            elif not os.path.exists(base / found):
                if not named.is_optional:
                    raise NotFound(f"{where} does not exist")
            elif place != _find_place(found) or place == "..":
                raise Invalid(
                    f"{where} cannot travel, because it is outside the job's folder: submit the job "
                    "from a folder that contains it; a job file must be in that folder, too"
                )
            else:
                names.append(found)
                if named.kind == Kind.LIST and place not in map(_find_place, lists):
                    lists.append(found)
        if len(lists) > LISTS_MAX:
            raise Invalid(f"{name} includes more than {LISTS_MAX} files")
    return names


def find_named(base: Path, command: Iterable[str]) -> list[str]:
    """Returns the words of a command that are files in base, and the packages there that it runs with -m."""
    words = [word.removeprefix("./") for word in re.findall(r"""[^ \t\n'"=;&|<>()]+""", " ".join(command))]
    files = (name for name in words if not name.startswith(("/", ".")) and os.path.isfile(base / name))
    return list(dict.fromkeys([*(found.top for found in module.find_all(base, words)), *files]))


def find_scripts(base: Path, setup: Iterable[str]) -> list[str]:
    """Returns the scripts and conda files that a setup command names."""
    return [name for name in find_named(base, setup) if name.lower().endswith(SCRIPTS)]


def explain_setup(base: Path, setup: Iterable[str], sent: Collection[str]) -> None:
    """Warns of other files that it names and that do not travel."""
    for name in find_named(base, setup):
        if name not in sent:
            logger.warning("%s is not sent with the job; if setup reads it, add it to the job's files", name)


def explain_unused(folders: Iterable[Path], commands: Iterable[str]) -> None:
    """Warns if one of the folders lists dependencies, unless a command names such a file."""
    if any(name in word for word in commands for name in USUAL_NAMES):
        return
    for path in (folder / name for folder in folders for name in USUAL_NAMES):
        try:
            has_dependencies = _read(path).has_dependencies
        except (Invalid, NotFound):
            continue
        if has_dependencies:
            logger.warning(
                "the dependencies in %s are not installed; to install them on the workers, name this "
                "file in requirements",
                path,
            )
            return


def explain_secrets(names: Iterable[str]) -> None:
    """Warns of each variable in env whose name is that of a token or a password."""
    for name in names:
        if f"_{name}".upper().endswith(SECRET_ENDINGS):
            logger.warning(
                "the cluster stores the value of %s in plain text; if it is secret, store it with "
                "nexus secret set, and name it in secrets",
                name,
            )
