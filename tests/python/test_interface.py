"""The command and the masters of the last release work with today's (docs/operate/upgrades.md)."""

import subprocess
import sys
from pathlib import Path

from conftest import BUILD

import nexus

RELEASES = Path(__file__).parent.parent / "releases"
#: The last release, and the highest .since of its fields.
LAST, LAST_SINCE = "e96d66c0", 6

Interface = dict[str, set[str]]


def read(text: str) -> Interface:
    return {owner: set(facts.split(" | ")) for owner, _, facts in (line.partition(": ") for line in text.splitlines())}


def read_last() -> Interface:
    then = read((RELEASES / LAST / "interface.txt").read_text())
    assert len(then) > 100
    return then


def read_today(*since: str) -> Interface:
    command = [sys.executable, RELEASES / "interface.py", BUILD, *since]
    return read(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout)


def find_breaks(then: Interface, now: Interface) -> list[str]:
    """Returns what was removed, and what a request must now have although it did not have to."""
    breaks = []
    for owner, facts in then.items():
        today = now.get(owner, set())
        breaks += [f"{owner}: lacks {fact}" for fact in facts - today if not fact.startswith("requires ")]
        breaks += [f"{owner}: now {fact}" for fact in today - facts if fact.startswith("requires ")]
    return sorted(breaks)


def find_rejected(then: Interface, now: Interface) -> list[str]:
    """Returns the new facts of bodies and answers. A new value in a body travels only if a user asks for it."""
    return sorted(
        f"{owner}: {fact}"
        for owner, facts in then.items()
        if " answer" in owner or " body" in owner or owner.startswith("problem")
        for fact in now.get(owner, set()) - facts
        if " = " not in fact or " body" not in owner
    )


def test_the_last_command_finds_all_that_it_uses() -> None:
    assert not find_breaks(read_last(), read_today())


def test_the_last_masters_and_command_get_nothing_that_they_reject() -> None:
    """A master rejects an unknown field, so a new one needs a higher .since. A command rejects an unknown value of an enum."""
    assert not find_rejected(read_last(), read_today(str(LAST_SINCE)))


def test_python_has_the_version_of_the_command() -> None:
    printed = subprocess.run([BUILD / "nexus", "version"], stdout=subprocess.PIPE, text=True, check=True).stdout
    assert printed.split()[1] == nexus.__version__


def test_faults_are_found() -> None:
    then = read("GET /a: exists\nPUT /b body: size number | kind = x\nPUT /b answer: kind = x")
    now = read(
        "PUT /b body: size number | requires size | kind = x | kind = y | new text\nPUT /b answer: kind = x | kind = y"
    )
    assert find_breaks(then, now) == ["GET /a: lacks exists", "PUT /b body: now requires size"]
    assert find_rejected(then, now) == [
        "PUT /b answer: kind = y",
        "PUT /b body: new text",
        "PUT /b body: requires size",
    ]
