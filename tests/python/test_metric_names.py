"""The names that trainers log travel from a rank to every place that shows metrics."""

import json
from xml.etree import ElementTree

import nexus
import pytest
from conftest import until

NAMES = ["train/loss", "eval/top-5 accuracy", "lr-AdamW/pg1", "recall@10", "grad_2.0_norm", "λ <a&b=c>#+%"]


def report_all():
    group = nexus.join()
    for step in (1, 2):
        group.report(step, **{name: index + step for index, name in enumerate(NAMES)})
    for name in ("two\nlines", "x" * 64):
        with pytest.raises(nexus.Invalid, match="one line of 1 to 63 bytes"):
            group.report(1, **{name: 1})


def test_names_of_trainers(cluster, tmp_path):
    job = cluster.submit(report_all, ranks=1)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    with nexus.Client(dir=cluster) as client:
        until(lambda: {point.name for point in client.job(job).metrics() if point.step == 2} >= set(NAMES))
        for index, name in enumerate(NAMES):
            assert list(client.job(job).metrics(name))[-1].value == index + 2
            points = json.loads(cluster.nexus("job", "metrics", job, "--name", name, "--json"))["points"]
            assert [point["name"] for point in points] == [name]
    table = cluster.nexus("job", "metrics", job)
    assert all(name in table for name in NAMES)
    cluster.nexus("job", "metrics", job, "--svg", str(tmp_path / "a.svg"), "--right", NAMES[-1])
    assert {"train/loss", NAMES[-1]} <= set(ElementTree.parse(tmp_path / "a.svg").getroot().itertext())
