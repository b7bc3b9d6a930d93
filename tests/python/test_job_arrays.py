"""Arrays, dependencies and constraints against a real cluster, with the command and with Python."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from conftest import NEXUS, Cluster

import nexus


def test_a_sweep_and_its_report(cluster: Cluster, tmp_path: Path) -> None:
    script = tmp_path / "sweep.sh"
    script.write_text('echo "$NEXUS_ARRAY_ID $NEXUS_ARRAY_INDEX/$NEXUS_ARRAY_SIZE"; [ "$NEXUS_ARRAY_INDEX" != 4 ]\n')
    gate = cluster.nexus("job", "submit", str(script), "--name", "gate", "--worker-label", "disk=ssd").strip()
    array = cluster.nexus("job", "submit", "-", "--array", "0-4:2%2", "--after-any", gate,
                          text=f"name: sweep\ncommand: [sh, -c, {script.read_text().strip()!r}]\n"
                               "restart: {attempts: 0}\n").strip()
    report = cluster.nexus("job", "submit", str(script), "--after", array).strip()
    rescue = cluster.nexus("job", "submit", str(script), "--after-failure", array).strip()
    assert f"WaitingForDependency  waits for {gate} to end" in cluster.nexus("job", "show", array)
    assert "Requires   label disk=ssd" in cluster.nexus("job", "show", gate)
    cluster.nexus("job", "stop", gate)
    watched = subprocess.run([NEXUS, "job", "watch", array, "--dir", cluster], capture_output=True, text=True,
                             timeout=120, check=False)
    assert watched.returncode == 1 and "2 succeeded, 1 failed" in watched.stdout and "(index 4)" in watched.stdout
    rows = [line.split() for line in cluster.nexus("job", "list", "--array", array).splitlines()[1:]]
    assert [(row[0], row[2]) for row in rows] == [("0", "succeeded"), ("2", "succeeded"), ("4", "failed")]
    assert cluster.logs(rows[1][1], 0) == f"{array} 2/3\n"
    assert (cluster.wait(report), cluster.wait(rescue)) == ("cancelled", "succeeded")


@pytest.mark.parametrize(("options", "error"), [
    (["--after", "none-99"], 'after: there is no job or array "none-99"'),
    (["--after", ""], "--after: expected the ID of one job or array"),
    (["--array", "9-1"], "--array: 9-1 is empty"),
    (["--gpu-model", "A100"], "--gpu-model: the job asks for no GPU"),
    (["--worker-label", "ssd"], "--worker-label: expected NAME=VALUE"),
])
def test_refusals(cluster: Cluster, options: list[str], error: str) -> None:
    done = subprocess.run([NEXUS, "job", "submit", "-", "--dir", cluster, *options], capture_output=True, text=True,
                          input='name: a\ncommand: ["true"]\n', timeout=120, check=False)
    assert done.returncode and error in done.stderr


def test_python_follows_all_members(cluster: Cluster) -> None:
    with nexus.Client(dir=cluster) as client:
        job = nexus.Job("sweep", ["true"], array=range(1, 6, 2))
        with pytest.raises(nexus.Invalid, match="submit_array"):
            client.submit(job)
        array = client.submit_array(job)
        assert array.wait(120).array.succeeded == 3
        never = client.submit_array(nexus.Job("never", ["true"], cpu=1000, array="0-1", after=[array.id]))
        assert [member.array_index for member in array.members()] == [1, 3, 5]
        newest = client.list_jobs(array=array.id, reverse=True, limit=2)
        assert [member.array_index for member in newest.jobs] == [5, 3]
        with pytest.raises(nexus.Deadline):
            never.wait(0)
        never.stop()
        with pytest.raises(nexus.JobFailed, match="2 were cancelled"):
            never.wait(120)
