"""Today's interface has everything that a release had (docs/operate/upgrades.md)."""

import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BUILD

import nexus

RELEASES = Path(__file__).parent.parent / "releases"

#: Facts of the first release that today's tables do not show. This list never grows.
EXCEPTIONS = {
    "de08fde": {
        # These work, and stored_releases_test.sh tries them.
        "POST /api/v1/backups parameters": {"stale true"},
        "POST /api/v1/tokens answer": {"key key", "site text", "uses number"},
        "POST /api/v1/tokens body": {"key key", "requires key", "site text", "uses number", "valid_ms number"},
        # These structs have grown: programs of that release must be compiled again.
        "nexus_node_t": {"size 16"},
        "nexus_update_t": {"size 12"},
    },
}


def read(text):
    return {owner: set(facts.split(" | ")) for owner, _, facts in (line.partition(": ") for line in text.splitlines())}


def find_breaks(then, now, exceptions):
    """Returns what was removed, and what programs must now give although they did not have to."""
    breaks = []
    for owner, facts in then.items():
        today, excepted = now.get(owner, set()), exceptions.get(owner, set())
        breaks += [f"{owner}: lacks {fact}" for fact in facts - today - excepted if not fact.startswith("requires ")]
        breaks += [f"{owner}: now {fact}" for fact in today - facts if fact.startswith("requires ") and not excepted]
    return sorted(breaks)


@pytest.fixture(scope="module")
def today():
    owners = read(
        subprocess.run(
            [sys.executable, RELEASES / "interface.py", BUILD], stdout=subprocess.PIPE, text=True, check=True
        ).stdout
    )
    # A route with {name...} takes every request that it took with {name}.
    return {owner.replace("...}", "}"): facts for owner, facts in owners.items()} | owners


@pytest.mark.parametrize("path", sorted(RELEASES.glob("*/interface.txt")), ids=lambda path: path.parent.name)
def test_nothing_was_removed(today, path):
    breaks = find_breaks(read(path.read_text()), today, EXCEPTIONS.get(path.parent.name, {}))
    assert not breaks, "\n".join(breaks)


def test_the_command_of_0_1_0_gets_nothing_new(today):
    """It rejects an answer with an unknown field or value. A new field needs a .since of 2 or more."""
    then = read((RELEASES / "7317fe0" / "interface.txt").read_text())
    new = {
        owner: today[f"to 0.1.0, {owner}"] - facts
        for owner, facts in then.items()
        if " answer" in owner or owner.startswith("problem")
    }
    assert len(new) > 30
    # Only a query that names these or sets all_topics gets them: net_anomalies_test.sh checks that.
    new["GET /api/v1/events answer.events"] -= {"topic = anomaly", "topic = scaling", "topic = site"}
    assert not {owner: facts for owner, facts in new.items() if facts}


@pytest.mark.parametrize(
    "version, commit", [("0.2.0", "ff1c2ee2"), ("0.3.0", "6c9be5b2"), ("0.4.0", "ffc1543a"), ("0.5.0", "18138b5e")]
)
def test_masters_and_commands_get_nothing_that_they_reject(today, version, commit):
    """A master rejects an unknown field, so a new one needs a higher .since. A command rejects an unknown value of an enum."""
    then = read((RELEASES / commit / "interface.txt").read_text())
    new = {
        owner: {fact for fact in today[f"to {version}, {owner}"] - facts if " = " not in fact or " body" not in owner}
        for owner, facts in then.items()
        if " answer" in owner or " body" in owner or owner.startswith("problem")
    }
    assert len(new) > 100
    assert not {owner: facts for owner, facts in new.items() if facts}


def test_python_has_the_version_of_the_command():
    printed = subprocess.run([BUILD / "nexus", "version"], stdout=subprocess.PIPE, text=True, check=True).stdout
    assert printed.split()[1] == nexus.__version__


def test_breaks_are_found():
    then = read("f(): a | a at 0 | b | requires a\nnexus_x_t: size 8\nnexus go: --fast")
    now = read("f(): a | a at 0 | b | c | requires b\nnexus_x_t: size 12\nnexus new: exists")
    assert find_breaks(then, now, {}) == ["f(): now requires b", "nexus go: lacks --fast", "nexus_x_t: lacks size 8"]
