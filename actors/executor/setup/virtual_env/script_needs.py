"""Decides whether a job without requirements gets the packages that its script names.

It gets them unless the worker's Python has all that the block asks for.
"""

import ast
import os
import sys
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Iterator

from basics import OLDEST, find_lock, find_packages, read_text, say, worker_folders
from script_block import Block, Dependency, explain_malformed, is_script, parse_dependency, read_block

if TYPE_CHECKING:
    from importlib.metadata import Distribution

SATISFIED, LACKS_PACKAGES, CANNOT_START, DIFFERS = 0, 10, 11, 12  # exit statuses of check


def list_folders(script: Path) -> "list[str]":
    paths = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    return [str(script.parent), *paths, *worker_folders(), *sys.path]


def is_importable(name: str, script: Path) -> bool:
    """The modules that only this program has do not count."""
    module = PathFinder.find_spec(name, list_folders(script)) or find_spec(name)
    return bool(module and module.origin != "embedded")


def cannot_start(script: Path) -> bool:
    """Returns whether an import at the top of the script fails in this Python. Code before it could change that."""
    try:
        statements = ast.parse(read_text(script)).body
    except (OSError, SyntaxError, ValueError):
        return False
    for statement in statements:
        if isinstance(statement, ast.Expr) and not any(isinstance(node, ast.Call) for node in ast.walk(statement)):
            continue
        if not isinstance(statement, (ast.Import, ast.ImportFrom)):
            break
        is_plain = isinstance(statement, ast.Import)
        names = [alias.name for alias in statement.names] if is_plain else [getattr(statement, "module", None) or "sys"]
        for name in (name.partition(".")[0] for name in names):
            is_provided = name in ("nexus", "loomos_sdk", "__main__")
            if not (is_provided or is_importable(name, script)):
                return True
    return False


def add_extras(needed: "list[Dependency]", packages: "dict[str, Distribution]") -> None:
    """Appends what the extras of the installed packages need."""
    for dependency in needed:
        package, extras = packages.get(dependency.name), dependency.requirement.extras
        for text in (package.requires or ()) if package and extras else ():
            with suppress(ValueError):
                more = parse_dependency(text)
                marker = more.requirement.marker
                is_new = marker and "extra" in str(marker) and all(more.text != known.text for known in needed)
                if marker and is_new and any(marker.evaluate({"extra": extra}) for extra in extras):
                    needed.append(more)


def may_differ(dependency: Dependency, version: str) -> bool:
    requirement = dependency.requirement
    if not requirement.specifier:
        return bool(requirement.url)
    with suppress(ValueError):  # the version is unknown
        return not requirement.specifier.contains(version, prereleases=True)
    return True


def list_locked(lock: Path, needed: "list[Dependency]") -> "Iterator[Dependency]":
    from locks import read_lock

    versions, commits = read_lock(lock, [dependency.requirement for dependency in needed])
    return map(parse_dependency, [*(f"{name}=={version}" for name, version in versions.items()), *commits])


def compare(block: Block, script: Path) -> "tuple[list[str], list[str]]":
    """Returns the packages that this Python lacks, and what else it would do otherwise than the block says."""
    folders, lock = list_folders(script), find_lock(script)
    packages = find_packages(folders)
    needed = list(filter(Dependency.applies, block.dependencies))
    locked = [x for x in list_locked(lock, needed) if x.name in packages] if lock else []
    add_extras(needed, packages)
    missing, others = [], []
    for dependency in (*needed, *locked):
        package, module = packages.get(dependency.name), PathFinder.find_spec(dependency.name, folders)
        version = (package and package.version) or ""
        if not package and not (module and module.has_location):  # not a mere folder, such as "datasets"
            missing.append(dependency.name)
        elif may_differ(dependency, version):
            others.append(f"{dependency.text} instead of {version or 'an unknown version'}")
    if not block.allows(sys.version_info[1]):
        others.append(f"Python {block.python} instead of 3.{sys.version_info[1]}")
    if block.uv and needed:
        others.append("[tool.uv]")
    return missing, others


def runs_with_python(script: Path) -> bool:
    """A script that begins with "#!/usr/bin/env -S uv run" installs its packages itself."""
    return "python" in read_text(script).partition("\n")[0].partition(" run")[0]


def check(script: Path, is_program: bool) -> int:
    """Says what it has found. is_program: the job's command names no Python before the script."""
    try:
        if is_program and not runs_with_python(script):
            return SATISFIED
        if sys.version_info < OLDEST and is_script(script):  # the build fetches a Python that can read the block
            return CANNOT_START if cannot_start(script) else LACKS_PACKAGES
        block = read_block(script) if sys.version_info >= OLDEST else None
    except OSError:
        return SATISFIED  # the rank's Python will say it, unless the setup command writes the script
    except ValueError as error:
        if cannot_start(script):
            return CANNOT_START  # the build fails with this error
        say(f"warning: {explain_malformed(script, error)}; it is ignored")
        return SATISFIED
    try:
        missing, others = compare(block, script) if block else ([], [])
    except SystemExit:  # the lock file is malformed, and the build fails with that error
        return DIFFERS
    if missing:
        say(f"{script} names packages that {sys.executable} lacks: {', '.join(missing)}")
    if others:
        say(f"{script} gets an environment, because it asks for {', '.join(others)}")
        return DIFFERS
    return SATISFIED if not missing else CANNOT_START if cannot_start(script) else LACKS_PACKAGES
