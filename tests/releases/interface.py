#!/usr/bin/python3
"""Prints what programs may rely on in a build of Nexus, in lines of the form "OWNER: FACT | FACT ...".

    interface.py BUILD

Lines that begin with "to VERSION" have the fields that this version must know; a release does not store them.
tests/python/test_interface.py compares these lines with those of the releases.
"""

import importlib
import inspect
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

#: The records that users write or read as files.
FILES = ["master_config", "worker_config", "client_config", "local_cluster", "job_spec", "task_file", "plugin_file"]
#: The Python modules that users import.
MODULES = [
    "nexus",
    "nexus.api",
    "nexus.client",
    "nexus.errors",
    "nexus.group",
    "nexus.jobs",
    "nexus.loomos",
    "nexus.loomnode.worker",
    "nexus.master.coordinator",
    "nexus.node",
    "nexus.plugin",
    "nexus.torch",
    "loomos_sdk",
]
#: The highest .since of the fields of each release.
SINCE = {"0.1.0": 1, "0.2.0": 2, "0.3.0": 3, "0.4.0": 4, "0.5.0": 5}

Sections = dict[str, str]


def output(*command, text=None):
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def rows(text):
    """Returns the cells of the table rows that begin with a name or a number."""
    return [re.split(r"(?<!\\) ?\| ?", line)[1:-1] for line in text.splitlines() if re.match(r"\| [`\d]", line)]


# ---- nexus reference


def commands(build: Path, sections: Sections) -> Iterator[str]:
    for heading in sections:
        name = heading.removeprefix("Former command: ")
        if not name.startswith("nexus "):
            continue
        selects = ["--root", "FILE"] if name == "nexus token" else []
        text = output(build / "nexus", *name.split()[1:], *selects, "--help")
        yield f"{name}: exists"
        for letter, flag, value in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)( \S)?", text, re.MULTILINE):
            yield from (f"{name}: {one}{' VALUE' if value else ''}" for one in (letter, flag) if one)
        for option, meaning in rows(sections[heading]):
            yield from (
                f"{name}: {one}{' VALUE' if re.match(r'`--[a-z-]+ ', option) else ''}"
                for one in re.findall(r"Former name: `(.*?)`", meaning)
            )
        yield from (f"environment: {one}" for one in re.findall(r"(?:NEXUS|LOOMOS)_[A-Z_]+", text))


def kind_of(takes):
    if re.match(r"an integer|a size|a duration|a number", takes):
        return "number"
    return re.match(r"(?:an? |the )?(\w+)", takes)[1]


def fields(sections: Sections, record, owner, since_max=None) -> Iterator[str]:
    """Describes a record by the paths of its fields, because the names of records are not in documents.

    since_max: leaves out former names, and the fields with a higher .since.
    """
    for name, takes, default, meaning in rows(sections[record]):
        if since_max and int((re.findall(r"Since version (\d+)", meaning) or [0])[0]) > since_max:
            continue
        former = [] if since_max else re.findall(r"Former name: `(.*?)`", meaning)
        inner = re.search(r"See \[(\w+)\]", meaning)
        for field in [name.strip("`"), *former]:
            if takes.startswith("one of "):
                yield f"{owner}: {field} choice"
                yield from (f"{owner}: {field} = {value}" for value in takes[7:].partition("; or ")[0].split(", "))
            else:
                yield f"{owner}: {field} {kind_of(takes)}"
            if inner:
                yield from fields(sections, inner[1], f"{owner}.{field}", since_max)
        if default == "required":
            yield f"{owner}: requires {name.strip('`')}"


def routes(sections: Sections) -> Iterator[str]:
    for route, _, meaning in rows(sections["API"]):
        route = route.strip("`")
        yield f"{route}: exists"
        yield from (f"{route}: status {status}" for status in re.findall(r"Answer: (\d+)", meaning))
        yield from (f"{route}: header {header}" for header in re.findall(r"`([A-Z][\w-]+)`:", meaning))
        for part, record in re.findall(r"(Parameters|Body|Answer): (?:\d+, )?\[(\w+)\]", meaning):
            yield from fields(sections, record, f"{route} {part.lower()}")
            for version, since in SINCE.items():
                yield from fields(sections, record, f"to {version}, {route} {part.lower()}", since)
    yield from fields(sections, "problem", "problem")
    for version, since in SINCE.items():
        yield from fields(sections, "problem", f"to {version}, problem", since)


def reference(build: Path) -> Iterator[str]:
    parts = re.split(r"^###? (.*)\n", output(build / "nexus", "reference"), flags=re.MULTILINE)
    sections = dict(zip(parts[1::2], parts[2::2], strict=True))
    yield from commands(build, sections)
    yield from routes(sections)
    for record in FILES:
        if record in sections:
            yield from fields(sections, record, record)
    yield from (f"rank: ${row[0].strip('`')}" for row in rows(sections.get("Variables of a rank", "")))
    for row in rows(sections["Exit codes"]):
        yield "exit code: " + " ".join(row if row[0].startswith("`") else row[:1]).replace("`", "")


def proto(build: Path) -> Iterator[str]:
    if "--proto" not in output(build / "nexus", "reference", "--help"):
        return
    scope = []
    for line in output(build / "nexus", "reference", "--proto").splitlines():
        code = line.partition("//")[0].strip()
        if code.endswith("{"):
            scope.append(code.split()[1])
        elif code == "}":
            scope.pop()
        elif code and not code.startswith(("option", "import")):
            yield f"proto {'.'.join(scope)}".strip() + f": {code.rstrip(';')}"


