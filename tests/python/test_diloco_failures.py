"""Ranks that train with nexus.torch.diloco are killed. They return without code for it."""

from __future__ import annotations

import json
import os
import resource
import signal
import time
from pathlib import Path

import pytest
import torch
from conftest import Cluster, make_holds
from test_assumptions import RANK, lose_files
from test_diloco import find, train
from torch.utils.data import DataLoader

import nexus.torch
from nexus.torch.fixed.journal import Journal

pytestmark = pytest.mark.nightly


def finals(cluster: Cluster, job: str, ranks: int = 2) -> set[str]:
    """Waits for the job. Returns the different final models of its ranks."""
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    return {find(cluster.logs(job, rank), "final") for rank in range(ranks)}


RESTART = {"attempts": 30, "delay": "100ms"}


@pytest.mark.parametrize("workers", [0, 2])
def test_killed_ranks_return_with_the_same_bits(cluster: Cluster, tmp_path: Path, workers: int) -> None:
    undisturbed = cluster.submit(train, 16, workers, 7, 3)
    make_holds(tmp_path, (1, 0, 3), (0, 0, 8), (1, 1, 14))
    job = cluster.submit(train, 16, workers, 7, 3, str(tmp_path), restart=RESTART)
    for rank, moment in ((1, "epoch 1 "), (0, "epoch 4 "), (1, "epoch 9 ")):
        cluster.wait_for(job, rank, moment)
        cluster.kill(job, rank)
    final = finals(cluster, job)
    assert final == finals(cluster, undisturbed) and len(final) == 1
    assert "rank 1 continues at step" in cluster.logs(job, 1)


def test_a_rank_moves_after_the_aggregator_of_the_start_is_gone(cluster: Cluster, tmp_path: Path) -> None:
    holds = make_holds(tmp_path, (0, 0, 38), (1, 0, 38))
    job = cluster.submit(train, 40, 0, 7, None, str(tmp_path), restart=RESTART)
    cluster.wait_for(job, 1, "epoch 1 ")
    detail = json.loads(cluster.nexus("job", "show", job, "--json"))
    task = next(task for task in detail["tasks"] if task["worker"] == detail["shards"][0]["worker"])
    worker = task["runs"][-1]["worker_name"]
    holds[1 - task["rank"]].unlink()
    cluster.nexus("worker", "drain", worker)
    try:
        assert len(finals(cluster, job)) == 1
        assert "continues at step" in cluster.logs(job, task["rank"])
    finally:
        cluster.nexus("worker", "undrain", worker)


def measure(layers: int, overlap: int) -> None:
    """Prints the copies that the rank needs beyond a training without Nexus. Rank 1 is killed, and then moves."""
    attempt = int(os.environ["NEXUS_ATTEMPT"])
    torch.manual_seed(0)
    model = torch.nn.Sequential(*[torch.nn.Linear(1024, 1024, bias=False) for _ in range(layers)])
    optimizer = torch.optim.AdamW(model.parameters(), foreach=False)
    loader = DataLoader(torch.randn(12, 1024))

    def step(x: torch.Tensor) -> None:
        optimizer.zero_grad(set_to_none=False)
        (model(x) - x).square().mean().backward()
        optimizer.step()

    def peak() -> int:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024

    step(torch.randn(1, 1024))
    step(torch.randn(1, 1024))
    plain = peak()
    optimizer.state.clear()  # as at the start of a script
    optimizer.zero_grad(set_to_none=True)
    run = nexus.torch.diloco(model, optimizer, loader, every=3, overlap=overlap)
    Journal.has_time_for_snapshot = property(lambda _: run.version % 2 == 0)  # type: ignore[method-assign]
    for _ in range(3):
        for x in loader:
            step(x)
            if RANK == 1 and not run.replaying and (attempt, run.steps) in ((0, 12), (1, 20)):
                print("copies", (peak() - plain) / (4 << 20) / layers, flush=True)
                if attempt:
                    lose_files()
                os.kill(os.getpid(), 9)
    print("copies", (peak() - plain) / (4 << 20) / layers, flush=True)


def test_memory_of_a_rank(cluster: Cluster) -> None:
    """126 million parameters. The ranks join, save, restore, replay, and help one that has moved."""
    job = cluster.submit(measure, 120, 2, restart={"attempts": 2, "delay": "100ms"})
    assert cluster.wait(job, 1500) == "succeeded", cluster.logs(job, 1)
    printed = [cluster.logs(job, 0), *(cluster.nexus("job", "logs", job, "--rank", "1", "--attempt", str(attempt))
                                       for attempt in range(3))]
    assert "continues at step" in printed[2] and "has got the state of rank 0" in printed[3]
    copies = [float(find(text, "copies").split()[1]) for text in printed]
    print(copies)
    assert max(copies) <= 1.5


STEPS = 48


def count() -> None:
    """Each step adds 1 to each weight, so the model shows a step that is lost or counts twice."""
    model = torch.nn.Linear(256, 256, bias=False)
    torch.nn.init.zeros_(model.weight)
    optimizer = torch.optim.SGD(model.parameters(), 1.0)
    run = nexus.torch.diloco(model, optimizer, every=3, overlap=2, outer_lr=1.0, outer_momentum=0.0, codec="none")
    Journal.has_time_for_snapshot = property(lambda _: run.version % 4 == 0)  # type: ignore[method-assign]
    print("first", run.steps, flush=True)
    for step in range(run.steps, STEPS):
        if step == 20 and not run.attempt:
            print("waits", flush=True)
            time.sleep(300)
        optimizer.zero_grad()
        (-model.weight.sum()).backward()
        optimizer.step()
        time.sleep(0.02)  # the files are written in the background
    run.finish()
    print("weights", *model.weight.detach().round(decimals=3).unique().tolist(), flush=True)


def check(cluster: Cluster, job: str) -> list[str]:
    """Waits for the job. No restarted rank may begin anew."""
    phase = cluster.wait(job)
    logs = [cluster.logs(job, rank) for rank in range(2)]
    assert phase == "succeeded" and all(f"weights {STEPS}.0\n" in text for text in logs), logs
    tasks = json.loads(cluster.nexus("job", "show", job, "--json"))["tasks"]
    firsts = [int(text.rsplit("first ", 1)[1].split()[0]) for task, text in zip(tasks, logs) if task["attempt"]]
    assert firsts and min(firsts) >= 9, logs
    return logs


def test_a_part_of_the_aggregators_is_lost_with_all_ranks(cluster: Cluster) -> None:
    job = cluster.submit(count, restart=RESTART, aggregation={"shards": 2, "replicas": 1, "chunk_size": "64KiB"})
    for rank in range(2):
        cluster.wait_for(job, rank, "waits")
    detail = json.loads(cluster.nexus("job", "show", job, "--json"))
    name = next(worker["name"] for worker in detail["workers"] if worker["key"] == detail["shards"][0]["worker"])
    for rank in range(2):
        cluster.kill(job, rank)
    os.kill(int((cluster / name / "node.lock").read_text()), signal.SIGKILL)  # the supervisor starts it again
    assert any("the ranks continue after exchange" in text for text in check(cluster, job))
