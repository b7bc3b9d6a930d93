"""Ranks that train with nexus.torch.diloco are killed. They return without code for it."""

from __future__ import annotations

import json
import random
import time

import pytest
from conftest import Cluster
from test_diloco import find, train


def finals(cluster: Cluster, job: str, ranks: int = 2) -> set[str]:
    """Waits for the job. Returns the different final models of its ranks."""
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    return {find(cluster.logs(job, rank), "final") for rank in range(ranks)}


RESTART = {"attempts": 30, "delay": "100ms"}


@pytest.mark.parametrize("overlap", [0, 3])
def test_killed_ranks_return_with_the_same_bits(cluster: Cluster, overlap: int) -> None:
    undisturbed = cluster.submit(train, 16, 0, 7, overlap)
    job = cluster.submit(train, 16, 0, 7, overlap, restart=RESTART)
    for rank, moment in ((1, "epoch 1 "), (0, "epoch 4 "), (1, "epoch 9 ")):
        cluster.wait_for(job, rank, moment)
        cluster.kill(job, rank)
    final = finals(cluster, job)
    assert final == finals(cluster, undisturbed) and len(final) == 1
    assert "rank 1 continues at step" in cluster.logs(job, 1)


def test_a_rank_without_its_state_gets_that_of_another(cluster: Cluster) -> None:
    job = cluster.submit(train, 16, 0, 7, restart=RESTART)
    cluster.wait_for(job, 1, "epoch 3 ")
    cluster.kill(job, 1)
    for file in list(cluster.glob(f"w*/tasks/{job}.1/state-{job}/*")):
        file.unlink(missing_ok=True)
    assert len(finals(cluster, job)) == 1
    assert "rank 1 continues at step" in cluster.logs(job, 1)


def test_a_rank_moves_after_the_aggregator_of_the_start_is_gone(cluster: Cluster) -> None:
    job = cluster.submit(train, 40, 0, 7, restart=RESTART)
    cluster.wait_for(job, 1, "epoch 1 ")
    detail = json.loads(cluster.nexus("job", "show", job, "--json"))
    task = next(task for task in detail["tasks"] if task["worker"] == detail["shards"][0]["worker"])
    worker = task["runs"][-1]["worker_name"]
    cluster.nexus("worker", "drain", worker)
    try:
        assert len(finals(cluster, job)) == 1
        assert "continues at step" in cluster.logs(job, task["rank"])
    finally:
        cluster.nexus("worker", "undrain", worker)


@pytest.mark.nightly
@pytest.mark.parametrize("workers", [0, 2])
def test_ranks_are_killed_at_many_moments(cluster: Cluster, workers: int) -> None:
    chance = random.Random(workers)
    expected = finals(cluster, cluster.submit(train, 60, workers, 7))
    job = cluster.submit(train, 60, workers, 7, restart=RESTART)
    for _ in range(10):
        rank = chance.randrange(2)
        cluster.wait_for(job, rank, "epoch")  # it is where it was before the last failure
        time.sleep(chance.uniform(0, 3))
        cluster.kill(job, rank)
    assert finals(cluster, job) == expected