# ---- C


def symbols(build: Path) -> Iterator[str]:
    for line in output("nm", "-D", "--defined-only", build / "libnexus.so.0").splitlines():
        yield f"libnexus.so.0: {line.split()[-1]}"


def names(build: Path) -> Iterator[str]:
    """Finds the environment variables and the Prometheus metrics among the texts in the C source."""
    pattern = r'"((?:NEXUS|LOOMOS)_[A-Z_]+[A-Z]|nexus_(?!cuda_)[a-z_]+)"'
    source = Path(re.search(r"^CMAKE_HOME_DIRECTORY:\w+=(.*)", (build / "CMakeCache.txt").read_text(), re.MULTILINE)[1])
    for folder in ("actors", "bindings", "cli", "runtime", "storage", "transport"):
        for path in (source / folder).rglob("*.c"):
            for name in re.findall(pattern, path.read_text()):
                yield f"{'environment' if name.isupper() else 'metric'}: {name}"


def header(build: Path) -> Iterator[str]:
    """Describes functions by their types, and lets the compiler measure structs and enums."""
    include = f"-I{build / 'include'}"
    text = output("cc", "-E", "-P", include, "-x", "c", "-", text="#include <nexus.h>")
    text = " ".join(text.split()).replace('__attribute__ ((visibility ("default"))) ', "EXPORT ")
    for result, name, parameters in re.findall(r"EXPORT ([^;(]*?)(nexus_\w+) \(([^;]*)\);", text):
        types = re.sub(r"(?<=[ *])\w+(?=(\[\d*\])?(,|$))", "", parameters)
        yield f"nexus.h: {result}{name} ({types.replace(' ,', ',').strip()})"
    lines = []
    for body, name in re.findall(r"typedef struct \{([^{}]*)\} (nexus_\w+);", text):
        lines.append(f'printf ("{name}: size %zu\\n", sizeof ({name}));')
        for member in map(str.strip, body.split(";")[:-1]):
            field = re.search(r"\(\*(\w+)\)|(\w+)(\[\d+\])?$", member)
            lines.append(f'printf ("{name}: {member} at %zu\\n", offsetof ({name}, {field[1] or field[2]}));')
    for body, name in re.findall(r"typedef enum \{([^{}]*)\} (nexus_\w+);", text):
        for value in set(re.findall(r"NEXUS_\w+", body)) - {"NEXUS_CODES"}:  # that one only counts
            lines.append(f'printf ("{name}: {value} = %d\\n", {value});')
    with tempfile.TemporaryDirectory() as folder:
        output(
            "cc",
            include,
            "-o",
            f"{folder}/measure",
            "-x",
            "c",
            "-",
            text="#include <nexus.h>\n#include <stdio.h>\nint main (void) {" + "\n".join(lines) + "}",
        )
        yield from output(f"{folder}/measure").splitlines()


# ---- Python


def arguments(owner, function) -> Iterator[str]:
    for place, one in enumerate(inspect.signature(function).parameters.values()):
        if one.name == "self" or one.name.startswith("_"):
            continue
        if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            yield f"{owner}(): {'*' if one.kind == one.VAR_POSITIONAL else '**'}"
            continue
        if one.kind != one.KEYWORD_ONLY:
            yield f"{owner}(): {one.name} at {place}"
        yield f"{owner}(): {one.name}"
        if one.default is one.empty:
            yield f"{owner}(): requires {one.name}"


def is_ours(thing):
    return getattr(thing, "__module__", "").split(".")[0] in ("nexus", "loomos_sdk")


def members(owner, kind) -> Iterator[str]:
    for base in filter(is_ours, kind.__mro__):
        if not base.__name__.startswith("_") and issubclass(kind, BaseException):
            yield f"{owner}: is {base.__name__}"
        for name in [*vars(base), *vars(base).get("__annotations__", ())]:
            member = getattr(kind, name, None)
            is_function = inspect.isfunction(member) or inspect.ismethod(member)
            if name.startswith("_") and not (
                is_function and name in ("__init__", "__call__", "__enter__", "__aenter__", "__iter__")
            ):
                continue
            yield f"{owner}: {name}"
            if is_function and kind.__module__ != "nexus.api":  # programs only read these records
                yield from arguments(f"{owner}.{name}", member)


def python(build: Path) -> Iterator[str]:
    if not (build / "python").exists():
        return
    sys.path.insert(0, str(build / "python"))
    described = set()
    for module in map(importlib.import_module, MODULES):
        own = [
            name
            for name, thing in vars(module).items()
            if not name.startswith("_") and getattr(thing, "__module__", None) == module.__name__
        ]
        for name in getattr(module, "__all__", own):
            thing = getattr(module, name)
            yield f"{module.__name__}: {name}"
            if id(thing) in described:
                continue
            described.add(id(thing))
            if inspect.isclass(thing):
                yield from members(f"{module.__name__}.{name}", thing)
            elif inspect.isfunction(thing):
                yield from arguments(f"{module.__name__}.{name}", thing)


def main(build: Path):
    owners = {}
    for part in (reference, proto, symbols, names, header, python):
        for line in part(build):
            owner, _, fact = line.partition(": ")
            owners.setdefault(owner, set()).add(fact)
    for owner, facts in sorted(owners.items()):
        print(f"{owner}: {' | '.join(sorted(facts))}")


if __name__ == "__main__":
    sys.dont_write_bytecode = True
    main(Path(sys.argv[1]).absolute())
