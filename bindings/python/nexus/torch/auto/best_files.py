"""Keeps the files in which a script has its best model, because the variable with its best loss is kept too.

Such a file is as large as the model, and the script replaces it after some epochs, but not in a regular rhythm. A file
that is replaced regularly has nothing that a checkpoint lacks, and would only slow the checkpoints down. But
a model improves in each of its first epochs, so a file also counts if it has "best" in its name or its folder's.
"""

from __future__ import annotations

import math
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePath
from string import digits
from typing import Any

import torch

from nexus.torch.core.outcome import File, list_files
from nexus.torch.core.rank import ending, log, replica
from nexus.torch.core.state import SavedObjects, loading

#: The key of a file among the saved variables begins so.
PREFIX = "file:"
#: All kept files together. A rank has them in its memory.
BYTES_MAX = 256 << 20
#: So many other model files are remembered by their names.
_NAMES_MAX = 20
#: A search that takes longer than this may take this share of the time.
_QUICK_SEARCH_S, _SEARCH_SHARE = 0.05, 0.01
_ADVICE = "Keep the best weights in a variable, as in best = copy.deepcopy(model.state_dict())"


@dataclass
class _Saves:
    """The epochs in which the script has saved a file. Equal values mean that it has saved the files together.

    ``interval`` is 0 until it has replaced the file.
    """

    last_epoch: int
    interval: int = 0
    is_regular: bool = True
    is_model: bool = field(default=False, compare=False)
    digest: int = 0  # Of the earlier epochs.

    def add(self, epoch: int) -> None:
        self.is_regular &= self.interval in (0, epoch - self.last_epoch)
        self.digest = hash((self.digest, self.last_epoch))
        self.interval, self.last_epoch = epoch - self.last_epoch, epoch

    def is_irregular(self, epoch: int) -> bool:
        return not self.is_regular or 0 < self.interval <= epoch - self.last_epoch


def _is_named_best(path: str) -> bool:
    """Returns False for best-7.pt, because the script may keep any number of such files."""
    return any("best" in name.lower() and not re.search(r"[-_=]\d", name) for name in PurePath(path).parts[-2:])


def _read(path: str) -> torch.Tensor:
    return torch.frombuffer(bytearray(Path(path).read_bytes()), dtype=torch.uint8)


def _write(path: Path, content: torch.Tensor) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    data = bytearray(len(content))
    loading.copy(torch.frombuffer(data, dtype=torch.uint8), content)
    path.write_bytes(data)  # In place, because the script may have it open.


def _is_of_other_start(name: str, other: str) -> bool:
    """Returns whether two names may be those of one folder in two starts, such as two times or exp and exp2."""
    is_generated = all(re.search(r"\d|^tmp", one) for one in (name, other))
    return name != other and (is_generated and len(name) == len(other) or name.rstrip(digits) == other.rstrip(digits))


def _find_present_path(path: Path) -> Path:
    """Returns the path at which the script now expects a file. Its folder may have a new name at each start."""
    began = os.stat(os.environ["NEXUS_TASK_FILE"]).st_mtime if "NEXUS_TASK_FILE" in os.environ else math.inf
    for folder in reversed(path.parents[:-1]):
        new = [one for one in folder.parent.glob("*") if one.is_dir() and one.stat().st_mtime >= began]
        twins = [one for one in new if _is_of_other_start(one.name, folder.name)]
        if len(twins) == 1 and folder not in new:
            return twins[0] / path.relative_to(folder)
    return path


def list_kept(saved: SavedObjects | None) -> set[str]:
    """Returns the paths of the files that come back with these variables."""
    return {key.removeprefix(PREFIX) for key in saved.copies if key.startswith(PREFIX)} if saved else set()


