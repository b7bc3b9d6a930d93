"""What the workflows take from outside: actions, and the systems of tests/system."""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
#: GitHub's runners have no Node 20. These major versions are the first for Node 24.
FOR_NODE_24 = {
    "actions/checkout": 5,
    "actions/upload-artifact": 6,
    "actions/download-artifact": 7,
    "mamba-org/setup-micromamba": 3,
}
#: It stands for "unshare --mount debootstrap", and reaches no server. Only the archive has a release.
DEBOOTSTRAP = """#!/bin/sh
[ "$7" = http://archive.debian.org/debian ] || exit 1
mkdir -p "$6/var/cache/apt/archives" && touch "$6/var/cache/apt/archives/a.deb"
"""


def test_each_action_runs_on_the_node_of_the_runners() -> None:
    texts = [path.read_text() for path in (ROOT / ".github").rglob("*.yml")]
    used = {found for text in texts for found in re.findall(r"uses: (\S+)@v(\d+)", text)}
    assert used and not [name for name, major in used if int(major) < FOR_NODE_24[name]]


@pytest.mark.parametrize(("system", "status"), [("debian11", 0), ("debian13", 69)])
def test_only_an_ended_debian_comes_from_the_archive(tmp_path: Path, system: str, status: int) -> None:
    (tmp_path / "unshare").write_text(DEBOOTSTRAP)
    (tmp_path / "unshare").chmod(0o755)
    done = subprocess.run(
        [ROOT / "tests/system", system],
        capture_output=True,
        text=True,
        env={"PATH": f"{tmp_path}:/usr/bin:/bin", "USER_CACHE_HOME": str(tmp_path)},
    )
    assert done.returncode == status, done.stderr
