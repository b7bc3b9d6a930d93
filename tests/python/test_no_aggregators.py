"""A rank that needs aggregators in a job without any says so, and is refused."""

import array
import json

import nexus
import pytest
from nexus.elastic import Coordinator


def sums():
    nexus.join().all_reduce(array.array("f", [1]))


def sums_in_a_hook():
    try:
        sums()
    except nexus.Invalid as error:
        raise RuntimeError(f"in a hook: {error}") from None


def coordinates():
    Coordinator(nexus.join(), model=1, seed=1, fragments=1)


@pytest.mark.parametrize("program", [sums, sums_in_a_hook, coordinates])
def test_the_rank_is_refused(cluster, program):
    job = cluster.submit(
        program, gang={"min": 1, "max": 1, "elastic": True}, aggregation={"shards": 0}, restart={"attempts": 3}
    )
    assert cluster.wait(job) == "failed"
    detail = json.loads(cluster.nexus("job", "show", job, "--json"))
    assert len(detail["tasks"][0]["runs"]) == 1
    assert "has no aggregators: " in detail["job"]["message"] and "aggregation.shards" in detail["job"]["message"]
