"""The files that a script writes while it runs finished passes again."""

from __future__ import annotations

import functools
import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

import torch

_FILES_MAX = 20_000  # in the working directory


def _list_files() -> Iterator[tuple[str, int, int]]:
    for folder, folders, names in os.walk("."):
        folders[:] = [name for name in folders if not name.startswith((".", "__"))]
        for name in names:
            with suppress(OSError):
                status = os.stat(path := os.path.abspath(os.path.join(folder, name)))
                yield path, status.st_size, status.st_mtime_ns


class Files:
    """has_spared: the script has tried to replace a file of an earlier attempt."""

    def __init__(self) -> None:
        self.has_spared = False
        self._written: set[str] = set()
        self._before: set[tuple[str, int, int]] | None = None
        self._save: Any = None  # while it is replaced
        self._spare: Any = None

    def spare(self) -> None:
        """Lets ``torch.save`` replace no file of an earlier attempt, which had the right model and optimizer."""
        if self._save:
            return
        save = self._save = torch.save

        @functools.wraps(save)
        def spare(obj: Any, f: Any, *arguments: Any, **options: Any) -> None:
            if not (self._save and isinstance(f, (str, os.PathLike)) and self.is_spared(f)):
                save(obj, f, *arguments, **options)

        torch.save = self._spare = spare

    def is_spared(self, path: str | os.PathLike[str]) -> bool:
        if os.path.isfile(path) and os.path.abspath(path) not in self._written:
            self.has_spared = True
            return True
        self._written.add(os.path.abspath(path))
        return False

    def watch(self) -> None:
        """From the first call on, all files of the working directory count, however the script writes them."""
        if self._before is None:
            self._before = set(islice(_list_files(), _FILES_MAX))

    def release(self) -> list[str]:
        """The script may save again. Returns the files that it has written meanwhile."""
        if self._spare is torch.save:
            torch.save = self._save
        if self._before is not None:
            self._written.update(path for path, _, _ in set(islice(_list_files(), _FILES_MAX)) - self._before)
        written, self._written, self._save, self._before = self._written, set(), None, None
        return sorted(map(os.path.relpath, written))
