"""The files that a script writes while it runs finished passes again."""

from __future__ import annotations

import functools
import os
from typing import Any

import torch

from nexus.torch.core.outcome import File, list_files
from nexus.torch.core.rank import RESUMED, log


class Files:
    """has_spared: the script has tried to replace a file of an earlier attempt."""

    def __init__(self) -> None:
        self.has_spared = False
        self._written: set[str] = set()
        self._told: set[str] = set()
        self._before: set[File] | None = None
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
            if RESUMED and (name := os.path.relpath(path)) not in self._told:  # the file may have come with the job
                self._told.add(name)
                log.warning("the script is on its way to the place of the checkpoint, so it does not replace %r", name)
            self.has_spared = True
            return True
        self._written.add(os.path.abspath(path))
        return False

    def watch(self) -> None:
        """From the first call on, all files of the working directory count, however the script writes them."""
        if self._before is None:
            self._before = list_files()

    def release(self) -> list[str]:
        """The script may save again. Returns the files that it has written meanwhile."""
        if self._spare is torch.save:
            torch.save = self._save
        if self._before is not None:
            self._written.update(file.path for file in list_files() - self._before)
        written, self._written, self._save, self._before = self._written, set(), None, None
        return sorted(map(os.path.relpath, written))
