"""The archive for a rented GPU works on a CPU: see tests/gpu/README.md."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BUILD

pytest.importorskip("torch", minversion="2")


@pytest.fixture(scope="module")
def top(tmp_path_factory):
    folder = tmp_path_factory.mktemp("archive")
    subprocess.run([Path(__file__).parents[1] / "gpu/pack", folder / "archive.tar.gz", BUILD], check=True)
    subprocess.run(["tar", "-xf", "archive.tar.gz"], cwd=folder, check=True)
    return folder / "nexus-gpu"


def start(top, logs, *parts):
    """The machine has no Nexus."""
    variables = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "NEXUS_BUILD")}
    command = [sys.executable, "tests/gpu/run", "--logs", logs, *parts]
    return subprocess.Popen(command, cwd=top, env=variables, stdout=subprocess.PIPE, text=True)


def read_table(run):
    print(output := run.communicate()[0])
    return dict(re.findall(r"^(\S+) +(passed|skipped|FAILED|cut off) +\d+ s", output, re.MULTILINE))


def test_a_page_and_a_loop_pass(top, tmp_path):
    tmp_path /= "my logs"
    run = start(top, tmp_path, "readme", "loops.synchronous")
    assert read_table(run) == {"readme": "passed", "loops.synchronous": "passed"} and run.returncode == 0
    assert "RESULT" in next(tmp_path.glob("*/loops.synchronous/fixed-1-rank-1.1.log")).read_text()


def test_a_run_that_is_cut_off_keeps_its_logs_and_leaves_no_node(top, tmp_path):
    run = start(top, tmp_path, "friend", "kernels", "--jobs", "1")
    while not list(tmp_path.glob("*/*/friend/cluster/w1/logs/train-1/0.0")):
        with pytest.raises(subprocess.TimeoutExpired):
            run.wait(0.1)
    worker = int(next(tmp_path.glob("*/*/friend/cluster/w1/node.lock")).read_text())
    run.terminate()
    assert read_table(run) == {"friend": "cut off", "kernels": "cut off"} and run.returncode == 1
    assert "task is being set up" in next(tmp_path.glob("*/friend/cluster-w1.log")).read_text()
    assert not Path(f"/proc/{worker}").exists() and not list(tmp_path.glob("*/work"))


@pytest.mark.nightly
def test_all_checks_pass(top, tmp_path):
    run = start(top, tmp_path)
    table = read_table(run)
    assert run.returncode == 0
    assert all(table[name] == "passed" for name in table if name.startswith(("programs", "tutorial", "cost.training")))
