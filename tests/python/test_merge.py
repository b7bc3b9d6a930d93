"""Merges of models against a base, through real aggregators."""

from __future__ import annotations

import json

import numpy
import pytest
from conftest import Cluster

import nexus
from nexus._client import job_resume
from nexus.api import JobInfo
from nexus.group import MERGE_CODECS

COUNT = 150_000  # three chunks


def steps_of(rank: int, number: int) -> numpy.ndarray:
    return numpy.random.default_rng([rank, number]).standard_normal(COUNT, dtype="float32")


def check_nesterov(group: nexus.Group) -> None:
    base = numpy.full(COUNT, group.rank + 1, "float32")
    assert group.base(base, name="plain") == 0 and (base == 1).all()
    wanted, momentum = base.copy(), numpy.zeros_like(base)
    for number in (1, 2):
        sent = base - steps_of(group.rank, number)
        call = group.merge(base, sent, name="plain", learning_rate=0.7, momentum=0.9, weight=group.rank, codec="none")
        assert call.wait() == nexus.Merged(number, late=False, rejected=False)
        mean = (steps_of(1, number) + 2 * steps_of(2, number)) / 3
        momentum = 0.9 * momentum + mean
        wanted -= 0.7 * (mean + 0.9 * momentum)
        assert numpy.allclose(base, wanted, atol=1e-5)
    assert numpy.allclose(read_momentum(group, "plain"), momentum, atol=1e-5)


def read_momentum(group: nexus.Group, name: str, timeline: int = 0) -> numpy.ndarray:
    found = numpy.full(COUNT, 7, "float32")
    group.base(found, name=f"{name} (outer momentum)", timeline=timeline, create=False)
    return found


def check_codec(group: nexus.Group, codec: str) -> None:
    """Nothing is lost: the mean of the models moves by the mean of the steps. A repeated merge gives the same bits."""
    base = numpy.zeros(COUNT, "float32")
    group.base(base, name=codec)
    model = base - steps_of(group.rank, 1)
    sent, again = model.copy(), model.copy()
    group.merge(base, sent, name=codec, learning_rate=1, momentum=0, codec=codec).wait()
    result = base.copy()
    assert group.base(base, name=codec, version=0) == 0 and not base.any()
    assert group.merge(base, again, name=codec, learning_rate=1, momentum=0, codec=codec).wait().version == 1
    assert (base == result).all() and (again == sent).all()
    assert (group.all_gather(base) == base).all()
    mean = group.all_reduce(model + base - sent, codec="none")
    error = mean + sum(steps_of(rank, 1) for rank in range(3)) / 3
    assert error.std() < {"int4": 0.2, "top_k": 0.2, "int2": 0.3}.get(codec, 0.02), codec


