"""Reads a lock file of uv: uv.lock beside a pyproject.toml, or SCRIPT.lock beside a script.

It decides versions, and not files. So a worker keeps its mirror, and the build of PyTorch that suits it.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

from basics import fail, normalize, read_toml, say
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.version import Version


class Lock(NamedTuple):
    versions: dict[str, str]  # by normalized name
    commits: list[str]  # the requirements for packages from Git


def pin_commit(package: dict[str, Any]) -> str:
    url = urlsplit(package["source"]["git"])
    extras = ",".join(package.get("optional-dependencies", ()))
    folder = "".join(f"#subdirectory={name}" for name in parse_qs(url.query).get("subdirectory", ()))
    return f"{package['name']}[{extras}] @ git+{url._replace(query='', fragment='').geturl()}@{url.fragment}{folder}"


def read_lock(file: Path, wanted: Iterable[Requirement]) -> Lock:
    """Returns what it has for this machine. As in `uv run`, a requirement that was edited since then wins."""
    found: dict[str, set[Version]] = {}
    commits = []
    try:
        for package in read_toml(file).get("package", ()):
            markers = package.get("resolution-markers")
            if markers and not any(Marker(marker).evaluate() for marker in markers):
                continue
            if "git" in package["source"]:
                commits.append(pin_commit(package))
            elif "registry" in package["source"]:
                found.setdefault(normalize(package["name"]), set()).add(Version(package["version"]))
    except (KeyError, TypeError, ValueError) as error:
        fail(f"{file.name} is no lock file of uv ({error!a}): write it again with `uv lock`, or delete it")
    # Extras that exclude each other leave several, mostly builds of one PyTorch.
    versions = {name: max(all_).public if len(all_) > 1 else str(max(all_)) for name, all_ in found.items()}
    for requirement in wanted:
        name = normalize(requirement.name)
        if name in versions and not requirement.specifier.contains(versions[name], prereleases=True):
            say(f"the lock file is out of date: it has {name} {versions.pop(name)}, and the job gets {requirement}")
    return Lock(versions, commits)
