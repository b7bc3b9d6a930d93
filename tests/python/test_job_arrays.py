"""Arrays, dependencies and constraints against a real cluster, with the command and with Python."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
from conftest import NEXUS, Cluster

import nexus


def test_a_sweep_and_its_report(cluster: Cluster, tmp_path: Path) -> None:
    script = tmp_path / "sweep.sh"
    script.write_text('echo "$NEXUS_ARRAY_ID $NEXUS_ARRAY_INDEX/$NEXUS_ARRAY_SIZE"; [ "$NEXUS_ARRAY_INDEX" != 4 ]\n')
    gate = cluster.nexus("job", "submit", str(script), "--name", "gate", "--worker-label", "disk=ssd").strip()
    array = cluster.nexus(
        "job",
        "submit",
        "-",
        "--array",
        "0-4:2%2",
        "--after-any",
        gate,
        text=f"name: sweep\ncommand: [sh, -c, {script.read_text().strip()!r}]\nrestart: {{attempts: 0}}\n",
    ).strip()
    report = cluster.nexus("job", "submit", str(script), "--after", array).strip()
    rescue = cluster.nexus("job", "submit", str(script), "--after-failure", array).strip()
    assert f"WaitingForDependency  waits for {gate} to end" in cluster.nexus("job", "show", array)
    assert "Requires   label disk=ssd" in cluster.nexus("job", "show", gate)
    cluster.nexus("job", "stop", gate)
    watched = subprocess.run(
        [NEXUS, "job", "watch", array, "--dir", cluster], capture_output=True, text=True, timeout=120, check=False
    )
    assert watched.returncode == 1 and "2 succeeded, 1 failed" in watched.stdout and "(index 4)" in watched.stdout
    rows = [line.split() for line in cluster.nexus("job", "list", "--array", array).splitlines()[1:]]
    assert [(row[0], row[2]) for row in rows] == [("0", "succeeded"), ("2", "succeeded"), ("4", "failed")]
    assert cluster.logs(rows[1][1], 0) == f"{array} 2/3\n"
    assert (cluster.wait(report), cluster.wait(rescue)) == ("cancelled", "succeeded")


def run(cluster: Cluster, *words: str, text: str = "") -> tuple[int, str]:
    """Returns the exit code, and the output and the errors in the order in which they were written."""
    done = subprocess.run(
        [NEXUS, "job", *words, "--dir", cluster],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        input=text,
        timeout=120,
        check=False,
    )
    return done.returncode, done.stdout


def test_logs_and_files_of_all_members(cluster: Cluster, tmp_path: Path) -> None:
    """Index 8 ends at once, 9 waits for a file and keeps nothing, and 10 waits until it may start."""
    script = tmp_path / "member.sh"
    script.write_text(f"""echo begins
                          [ $NEXUS_ARRAY_INDEX = 8 ] || until [ -e {tmp_path}/go ]; do sleep 0.1; done
                          [ $NEXUS_ARRAY_INDEX = 9 ] || echo $NEXUS_ARRAY_INDEX >out
                          echo ends""")
    array = cluster.nexus("job", "submit", str(script), "--array", "8-10%1", "--outputs", "out").strip()
    with subprocess.Popen(
        [NEXUS, "job", "logs", array, "--follow", "--dir", cluster], stdout=subprocess.PIPE, text=True
    ) as follower:
        try:
            assert follower.stdout
            early = [follower.stdout.readline() for _ in range(3)]
            assert sorted(early) == ["index  8 | begins\n", "index  8 | ends\n", "index  9 | begins\n"]
            code, said = run(cluster, "fetch", array, str(tmp_path / "all"))
            assert code == 0 and "2 of 3 members have not ended" in said and "1 file," in said
        finally:
            (tmp_path / "go").touch()
        assert sorted(follower.stdout) == ["index  9 | ends\n", "index 10 | begins\n", "index 10 | ends\n"]
    assert follower.returncode == 0
    cluster.nexus("job", "watch", array)
    assert run(cluster, "logs", array, "--tail", "1") == (0, "index  8 | ends\nindex  9 | ends\nindex 10 | ends\n")
    code, said = run(cluster, "fetch", array, str(tmp_path / "all"))
    assert code == 0 and "1 of 3 members has kept no file" in said and "(1 unchanged)" in said
    assert run(cluster, "fetch", array, str(tmp_path / "all"), "--rank", "0")[0] == 0
    assert {str(path.relative_to(tmp_path / "all")): path.read_text() for path in tmp_path.rglob("out")} == {
        "index-8/rank-0/out": "8\n",
        "index-8/out": "8\n",
        "index-10/rank-0/out": "10\n",
        "index-10/out": "10\n",
    }
    assert run(cluster, "list", "--limit", "1")[1].endswith("to list more: --limit N\n")


def test_members_with_several_ranks_and_without_files(cluster: Cluster) -> None:
    job = "name: pair\ncommand: echo $NEXUS_RANK\ngang: {min: 2}\nresources: {cpu: 0.1}\narray: "
    assert (
        "array: expected text of at most 1024 bytes, found a list of 2; write it without [ ]"
        in run(cluster, "submit", "-", text=job + "[1, 2]")[1]
    )
    array = cluster.nexus("job", "submit", "-", text=job + "1, 2").strip()
    assert sorted(cluster.nexus("job", "logs", array, "--follow").splitlines()) == [
        f"index {index} | rank {rank} | {rank}" for index in (1, 2) for rank in (0, 1)
    ]
    assert run(cluster, "logs", array, "--rank", "1") == (0, "index 1 | 1\nindex 2 | 1\n")
    for words, error in [
        (["fetch", array], "nothing to fetch"),
        (["logs", array, "--rank", "2"], "no rank 2"),
        (["fetch", "none-1-array"], "there is no array"),
        (["logs", "none-1-array"], "there is no array"),
    ]:
        code, said = run(cluster, *words)
        assert code == 66 and error in said
    code, said = run(cluster, "submit", "-", "--wait", text='name: mute\ncommand: ["false"]\nrestart: {attempts: 0}')
    assert code == 1 and "rank 0 failed" in said and "The last lines" not in said


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--after", "none-99"], 'after: there is no job or array "none-99"'),
        (["--after", ""], "--after: expected the ID of one job or array"),
        (["--array", "9-1"], "--array: 9-1 is empty"),
        (["--array", ""], "--array: expected INDEXES, found an empty value"),
        (["--gpu-model", "A100"], "--gpu-model: the job asks for no GPU"),
        (["--worker-label", "ssd"], "--worker-label: expected NAME=VALUE"),
    ],
)
def test_refusals(cluster: Cluster, options: list[str], error: str) -> None:
    done = subprocess.run(
        [NEXUS, "job", "submit", "-", "--dir", cluster, *options],
        capture_output=True,
        text=True,
        input='name: a\ncommand: ["true"]\n',
        timeout=120,
        check=False,
    )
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


def test_stop_all_jobs_of_a_user(cluster: Cluster) -> None:
    """The array fills more than one page of the list, and no worker has the label."""
    token = json.loads(cluster.nexus("token", "create", "sweeper", "--role", "submitter", "--json"))["token"]

    def submit(*words: str) -> str:
        return cluster.nexus(
            "job", "submit", "-", "--worker-label", "disk=tape", *words, text="name: waits\ncommand: [sleep, '0']\n"
        ).strip()

    first = submit("--token", token)
    others = [submit(), submit()]
    array = submit("--token", token, "--array", "1-150")
    last = submit("--token", token, "--after-any", first)
    for words in (["--owner", ""], ["--owner", "sweeper", first], []):
        assert run(cluster, "stop", *words)[0] == 64
    assert run(cluster, "stop", "--owner", "admin", "--token", token)[0] == 77
    code, said = run(cluster, "stop", "--owner", "sweeper", "--token", token)
    assert code == 0 and [line.split()[0] for line in said.splitlines()] == [last, array, first]
    assert "150 cancelled" in said
    assert run(cluster, "stop", "--owner", "sweeper") == (0, "user sweeper has no jobs that wait or run\n")
    assert all("queued" in cluster.nexus("job", "show", job) for job in others)
    code, said = run(cluster, "stop", others[0], "nothing-999999", others[1])
    assert code == 66 and all(f"{job} is cancelled" in said for job in others)
