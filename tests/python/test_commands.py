"""What all commands and the Python client have in common: quoted text, empty values and long lists."""

import json
import re
import os
import subprocess

import pytest
from conftest import NEXUS

import nexus


def run(cluster, *words):
    return subprocess.run(
        [NEXUS, *words],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env={**os.environ, "NEXUS_DIR": str(cluster)},
    )


def test_the_output_of_a_rank_is_quoted_as_text(cluster, caplog):
    output = r"\033]0;title\007\033[2J\302\233\000boom\n\t10%%\r99%%\r\n"
    shown = "\\x1b]0;title\\x07\\x1b[2J{}\\x00boom\n{}"
    with nexus.Client(dir=cluster) as client:
        job = client.submit(
            nexus.Job("fails", ["sh", "-c", f"printf '{output}\\ta\\n'; exit 1"], cpu=0.25, restart={"attempts": 0})
        )
        with pytest.raises(nexus.JobFailed) as failure:
            job.wait(120)
    assert shown.format("\\x9b", "99%\n\ta\n") in str(failure.value)
    assert "\x1b[2J" in failure.value.log_tail
    assert shown.format("\\xc2\\x9b", "    99%\n    \ta\n") in run(cluster, "job", "watch", job.id).stdout
    assert "\nResources  0.25 cores for each rank\n" in cluster.nexus("job", "show", job.id)
    assert "\x1b[2J" in cluster.logs(job.id, 0)
    nexus.jobs.logger.warning("rank 0 says %s", "\x1b[2J\u202e")
    assert caplog.messages[-1] == "rank 0 says \\x1b[2J\\u202e"


def test_errors_quote_arguments_as_text(cluster):
    for words in (["\x1b[2J"], ["job", "show", "./\x1b[2J"], ["job", "submit", "\x1b[2J"], ["status", "--\x1b[2J"]):
        said = run(cluster, *words).stderr
        assert "\\x1b[2J" in said
        assert "\x1b" not in said


def test_the_command_warns_of_empty_values(cluster, tmp_path):
    (script := tmp_path / "a.sh").write_text("true")
    submit = f"job submit {script} --dry-run"
    for line in (
        f"{submit} --requirements",
        f"{submit} --site",
        f"{submit} --near",
        f"{submit} --setup",
        "job list --owner",
        "worker token --site",
        "site list",
        "worker paths",
    ):
        done = run(cluster, *line.split(), "")
        assert (done.returncode, "warning: " in done.stderr, "found an empty value" in done.stderr) == (
            0,
            True,
            True,
        ), line
    for line in (
        f"{submit} --workers",
        f"{submit} --array",
        "job stop --owner",
        "job purge --older-than 1 --owner",
        "job show",
        "job stop a-1",
        "kv get",
        "api get-job",
    ):
        done = run(cluster, *line.split(), "")
        assert (done.returncode, "found an empty value" in done.stderr) == (64, True), line
    for line in ("kv put nothing", "kv list", "kv list --after", "token list --after", "api list-jobs --cursor"):
        done = run(cluster, *line.split(), "")
        assert (done.returncode, "warning" in done.stderr) == (0, False), line


def test_python_warns_of_empty_values(cluster, caplog):
    with nexus.Client(dir=cluster) as client:
        assert client.list_jobs(cursor="", owner=None).index
        assert client.list_secrets(user="").secrets == []
        assert client.plan(nexus.Job("a", ["echo", ""], setup=["echo", ""], env={"A": ""}, workdir=""))
        assert "empty" not in caplog.text
        for name, value in {"requirements": "", "sites": [""], "near": "", "setup": ""}.items():
            assert client.plan(nexus.Job("a", ["true"], **{name: value}))
            assert f"{name}: found an empty" in caplog.text
        assert client.list_jobs(owner="").jobs == client.list_jobs().jobs
        assert "owner: found an empty" in caplog.text
        for call in (
            lambda: client.purge_jobs(owner="", older_than=1000),
            lambda: client.job("").detail(),
            lambda: nexus.Job("a", ["true"], workers=""),
            lambda: nexus.Job("a", ["true"], image=""),
        ):
            with pytest.raises(nexus.Invalid, match="empty"):
                call()


def test_python_leaves_out_a_malformed_endpoint(cluster, caplog):
    endpoint = re.search(r"https://[\w.:]+", (cluster / "client.yaml").read_text())[0]
    with nexus.Client(f"https://:7000,{endpoint}", dir=cluster) as client:
        assert client.list_jobs().index
    assert 'endpoint "https://:7000" is left out' in caplog.text


def test_lists_follow_pages(cluster):
    def listed(*words):
        return json.loads(cluster.nexus(*words, "--json"))

    before = str(listed("job", "list")["index"])
    with nexus.Client(dir=cluster) as client:
        job = nexus.Job("many", ["true"], array="1-550", sites=["nowhere"])
        arrays = [client.submit_array(job) for _ in range(2)]
        members = [member.id for array in arrays for member in array.members()]
        for array in arrays:
            array.stop()
    some = listed("job", "list", "--limit", "1050")
    assert [job["id"] for job in some["jobs"]] == members[::-1][:1050]
    assert some["next"]
    table = run(cluster, "job", "list", "--limit", "5000", "--phase", "cancelled")
    assert (table.stdout.count("\nmany-"), table.stderr) == (1100, "")
    events = [json.loads(line) for line in cluster.nexus("events", "--after", before, "--json").splitlines()]
    assert {event["name"] for event in events if event["state"] == "cancelled"} >= set(members)
    numbers = [entry["number"] for entry in listed("audit", "list", "--after", "0")["entries"]]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(listed("audit", "list", "--tail", "2")["entries"]) == 2