class BestFiles:
    """Watches the model files in the working directory. Only the first process of a rank does that."""

    def __init__(self, count_parameters: Callable[[], int]):
        self._count_parameters = count_parameters
        self._epoch = 0
        self._present: set[File] | None = None
        self._next_search = 0.0
        self._saves: dict[str, _Saves] = {}
        self._contents: dict[str, tuple[tuple[int, int], torch.Tensor]] = {}  # With the file's time and size.
        self._lacking: dict[str, bool] = {}  # Of an earlier attempt, and whether it has replaced the file.
        self._restored: set[str] = set()
        self._has_warned = False

    def begin(self) -> None:
        """Takes the present files as not saved by the training."""
        self._present = None if replica.process else list_files()

    def begin_epoch(self) -> None:
        """Notes the files that the script has saved since the last call."""
        began = time.monotonic()
        if self._present is None or began < self._next_search:
            return
        self._epoch += 1
        before, self._present = self._present, list_files()
        sizes = {os.path.relpath(file.path): file.size for file in self._present - before}
        model_bytes = self._count_parameters() if sizes else 0
        for path, size in sizes.items():
            self._lacking.pop(path, None)
            if path in self._saves:
                self._saves[path].add(self._epoch)
            else:
                self._saves[path] = _Saves(self._epoch)
            self._saves[path].is_model = size >= model_bytes
        if (seconds := time.monotonic() - began) > _QUICK_SEARCH_S:
            self._next_search = began + seconds / _SEARCH_SHARE

    def _read_contents(self, paths: list[str], room: int) -> Iterator[tuple[str, torch.Tensor]]:
        known, self._contents = self._contents, {}
        for path in paths:
            with suppress(OSError, ValueError):  # The script has removed or emptied it.
                status = os.stat(path)
                version = status.st_mtime_ns, status.st_size
                if status.st_size > room:
                    self._warn_of_size(path)
                    continue
                room -= status.st_size
                self._contents[path] = known[path] if known.get(path, (None,))[0] == version else (version, _read(path))
                yield path, self._contents[path][1]

    def _warn_of_size(self, path: str) -> None:
        if not self._has_warned and os.environ.get("NEXUS_RANK", "0") == "0":
            self._has_warned = True
            log.warning("a resumed job would lack %s: Nexus keeps %d MiB of files. %s", path, BYTES_MAX >> 20, _ADVICE)

    def add_to(self, saved: SavedObjects) -> None:
        """Adds the files with a best model and those saved together with them, and the names of all model files."""
        models = {path: saves for path, saves in self._saves.items() if saves.is_model}
        best = [saves for saves in models.values() if saves.is_irregular(self._epoch)]
        named = [saves for path, saves in models.items() if _is_named_best(path)]
        kept = [
            path for path, saves in self._saves.items() if saves in best or (saves in named and _is_named_best(path))
        ]
        for path, content in self._read_contents(kept, BYTES_MAX):
            saved.values[PREFIX + path] = "file", content
            saved.copies.append(PREFIX + path)
        names = {**self._lacking, **{path: saves.interval > 0 for path, saves in models.items()}}
        saved.files = dict(sorted(names.items(), key=lambda item: item[1])[-_NAMES_MAX:]) or None

    def write(self, saved: SavedObjects) -> set[str]:
        """Restores the kept files. Returns their keys."""
        if replica.process:
            return set()
        contents: dict[str, Any] = {key: value[1] for key, value in saved.values.items() if key.startswith(PREFIX)}
        former = {Path(key.removeprefix(PREFIX)): content for key, content in contents.items()}
        present = {
            path: _find_present_path(path) for path in former if not path.is_absolute() and ".." not in path.parts
        }
        for path, target in present.items():
            _write(target, former[path])
            is_model = len(former[path]) >= self._count_parameters()
            self._saves[str(target)] = _Saves(self._epoch, 1, False, is_model=is_model)
        if saved.files:
            self._restored = set(map(str, present.values()))
            self._lacking = {
                path: replaces
                for path, replaces in saved.files.items()
                if not present.get(Path(path), Path(path)).exists()
            }
            self.begin()
            ending.call_at_any_exit(self._warn_of_lacking)
        return set(contents)

    def _warn_of_lacking(self) -> None:
        """Warns at the exit of a file that the script has missed, or has kept replacing only before its restart."""
        missed = getattr(getattr(sys, "last_value", None), "filename", None)
        for path in self._restored if isinstance(missed, (str, PurePath)) else ():
            if PurePath(path).name == PurePath(str(missed)).name:
                log.warning("the best model is in %s. Let the script use the same folder at each start", path)
        self._restored = set()
        is_stopped = not ending.has_failed() and replica.has_to_stop()
        lacking, self._lacking = self._lacking, {}
        for path, was_replaced in lacking.items():
            is_missed = isinstance(missed, (str, PurePath)) and os.path.relpath(missed) == path
            if (is_missed or (was_replaced and not is_stopped)) and not os.path.exists(path):
                log.warning("this rank lacks %s, which another run of the script has saved. %s", path, _ADVICE)
