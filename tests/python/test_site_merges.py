"""In an elastic job, the merges of a site leave it once. tests/simulation/merge_test.c has the faults."""

import array
import json
import os
import time

import nexus
from conftest import Cluster, until

RANKS, ROUNDS, ELEMENTS = 4, 20, 500_000


def merges(folder):
    group = nexus.join()
    base = array.array("f", [0]) * ELEMENTS
    group.base(base, name="model", timeline=1)
    open(f"{folder}/{group.rank}", "w").close()
    until(lambda: len(os.listdir(folder)) == RANKS)
    time.sleep(0.5)  # until all have the view with all ranks
    for number in range(1, ROUNDS + 1):
        sent = array.array("f", [base[0] + group.rank]) * ELEMENTS
        group.merge(
            base,
            sent,
            name="model",
            learning_rate=1,
            momentum=0,
            weight=[1, 1, 2, 4][group.rank],
            codec="none",
            timeline=1,
            round=number,
            grace=30,
            expected=range(RANKS),
        ).wait()
        assert base[0] == base[-1] == number * 17 / 8


def test_two_ranks_of_a_site_send_and_get_one_model(tmp_path):
    cluster = Cluster(tmp_path / "nexus")
    cluster.nexus("up", "--port", "0", "--masters", "1", "--cpu", "1", "--detach", "--dir", str(cluster))
    (tmp_path / "ready").mkdir()
    try:
        job = cluster.submit(
            merges,
            str(tmp_path / "ready"),
            gang={"min": RANKS, "max": RANKS, "elastic": True},
            resources={"cpu": 1},
            aggregation={"shards": 1, "replicas": 1},
        )
        assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)

        def count_models():
            return json.loads(cluster.nexus("job", "show", job, "--json"))["cost"]["bytes"] / (4 * ELEMENTS)

        until(lambda: count_models() >= 2 * ROUNDS)
        assert count_models() < 2.5 * ROUNDS  # one by one, the ranks would cause 4 in each round
    finally:
        cluster.nexus("down", check=False)
