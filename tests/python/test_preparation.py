"""What users see while a worker sets a job up, and that no deadline of another rank runs meanwhile."""

import json
import os
import subprocess
import time
from pathlib import Path

import nexus
import pytest
from conftest import NEXUS, Cluster

LIMIT = 6  # seconds: the deadlines of the nightly tests
SLOW = 3 * LIMIT


@pytest.fixture(scope="module")
def workers(tmp_path_factory):
    """Three workers with room for one rank each."""
    folder = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    folder.nexus("up", "--port", "0", "--masters", "1", "--workers", "3", "--sites", "1", "--cpu", "0.25", "--detach")
    yield folder
    folder.nexus("down")


@pytest.fixture(autouse=True)
def open_the_gate(tmp_path):
    """The job of a failed test must not keep the workers."""
    yield
    (tmp_path / "open").touch()


def gated(folder, quick):
    """Returns a setup command that ends at once on so many workers, and on others when the gate is open."""
    tickets = "".join(f"mkdir {folder}/{i} 2>/dev/null || " for i in range(quick))
    return f"echo setting up; {tickets}until [ -e {folder}/open ]; do sleep 0.1; done"


def wait_until(cluster, job, condition):
    end = time.monotonic() + 120
    while not condition(detail := json.loads(cluster.nexus("job", "show", job, "--json"))):
        assert time.monotonic() < end and not detail["job"]["ended_ms"], detail
        time.sleep(0.1)
    return detail


def is_held(detail):
    return any(task["prepared"] for task in detail["tasks"]) and "setup" in detail["job"]["message"]


def test_a_preparing_rank_is_shown_and_holds_the_other(workers, tmp_path):
    spec = {
        "name": "held",
        "command": "echo started",
        "launch": "torchrun",
        "gang": {"min": 2},
        "resources": {"cpu": 0.25},
        "setup": gated(tmp_path, 1),
    }
    job = workers.nexus("job", "submit", "-", text=json.dumps(spec)).strip()
    tasks = wait_until(workers, job, is_held)["tasks"]
    (slow,) = [task for task in tasks if task["preparing"]]
    where = f"rank {slow['rank']} on worker {slow['runs'][0]['worker_name']}: "
    assert f"Preparing: {where}" in workers.nexus("job", "show", job)
    assert f"preparing {where}" in workers.nexus("job", "top", job)
    assert f"preparing {where}" in workers.nexus("job", "watch", job, "--timeout", "1s", check=False)
    workers.wait_for(job, slow["rank"], "setting up")
    assert "started" not in workers.nexus("job", "logs", job)
    (tmp_path / "open").touch()
    assert workers.wait(job) == "succeeded"


def test_a_failed_setup_names_its_worker_and_its_last_lines(workers):
    setup = "echo first line; echo second line; exit 3"
    spec = {"name": "fails", "command": "true", "resources": {"cpu": 0.25}, "setup": setup}
    done = subprocess.run(
        [NEXUS, "job", "submit", "-", "--wait", "--dir", workers],
        input=json.dumps(spec),
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 1
    job = done.stdout.split()[1]
    with nexus.Client(dir=workers) as client:
        (run,) = client.job(job).detail().tasks[0].runs
        with pytest.raises(nexus.JobFailed) as failure:
            client.job(job).wait()
    for text in (done.stdout, workers.nexus("job", "show", job), str(failure.value)):
        assert f"rank 0 on worker {run.worker_name}: " in text
        assert "first line\n" in text


def test_the_last_lines_are_those_of_the_step_that_has_failed(workers):
    spec = {
        "name": "step",
        "command": ["sh", "-c", "echo cause $((6 * 7)); exit 3"],
        "resources": {"cpu": 0.25},
        "setup": "echo noise $((6 * 7))",
        "restart": {"attempts": 0},
    }
    with nexus.Client(dir=workers) as client:
        job = client.submit(spec)
        with pytest.raises(nexus.JobFailed) as failure:
            job.wait(60)
    assert "noise 42" in workers.nexus("job", "logs", job.id)
    for text in (workers.nexus("job", "watch", job.id, check=False), failure.value.log_tail):
        assert "cause 42" in text
        assert "noise 42" not in text


def test_the_first_failure_is_shown_while_the_job_continues(workers, caplog):
    spec = {
        "name": "retried",
        "command": ["sh", "-c", "echo cause $((6 * 7)); exit 3"],
        "resources": {"cpu": 0.25},
        "restart": {"delay": "1m"},
    }
    with nexus.Client(dir=workers) as client:
        job = client.submit(spec)
        deadline = time.monotonic() + 60
        while not job.detail().tasks[0].failures:
            assert time.monotonic() < deadline
            time.sleep(0.1)
        with pytest.raises(TimeoutError):
            job.wait(0.5)
        watched = workers.nexus("job", "watch", job.id, "--timeout", "2s", check=False)
        job.stop()
    for text in (watched, caplog.text):
        assert text.count("attempt 0 of rank 0 failed on worker") == text.count("cause 42") == 1


def meet_under_torchrun():
    from datetime import timedelta

    import torch.distributed

    torch.distributed.init_process_group("gloo", timeout=timedelta(seconds=LIMIT))
    torch.distributed.barrier()


def meet():
    nexus.join().barrier()


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("function", "fields"),
    [(meet_under_torchrun, {"launch": "torchrun", "aggregation": {"shards": 0}}), (meet, {"max_runtime": f"{LIMIT}s"})],
)
def test_the_first_start(workers, tmp_path, function, fields):
    job = workers.submit(function, setup=gated(tmp_path, 1), env={"NEXUS_JOIN_TIMEOUT": str(LIMIT)}, **fields)
    wait_until(workers, job, is_held)
    time.sleep(SLOW)
    (tmp_path / "open").touch()
    assert workers.wait(job) == "succeeded"


def meet_the_next_attempt(folder):
    group = nexus.join()
    print("joined")
    while not Path(folder, "moved").exists():
        time.sleep(0.1)
    group.barrier(step=1)
    print("attempt", os.environ["NEXUS_ATTEMPT"])


@pytest.mark.nightly
def test_a_replaced_rank(workers, tmp_path):
    job = workers.submit(
        meet_the_next_attempt,
        str(tmp_path),
        setup=gated(tmp_path, 2),
        env={"NEXUS_TIMEOUT": str(LIMIT)},
        max_runtime=f"{SLOW}s",
    )
    workers.wait_for(job, 1, "joined")
    worker = wait_until(workers, job, bool)["tasks"][1]["runs"][0]["worker_name"]
    workers.nexus("worker", "drain", worker, "--force")
    wait_until(workers, job, lambda detail: detail["tasks"][1]["preparing"])
    (tmp_path / "moved").touch()
    time.sleep(SLOW)
    (tmp_path / "open").touch()
    assert workers.wait(job) == "succeeded"
    assert "attempt 0" in workers.logs(job, 0)
    assert "attempt 1" in workers.logs(job, 1)
