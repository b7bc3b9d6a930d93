"""Finds the checkpoints that a rank has left behind when it moved, as cli/client/old_checkpoints.h describes.

tests/twins/old_checkpoints.txt has cases for both.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from nexus._client.bundle import FOLDER, LINK, File

OLD_FOLDER = "earlier-checkpoints/"
_NUMBER, _WORD = re.compile("[0-9]+"), re.compile("checkpoint|ckpt", re.IGNORECASE | re.ASCII)


class Chosen(NamedTuple):
    """The output of a rank that arrives for a path."""

    file: File
    attempt: int  # that has stored it
    written: int  # by this attempt


def _list_checkpoints(path: str) -> Iterator[tuple[str, str]]:
    """Yields the folder and the name of each checkpoint that the path is, or is in."""
    folder, is_among = "", False
    for name in path.split("/"):
        has_number, has_word = bool(_NUMBER.search(name)), bool(_WORD.search(name))
        if has_number and (is_among or has_word):
            yield folder, name
        folder, is_among = f"{folder}{name}/", has_word and not has_number


def _read_numbers(names: list[str]) -> dict[str, int]:
    """Returns for each name the first number in which they differ."""
    same = len(os.path.commonprefix(names).rstrip("0123456789"))
    return {name: int(found[0]) if (found := _NUMBER.match(name, same)) else 0 for name in names}


def _has_no_gap(numbers: list[int]) -> bool:
    """Recognizes 0 1 2, 99 199 299, and 100 200 237: a training saves at its end, too."""
    steps = [after - before for before, after in pairwise(numbers)]
    return (
        len(steps) > 1
        and len(set(steps[:-1])) == 1
        and steps[-1] <= steps[0]
        and numbers[0] in (0, steps[0], steps[0] - 1)
    )


def _find_old(series: dict[str, list[Chosen]]) -> list[str]:
    numbers = _read_numbers(list(series))
    data = [
        (name, part)
        for name in sorted(series, key=lambda name: (numbers[name], name))
        for part in series[name]
        if part.file.kind not in (FOLDER, LINK)
    ]
    if not data or _has_no_gap(sorted(set(numbers.values()))):
        return []
    last, newest = max(reversed(data), key=lambda item: item[1].written)
    present = {name for name, part in data if part.attempt == newest.attempt}
    return [name for name in dict(data) if numbers[name] < numbers[last] and name not in present]


def find(outputs: Sequence[Chosen]) -> dict[str, list[Chosen]]:
    """Returns the paths of the old checkpoints, each with its outputs."""
    all_series: dict[tuple[str, str], dict[str, list[Chosen]]] = defaultdict(dict)
    for output in outputs:
        for folder, name in _list_checkpoints(output.file.path):
            all_series[folder, _NUMBER.sub("\t", name)].setdefault(name, []).append(output)
    linked = {name for output in outputs if output.file.kind == LINK for name in output.file.text.split("/")}
    return {
        folder + name: series[name]
        for (folder, _), series in sorted(all_series.items())
        for name in _find_old(series)
        if name not in linked
    }
