"""What the tests of nexus worker restart share: a cluster whose program they can replace."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import NEXUS, Cluster, until


@pytest.fixture(scope="module")
def own_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One master and two workers, which run a copy of the program beside the cluster's directory."""
    cluster = Cluster(tmp_path_factory.mktemp("restart") / "cluster")
    subprocess.run(
        [
            shutil.copy(NEXUS, program_of(cluster)),
            "up",
            "--port",
            "0",
            "--masters",
            "1",
            "--workers",
            "2",
            "--sites",
            "1",
            "--cpu",
            "4",
            "--detach",
            "--dir",
            cluster,
        ],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    try:
        yield cluster
    finally:
        for _ in range(2):  # the second one kills tasks that don't stop
            if subprocess.run([NEXUS, "down", "--dir", cluster], stdout=subprocess.DEVNULL).returncode == 0:
                break


def program_of(cluster: Cluster) -> Path:
    return Path(cluster).parent / "nexus"


def show(cluster: Cluster, job: str) -> dict[str, Any]:
    return dict(json.loads(cluster.nexus("job", "show", job, "--json")))


def restart(cluster: Cluster, worker: str) -> int:
    """Restarts a worker, and returns how many ranks it has kept."""
    return int(json.loads(cluster.nexus("worker", "restart", worker, "--json"))["ranks"])


def assert_ran_once(cluster: Cluster, job: str) -> None:
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0) + cluster.nexus("job", "show", job)
    assert all(len(task["runs"]) == 1 for task in show(cluster, job)["tasks"])


def assert_same_bits(
    cluster: Cluster, function: Callable[..., None], stop: Path, *arguments: object, ranks: int, **fields: Any
) -> None:
    """Restarts the workers while a job exchanges data without a pause, and compares it with an undisturbed one.

    function(stop, steps, *arguments) prints "step N" and, at its end, "result STEPS HASH". It ends after so many
    steps, or when the file stop exists."""

    def results(job: str) -> list[tuple[str, str]]:
        assert_ran_once(cluster, job)
        return [re.findall(r"result (\d+) (\w+)", cluster.logs(job, rank))[0] for rank in range(ranks)]

    def steps() -> int:
        assert cluster.phase(job) not in ("failed", "succeeded"), cluster.logs(job, 0)
        return cluster.logs(job, 0).count("step ")

    job = cluster.submit(function, str(stop), 0, *arguments, ranks=ranks, **fields)
    for worker in ["w1", "w2"] * int(os.environ.get("RESTART_ROUNDS", "1")):
        before = steps()
        until(lambda: steps() >= before + 2)  # noqa: B023 - it is called at once
        assert restart(cluster, worker) == ranks // 2
    stop.touch()
    disturbed = results(job)
    assert results(cluster.submit(function, "", int(disturbed[0][0]), *arguments, ranks=ranks, **fields)) == disturbed
