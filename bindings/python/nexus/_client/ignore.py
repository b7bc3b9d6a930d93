"""The rules of .nexusignore and .gitignore. cli/client/ignore.h describes them."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from nexus._client import text_file

_TOKEN = re.compile(rb"\\.|\[[!^]?\]?(?:\[:\w+:\]|\\.|(?!\[:\w+:\])[^\]])*\]|\*+|.", re.DOTALL)
_MEMBER = re.compile(rb"\[:(\w+):\]|(?:\\(.)|(.))(?:-(?:\\(.)|(.)))?", re.DOTALL)
_CLASSES = {
    b"alnum": rb"a-zA-Z0-9",
    b"alpha": rb"a-zA-Z",
    b"blank": rb" \t",
    b"cntrl": rb"\x00-\x1f\x7f",
    b"digit": rb"0-9",
    b"graph": rb"!-~",
    b"lower": rb"a-z",
    b"print": rb" -~",
    b"punct": rb"!-/:-@\[-`{-~",
    b"space": rb"\s",
    b"upper": rb"A-Z",
    b"xdigit": rb"0-9a-fA-F",
}


def _translate_set(text: bytes) -> bytes:
    """Translates what stands between [ and ]."""
    negated = text[:1] in (b"!", b"^")
    members = b""
    for name, escaped, plain, last_escaped, last_plain in _MEMBER.findall(text[negated:]):
        first = escaped or plain
        last = last_escaped or last_plain or first
        if name:
            members += _CLASSES.get(name, b"")
        elif first <= last:
            members += b"\\x%02x-\\x%02x" % (first[0], last[0])
    if not members:
        return b"." if negated else b"(?!)"
    return b"[" + b"^" * negated + members + b"]"


def _compile(pattern: bytes) -> re.Pattern[bytes]:
    """Translates the pattern for one name, as fnmatch(3) reads it."""
    parts = []
    for token in _TOKEN.findall(pattern):
        if token.startswith(b"*"):
            parts.append(b".*")
        elif token == b"?":
            parts.append(b".")
        elif token.startswith(b"[") and token not in (b"[", b"[]", b"[!]", b"[^]"):
            parts.append(_translate_set(token[1:-1]))
        else:
            parts.append(b"(?!)" if token == b"\\" else re.escape(token.removeprefix(b"\\")))
    return re.compile(b"".join(parts), re.DOTALL)


def _matches(pattern: Sequence[re.Pattern[bytes] | None], names: Sequence[bytes]) -> bool:
    """Compares name by name. None stands for any number of names; at the end, for at least one."""
    if not pattern or (len(pattern) == 1 and pattern[0] is None):
        return bool(names) == bool(pattern)
    if pattern[0] is None:
        return any(_matches(pattern[1:], names[i:]) for i in range(len(names)))
    return bool(names and pattern[0].fullmatch(names[0])) and _matches(pattern[1:], names[1:])


@dataclass
class Rule:
    """A line of a file of rules."""

    folder: Path
    pattern: list[re.Pattern[bytes] | None]
    keeps: bool
    folders_only: bool
    anywhere: bool

    def matches(self, path: Path, is_folder: bool) -> bool:
        if self.folders_only and not is_folder:
            return False
        names = (path.name,) if self.anywhere else path.relative_to(self.folder).parts
        return _matches(self.pattern, [os.fsencode(name) for name in names])


def parse(folder: Path, text: bytes) -> list[Rule]:
    rules = []
    for raw in text.splitlines():
        line = raw.rstrip(b" \t")
        if line.endswith(b"\\"):
            line = raw[: len(line) + 1]
        pattern = line.removeprefix(b"!")
        name = pattern.removesuffix(b"/")
        if name.removeprefix(b"/") and not line.startswith(b"#"):
            parts = [None if part == b"**" else _compile(part) for part in name.removeprefix(b"/").split(b"/")]
            rules.append(Rule(folder, parts, pattern != line, folders_only=name != pattern, anywhere=b"/" not in name))
    return rules


def read(folder: Path, name: str) -> list[Rule]:
    """Returns the rules of a file in a folder; none if it does not exist. Raises OSError or ValueError."""
    try:
        return parse(folder, text_file.read(folder / name).encode())
    except (FileNotFoundError, NotADirectoryError):
        return []


def decide(rules: Sequence[Rule], path: Path, is_folder: bool) -> bool | None:
    """Returns whether a path stays behind; None if no rule says."""
    return next((not rule.keeps for rule in reversed(rules) if rule.matches(path, is_folder)), None)
