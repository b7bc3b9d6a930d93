#!/usr/bin/python3
"""Prints what the command and the masters of a build say to each other, in lines of the form "OWNER: FACT | FACT ...".

    interface.py BUILD [SINCE]

With SINCE, it leaves out the fields with a higher .since. tests/python/test_interface.py compares the lines with those
of the last release.
"""

import math
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

Sections = dict[str, str]


def rows(text: str) -> list[list[str]]:
    """Returns the cells of the table rows that begin with a name."""
    return [re.split(r"(?<!\\) ?\| ?", line)[1:-1] for line in text.splitlines() if line.startswith("| `")]


def kind_of(takes: str) -> str:
    if re.match(r"an integer|a size|a duration|a number", takes):
        return "number"
    return re.findall(r"(?:an? |the )?(\w+)", takes)[0]


def fields(sections: Sections, record: str, owner: str, since_max: float) -> Iterator[str]:
    """Describes a record by the paths of its fields, because the names of records are not in documents."""
    for name, takes, default, meaning in rows(sections[record]):
        if int((re.findall(r"Since version (\d+)", meaning) or [0])[0]) > since_max:
            continue
        field = name.strip("`")
        if takes.startswith("one of "):
            yield f"{owner}: {field} choice"
            yield from (f"{owner}: {field} = {value}" for value in re.split(", |; or ", takes[7:]))
        else:
            yield f"{owner}: {field} {kind_of(takes)}"
        if inner := re.search(r"See \[(\w+)\]", meaning):
            yield from fields(sections, inner[1], f"{owner}.{field}", since_max)
        if default == "required":
            yield f"{owner}: requires {field}"


def routes(sections: Sections, since_max: float) -> Iterator[str]:
    for route, _, meaning in rows(sections["API"]):
        route = route.strip("`")
        yield f"{route}: exists"
        yield from (f"{route}: status {status}" for status in re.findall(r"Answer: (\d+)", meaning))
        yield from (f"{route}: header {header}" for header in re.findall(r"`([A-Z][\w-]+)`:", meaning))
        for part, record in re.findall(r"(Parameters|Body|Answer): (?:\d+, )?\[(\w+)\]", meaning):
            yield from fields(sections, record, f"{route} {part.lower()}", since_max)
    yield from fields(sections, "problem", "problem", since_max)


def main(build: Path, since_max: float) -> None:
    reference = subprocess.run([build / "nexus", "reference"], stdout=subprocess.PIPE, text=True, check=True).stdout
    parts = re.split(r"^###? (.*)\n", reference, flags=re.MULTILINE)
    owners: dict[str, set[str]] = {}
    for line in routes(dict(zip(parts[1::2], parts[2::2], strict=True)), since_max):
        owner, _, fact = line.partition(": ")
        owners.setdefault(owner, set()).add(fact)
    for owner, facts in sorted(owners.items()):
        print(f"{owner}: {' | '.join(sorted(facts))}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).absolute(), int(sys.argv[2]) if sys.argv[2:] else math.inf)
