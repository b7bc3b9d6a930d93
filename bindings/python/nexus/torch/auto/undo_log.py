"""A log on disk that can undo changes of files, also after its process was killed.

It is a folder. ``KEY.json`` says how a path was before its first change, and ``KEY`` has the former content. Each is
complete before the change begins. A hard link keeps the content, so the size of a file costs no time.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass, field
from pathlib import Path

from nexus.torch.core.rank import log


@dataclass
class Entry:
    """How a path was before its first change.

    Attributes:
        mode: As in ``os.stat``, or 0 if the path did not exist.
        is_spare: The content was copied as a precaution, and no change has been announced.
    """

    path: str
    mode: int = 0
    size: int = 0
    modified_ns: int = 0
    is_spare: bool = field(default=False, compare=False)


def read_entry(path: str) -> Entry:
    """Returns how a path is now."""
    try:
        status = os.lstat(path)
    except OSError:
        return Entry(path)
    return Entry(path, status.st_mode, status.st_size, status.st_mtime_ns)


def remove(path: str | Path) -> None:
    """Removes a file, a link or a whole folder, if it exists."""
    if os.path.isdir(path) and not os.path.islink(path):
        shutil.rmtree(path, ignore_errors=True)
    else:
        Path(path).unlink(missing_ok=True)


class UndoLog:
    """The log of one attempt. The processes of a rank share it, and hold ``lock`` while they use it."""

    def __init__(self, folder: Path):
        self.folder = folder
        folder.mkdir(parents=True, exist_ok=True)

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Excludes other processes, but not other threads."""
        import fcntl  # Windows lacks it

        with open(self.folder.with_name("lock"), "a") as file:
            with suppress(OSError):  # The file system has no locks.
                fcntl.lockf(file, fcntl.LOCK_EX)
            yield

    def locate(self, path: str) -> Path:
        """Returns the place for the former content of a path."""
        return self.folder / hashlib.sha256(os.fsencode(path)).hexdigest()[:32]

    def find(self, path: str) -> Entry | None:
        """Returns the entry of a path, if it has one."""
        with suppress(OSError, ValueError):
            return Entry(*json.loads(self.locate(path).with_suffix(".json").read_text()))
        return None

    def add(self, entry: Entry) -> None:
        """Adds or replaces an entry. That suffices to undo an append."""
        partial = self.folder / "partial"
        partial.write_text(json.dumps(astuple(entry)))
        partial.replace(self.locate(entry.path).with_suffix(".json"))

    def keep_content(self, entry: Entry, may_link: bool) -> None:
        """Keeps the content of a file, once. A link suffices unless the file will be changed in place."""
        content = self.locate(entry.path)
        if not entry.mode or stat.S_ISDIR(entry.mode):
            return
        if os.path.lexists(content):
            if may_link or not os.path.samestat(os.lstat(content), os.lstat(entry.path)):
                return
        elif may_link:
            with suppress(OSError):  # The file is on another file system.
                os.link(entry.path, content, follow_symlinks=False)
                return
        partial = self.folder / "partial-content"
        remove(partial)
        shutil.copy2(entry.path, partial, follow_symlinks=False)
        partial.replace(content)

    def _restore(self, entry: Entry, in_place: bool) -> None:
        path, content = entry.path, self.locate(entry.path)
        if not entry.mode:
            remove(path)
        elif stat.S_ISDIR(entry.mode):
            os.makedirs(path, exist_ok=True)
        elif not entry.is_spare or read_entry(path) != entry:
            if in_place and content.exists():
                with suppress(shutil.SameFileError):
                    shutil.copyfile(content, path)
            elif os.path.lexists(content):
                os.makedirs(os.path.dirname(path), exist_ok=True)
                remove(path)
                shutil.move(content, path)
            present = read_entry(path)
            if stat.S_ISREG(present.mode) and present.size >= entry.size and present != entry:
                os.truncate(path, entry.size)
                os.utime(path, ns=(entry.modified_ns, entry.modified_ns))

    def undo(self, choose: Callable[[Entry], Entry | None] = lambda entry: entry, held: Collection[str] = ()) -> None:
        """Undoes the changes, and empties the log. After a kill, another call continues that.

        Args:
            choose: Returns the state to restore, or None to leave the path as it is.
            held: The files that are open, and so must keep their inodes.
        """
        entries = []
        for file in self.folder.glob("*.json"):
            with suppress(ValueError):  # A power failure has emptied it.
                entries.append(Entry(*json.loads(file.read_text())))
        # New paths go first, because one of them may be in the way.
        for entry in sorted(entries, key=lambda entry: (bool(entry.mode), entry.path)):
            content = self.locate(entry.path)
            try:
                if chosen := choose(entry):
                    self._restore(chosen, entry.path in held)
            except OSError as error:
                log.warning("cannot restore %s, which the script has changed while it caught up: %s", entry.path, error)
            content.with_suffix(".json").unlink()  # Also after an error: later it would undo true changes.
            content.unlink(missing_ok=True)