def check_int2(group: nexus.Group) -> None:
    """Results have 2 bits only if all ranks want that. A huge value with a tiny weight changes nothing."""
    for codecs in (["int2"] * 3, ["int2", "auto", "int2"]):
        base, name = numpy.zeros(COUNT, "float32"), str(codecs)
        group.base(base, name=name)
        sent = steps_of(0, 1) * (1 if group.rank else 1e9)
        sent[1000:1010] = 0
        group.merge(
            base,
            sent,
            name=name,
            learning_rate=1,
            momentum=0,
            codec=codecs[group.rank],
            weight=1 if group.rank else 2.0**-64,
        ).wait()
        assert (max(len(set(block)) for block in base[: COUNT // 128 * 128].reshape(-1, 128)) <= 4) == (
            "auto" not in codecs
        )
        assert (
            (base - steps_of(0, 1)).std() < 0.5 and not base[1000:1010].any() and (group.all_gather(base) == base).all()
        )


def check_misuse(group: nexus.Group) -> None:
    base = numpy.ones(COUNT, "float32")
    sent = base.copy()
    with pytest.raises(nexus.Invalid, match=r"group\.base"):
        group.merge(base, sent, name="misuse", learning_rate=1, momentum=0).wait()
    with pytest.raises(nexus.Invalid, match=r"gang\.elastic"):
        group.base(base, name="misuse", timeline=1)
    group.base(base, name="misuse")
    for wrong, text in ((base, "other memory"), (sent[1:], "size of the base"), (sent * numpy.inf, "NaN")):
        with pytest.raises(nexus.Invalid, match=text):
            group.merge(base, wrong, name="misuse", learning_rate=1, momentum=0).wait()
    assert group.merge(base, sent, name="misuse", learning_rate=1, momentum=0).wait().version == 1
    with pytest.raises(nexus.NotFound, match="version 5"):
        group.base(base, name="misuse", version=5)


def merge_models(codecs: list[str]) -> None:
    group = nexus.join()
    assert (group.min_ranks, group.codec) == (0, "auto")
    check_nesterov(group)
    for codec in codecs:
        check_codec(group, codec)
    check_int2(group)
    check_misuse(group)


@pytest.mark.parametrize(("exact", "codecs"), [(True, list(MERGE_CODECS)), (False, ["none", "int8"])])
def test_a_fixed_job_merges(cluster: Cluster, exact: bool, codecs: list[str]) -> None:
    """Two of the ranks share a worker. Unless the job is exact, a relay adds and encodes for them."""
    cluster.run(merge_models, codecs, ranks=3, aggregation={"shards": 2, "exact": exact}, resources={"cpu": 2})


def take_part() -> None:
    """Two of four ranks are placed. Rank 1 reads what rank 0 has set."""
    group = nexus.join()
    assert (group.min_ranks, group.world_size) == (2, 4)
    for needs_all in (group.barrier, nexus.Communicator):
        with pytest.raises(nexus.Invalid, match=r"gang\.elastic"):
            needs_all()
    base = steps_of(group.rank, 0)
    if group.rank == 0:
        group.base(base, name="model", timeline=2)
    parameters = numpy.full(COUNT, group.rank, "float32")
    group.parameters(parameters)
    group.push_pull(numpy.full(COUNT, 2 * group.rank, "float32"), parameters, learning_rate=1)
    assert (parameters == -1).all()
    if group.rank == 1:
        with pytest.raises(nexus.Conflict):
            group.base(base, name="model", timeline=1, create=False)
        assert group.base(base, name="model", timeline=2, create=False) == 0
    assert (base == steps_of(0, 0)).all()
    sent = base - 4 * group.rank
    merged = group.merge(
        base,
        sent,
        name="model",
        learning_rate=1,
        momentum=0,
        weight=1 + 2 * group.rank,
        codec="int8",
        timeline=2,
        round=1,
        grace=600,
        expected=range(4),
    ).wait()
    assert merged == nexus.Merged(1, late=False, rejected=False)
    assert numpy.allclose(base, steps_of(0, 0) - 3, atol=0.05)
    assert numpy.allclose(read_momentum(group, "model", timeline=2), 3, atol=0.05)


def test_an_elastic_job_needs_no_vacant_rank(cluster: Cluster) -> None:
    cluster.run(take_part, gang={"min": 2, "max": 4, "elastic": True}, aggregation={"shards": 2}, resources={"cpu": 3})


def count_levels(values: numpy.ndarray) -> int:
    """Returns the most different values that a block has. Values that differ only by float32's error are one."""
    blocks = numpy.sort(values[: COUNT // 128 * 128].reshape(-1, 128))
    return 1 + (numpy.diff(blocks) > 1e-5).sum(axis=1).max()


def change_codecs() -> None:
    group = nexus.join()
    base = numpy.zeros(COUNT, "float32")
    group.base(base, name="model", timeline=1)
    rounds = [
        ("int2", "int2", 4),
        ("int4", "int2", 16),
        ("int2", "int4", 16),
        ("none", "none", 128),
        ("auto", "int2", 0),
        ("int2", "none", 0),
        ("int2", "int2", 4),
    ]
    for number, (*codecs, levels) in enumerate(rounds, 1):
        before = base.copy()
        merged = group.merge(
            base,
            base - steps_of(group.rank, number),
            name="model",
            learning_rate=1,
            momentum=0,
            codec=str(codecs[group.rank]),
            timeline=1,
            round=number,
            grace=600,
            expected=[0, 1],
        ).wait()
        assert merged == nexus.Merged(number, late=False, rejected=False)
        assert (before - base - (steps_of(0, number) + steps_of(1, number)) / 2).std() < 0.6
        most = 2 * levels - 1 if "int4" in codecs else levels
        assert not levels or levels / 2 < count_levels(base - before) <= most, number


def test_ranks_of_an_elastic_job_name_any_codec_in_any_round(cluster: Cluster) -> None:
    cluster.run(
        change_codecs, gang={"min": 2, "max": 2, "elastic": True}, aggregation={"shards": 2}, resources={"cpu": 3}
    )


def follow_the_job_file(wanted: str) -> None:
    group = nexus.join()
    assert group.codec == wanted
    group.pin_aggregators()
    by_job = {"int2": 4, "int8": 128}[wanted]
    for codec, levels in (("auto", by_job), ("int2", by_job), ("int4", 15)):
        base = numpy.zeros(COUNT, "float32")
        group.base(base, name=codec)
        group.merge(base, steps_of(group.rank, 1), name=codec, learning_rate=1, momentum=0, codec=codec).wait()
        assert levels / 2 < count_levels(base) <= levels * (2 if codec == "int4" else 1), codec
    assert 15 < count_levels(group.all_reduce(steps_of(group.rank, 1), codec="int2")) <= 2 * 15


@pytest.mark.parametrize("codec", ["int2", "int8"])
def test_the_job_file_names_a_codec(cluster: Cluster, codec: str) -> None:
    job = cluster.submit(follow_the_job_file, codec, aggregation={"shards": 2, "codec": codec}, resources={"cpu": 3})
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    shown = json.loads(cluster.nexus("job", "show", job, "--json"))["job"]
    assert shown["spec"]["aggregation"]["codec"] == codec
    assert shown["model"]["is_pinned"]


def test_a_resumed_job_may_leave_int2() -> None:
    former = JobInfo.from_json({"spec": {"aggregation": {"codec": "int4", "int2": True}}})
    assert job_resume.describe(former, None, {"aggregation": {"shards": 2}})["aggregation"]["int2"]
    assert "int2" not in job_resume.describe(former, None, {"aggregation": {"codec": "int4"}})["aggregation"]
