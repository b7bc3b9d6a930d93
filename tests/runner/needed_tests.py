#!/usr/bin/python3
"""Prints the tests that the files on standard input need, by the table tests/changed.txt.

Usage: tests/runner/needed_tests.py BUILD_FOLDER
"""

import re
import subprocess
import sys
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

TABLE = Path(__file__).parents[1] / "changed.txt"
LINT = "quick.lint"


class Row(NamedTuple):
    files: list[str]
    entries: list[str]


def read_table() -> list[Row]:
    text = re.sub(r"(?m)^#.*\n", "", TABLE.read_text())
    rows = re.findall(r"(?m)((?:^\S.*\n)+)((?:^ .*\n)+)", text)
    return [Row(files.split(), entries.split()) for files, entries in rows]


def find_row(table: list[Row], file: str) -> Row | None:
    return next((row for row in table if any(fnmatchcase(file, pattern) for pattern in row.files)), None)


def list_tests(build: Path, *options: str) -> set[str]:
    # In the top folder, ctest would replace the log of a ctest that runs.
    printed = subprocess.check_output(["ctest", "--test-dir", build / "tests", "-N", *options], text=True)
    return set(re.findall(r"(?m)^ *Test +#\d+: (\S+)", printed))


class Suite:
    """The tests of a build."""

    def __init__(self, build: Path) -> None:
        self.full = list_tests(build)
        self.quick = list_tests(build, "-C", "quick", "-L", "quick")
        self.all = list_tests(build, "-C", "changed")

    def find(self, entry: str) -> set[str]:
        """Returns the tests that an entry of the table names."""
        if entry == "quick":
            return self.quick
        if entry in self.all:
            return {entry}
        tests = self.all if entry.startswith("nightly.") else self.full
        return {test for test in tests if fnmatchcase(test, entry) or fnmatchcase(test, f"*.{entry}")}

    def find_own(self, file: str) -> set[str]:
        """Returns the tests that run the cases of a file, without their repetitions on other versions of PyTorch."""
        own = {test for test in self.all if test.endswith(f".{Path(file).stem}")}
        return {test for test in own if test in self.full or test.startswith("nightly.")} or own


def choose_tests(table: list[Row], suite: Suite, files: list[str]) -> set[str]:
    tests = {LINT}
    for file in files:
        row = find_row(table, file)
        if not row:
            print(f"tests/changed.txt has no row for {file}, so the quick tier runs", file=sys.stderr)
        for entry in row.entries if row else ["quick"]:
            tests |= suite.find_own(file) if entry == "itself" else suite.find(entry)
    return tests


def main() -> None:
    files = sys.stdin.read().splitlines()
    if not files:
        print("No file has changed. To check commits: tests/run changed --since COMMIT", file=sys.stderr)
    print(*sorted(choose_tests(read_table(), Suite(Path(sys.argv[1])), files)), sep="\n")


if __name__ == "__main__":
    main()
