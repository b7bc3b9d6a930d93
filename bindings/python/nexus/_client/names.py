"""Translates paths between the workers, which run Linux, and a client on macOS or Windows."""

from __future__ import annotations

import os
import re
import unicodedata
from collections.abc import Iterable

from nexus import _system

_FORBIDDEN = re.compile(
    r'[<>:"\\|?*\x00-\x1f]|[. ]\Z'  # Windows drops a dot or a space at the end
    r"|\A(?=(?:con|conin\$|conout\$|prn|aux|nul|(?:com|lpt)[0-9¹²³]) *(?:\.|\Z)).",
    re.IGNORECASE,
)


def with_slashes(path: str | os.PathLike[str]) -> str:
    """Returns a path of this machine with slashes, which Windows accepts too."""
    return os.fspath(path).replace("\\", "/") if _system.WINDOWS else os.fspath(path)


def for_workers(path: str | os.PathLike[str]) -> str:
    """The same, but a drive becomes a folder, so that Linux knows that the path is absolute."""
    return re.sub("^([A-Za-z]):/?", r"/\1/", with_slashes(path)) if _system.WINDOWS else os.fspath(path)


def _escape(name: str) -> str:
    """Writes what Windows forbids in a name, or takes for a folder, a drive or a device, as in a URL."""
    return _FORBIDDEN.sub(lambda match: f"%{ord(match[0]):02X}", name)


def choose_local(paths: Iterable[str], windows: bool) -> dict[str, str]:
    """Returns for each path of a worker one that macOS or Windows can store, and that means no other file there.

    Both ignore the case of letters, and macOS also how an accent is encoded. Of names that differ only so, the later
    ones get a number. A path that leads out of its folder still does.
    """
    chosen: dict[str, str] = {}  # also of the folders
    taken: set[str] = set()
    wanted = sorted(paths)
    for path in wanted:
        parts, above = path.split("/"), ""
        for count, name in enumerate(parts, 1):
            if (start := "/".join(parts[:count])) not in chosen:
                is_name = name not in ("", ".", "..")
                local = _escape(name) if windows and is_name else name
                (stem, ending), number = os.path.splitext(local), 1
                while (key := unicodedata.normalize("NFD", above + local).casefold()) in taken and is_name:
                    number += 1
                    local = f"{stem} ({number}){ending}"
                taken.add(key)
                chosen[start] = above + local
            above = f"{chosen[start]}/"
    return {path: chosen[path] for path in wanted}
