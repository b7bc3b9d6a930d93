"""Jobs that end normally, and the start and the stop of their cluster, leave no warning in the log of any node."""

from __future__ import annotations

import re
import runpy
import sys
from pathlib import Path

import pytest
from conftest import Cluster

TRAIN = Path(__file__).parents[2] / "docs/examples/first/train.py"
# A worker says at its start what the machine lacks; such a line has no actor. The others report a node that stands still.
ABOUT_THE_MACHINE = re.compile(
    r'level=warning node=\w+ (msg=|actor=election |actor=link msg="cannot connect to a peer)'
)


def train() -> None:
    sys.argv[1:] = ["--epochs", "2"]
    runpy.run_path(str(TRAIN), run_name="__main__")


def plain() -> None:
    Path("result.txt").write_text("done")
    print("done")


def test_normal_ends_log_no_warning(tmp_path: Path) -> None:
    pytest.importorskip("torch")
    cluster = Cluster(tmp_path / "nexus")
    cluster.nexus("up", "--port", "0", "--workers", "2", "--cpu", "4", "--detach", "--dir", str(cluster))
    try:
        cluster.run(train)
        cluster.run(train, gang={"min": 1, "max": 2, "elastic": True})
        cluster.run(plain)
    finally:
        cluster.nexus("down", "--dir", str(cluster))
    logs = sorted(cluster.glob("*/node.log"))
    assert len(logs) == 5
    lines = [line for log in logs for line in log.read_text().splitlines()]
    complaints = [line for line in lines if re.search(" level=(warning|error) ", line)]
    assert [line for line in complaints if not ABOUT_THE_MACHINE.search(line)] == []
