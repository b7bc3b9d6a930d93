"""The aggregators of a job follow its model and its workers. tests/simulation/sizing_test.c tests the rules.

An announcement allocates nothing, so these ranks can claim any size.
"""

import array
import json
import os
import time

import nexus
import pytest
from conftest import Cluster, until

AUTO = {"labels": {"shards": "auto"}, "resources": {"cpu": 0.25, "memory": "256MiB"}}


def show(cluster, job):
    return json.loads(cluster.nexus("job", "show", job, "--json"))


def fill(cluster, share):
    """Returns the number of parameters that fill this share of one worker's memory."""
    return int(
        share * json.loads(cluster.nexus("worker", "list", "--json"))["workers"][0]["worker"]["resources"]["memory"] / 4
    )


def announces(parameters, stop):
    group = nexus.join()
    group.barrier()
    group.announce_model(parameters, merges=True)
    values = array.array("f", [group.rank] * 300_000)
    group.all_reduce(values, "sum")
    assert set(values) == {sum(range(group.world_size))}
    print("has a result")
    until(lambda: os.path.exists(stop))


@pytest.mark.parametrize(("share", "attempt"), [(0.1, 0), (1.1, 1)])
def test_a_model_gets_the_aggregators_that_it_needs(cluster, tmp_path, share, attempt):
    job = cluster.submit(announces, fill(cluster, share), str(tmp_path / "stop"), ranks=4, **AUTO)
    cluster.wait_for(job, 0, "has a result")
    detail = show(cluster, job)
    assert detail["job"]["spec"]["aggregation"]["shards"] == 1 + attempt
    assert {task["attempt"] for task in detail["tasks"]} == {attempt}
    assert "each needs " in cluster.nexus("job", "show", job)
    (tmp_path / "stop").touch()
    assert cluster.wait(job) == "succeeded"


def test_a_model_that_cannot_fit_fails_before_it_trains(cluster):
    job = cluster.submit(announces, fill(cluster, 3), ".", restart={"attempts": 3}, **AUTO)
    assert cluster.wait(job) == "failed"
    detail = show(cluster, job)
    assert detail["job"]["reason"] == "ModelTooLarge" and "the aggregators need " in detail["job"]["message"]
    assert len(detail["tasks"][0]["runs"]) == 1 and "has a result" not in cluster.logs(job, 0)


def merges(stop):
    """Only rank 0 merges, so each result is known. It depends on the momentum, which only the aggregators have."""
    group = nexus.join()
    group.announce_model(50_000_000, merges=True)
    base, number = array.array("f", [0] * 300_000), 0
    if not group.rank:
        group.base(base, name="model", timeline=1)
    while not os.path.exists(stop):
        time.sleep(0.05)
        if not group.rank:
            number, before = number + 1, base[0]
            sent = array.array("f", [before - 1] * len(base))
            group.merge(
                base,
                sent,
                name="model",
                learning_rate=1,
                momentum=0.5,
                codec="none",
                timeline=1,
                round=number,
                grace=5,
                expected=[0],
            ).wait()
            assert min(base) == max(base) == pytest.approx(before - 2 + 0.5**number, abs=0.01), number
            print("has a result")


@pytest.mark.nightly
def test_aggregators_move_to_new_workers_with_their_state(tmp_path):
    cluster = Cluster(tmp_path / "nexus")
    cluster.nexus("up", "--port", "0", "--workers", "3", "--cpu", "1", "--detach", "--dir", str(cluster))
    try:
        late = json.loads(cluster.nexus("worker", "list", "--json"))["workers"][-1]["worker"]
        cluster.nexus("worker", "drain", late["name"])
        job = cluster.submit(
            merges,
            str(tmp_path / "stop"),
            gang={"min": 2, "max": 3, "elastic": True},
            resources={"cpu": 1},
            aggregation={"shards": 3},
        )
        cluster.wait_for(job, 0, "has a result")
        cluster.nexus("worker", "undrain", late["name"])
        end = time.monotonic() + 200
        while (
            sum(shard["worker"] == late["key"] and shard["phase"] == "ready" for shard in show(cluster, job)["shards"])
            < 2
        ):
            assert time.monotonic() < end and cluster.phase(job) == "running", cluster.logs(job, 0)[-2000:]
            time.sleep(1)
        count = cluster.logs(job, 0).count("has a result")
        until(lambda: cluster.logs(job, 0).count("has a result") > count + 20)
        (tmp_path / "stop").touch()
        assert cluster.wait(job) == "succeeded"
    finally:
        cluster.nexus("down", check=False)
