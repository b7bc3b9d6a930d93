"""What the table [tool.uv] of a script or a project means for a build. uv itself applies it."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from basics import normalize, read_toml

INDEX_KEYS = ("index-url", "extra-index-url", "find-links")
# The keys without which pip would install something else.
DECISIVE_KEYS = {
    *INDEX_KEYS,
    *("index", "no-index", "sources", "torch-backend", "resolution", "prerelease", "dependency-metadata"),
    *("exclude-newer", "exclude-newer-package"),
    *("constraint-dependencies", "override-dependencies", "exclude-dependencies"),
}
PYTORCH = {"torch", "torchvision", "torchaudio"}


def format_toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{format_toml(key)} = {format_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(format_toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False, default=str)


def anchor_paths(value: object, folder: Path, key: str = "") -> object:
    """Returns the settings with absolute paths, so that they can be written to another folder."""
    if isinstance(value, dict):
        return {name: anchor_paths(item, folder, name) for name, item in value.items()}
    if isinstance(value, list):
        return [anchor_paths(item, folder, key) for item in value]
    is_path = isinstance(value, str) and key in (*INDEX_KEYS, "path", "url", "cache-dir") and ":" not in value
    return os.path.abspath(folder / str(value)) if is_path else value


class Settings:
    def __init__(self, file: Path) -> None:
        document = read_toml(file) if file.name == "pyproject.toml" else {}
        self.table: dict[str, Any] = document.get("tool", {}).get("uv", {})
        self.folder = file.parent
        self.backend = self.table.get("torch-backend") or self.table.get("pip", {}).get("torch-backend")
        self.needs_uv = any(map(self.table.get, DECISIVE_KEYS))
        listed = self.table.get("index")
        indexes = [x for x in listed if isinstance(x, dict)] if isinstance(listed, list) else []
        self.has_default_index = "index-url" in self.table or any(index.get("default") for index in indexes)
        # An explicit index serves only the packages whose source names it.
        self.indexes = [index.get("url") for index in indexes if not index.get("explicit")]
        for table in (self.table, self.table.get("pip", {})):
            self.indexes += filter(None, map(table.get, (*INDEX_KEYS, "no-index")))
        self.chooses_torch = bool(self.indexes or self.backend or PYTORCH & self.names("sources"))

    def names(self, key: str) -> set[str]:
        table = self.table.get(key)
        return set(map(normalize, table)) if isinstance(table, dict) else set()

    def find_chosen(self, packages: Iterable[str], dependencies: Iterable[str]) -> set[str]:
        """Returns those of the packages for which not every version that fits the requirements is right."""
        if self.table.get("exclude-newer") or self.table.get("resolution", "highest") != "highest":
            return set(packages)
        chosen = self.names("sources") | self.names("exclude-newer-package")
        if self.indexes:
            chosen |= set(dependencies) - PYTORCH
        if self.backend or "/whl/" in str(self.indexes):  # PyTorch's own index, or a mirror of it
            chosen |= PYTORCH
        return chosen.intersection(packages)
