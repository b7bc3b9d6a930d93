"""The rules of .nexusignore and .gitignore. cli/client/ignore.h describes them."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nexus._client import text_file


@dataclass
class Rule:
    """A line of a file of rules."""

    folder: Path
    pattern: re.Pattern[bytes]
    keeps: bool
    folders_only: bool
    anywhere: bool

    def matches(self, path: Path, is_folder: bool) -> bool:
        if self.folders_only and not is_folder:
            return False
        name = path.name if self.anywhere else path.relative_to(self.folder).as_posix()
        return bool(self.pattern.fullmatch(os.fsencode(name)))


def _compile(pattern: bytes) -> re.Pattern[bytes]:
    from wcmatch import glob  # the import is slow, and most jobs send no folder

    return re.compile(glob.translate(pattern, flags=glob.GLOBSTAR | glob.DOTGLOB | glob.FORCEUNIX)[0][0])


def parse(folder: Path, text: bytes) -> list[Rule]:
    rules = []
    for raw in text.splitlines():
        line = raw.rstrip(b" \t")
        if line.endswith(b"\\"):
            line = raw[: len(line) + 1]
        pattern = line.removeprefix(b"!")
        name = pattern.removesuffix(b"/")
        # For git, an empty name or half an escape matches nothing. wcmatch would skip them.
        is_void = b"//" in pattern or (len(name) - len(name.rstrip(b"\\"))) % 2
        if name.removeprefix(b"/") and not line.startswith(b"#") and not is_void:
            compiled = _compile(name.removeprefix(b"/"))
            rules.append(Rule(folder, compiled, pattern != line, name != pattern, anywhere=b"/" not in name))
    return rules


def find_global() -> Path:
    """Returns the file whose rules git applies in all repositories of this user. It may not exist."""
    with suppress(OSError, subprocess.CalledProcessError):
        command = ["git", "config", "--global", "--includes", "--path", "core.excludesFile"]
        printed = subprocess.run(command, capture_output=True, check=True).stdout
        return Path(os.fsdecode(printed.removesuffix(b"\n"))).absolute()
    return Path(os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config"), "git/ignore")


def read(folder: Path, name: str | Path) -> list[Rule]:
    """Returns the rules of a file in a folder; none if it does not exist. Raises OSError or ValueError."""
    try:
        return parse(folder, text_file.read(folder / name).encode())
    except (FileNotFoundError, NotADirectoryError):
        return []


def decide(rules: Sequence[Rule], path: Path, is_folder: bool) -> bool | None:
    """Returns whether a path stays behind; None if no rule says."""
    return next((not rule.keeps for rule in reversed(rules) if rule.matches(path, is_folder)), None)
