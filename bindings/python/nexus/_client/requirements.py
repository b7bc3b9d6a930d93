"""Finds the local files that a requirements.txt or a pyproject.toml names.

cli/client/requirements.c follows the same rules. tests/twins/requirements.txt has cases for both.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum, auto

ARCHIVES = (".whl", ".zip", ".tar.gz", ".tgz")
_WORD = re.compile(r"""[ \t]*(?:"([^"]*)"?|'([^']*)'?|([^ \t]*))""")
_OPTION = re.compile(r"[ \t]*(?:--(requirement|constraint|find-links|editable)=?|-([rcfe]))?")
_TOKEN = re.compile(
    r"""(?P<word>[^ \t\r\n#"'=,\[\]{}]+)|\#[^\n]*"""
    r'''|(?P<quotes>"""|")(?P<basic>(?:\\.|\\\Z|[^\\])*?)(?:(?P=quotes)|\Z)'''
    r"""|(?P<marks>'''|')(?P<literal>.*?)(?:(?P=marks)|\Z)|.""",
    re.DOTALL,
)


class Kind(Enum):
    """What a path names."""

    LIST = auto()  # -r, -c: another such file, relative to this one
    BESIDE = auto()  # --find-links and the paths of a pyproject.toml: relative to this file
    PACKAGE = auto()  # a wheel or a project, relative to the working directory


@dataclass
class Named:
    """A local path in a file of requirements."""

    kind: Kind
    path: str
    line: int
    is_optional: bool  # the workers may not need it


def _take_word(text: str) -> tuple[str, str]:
    """Returns the first word without quotes, and the rest."""
    match = _WORD.match(text)
    assert match
    return "".join(match.groups("")), text[match.end() :]


class Requirements:
    """What a file of requirements names. uv or pip checks the rest, on the workers."""

    def __init__(self, text: str, is_toml: bool):
        self.paths: list[Named] = []
        self.has_dependencies = False
        self.nexus_line = 0  # that would download Nexus itself, or another package "nexus"
        self._line = 1
        if is_toml:
            self._read_toml(text)
        else:
            self._read_list(text)

    def _add(self, kind: Kind, path: str, is_optional: bool = False) -> None:
        """Adds a path or a file: URL. Other URLs, and texts with variables, are left to the workers."""
        path = re.sub("^file:(//)?", "", path)
        if path and ":" not in path and "${" not in path:
            self.paths.append(Named(kind, path, self._line, is_optional))

    def _read_requirement(self, kind: Kind, text: str, is_path: bool = False) -> None:
        """Reads "./lib[extra] ; marker", "name @ file:lib" or "torch>=2 --hash=..."."""
        target, has_name = re.subn("^[^@/:]*@", "", re.split("[;#]", text)[0])
        word = _take_word(target)[0].partition("[")[0]
        self.has_dependencies = True
        name = re.split(r"[ \t@\[=<>~!;#]", text)[0].lower()
        if name == "nexus-cluster" if has_name else name == "nexus" and not is_path:
            self.nexus_line = self._line
        if is_path or has_name or word.startswith(".") or "/" in word or word.lower().endswith(ARCHIVES):
            self._add(kind, word, ";" in text)

    def _read_options(self, text: str) -> None:
        while text.strip(" \t") and (option := _OPTION.match(text)):
            letter, text = "".join(option.groups(""))[:1], text[option.end() :]
            if letter == "e":
                self._read_requirement(Kind.PACKAGE, text, is_path=True)
                return
            word, text = _take_word(text)
            if letter:
                self._add(Kind.BESIDE if letter == "f" else Kind.LIST, word)
            self.has_dependencies |= letter in ("r", "c")

    def _read_list(self, text: str) -> None:
        line = ""
        for number, raw in enumerate([*re.split("\r\n|\r|\n", text), ""], 1):
            piece = re.split("(?<![^ \t])#", raw)[0]
            line += piece.removesuffix("\\")
            if piece.endswith("\\"):
                continue
            line = line.lstrip(" \t")
            if line.startswith("-"):
                self._read_options(line)
            elif line:
                self._read_requirement(Kind.PACKAGE, line)
            line, self._line = "", number + 1

    def _read_string(self, table: str, key: str, value: str) -> None:
        if (table, key) == ("project", "dependencies"):
            self._read_requirement(Kind.BESIDE, value)
        elif (table, key) == ("project", "dynamic"):
            self.has_dependencies |= value == "dependencies"
        elif table.startswith("tool.uv") and key in ("path", "find-links"):
            self._add(Kind.BESIDE, value, key == "path")
        elif table.startswith("tool.setuptools.dynamic") and key == "file":
            self._add(Kind.BESIDE, value, is_optional=True)

    def _read_toml(self, text: str) -> None:
        """Knows of each string only its table and the last key before it. Python 3.10 has no tomllib."""
        table = key = word = ""
        in_value, depth = False, 0
        for match in _TOKEN.finditer(text):
            token = match[0]
            if match["word"]:
                word = token
                table = word if depth and not in_value else table
            elif match["quotes"] or match["marks"]:
                word = match["basic"] or match["literal"] or ""
                if in_value:
                    self._read_string(table, key, word)
            else:
                depth += (token in "[{") - (token in "]}")
                key = word if token == "=" else key
                in_value = token == "=" or (in_value and (depth != 0 or token != "\n"))
            self._line += token.count("\n")
