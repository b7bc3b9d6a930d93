"""A drill from Python, on a cluster whose first site has two of the three masters."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from conftest import until

import nexus
from nexus import Client, Job


def test_report(cluster: Path) -> None:
    with Client(dir=cluster) as client:
        job = client.submit(Job("idle", ["sleep", "600"]))
        while client.get_job(job.id).job.phase != "running":
            time.sleep(0.1)
        with pytest.raises(nexus.Invalid, match="duration"):
            client.start_drill(site="site-2", duration="2h")

        until(lambda: all(master.reachable for master in client.get_cluster_status().masters))
        started = client.start_drill(site="site-2", duration="1s")
        assert (started.id, started.phase, started.user) == ("1", "cutting", "admin")
        with pytest.raises(nexus.Conflict, match="only one runs at a time"):
            client.start_drill(site="site-1")
        report = client.wait_for_drill(started)

        assert (report.phase, report.problems, report.duration_ms) == ("recovered", [], 1000)
        assert [(each.id, each.measured) for each in report.jobs] == [(job.id, False)]
        assert client.list_drills().drills == [report]
        job.stop()
