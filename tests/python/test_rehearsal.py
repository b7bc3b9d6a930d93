"""``nexus job rehearse`` with real ranks. test_rehearsal_checks.py has its rules.

The ranks have PyTorch 1.13, which starts quickly. test_trainer_programs.py rehearses with PyTorch 2.
"""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import NEXUS, Cluster, until


def start(cluster, folder, *words):
    script = Path(__file__).with_name("rehearsed.py").read_text()
    (folder / "rehearsed.py").write_text(f"{script}# {folder}\n")  # the purge of another test must not delete it
    path = f"PATH={Path(sys.executable).parent}:/usr/bin:/bin"
    command = [NEXUS, "job", "rehearse", "rehearsed.py", "--dir", cluster, "--env", path, *words]
    return subprocess.Popen(
        command,
        cwd=folder,
        env={**os.environ, "TMPDIR": str(folder)},
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )


def rehearse(cluster, folder, *words):
    """Returns the checks by their names, and the whole result."""
    command = start(cluster, folder, "--json", *words)
    printed, said = command.communicate(timeout=600)
    assert printed, said
    result = json.loads(printed)
    assert command.returncode == (0 if result["passed"] else 1)
    return {f"{check['trial']}: {check['check']}": check for check in result["checks"]}, result


def list_others(checks):
    return {name: check["text"] for name, check in checks.items() if check["result"] != "passed"}


def show(cluster, job):
    return json.loads(cluster.nexus("job", "show", job, "--json"))["job"]


@pytest.fixture
def one_gpu(tmp_path):
    """A cluster whose only worker has room for one rank. Its GPU is only a number, which no rank uses."""
    cluster = Cluster(tmp_path / "cluster")
    up = "up", "--port", "0", "--masters", "1", "--workers", "1", "--detach", "--dir", str(cluster)
    cluster.nexus(*up)
    try:
        cluster.nexus("down")
        path = cluster / "w1/worker.yaml"
        path.write_text(re.sub(r"resources:.*\n(  .*\n)*", "", path.read_text()) + "resources: {gpus: 1, cpu: 1}\n")
        cluster.nexus(*up)
        yield cluster
    finally:
        cluster.nexus("down", check=False)


def test_a_right_script_passes_on_one_gpu_and_leaves_nothing(one_gpu, tmp_path):
    (folder := tmp_path / "project").mkdir()
    checks, result = rehearse(one_gpu, folder, "--gpus", "1", "--setup", f"echo >>{tmp_path}/set-ups", "--", "gpu")
    assert not list_others(checks) and not result["warnings"]
    assert "the same bits" in checks["kill: same result"]["text"] and "260 samples" in checks["resume: batches"]["text"]
    jobs = [job["id"] for job in json.loads(one_gpu.nexus("job", "list", "--json"))["jobs"]]
    assert len(jobs) == 6 and all(show(one_gpu, job)["purged_ms"] for job in jobs)
    assert os.listdir(folder) == ["rehearsed.py"] and not result["remains"]
    assert (tmp_path / "set-ups").read_text() == "\n"


@pytest.mark.nightly
@pytest.mark.parametrize(
    "words", [("--ranks", "1:8"), ("--", "ddp"), ("--", "workers"), ("--faults", "drain")], ids=" ".join
)
def test_other_right_scripts_pass(cluster, tmp_path, words):
    checks, result = rehearse(cluster, tmp_path, *words)
    assert not list_others(checks) and not result["warnings"]


@pytest.mark.nightly
@pytest.mark.parametrize("ranks", ["2", "1:8"])
def test_what_only_skipped_steps_compute_is_not_counted(cluster, tmp_path, ranks):
    checks, result = rehearse(cluster, tmp_path, "--ranks", ranks, "--faults", "none", "--", "unskippable")
    assert not list_others(checks) and not result["warnings"]


def test_a_stop_spares_the_workers_of_a_loader(cluster, tmp_path):
    checks, result = rehearse(cluster, tmp_path, "--faults", "stop", "--", "workers", "early-scheduler")
    assert not list_others(checks) and not any("newer than the rest" in warning for warning in result["warnings"])


@pytest.mark.nightly
def test_noise_is_no_failure(cluster, tmp_path):
    checks, result = rehearse(cluster, tmp_path, "--faults", "kill", "--", "noise")
    assert not list_others(checks) and "again" in result["trials"]
    assert "by themselves" in checks["kill: same result"]["text"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    "planted, fault, check, text, advice",
    [
        ("apart", "none", "two ranks: job", "a model of its own", "two lines"),
        ("undivided", "none", "two ranks: batches", "both ranks train the same samples", "Give Nexus the loader"),
        ("ddp early-scheduler", "none", "two ranks: learning rate", "at step", "after the loader is divided"),
        ("short-scheduler", "none", "two ranks: learning rate", "at step", "the schedule of one machine"),
        ("forgets", "none", "two ranks: loss", "The baseline has", ""),
        ("queue", "none", "two ranks: buffers", "the buffer queue", 'buffers="local"'),
        ("early-save", "none", "two ranks: saved files", "model.pt, after", "after the loop"),
        ("generator", "kill", "kill: same result", "the same batch has the loss", "state="),
        ("generator noise", "kill", "kill: same result", "the same batch has the loss", "state="),
        ("average", "kill", "kill: same result", "model.pt has other tensors", "moving average"),
        ("restart-fails", "stop", "resume: job", "RuntimeError: the restart has", ""),
    ],
)
def test_a_planted_fault_is_found(cluster, tmp_path, planted, fault, check, text, advice):
    checks, result = rehearse(cluster, tmp_path, "--faults", fault, "--", *planted.split())
    assert [name for name, one in checks.items() if one["result"] == "failed"] == [check], checks
    assert text in checks[check]["text"] and advice in checks[check]["advice"]
    assert not show(cluster, result["trials"]["baseline"]["jobs"][0])["purged_ms"]
    logs = [path.read_text() for path in tmp_path.glob("nexus-rehearsal-*/*.log")]
    assert len(logs) >= 3 and not any("nexus-rehearsal " in log for log in logs)


def test_a_program_that_fails_is_quoted_as_text(cluster, tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import os; print('no \\x1b[2J data', flush=True); os._exit(1)")
    command = start(cluster, tmp_path, "--env", f"PYTHONPATH={tmp_path}")
    printed, _ = command.communicate(timeout=200)
    assert command.returncode == 1 and "| no \\x1b[2J data" in printed
    assert printed.startswith("failed      baseline: job") and "not judged  resume: job" in printed


def test_ctrl_c_stops_and_purges_the_jobs(cluster, tmp_path):
    command = start(cluster, tmp_path, "--name", "interrupted", "--setup", "sleep 300")
    job = command.stderr.readline().split(":")[0]
    until(lambda: cluster.phase(job) == "running")
    command.send_signal(signal.SIGINT)
    assert command.wait(100) == 130 and show(cluster, job)["purged_ms"]
    assert os.listdir(tmp_path) == ["rehearsed.py"]


@pytest.mark.parametrize(
    "words, text", [(("--faults", "kil"), "--faults: expected"), (("--array", "0-3"), "or option array")]
)
def test_wrong_options_are_refused(cluster, tmp_path, words, text):
    command = start(cluster, tmp_path, *words)
    assert text in command.communicate(timeout=60)[1] and command.returncode == 64
