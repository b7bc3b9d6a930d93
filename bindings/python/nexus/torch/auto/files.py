"""Guards the files of a script while the script replays finished epochs."""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Collection
from typing import Any

import torch

from nexus.torch.core.outcome import File, list_files
from nexus.torch.core.rank import RESUMED, log

#: A warning lists at most so many files.
_LISTED_FILES_MAX = 10
#: What ``save_pretrained`` writes beside the weights. These files are the same for each epoch.
_DESCRIPTIONS = re.compile(
    r"(\w+_)?config\.json|(tokenizer|vocab|special_tokens_map|added_tokens)\.json|(vocab|merges)\.txt"
    r"|(tokenizer|spiece|sentencepiece\.bpe)\.model|chat_template\.jinja|README\.md"
)


def _warn_of_written(paths: list[str]) -> None:
    paths = [path for path in paths if not _DESCRIPTIONS.fullmatch(os.path.basename(path))]
    if paths:
        log.warning(
            "on its way to where the training is, the script has written %s%s. What stands there for earlier epochs "
            'comes from the newest model: write "for epoch in run.epochs(count)", which repeats no epoch, or guard '
            'that code with "if not run.replaying"',
            ", ".join(paths[:_LISTED_FILES_MAX]),
            " and more" if len(paths) > _LISTED_FILES_MAX else "",
        )


class FileGuard:
    """A guard that keeps a script from replacing the files of an earlier attempt while the script catches up.

    The earlier attempt had the right model and optimizer when it wrote these files.
    """

    def __init__(self) -> None:
        self.has_blocked_save = False
        self._written_paths: set[str] = set()
        self._warned_paths: set[str] = set()
        self._files_before: set[File] | None = None
        self._original_save: Any = None  # Set while the guard is active.
        self._guarded_save: Any = None

    def protect(self) -> None:
        """Patches ``torch.save``, so that it skips each file that the script had written before its restart."""
        if self._original_save:
            return
        original_save = torch.save
        self._original_save = original_save

        @functools.wraps(original_save)
        def guarded_save(obj: Any, f: Any, *arguments: Any, **options: Any) -> None:
            """Calls ``torch.save``, unless the guard is active and ``f`` is a file of an earlier attempt."""
            if self._original_save and isinstance(f, (str, os.PathLike)) and self.blocks_save(f):
                return
            original_save(obj, f, *arguments, **options)

        torch.save = guarded_save
        self._guarded_save = guarded_save

    def blocks_save(self, path: str | os.PathLike[str]) -> bool:
        """Returns whether a save must be skipped, because it would replace a file from before the script's restart.

        Otherwise it records the path as written by this attempt, which may then replace the file again.
        """
        is_from_earlier_attempt = os.path.isfile(path) and os.path.abspath(path) not in self._written_paths
        if not is_from_earlier_attempt:
            self._written_paths.add(os.path.abspath(path))
            return False
        if RESUMED:  # The file may have come with the job.
            name = os.path.relpath(path)
            if name not in self._warned_paths:
                self._warned_paths.add(name)
                log.warning("the script is on its way to the place of the checkpoint, so it does not replace %r", name)
        self.has_blocked_save = True
        return True

    def track_writes(self) -> None:
        """Lists the working directory at the first call, to find the files that the script then writes in any way."""
        if self._files_before is None:
            self._files_before = list_files()

    def release(self, replaced: Collection[str] = ()) -> list[str]:
        """Lets the script replace files again. Warns of those that it has written since ``track_writes``.

        Args:
            replaced: The files that will get another content, and need no warning.

        Returns:
            The files that it has written while the guard was active.
        """
        if self._guarded_save is torch.save:  # Otherwise somebody else has patched it since.
            torch.save = self._original_save
        if self._files_before is not None:
            self._written_paths.update(file.path for file in list_files() - self._files_before)
            _warn_of_written(sorted({os.path.relpath(path) for path in self._written_paths}.difference(replaced)))
        written = self._written_paths
        self._written_paths = set()
        self._original_save = None
        self._files_before = None
        return sorted(map(os.path.relpath, written))
