"""The two lines on those versions of CPython that no other test uses. auto/frames.py warns of all others."""

import os
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.nightly
HERE = Path(__file__).parent
ENVIRONMENT = dict(os.environ)  # before conftest.py hides the cache that has the environments


def run(version, *arguments):
    found = subprocess.run([HERE.parent / "conda", f"python{version}"], capture_output=True, text=True, env=ENVIRONMENT)
    if found.returncode == 69:
        pytest.skip("the machine has no micromamba")
    assert found.returncode == 0, found.stderr
    subprocess.run(
        [f"{found.stdout.strip()}/bin/python", "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments],
        cwd=HERE,
        check=True,
    )


@pytest.mark.parametrize("version", ["3.10", "3.13", "3.14"])
def test_restarts(version):
    run(
        version,
        "test_frames.py",
        "test_assumptions.py",
        "test_elastic.py",
        "-m",
        "not nightly",
        "-k",
        "test_frames or restart or returns or variables or after_a_break or joins or late_rank or replaying",
    )
    run(
        version,
        "test_assumptions.py",
        "-m",
        "nightly",
        "-k",
        "(changes_no_bit and ddp) or restarted_script or a_rate or returns",
    )
