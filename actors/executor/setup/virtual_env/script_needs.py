"""Decides whether a job without requirements gets the packages that its script names.

It gets them only if the worker's Python lacks one entirely. So a job that can run there keeps that Python.
"""

import ast
import os
import sys
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import find_spec
from pathlib import Path

from basics import OLDEST, normalize, read_text, say, worker_folders
from script_block import Block, Dependency, explain_malformed, is_script, read_block


def list_versions(folders: "list[str]") -> "dict[str, str]":
    """Reads only the names of the metadata, which is quick and works with each Python."""
    versions: "dict[str, str]" = {}
    for folder in folders:
        with suppress(OSError):
            for entry in os.listdir(folder):
                if entry.endswith((".dist-info", ".egg-info", ".egg", ".egg-link")):
                    name, version, *_ = [*entry.rpartition(".")[0].split("-"), ""]
                    versions.setdefault(normalize(name), version)
    return versions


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


def find_installed(block: Block, script: Path) -> "dict[str, str]":
    """Returns the versions that the script would find. That of a module without metadata is empty."""
    folders = list_folders(script)
    versions = list_versions(folders)
    for dependency in block.dependencies:
        module = PathFinder.find_spec(dependency.name, folders)
        if module and module.has_location:  # not a mere folder, such as "datasets"
            versions.setdefault(dependency.name, "")
    return versions


def applies(dependency: Dependency) -> bool:
    marker = dependency.requirement.marker
    with suppress(ValueError):  # the marker compares what is no version
        return not marker or marker.evaluate()
    return True


def may_differ(dependency: Dependency, version: str) -> bool:
    requirement = dependency.requirement
    if not requirement.specifier:
        return bool(requirement.url)
    with suppress(ValueError):  # the version is unknown
        return not requirement.specifier.contains(version, prereleases=True)
    return True


def runs_with_python(script: Path) -> bool:
    """A script that begins with "#!/usr/bin/env -S uv run" installs its packages itself."""
    return "python" in read_text(script).partition("\n")[0].partition(" run")[0]


def lacks_packages(script: Path, is_program: bool) -> bool:
    """Says what it has found. is_program: the job's command names no Python before the script."""
    try:
        if is_program and not runs_with_python(script):
            return False
        if sys.version_info < OLDEST:
            return is_script(script)  # the build fetches a Python that can read the block
        block = read_block(script)
    except OSError:
        return False  # the rank's Python will say it, unless the setup command writes the script
    except ValueError as error:
        if cannot_start(script):
            return True  # the build fails with this error
        say(f"warning: {explain_malformed(script, error)}; it is ignored")
        return False
    if not block:
        return False
    installed = find_installed(block, script)
    needed = list(filter(applies, block.dependencies))
    missing = [dependency.name for dependency in needed if dependency.name not in installed]
    if missing:
        say(f"{script} names packages that {sys.executable} lacks: {', '.join(missing)}")
        return True
    others = [
        f"{dependency.name} {installed[dependency.name] or 'of an unknown version'} for {dependency.text}"
        for dependency in needed
        if may_differ(dependency, installed[dependency.name])
    ]
    if not block.allows(sys.version_info[1]):
        others.append(f"Python 3.{sys.version_info[1]} for {block.python}")
    if others:
        say(
            f"{script} runs with what this worker has: {', '.join(others)}. "
            f"To enforce the script's versions, add --requirements {script}"
        )
    return False
