"""Finds the files that travel with a job, as cli/client/job_files.h describes."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path, PurePosixPath

from nexus._client import credentials, ignore
from nexus._client.ignore import Rule
from nexus._client.names import for_workers
from nexus.errors import Invalid, NotFound

IGNORE, GIT_IGNORE = ".nexusignore", ".gitignore"
ALWAYS_IGNORED = (".git", "__pycache__")
KEYS = "keys of a cluster"
NODE_FILES = (("root.key", "cluster.yaml"), ("node.key", "master.yaml"), ("node.key", "membership"))
SHOWN = 8  # names in a message
PATH_MOST = 1024  # bytes


@dataclass
class Other:
    """A folder, or a link with its target."""

    source: Path
    link: str = ""


class Found(dict[str, Path]):
    """Where each file arrives, relative to the working directory, and where it is now."""

    def __init__(self) -> None:
        super().__init__()
        self.others: dict[str, Other] = {}
        self.left_out: list[tuple[str, str]] = []  # path and why

    def list_paths(self) -> set[str]:
        """Returns where files, folders and links arrive."""
        return {*self, *self.others}

    def describe_left_out(self) -> str:
        notes = [
            (path, why)
            for path, why in dict(self.left_out).items()
            if path not in self and path.removesuffix("/") not in self.others
        ]
        groups = [
            f"{', '.join(path for path, _ in group)} ({why})"
            for why, group in groupby(notes[:SHOWN], key=lambda note: note[1])
        ]
        more = f" and {len(notes) - SHOWN} more" if len(notes) > SHOWN else ""
        advice = "" if all(why == KEYS for _, why in notes) else "; to send one, name it in files"
        return f"not sent: {', '.join(groups)}{more}{advice}" if notes else ""


def link_is_inside(path: str, target: str) -> bool:
    """Returns whether a link cannot lead out of its bundle, also through other such links."""
    names = [name for name in target.split("/") if name not in ("", ".")]
    ups = names.count("..")
    return (
        bool(target) and not target.startswith("/") and ".." not in names[ups:] and ups < len(PurePosixPath(path).parts)
    )


def _is_text(path: str) -> bool:
    try:
        return len(path.encode()) <= PATH_MOST and all(" " <= letter != "\x7f" for letter in path)
    except UnicodeEncodeError:
        return False


def _is_environment(path: Path) -> bool:
    """Returns whether this is a virtual environment of Python or conda, or a link to one."""
    return any(os.path.exists(path / name) for name in ("pyvenv.cfg", "conda-meta"))


def _has_keys(folder: Path) -> bool:
    """Returns whether this is the folder of a local cluster, a master or a worker."""
    return any(all(os.path.exists(folder / name) for name in names) for names in NODE_FILES)


def _is_fetched(folder: Path) -> bool:
    """Returns whether ``nexus job fetch`` has named and created a folder, or uses it for its parts."""
    try:
        return folder.name == ".nexus-fetch" or "user.nexus.fetched" in os.listxattr(folder)
    except (OSError, AttributeError):  # not every system has extended attributes
        return False


class _Search:
    def __init__(self) -> None:
        self.found = Found()
        self.problems: list[str] = []
        self.named: set[Path] = set()  # a link among these is followed by its own search
        self.root: Path | None = None  # the real path of what becomes the working directory
        self.has_content = False  # more than placeholders such as .gitkeep

    def read(self, folder: Path, name: str | Path) -> list[Rule]:
        try:
            return ignore.read(folder, name)
        except (OSError, ValueError) as error:
            self.problems.append(f"{folder / name}: {getattr(error, 'strerror', error)}")
            return []

    def read_git_above(self, real: Path) -> list[Rule]:
        """A folder that git ignores as a whole is no part of its repository, so no rule counts there."""
        folder = next((above for above in (real, *list(real.parents)[:-1]) if (above / ".git").exists()), None)
        if folder is None:
            return []
        rules = self.read(folder, ignore.find_global()) + self.read(folder, ".git/info/exclude")
        for name in real.relative_to(folder).parts:
            rules += self.read(folder, GIT_IGNORE)
            folder /= name
            if ignore.decide(rules, folder, True):
                return []
        return rules

    def add(self, place: PurePosixPath, entry: Path | Other) -> None:
        """Adds an entry once. A link that was also named, and so followed, gives way to its target."""
        path, found = str(place), self.found
        source = entry if isinstance(entry, Path) else entry.source
        other = found.others.get(path)
        before = other.source if other else found.get(path)
        if not _is_text(path):
            self.problems.append(f"{str(source)!r}: the path is too long, or is not UTF-8 text; rename it")
        if (
            before
            and before != source
            and not (before.is_dir() and source.is_dir())
            and not (before.exists() and source.exists() and before.samefile(source))
        ):
            raise Invalid(f"{before} and {source} would both arrive as {path}")
        if before and not (other and other.link):
            return
        found.others.pop(path, None)
        if isinstance(entry, Path):
            found[path] = entry
        elif place.parts:
            found.others[path] = entry

    def add_link(self, source: Path, place: PurePosixPath) -> None:
        target = for_workers(os.readlink(source))
        if self.root and target.startswith(f"{self.root}/") and ".." not in target.split("/"):
            target = posixpath.relpath(target, self.root / place.parent)
        if link_is_inside(str(place), target):
            self.add(place, Other(source, target))
        else:
            self.problems.append(f"{source}: a symbolic link that leads out of the job's files")

    def visit(self, source: Path, real: Path, place: PurePosixPath, rules: list[Rule], git: list[Rule] | None) -> bool:
        """Adds a file, or a folder with its content. Returns whether any content travels."""
        if not source.is_dir():
            if source.is_file():
                self.add(place, source)
            else:
                self.problems.append(f"{source}: not a regular file")
            return True
        self.add(place, Other(real))
        rules = rules + self.read(source, IGNORE)
        git = None if git is None else git + self.read(real, GIT_IGNORE)
        try:
            names = sorted(os.listdir(source), key=os.fsencode)
        except OSError as error:
            self.problems.append(f"{source}: {error.strerror}")
            return True
        notes, travels = self.found.left_out, False
        for name in names:
            entry = source / name
            if entry in self.named and entry.is_symlink():
                travels = True
                continue
            is_folder = entry.is_dir() and not entry.is_symlink()
            own = ignore.decide(rules, entry, is_folder)
            why = IGNORE if own else ""
            if own is None and _is_environment(entry):
                why = "virtual environment"
            elif own is None and is_folder and _has_keys(entry):
                why = KEYS
            elif own is None and is_folder and _is_fetched(entry):
                why = "fetched outputs"
            elif own is None and git and ignore.decide(git, real / name, is_folder):
                why = GIT_IGNORE
            if not why and credentials.are_in(entry, is_folder):
                why = "credentials"
            if why:
                if name not in ALWAYS_IGNORED:
                    notes.append((f"{place / name}{'/' * is_folder}", why))
                continue
            travels, first = True, len(notes)
            self.has_content |= not is_folder and not name.startswith(".")
            if entry.is_symlink():
                self.add_link(entry, place / name)
            elif not self.visit(entry, real / name, place / name, rules, git) and len(notes) > first + 1:
                notes[first:] = [(f"{place / name}/*", notes[first][1])]
        return travels

    def note_targets(self) -> None:
        """Notes the links whose targets are files on this machine, and do not travel."""
        others = self.found.others
        links = {path: other for path, other in sorted(others.items()) if other.link.strip("./")}
        if not links:
            return
        sent = {path.resolve() for path in self.found.values()}
        sent.update(other.source for other in others.values() if not other.link)
        self.found.left_out += [
            (f"the target of {path}", "a link")
            for path, other in links.items()
            if other.source.exists() and other.source.resolve() not in sent
        ]


def find(*wanted: tuple[Path, Iterable[str | os.PathLike[str]]]) -> Found:
    """Finds files by their names, which are relative to a folder.

    A file keeps its path relative to the folder. If the name is absolute or contains "..", it
    arrives under its last part.
    """
    search = _Search()
    pairs = [(base, Path(name)) for base, names in wanted for name in names]
    search.named = {base / name for base, name in pairs if not name.anchor and ".." not in name.parts}
    for base, name in pairs:
        inside = not name.anchor and ".." not in name.parts
        source = base / name
        if not source.exists():
            raise NotFound(f"cannot read {source}: it does not exist")
        real = source.resolve()
        if not inside and real == real.parent:
            raise Invalid(f"{name} is the root folder, which cannot travel")
        place = PurePosixPath(name.as_posix() if inside else name.name if name.name != ".." else real.name)
        rules = ignore.parse(source, "\n".join(ALWAYS_IGNORED).encode())
        for folder in reversed(name.parents) if inside else ():
            rules += search.read(base / folder, IGNORE)
        search.root = base.resolve() if inside else None
        search.has_content, notes = False, search.found.left_out
        first = len(notes)
        search.visit(source, real, place, rules, search.read_git_above(real) if real.is_dir() else None)
        # A folder with data is often one of which git ignores everything.
        if place.parts and notes[first:] and not search.has_content and not search.problems:
            del notes[first:]
            search.visit(source, real, place, rules, None)
    if search.problems:
        raise Invalid(
            f"these files cannot travel with the job: {'; '.join(search.problems[:3])}. "
            f"To leave files out, name them in {IGNORE}; to send the target of a link, name the "
            "link in files"
        )
    search.note_targets()
    return search.found
