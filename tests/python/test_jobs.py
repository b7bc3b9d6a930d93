"""Jobs from Python: files, output, metrics, and how they look in a notebook."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import subprocess
import sys
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import msgpack
import pytest

import nexus
from conftest import NEXUS, until
from nexus import Client, Job
from nexus._client import bundle, download, job_files, notebook
from nexus._client import client as _client
from nexus.api import MetricPoint
from nexus.jobs import LogLine


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, with a project in it."""
    monkeypatch.chdir(tmp_path)
    for name in ("run.sh", "data/a", "data/b.log", "data/keep.log", "data/build/x", "data/.git/x",
                 "data/deep/cache/x", "data/deep/y"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{name}\n")
    (tmp_path / "data/.nexusignore").write_text("*.log\n!keep.log\n/build\ndeep/**/x\n# nothing\n")
    (tmp_path / "data/large").write_bytes(bytes(range(256)) * 4096)
    (tmp_path / "run.sh").write_text("#!/bin/sh\nfind data -type f | sort; mkdir out; cp data/large out\n")
    (tmp_path / "run.sh").chmod(0o755)
    return tmp_path


TRAVEL = ["data/.nexusignore", "data/a", "data/deep/y", "data/keep.log", "data/large"]


def test_files_travel_and_outputs_return(cluster: Path, folder: Path) -> None:
    with Client(dir=cluster) as client:
        job = client.submit(Job("files", ["./run.sh"], files=["run.sh", "data"], outputs=["out"], ranks=2))
        job.wait(30)
        assert [line.strip() for line in job.logs(1)] == TRAVEL
        paths = job.fetch("results")
        assert [str(path.relative_to(folder)) for path in paths] == [
            "results/rank-0/out/large", "results/rank-1/out/large"]
        assert paths[1].read_bytes() == (folder / "data/large").read_bytes()
        assert job.fetch("results") == paths  # they are there already
        paths[0].write_text("mine")
        with pytest.raises(nexus.Exists, match="another content"):
            job.fetch("results")
        assert job.fetch("one", rank=1) == [folder / "one/out/large"]
        with pytest.raises(nexus.NotFound, match="has kept no files"):
            client.submit(Job("none", ["true"])).fetch()


def test_a_purged_job_says_who_has_deleted_its_outputs(cluster: Path, folder: Path) -> None:
    with Client(dir=cluster) as client:
        job = client.submit(Job("purged", ["true"]))
        job.wait(30)
        assert client.purge_jobs(jobs=[job.id]).jobs == [job.id]
        with pytest.raises(nexus.NotFound, match=f"job {job.id} was purged by admin"):
            job.fetch("results")
        assert not (folder / "results").exists()


def test_a_plan_submits_nothing(cluster: Path, folder: Path) -> None:
    (folder / "train.py").write_text("import nexus\n")
    with Client(dir=cluster) as client:
        jobs = [job.id for job in client.list_jobs().jobs]
        plan = client.plan(Job.program("train.py", ranks=2, cpu=0.1, near="site-2"))
        assert [(site.name, site.ranks, site.reason) for site in plan.sites] == [
            ("site-2", 2, ""), ("site-1", 0, "Near")]
        assert [(worker.aggregators, worker.copies) for worker in plan.workers] == [(0, 2), (2, 0)]
        plan = client.plan(Job("pair", ["true"], ranks=2, cpu=0.1, placement="spread"))
        assert [site.ranks for site in plan.sites] == [1, 1]
        assert client.plan(Job("large", ["true"], ranks=99)).reason == "InsufficientCapacity"
        with pytest.raises(nexus.Invalid, match='near: there is no site "moon"'):
            client.plan(Job("far", ["true"], near="moon"))
        assert [job.id for job in client.list_jobs().jobs] == jobs


def test_a_program_is_a_job(folder: Path) -> None:
    (folder / "My_Train 2.py").write_text("import nexus.torch")
    job = Job.program("My_Train 2.py", "--epochs", "3", ranks=8, files=["data"], cpu=0.5)
    assert job.fields["command"] == ["python3", "My_Train 2.py", "--epochs", "3"]
    assert job.fields["files"] == ["My_Train 2.py", "data"]
    assert job.fields["name"] == "my-train-2"
    assert job.fields["aggregation"] == {"shards": 8}
    assert Job.program("My_Train 2.py", ranks=3, cpu="4.5").fields["aggregation"] == {"shards": 12}
    assert Job.program("My_Train 2.py", ranks=3, gpus=8).fields["aggregation"] == {"shards": 16}
    ranged = Job.program("My_Train 2.py", ranks="2:4", gpus=(1, 8), processes="gpu").fields
    assert (ranged["resources"]["gpus"], ranged["max_gpus"], ranged["processes"]) == (1, 8, "gpu")
    assert Job.program(folder / "run.sh").fields["command"] == ["sh", "run.sh"]
    with pytest.raises(nexus.NotFound, match="no such file"):
        Job.program("missing.py")


@pytest.mark.parametrize("text", [
    "name: file\ncommand: [./run.sh]\nfiles:\n  - run.sh\n  - data\n",
    "name: file\nfiles: [run.sh, data]\ncommand: [./run.sh]\nenv:\n  A: |\n    text",
    '{"name": "file", "command": ["./run.sh"], "files": ["run.sh", "data"]}',
])
def test_job_file_and_command_send_the_same_bundle(cluster: Path, folder: Path, text: str) -> None:
    path = folder / ("job.json" if text.startswith("{") else "job.yaml")
    path.write_text(text)
    with Client(dir=cluster) as client:
        ours = client.submit(path).detail().job.spec
        answer = subprocess.run([NEXUS, "job", "submit", "--json", "--dir", cluster, path], check=True,
                                stdout=subprocess.PIPE).stdout
        assert ours.bundle and ours.bundle == json.loads(answer)["spec"]["bundle"]


def test_files_that_cannot_travel(folder: Path) -> None:
    (folder / "data/link").symlink_to("/etc")
    with pytest.raises(nexus.Invalid, match="data/link: a symbolic link.*name them in .nexusignore"):
        job_files.find((Path(), ["data"]))
    with pytest.raises(nexus.NotFound, match="cannot read none"):
        job_files.find((Path(), ["none"]))
    (folder / "other").mkdir()
    (folder / "other/a").write_text("x")
    with pytest.raises(nexus.Invalid, match="would both arrive as a"):
        job_files.find((Path(), [folder / "data/a", folder / "other/a"]))


def test_files_above_the_limit_are_not_sent(cluster: Path, folder: Path) -> None:
    with (folder / "data/huge").open("wb") as stream:
        stream.truncate(513 << 30)
    with Client(dir=cluster) as client:
        with pytest.raises(nexus.Invalid, match="limit is .*iB. The largest are data/huge"):
            client.submit(Job("huge", ["true"]), files=["data"])


def test_long_lists_have_parts(folder: Path) -> None:
    *parts, last = bundle.encode([bundle.File(f"{'x' * 100}/{i}", 0o644, 0) for i in range(3000)], [])
    assert msgpack.unpackb(last) == [[], b"".join(map(bundle.name_of, parts))]
    assert len(parts) == 2 and len(msgpack.unpackb(b"".join(parts))[0]) == 3000


def test_paths_do_not_leave_the_directory(folder: Path) -> None:
    (folder / "link").symlink_to("/tmp")
    for path in ("../x", "/x", "link/x"):
        with pytest.raises(nexus.Invalid, match="leads out of"):
            download.choose(folder, bundle.File(path, 0o644, 0))


def test_a_worker_gives_no_rights(folder: Path) -> None:
    """The list of files comes from a worker. It can neither make a program that runs with the rights
    of this user, nor write through a link, nor let this process read without end."""
    chunk = b"#!/bin/sh"
    stored = {bundle.name_of(data): data for data in (
        chunk, msgpack.packb([[["a", 0o6777, 9, 0, bundle.name_of(chunk)]], b""]),
        msgpack.packb([[["a", 0o644, 1 << 40, 0, bundle.name_of(chunk)]], b""]),
        msgpack.packb([[], bundle.name_of(chunk) * 513]), msgpack.packb([[["a", 0o644, -1, 0, b""]], b""]))}
    lists = [name.hex() for name in stored][1:]

    class Connection:
        transport, round_trip = _client.Asynchronous(), 0.0

        def make_patient(self, _: Any) -> Any:
            return self

        async def get_chunks(self, hashes: str) -> bytes:
            return b""  # each chunk is then requested alone

        async def get_chunk(self, name: str) -> bytes:
            return stored[bytes.fromhex(name)]

    async def fetch(name: str) -> None:
        connection: Any = Connection()
        await download.download(connection, await bundle.read_bundle(connection, name), folder)

    (folder / "outside").write_text("mine")
    (folder / ".nexus-fetch").mkdir()
    (folder / ".nexus-fetch" / bundle.name_of(b"a")[:16].hex()).symlink_to("../outside")
    asyncio.run(fetch(lists[0]))
    assert (folder / "a").read_bytes() == chunk and (folder / "outside").read_text() == "mine"
    assert (folder / "a").stat().st_mode & 0o7022 == 0
    for name in lists[1:]:
        with pytest.raises(nexus.Corrupt):
            asyncio.run(fetch(name))


REPORT = """
import nexus, os, sys, time
group = nexus.join()
for step in range(1, 4):
    group.report(step, loss=1 / step)
    while not os.path.exists(f'{sys.argv[1]}/{step}'):
        time.sleep(0.02)
"""


def test_wrong_fields_are_named() -> None:
    with pytest.raises(nexus.Invalid, match='max_runtime: write the time with its unit, for example "3600s"'):
        Job("a", ["true"], max_runtime=3600)
    with pytest.raises(nexus.Invalid, match="setup_timeout: write the time with its unit"):
        Job("a", ["true"], setup_timeout=3600)
    with pytest.raises(nexus.Invalid, match="delay"):
        Job("a", ["true"], restart={"delay": 2})


def test_metrics_and_notebook(cluster: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def confirm_values() -> None:
        """A value can replace one that the rank has not sent yet, and can arrive after the end of the job."""
        for step in range(1, 4):
            with contextlib.suppress(AssertionError):  # the job must end, and then the test names what is missing
                until(lambda: len(list(job.metrics("loss"))) == step)  # noqa: B023 - it is called at once
            (tmp_path / str(step)).touch()

    shown: list[str] = []
    display = types.ModuleType("IPython.display")
    handle = types.SimpleNamespace(update=shown.append)
    vars(display).update(HTML=str, display=lambda page, display_id: (shown.append(page), handle)[1])
    monkeypatch.setitem(sys.modules, "IPython.display", display)
    with Client(dir=cluster) as client, ThreadPoolExecutor(1) as pool:
        job = client.submit(Job("report", ["/usr/bin/python3", "-c", REPORT, str(tmp_path)]))
        confirmed = pool.submit(confirm_values)
        job.curve("loss")
        confirmed.result()
        assert shown[0] == "waiting for values" and "loss: 0.3333" in shown[-1]
        assert [(p.step, round(p.value, 2)) for p in job.metrics("loss")] == [(1, 1), (2, 0.5), (3, 0.33)]
        page = job._repr_html_()
        assert "succeeded" in page and "<svg" in page
        assert "w1" in client._repr_html_()


def test_curve_is_valid_svg() -> None:
    points = [MetricPoint("x", step, value) for step, value in enumerate([1.0, float("nan"), 3.0, 2.0])]
    line = ElementTree.fromstring(notebook.curve("a < b", points)).find("polyline")
    assert line is not None and len(re.findall(r"[\d.]+,[\d.]+", line.attrib["points"])) == 3
    assert notebook.curve("x", points[:1]) == ""


def test_an_elastic_job_misses_nothing_of_its_vacant_ranks(cluster: Path, tmp_path: Path) -> None:
    with Client(dir=cluster) as client:
        job = client.submit(Job("elastic", "echo rank $NEXUS_RANK; [ $NEXUS_RANK != 0 ] || echo 1 > result",
                                ranks=(1, 64), outputs="result"))
        tasks = job.wait(120).tasks
        assert len(tasks) == 64
        assert tasks[63].vacant
        assert "rank 0\n" in list(job.logs())
        assert "rank 0\n" in list(job.logs(follow=True))
        with pytest.raises(nexus.Error, match="rank 63 is vacant"):
            list(job.logs(63))
        assert job.fetch(tmp_path) == [tmp_path / "rank-0/result"]


def test_a_line_without_a_time_is_read() -> None:
    line = LogLine.parse("2.1 - [nexus: 3000 bytes of older output were deleted]")
    assert line == "[nexus: 3000 bytes of older output were deleted]\n"
    assert (line.rank, line.attempt, line.time.timestamp()) == (2, 1, 0)


def test_image_and_trusted_workers():
    assert not {"image", "constraints"} & set(nexus.Job("a", ["true"]).fields)  # older masters reject them
    for workers in ("w1, w2", ("w1", "w2")):
        job = nexus.Job("a", ["true"], image="debian:11", workers=workers, constraints={"labels": {"a": "b"}})
        assert job.fields["image"] == "debian:11"
        assert job.fields["constraints"] == {"labels": {"a": "b"}, "workers": ["w1", "w2"]}
    for empty in ({"image": ""}, {"workers": ""}, {"workers": []}):
        with pytest.raises(nexus.Invalid, match="empty"):
            nexus.Job("a", ["true"], **empty)
