"""Finds fields in the YAML and JSON files that users write.

The masters read job files and report their errors. The client only needs a few fields, so it looks
for them without expanding aliases, which a few lines can make huge.
"""

from __future__ import annotations

import importlib
import json
from pathlib import Path
from typing import Any

from nexus._client import text_file
from nexus.errors import Invalid, NotFound

DEPTH_MAX = 8
NULL = "tag:yaml.org,2002:null"
MERGE = "tag:yaml.org,2002:merge"


def read_text(path: Path, noun: str) -> str:
    """Reads a text file. noun says in an error what it is."""
    try:
        return text_file.read(path)
    except OSError as error:
        raise NotFound(f"cannot read the {noun} {path}: {error.strerror}") from None
    except text_file.NotUtf8 as error:
        raise Invalid(f"{path}:{error.line}: {error}") from None
    except ValueError:
        raise Invalid(f"{path} is larger than {text_file.SIZE_MAX >> 10} KiB") from None


def _compose(text: str) -> Any:
    """Returns the root node of YAML. Raises ValueError."""
    yaml: Any = importlib.import_module("yaml")
    text = text.replace("\t", " ")  # PyYAML rejects tabs between words, which YAML allows
    depth = 0
    try:
        for event in yaml.parse(text, yaml.SafeLoader):
            depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
            if depth > DEPTH_MAX:
                raise ValueError(f"the document is nested too deeply: at most {DEPTH_MAX} levels")
        return yaml.compose(text, yaml.SafeLoader)
    except yaml.YAMLError as error:
        raise ValueError(str(error)) from None


def _find_entries(root: Any) -> dict[str, Any]:
    """Returns the nodes of a map by their keys, with those that merge keys add."""
    entries: dict[str, Any] = {}
    waiting, seen = [root], set()
    while waiting:
        node = waiting.pop()
        if id(node) in seen:
            continue
        seen.add(id(node))
        if node.id == "sequence":
            waiting += reversed(node.value)
        for key, value in node.value if node.id == "mapping" else ():
            if key.tag == MERGE:
                waiting.append(value)
            elif key.id == "scalar":
                entries.setdefault(key.value, value)
    return entries


class Document:
    """The fields at the top of a document."""

    def __init__(self, text: str):
        self.text = text
        self.problem = ""
        """Why it has no fields."""
        self._values: dict[str, Any] = {}
        self._flow_start: int | None = None
        self._root: Any = None
        try:
            self._read()
        except ValueError as error:
            self.problem = str(error)

    def _read(self) -> None:
        try:
            values = json.loads(self.text)  # not all JSON is YAML 1.1
        except (ValueError, RecursionError):
            values = None
        if isinstance(values, dict):
            self._values, self._flow_start = values, self.text.index("{")
            return
        root = _compose(self.text)
        if root is None or root.id != "mapping":
            raise ValueError("expected fields")
        self._root = root
        self._flow_start = self.text.index("{", root.start_mark.index) if root.flow_style else None
        for name, node in _find_entries(root).items():
            if node.tag != NULL and node.id != "mapping":
                items = node.value if node.id == "sequence" else [node]
                self._values[name] = [item.value for item in items if item.id == "scalar"]

    def texts(self, name: str) -> list[str]:
        """Returns a field that is a list of texts, or one text."""
        value = self._values.get(name)
        return [str(item) for item in (value if isinstance(value, list) else [value]) if item not in (None, "")]

    def entries(self, name: str) -> dict[str, Any]:
        """Returns the plain values of a field that is a map. Those of YAML are texts."""
        if self._root is None:
            value = self._values.get(name)
            return value if isinstance(value, dict) else {}
        node = _find_entries(self._root).get(name)
        return {
            key: value.value
            for key, value in (_find_entries(node) if node else {}).items()
            if value.id == "scalar" and value.tag != NULL
        }

    def add(self, name: str, value: str | dict[str, str | int]) -> str:
        """Returns the text with one more field. Its lines keep their numbers."""
        text, field = self.text, f'"{name}": {json.dumps(value)}'
        if self._flow_start is not None:
            at = self._flow_start + 1
            return f"{text[:at]}{field}, {text[at:]}"
        if self._root is None:
            return text
        at, indent = self._root.end_mark.index, " " * self._root.value[0][0].start_mark.column
        line_end = "" if text[:at].endswith(("\n", "\r")) else "\n"
        return f"{text[:at]}{line_end}{indent}{field}\n{text[at:]}"

    def add_entry(self, name: str, key: str, value: str | int) -> str | None:
        """Returns the text with one more entry in a field that is a map. Later lines may move. Returns None if the map
        has this key, or if the field is no map."""
        if self._root is None:
            entries = self._values.get(name) or {}
            is_new = isinstance(entries, dict) and key not in entries
            return json.dumps({**self._values, name: {**entries, key: value}}) if is_new else None
        node = _find_entries(self._root).get(name)
        if node is None:
            return self.add(name, {key: value})
        text, entry, at = self.text, f'"{key}": {json.dumps(value)}', node.start_mark.index
        if text.startswith("&", at):  # other fields may share it
            return None
        if node.tag == NULL:
            return f"{text[:at]} {{{entry}}}{text[node.end_mark.index :]}"
        if node.id != "mapping" or key in _find_entries(node):
            return None
        if node.flow_style:
            at = text.index("{", at) + 1
            return f"{text[:at]}{entry}, {text[at:]}"
        first = node.value[0][0].start_mark
        return f"{text[: first.index]}{entry}\n{' ' * first.column}{text[first.index :]}"
