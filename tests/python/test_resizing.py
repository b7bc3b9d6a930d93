"""A range of ranks with launch: torchrun, and the command that continues a fixed job. The ranks only write files."""

import json
import os
import re
import shutil
import signal
import time
from pathlib import Path

import pytest
from conftest import Cluster, until


@pytest.fixture
def machines(tmp_path):
    """A cluster of three workers with one core each."""
    cluster = Cluster(tmp_path / "nexus")
    cluster.nexus(
        "up",
        "--port",
        "0",
        "--masters",
        "1",
        "--workers",
        "3",
        "--sites",
        "1",
        "--cpu",
        "1",
        "--detach",
        "--dir",
        str(cluster),
    )
    try:
        yield cluster
    finally:
        for lock in cluster.glob("w[0-9]/node.lock"):
            os.kill(int(lock.read_text()), signal.SIGCONT)
        cluster.nexus("down", "--dir", str(cluster), check=False)


def submit(cluster, function, *arguments, gang, shards=0, **fields):
    return cluster.submit(
        function,
        *arguments,
        launch="torchrun",
        gang=gang,
        resources={"cpu": 1},
        aggregation={"shards": shards},
        restart={"attempts": 1},
        **fields,
    )


def detail(cluster, job):
    return json.loads(cluster.nexus("job", "show", job, "--json"))


def worker_of(cluster, job, rank):
    return detail(cluster, job)["tasks"][rank]["runs"][-1]["worker_name"]


def wait_for_copies(cluster, job, size):
    """Waits until the job has this size, and the masters have a checkpoint that rank 0 has saved at it."""
    began = time.monotonic()
    while len(tasks := detail(cluster, job)["tasks"]) != size or not tasks[0]["checkpoint"]["bytes"]:
        assert cluster.phase(job) != "failed" and time.monotonic() < began + 400, cluster.nexus(
            "job", "show", job
        ) + cluster.nexus("job", "logs", job)
        time.sleep(0.5)


def saves_parts(finish):
    """Each start saves one whole step, and deletes the former ones. Only rank 0 begins the next step."""
    rank, size, attempt = (int(os.environ[name]) for name in ("RANK", "WORLD_SIZE", "TORCHELASTIC_RESTART_COUNT"))
    folder = Path("checkpoints")
    print("found", size, *sorted(str(path.relative_to(folder)) for path in folder.glob("*/*")))
    for old in folder.glob("step-*"):
        shutil.rmtree(old)
    for step in (2 * attempt, 2 * attempt + 1)[: 1 if rank or size == 1 else 2]:
        (folder / f"step-{step}").mkdir(parents=True)
        (folder / f"step-{step}" / f"part{rank}").write_text("saved")
        time.sleep(0.05)
    print("saved", attempt)
    while not Path(finish).exists():
        time.sleep(0.1)


def wait_for_parts(cluster, job, size, attempt):
    wait_for_copies(cluster, job, size)
    for rank in range(size):
        cluster.wait_for(job, rank, f"saved {attempt}")
    until(lambda: cluster.phase(job) == "running")  # the output can come first


def test_all_ranks_find_the_whole_checkpoint_of_another_size(machines, tmp_path):
    job = submit(machines, saves_parts, str(tmp_path / "finish"), gang={"min": 1, "max": 4, "elastic": True})
    wait_for_parts(machines, job, 3, 0)
    worker = worker_of(machines, job, 1)
    machines.nexus("worker", "drain", worker)
    wait_for_parts(machines, job, 2, 1)
    for rank in range(2):
        assert "found 2 step-0/part0 step-0/part1 step-0/part2\n" in machines.logs(job, rank)
    change = f"from 3 to 2 ranks, because worker {worker} is draining"
    shown = machines.nexus("job", "show", job)
    assert change in shown and "and 2 stopped to restart with the other ranks" in shown
    assert f"resized {change}" in machines.nexus("job", "watch", job, "--timeout", "1", check=False)
    assert "saved 0" in machines.logs(job, 2)

    second = worker_of(machines, job, 1)
    machines.nexus("worker", "drain", second)
    wait_for_parts(machines, job, 1, 2)
    assert "found 1 step-2/part0 step-2/part1\n" in machines.logs(job, 0)

    for name in (worker, second):
        machines.nexus("worker", "undrain", name)
    wait_for_parts(machines, job, 3, 3)
    for rank in range(3):
        assert "found 3 step-4/part0\n" in machines.logs(job, rank)
    until(lambda: len(detail(machines, job)["job"]["origin"]["copies"]) == 1)  # those of the first sizes are not needed
    (tmp_path / "finish").touch()
    assert machines.wait(job) == "succeeded"
    assert not any(task["failures"] for task in detail(machines, job)["tasks"])
    assert "from 1 to 3 ranks" in machines.nexus("events", "--name", job, "--tail", "200")


def test_the_printed_command_continues_a_fixed_job(machines, tmp_path):
    job = submit(machines, saves_parts, str(tmp_path / "finish"), gang={"min": 3})
    wait_for_parts(machines, job, 3, 0)
    until(lambda: all(task["checkpoint"]["bytes"] for task in detail(machines, job)["tasks"]))
    machines.nexus("worker", "drain", worker_of(machines, job, 1))
    commands = f"nexus job stop {job} && nexus job resume {job} --ranks 2"
    until(lambda: commands in map(str.strip, machines.nexus("job", "show", job).splitlines()))
    assert commands in machines.nexus("job", "watch", job, "--timeout", "1", check=False)
    printed = [machines.nexus(*command.split()[1:]) for command in commands.split("&&")]
    (tmp_path / "finish").touch()
    resumed = max(re.findall(r"saves-parts-\d+", printed[1]))
    assert machines.wait(resumed) == "succeeded"
    assert "found 2 step-0/part0 step-0/part1 step-0/part2\n" in machines.logs(resumed, 1)
