"""The end of a rank: it gets the final model after a restart, and is not restarted if that cannot help."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from conftest import Cluster, until
from test_assumptions import RANK, finals, lose_files, show, step

import nexus.torch


def move_after_the_end(gate: str) -> None:
    """Rank 0 loses its files when the gate opens."""
    exit = sys.exit
    torch.manual_seed(0)
    model = torch.nn.Linear(4, 1)
    optimizer = torch.optim.Adam(model.parameters(), 0.1)
    loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.randn(64, 4), torch.randn(64, 1)), 4)
    with nexus.torch.DiLoCo(model, optimizer, every=3) as run:
        for _ in run.epochs(2):
            for batch in run.batches(loader):
                assert not run.attempt or nexus.join().min_ranks  # there it gets a void batch
                step(model, optimizer, batch)
                run.step()
    show(model)
    assert sys.exit is exit
    if RANK == 0 and not run.attempt:
        until(Path(gate).exists)
        lose_files()
        os.kill(os.getpid(), 9)


@pytest.mark.nightly
def test_a_rank_gets_the_final_model_after_the_others_have_succeeded(cluster: Cluster, tmp_path: Path) -> None:
    job = cluster.submit(move_after_the_end, str(tmp_path / "gate"), restart={"attempts": 1, "delay": "100ms"})
    until(
        lambda: (
            json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"][1]["phase"] != "running"
            and "final" in cluster.logs(job, 1)
        )
    )
    assert list(cluster.glob(f"w*/tasks/{job}.1/state-{job}/end"))
    (tmp_path / "gate").touch()
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    printed = [cluster.logs(job, rank) for rank in range(2)]
    assert "has got the final model" in printed[0] and "\nfinal" in printed[0] and len(finals(printed)) == 1
    until(lambda: not [*cluster.glob(f"w*/tasks/{job}.*/state-*"), *cluster.glob(f"w*/tasks/{job}.*/.nexus-group")])


ERRORS = """
import os, sys, types
from nexus.errors import Invalid
from nexus.torch.core.rank import ending

def end(name, action):
    if not os.fork():
        os.environ["NEXUS_TASK_FILE"] = name
        return action()  # and the child ends as a script does
    print(name, os.waitstatus_to_exitcode(os.wait()[1]), os.path.exists(name + ".error"), flush=True)
    return True

def fail(error):
    raise error

group = types.SimpleNamespace(job="j", stopping=False, quorum=1, world_size=2)
(end("set-up", ending.refusing()(lambda: fail(Invalid("wrong")))) and
 end("other", ending.refusing()(lambda: fail(OSError()))) and
 end("later", lambda: ending.report_errors_at_exit() or fail(Invalid("NaN"))) and
 end("quorum", lambda: ending.check_group(group)) and
 end("at-exit", lambda: ending.call_at_exit(group, lambda: fail(ending.record_disagreement(group, "differ")))))
"""


def test_only_an_error_that_no_restart_mends_ends_with_78(tmp_path: Path) -> None:
    done = subprocess.run([sys.executable, "-c", ERRORS], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [
        "set-up 78 True",
        "other 1 False",
        "later 1 True",
        "quorum 78 True",
        "at-exit 78 True",
    ], done.stderr


@pytest.mark.nightly
def test_an_elastic_job_keeps_its_final_model_without_aggregators(cluster: Cluster, tmp_path: Path) -> None:
    job = cluster.submit(
        move_after_the_end,
        str(tmp_path / "gate"),
        gang={"min": 2, "max": 2, "elastic": True},
        restart={"attempts": 1, "delay": "100ms"},
    )
    cluster.wait_for(job, 0, "\nfinal")
    until(lambda: json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"][1]["phase"] == "succeeded")
    before = finals([cluster.logs(job, rank) for rank in range(2)])
    workers = [int(path.read_text()) for path in cluster.glob("w*/node.lock")]
    for number in (signal.SIGSTOP, signal.SIGKILL):  # the supervisor starts them again
        for pid in workers:
            os.kill(pid, number)
        for folder in list(cluster.glob(f"w*/tasks/{job}.*/.nexus-group")):
            shutil.rmtree(folder, ignore_errors=True)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    printed = cluster.logs(job, 0)
    assert "continues from the checkpoint after batch 32" in printed and finals([printed]) == before, printed
