"""nexus.Client and nexus.AsyncClient against a real cluster."""

from __future__ import annotations

import asyncio
import hashlib
import inspect
import os
import pickle
import secrets
import signal
import ssl
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import pytest

import nexus
from nexus import AsyncClient, Client, Job, JobFailed
from nexus._client import client as _client
from nexus._client.operations import AsyncOperations, Operations

#: A job that no worker has room for: it waits in the queue.
QUEUED = {"name": "queued", "command": ["true"], "resources": {"cpu": 1000}}

CHUNK = b"a piece of a file"
INVITATION_SECRET = bytes(range(32))
INVITATION_HASH = hashlib.blake2b(b"nexus invitation", key=INVITATION_SECRET, digest_size=32).hexdigest()
CHUNK_NAME = hashlib.blake2b(CHUNK, digest_size=32).hexdigest()

Answers = dict[str, Any]
#: Every operation: its name, its arguments, and a check of its answer, or the error that it must return. Both may
#: use earlier answers, and the ID of a job with output, "talk". grpc_client.py uses the same arguments.
CASES: list[tuple[str, Callable[[Answers], dict[str, Any]], Callable[[Any, Answers], Any]]] = [
    ("livez", lambda _: {}, lambda a, _: a == "ok\n"),
    ("readyz", lambda _: {}, lambda a, _: a == "ok\n"),
    ("healthz", lambda _: {}, lambda a, _: a == "ok\n"),
    ("read_description", lambda _: {}, lambda a, _: a["openapi"] == "3.1.0"),
    ("read_metrics", lambda _: {}, lambda a, _: "nexus_" in a),
    ("read_worker_metrics", lambda _: dict(worker_id="w1"), lambda a, _: "nexus_" in a),
    ("list_scrape_targets", lambda _: {}, lambda a, _: len(a) == 5 and a[0]["labels"]["role"] == "master"),
    ("get_cluster_status", lambda _: {}, lambda a, _: a.leader and len(a.masters) == 3 and a.workers.total == 2),
    ("get_raft", lambda _: {}, lambda a, _: sum(m.answered for m in a.masters) == 3),
    ("submit_job", lambda _: dict(QUEUED, max_runtime="2h"), lambda a, _: a.spec.max_runtime == 7200000),
    ("plan_job", lambda _: dict(name="pair", command=["true"], gang={"min": 2}, prefer="cheap"),
     lambda a, _: a.starts and [site.ranks for site in a.sites] == [2, 0]),
    ("list_jobs", lambda _: dict(phase="queued", reverse=True, limit=1),
     lambda a, seen: [job.id for job in a.jobs] == [seen["submit_job"].id]),
    ("get_job", lambda seen: dict(job_id=seen["submit_job"].id), lambda a, _: a.tasks[0].phase == "waiting"),
    ("read_job_metrics", lambda seen: dict(job_id=seen["submit_job"].id), lambda a, _: a.points == []),
    ("get_job_usage", lambda seen: dict(job_id=seen["submit_job"].id), lambda a, _: a.idle_gpus == ""),
    ("profile_job", lambda seen: dict(job_id=seen["submit_job"].id), lambda a, _: a.summary and a.ranks == []),
    ("read_job_stacks", lambda seen: dict(job_id=seen["talk"], rank=1),
     lambda a, _: [(gap.rank, gap.reason) for gap in a.missing] == [(1, "not running (succeeded)")]),
    ("read_job_lines", lambda seen: dict(job_id=seen["talk"], tail=1), lambda a, _: a.data.count(b"\n") == 2),
    ("read_job_logs", lambda seen: dict(job_id=seen["talk"], max=4), lambda a, _: a.data == b"rank" and not a.end),
    ("read_job_lines", lambda seen: dict(job_id=seen["talk"], rank=1), lambda a, _: b" rank 1\n" in a.data),
    ("stop_job", lambda seen: dict(job_id=seen["submit_job"].id),
     lambda a, _: a.phase in ("stopping", "cancelled")),
    ("list_job_models", lambda seen: dict(job_id=seen["talk"]), lambda a, _: a.models == [] and "nexus.torch" in a.note),
    ("refresh_job_model", lambda seen: dict(job_id=seen["submit_job"].id), lambda a, _: a.ended and "not started" in a.note),
    ("read_model_file", lambda seen: dict(job_id=seen["talk"], length=100), nexus.NotFound),
    ("read_model_contents", lambda seen: dict(job_id=seen["talk"]), nexus.NotFound),
    ("read_model_checksum", lambda seen: dict(job_id=seen["talk"]), nexus.NotFound),
    ("resume_job", lambda seen: dict(job_id=seen["talk"], ranks=3), nexus.Conflict),
    ("purge_jobs", lambda seen: dict(jobs=[seen["submit_job"].id]), lambda a, seen: a.jobs == [seen["submit_job"].id]),
    ("get_storage", lambda _: dict(owner="nobody"), lambda a, _: a.users == [] and a.files.room > 0),
    ("submit_job", lambda _: dict(QUEUED, array="1-5:2%1"), lambda a, _: a.array_id == f"{a.id}-array"),
    ("get_job_array", lambda seen: dict(array_id=seen["submit_job"].id + "-array"),
     lambda a, _: a.queued == 3 and [member.index for member in a.members] == [1, 3, 5]),
    ("stop_job_array", lambda seen: dict(array_id=seen["submit_job"].id + "-array"),
     lambda a, _: a.array.size == 3),
    ("list_workers", lambda _: {}, lambda a, _: [w.worker.name for w in a.workers] == ["w1", "w2"]),
    ("get_worker_usage", lambda _: dict(worker_id="w2", history=True),
     lambda a, _: all(s.worker == "w2" and s.points for s in a.series)),
    ("get_worker_terms", lambda _: dict(worker_id="w2"), lambda a, _: a.shares == [] and not a.no_exec),
    ("get_worker", lambda _: dict(worker_id="w2"), lambda a, _: a.worker.name == "w2"),
    ("list_paths", lambda _: dict(worker="w2"), lambda a, _: a.paths == [] and a.note),
    ("get_scaling", lambda _: {}, lambda a, _: a.omitted_jobs == 0),
    ("drain_worker", lambda _: dict(worker_id="w2", reason="new disk"), lambda a, _: a.name == "w2"),
    ("undrain_worker", lambda _: dict(worker_id="w2"), lambda a, _: a.name == "w2"),
    ("trust_worker", lambda _: dict(worker_id="w2"), lambda a, _: a.name == "w2" and not a.guest),
    ("restart_worker", lambda _: dict(worker_id="w2"), lambda a, _: a.name == "w2" and a.version and not a.failure),
    ("rotate_worker", lambda _: dict(worker_id="w2"), lambda a, _: a.name == "w2" and a.rotations_wanted > 0),
    ("rotate_workers", lambda _: {}, lambda a, _: [w.name for w in a.workers if w.rotations_wanted] == ["w1", "w2"]),
    ("exec_job", lambda _: dict(job_id="none-9", command=["ls"]), nexus.NotFound),
    ("forward_job", lambda _: dict(job_id="none-9", port=80), nexus.NotFound),
    ("remove_worker", lambda _: dict(worker_id="w9"), nexus.NotFound),
    ("set_site", lambda _: dict(name="site-1", price_gb=0.5), lambda a, _: (a.price_hour, a.price_gb) == (0, 0.5)),
    ("list_sites", lambda _: {}, lambda a, _: a.sites[0].name == "site-1" and a.sites[0].priced),
    ("set_user", lambda _: dict(name="default", gpus=64), lambda a, _: (a.limits.gpus, a.limits.cpu) == (64, -1)),
    ("get_accounting", lambda _: dict(since=1), lambda a, _: a.users[0].totals.core_hours > 0),
    ("list_users", lambda _: {}, lambda a, _: [u.own for u in a.users if u.name == "default"] == [["gpus"]]),
    ("start_drill", lambda _: dict(site="nowhere", duration="1s"), nexus.NotFound),
    ("list_drills", lambda _: {}, lambda a, _: a.drills == []),
    ("get_drill", lambda _: dict(drill_id="1"), nexus.NotFound),
    ("list_masters", lambda _: {}, lambda a, _: [m.role for m in a.masters] == ["voter"] * 3),
    ("transfer_leadership", lambda _: {}, lambda a, _: a.term > 1),
    ("add_master", lambda _: dict(name="m9", key=secrets.token_hex(32), endpoint="tcp://127.0.0.1:9"),
     lambda a, _: a.name == "m9"),
    ("promote_master", lambda _: dict(name="m9"), nexus.Error),
    ("remove_master", lambda _: dict(name="m9"), lambda a, _: a.name == "m9"),
    ("invite_master", lambda _: dict(name="m8", hash=INVITATION_HASH, valid="5m"),
     lambda a, _: (a.name, len(a.masters)) == ("m8", 3)),
    ("revoke_token", lambda _: dict(name="invitation-m8"), lambda a, _: a == "ok\n"),
    ("join_master", lambda _: dict(name="m8", secret=INVITATION_SECRET.hex(), key=secrets.token_hex(32),
                                   endpoint="tcp://127.0.0.1:8"), nexus.Denied),
    ("read_events", lambda _: dict(topic="worker", name="w2", limit=1),
     lambda a, _: (a.events[0].state, a.events[0].rank) == ("joined", -1) and a.next == a.events[0].index),
    ("list_anomalies", lambda _: dict(rule="new_place", since="1h"), lambda a, _: a.anomalies == []),
    ("create_join_token", lambda _: dict(key=secrets.token_hex(32), valid="5m"), lambda a, _: a.uses == 1),
    ("enrol_worker", lambda seen: dict(key=seen["create_join_token"].key, nonce=secrets.token_hex(32)),
     lambda a, _: len(a.masters) == 3),
    ("get_caller", lambda _: {}, lambda a, _: (a.name, a.role) == ("admin", "admin")),
    ("get_authorities", lambda _: {}, lambda a, _: a.count("BEGIN CERTIFICATE") == 1),
    ("create_token", lambda _: dict(name="ci", role="submitter", sites=["site-a"]),
     lambda a, _: a.token.startswith("nexus-api-ci-")),
    ("rotate_token", lambda _: dict(name="ci", keep="1h"), lambda a, seen: a.token != seen["create_token"].token),
    ("list_tokens", lambda _: {}, lambda a, _: [(t.name, t.role, t.sites) for t in a.tokens] ==
     [("ci", "submitter", ["site-a"])]),
    ("revoke_token", lambda _: dict(name="ci"), lambda a, _: a == "ok\n"),
    ("read_audit", lambda _: dict(operation="createToken", limit=1),
     lambda a, _: (a.entries[0].user, a.entries[0].target, a.entries[0].result) == ("admin", "ci", "done")),
    ("get_audit_checkpoints", lambda _: {}, lambda a, _: [c.node for c in a.checkpoints].count("master") >= 3),
    ("get_roots", lambda _: {}, lambda a, _: a.roots[-1].state == "current"),
    ("rotate_root", lambda _: {}, lambda a, seen: a.roots[-2].key == seen["get_roots"].roots[-1].key),
    ("retire_root", lambda _: dict(force=True), lambda a, _: a.roots[-2].state == "retired"),
    ("prove_audit", lambda _: dict(known=1), lambda a, _: a.size > 1 and len(a.root) == 64),
    ("set_secret", lambda _: dict(name="HF_TOKEN", value="hf_abc"),
     lambda a, _: (a.name, a.user) == ("HF_TOKEN", "admin")),
    ("list_secrets", lambda _: {}, lambda a, seen: a.secrets == [seen["set_secret"]]),
    ("remove_secret", lambda _: dict(name="HF_TOKEN"), lambda a, _: a == "ok\n"),
    ("put_entry", lambda _: dict(key="a/b c", data=b"\0x", if_version=0), lambda a, _: a.version > 0),
    ("get_entry", lambda _: dict(key="a/b c"),
     lambda a, seen: (a.data, a.version) == (b"\0x", seen["put_entry"].version)),
    ("list_entries", lambda _: dict(prefix="a/"), lambda a, _: [e.value for e in a.entries] == [b"\0x"]),
    ("delete_entry", lambda seen: dict(key="a/b c", if_version=seen["put_entry"].version),
     lambda a, _: a.key == "a/b c"),
    ("find_missing_chunks", lambda _: dict(hashes=[CHUNK_NAME]), lambda a, _: a.missing in ([], [CHUNK_NAME])),
    ("put_chunk", lambda _: dict(hash=CHUNK_NAME, data=CHUNK), lambda a, _: a == "ok\n"),
    ("get_chunk", lambda _: dict(hash=CHUNK_NAME), lambda a, _: a == CHUNK),
    ("put_chunks", lambda _: dict(data=len(CHUNK).to_bytes(4, "little") + CHUNK), lambda a, _: a == "ok\n"),
    ("get_chunks", lambda _: dict(hashes=f"{CHUNK_NAME},{CHUNK_NAME}"),
     lambda a, _: a == 2 * (len(CHUNK).to_bytes(4, "little") + CHUNK)),
    ("add_plugin", lambda _: dict(name="shop", key=secrets.token_hex(32)), lambda a, _: len(a.masters) == 3),
    ("list_plugins", lambda _: {}, lambda a, _: [(p.name, p.connected) for p in a.plugins] == [("shop", False)]),
    ("remove_plugin", lambda _: dict(name="shop"), lambda a, _: a.name == "shop"),
    ("create_backup", lambda _: {}, lambda a, _: a.size > 0),
    ("read_backup", lambda seen: dict(backup_id=seen["create_backup"].id), lambda a, _: len(a) > 100),
]
#: These show what other masters have said within a second, or who leads at the moment.
MOMENTARY = ("get_cluster_status", "get_raft", "plan_job")


def operations(kind: type) -> set[str]:
    return {name for name, _ in inspect.getmembers(kind, inspect.isfunction) if not name.startswith("_")}


def test_table_has_every_operation() -> None:
    assert {name for name, _, _ in CASES} == operations(Operations) == operations(AsyncOperations)


@pytest.fixture(scope="module")
def talk(cluster: Path) -> str:
    """A job with output."""
    with Client(dir=cluster) as client:
        job = client.submit(Job("talk", ["sh", "-c", "echo rank $NEXUS_RANK; printf ä"], ranks=2))
        job.wait(30)
        return job.id


@pytest.mark.parametrize("asynchronous", [False, True])
def test_operations(cluster: Path, talk: str, asynchronous: bool) -> None:
    async def run() -> None:
        client: Any = AsyncClient(dir=cluster) if asynchronous else Client(dir=cluster)
        seen: Answers = {"talk": talk}

        async def call(name: str, arguments: dict[str, Any]) -> Any:
            answer = getattr(client, name)(**arguments)
            return await answer if asynchronous else answer

        for name, arguments, check in CASES:
            try:
                end = time.monotonic() + 60
                seen[name] = await call(name, arguments(seen))
                while name in MOMENTARY and not check(seen[name], seen) and time.monotonic() < end:
                    await asyncio.sleep(0.1)
                    seen[name] = await call(name, arguments(seen))
            except nexus.Error as error:
                assert isinstance(check, type) and isinstance(error, check), f"{name}: {error!r}"
            else:
                assert not isinstance(check, type) and check(seen[name], seen), f"{name}: {seen[name]}"
        closed = client.close()
        if closed:
            await closed

    asyncio.run(run())


def test_logs_and_wait(cluster: Path, talk: str) -> None:
    with Client(dir=cluster) as client:
        job = client.job(talk)
        assert list(job.logs(1)) == ["rank 1\n", "ä\n"]
        assert {(line.rank, line.attempt) for line in job.logs()} == {(0, 0), (1, 0)}
        assert list(job.logs(0, tail=1)) == ["ä\n"]
        line = next(iter(job.logs(0)))
        assert list(job.logs(0, since=line.time)) == ["rank 0\n", "ä\n"]
        assert job.wait(0).job.phase == "succeeded"


def test_following_starts_before_the_job_and_ends_with_it(cluster: Path, tmp_path: Path) -> None:
    script = f"echo attempt $NEXUS_ATTEMPT; until [ -e {tmp_path}/seen ]; do sleep 0.05; done; test $NEXUS_ATTEMPT = 1"
    with Client(dir=cluster) as client:
        job = client.submit(Job("twice", ["sh", "-c", script], restart={"delay": "100ms"}))
        lines = job.logs(follow=True)
        assert next(lines) == "attempt 0\n"
        (tmp_path / "seen").touch()
        assert list(lines) == ["attempt 1\n"]


def test_failure_names_the_rank_and_its_last_lines(cluster: Path) -> None:
    script = "import os, time\nif os.environ['NEXUS_RANK'] == '1': raise KeyError('x')\ntime.sleep(60)"
    with Client(dir=cluster) as client:
        job = client.submit(Job("fail", ["python3", "-c", script], ranks=2, restart={"attempts": 0}))
        with pytest.raises(JobFailed) as failed:
            job.wait(30)
    error = failed.value
    assert (error.rank, error.phase) == (1, "failed")
    assert pickle.loads(pickle.dumps(error)).rank == 1
    assert error.log_tail.endswith("KeyError: 'x'\n") and "KeyError" in str(error)


def test_timeout_and_stop(cluster: Path) -> None:
    with Client(dir=cluster) as client:
        job = client.submit(QUEUED)
        with pytest.raises(TimeoutError, match="queued and continues"):
            job.wait(0.1)
        job.stop()
        with pytest.raises(JobFailed) as failed:
            job.wait(10)
        assert failed.value.phase == "cancelled"


def test_job_files(cluster: Path, tmp_path: Path) -> None:
    path = tmp_path / "job.yaml"
    with Client(dir=cluster) as client:
        path.write_text("name: file\ncommand: [sh, -c, 'exit 0']\nmax_runtime: 1m\n")
        assert client.submit(path).wait(30).job.spec.max_runtime == 60000
        path.write_text("name: file\ncommand: [true]\ngang: {min: none}\ncolour: red\n")
        with pytest.raises(nexus.Invalid, match="line 3: gang.min: (.|\n)*line 4: colour: "):
            client.submit(path)
        with pytest.raises(nexus.Invalid, match="train.py is a program, not a job file"):
            client.submit("train.py")
        with pytest.raises(nexus.NotFound, match="cannot read the job file"):
            client.submit(tmp_path / "none.yaml")


def kill_master(cluster: Path, name: str) -> None:
    os.kill(int((cluster / name / "node.lock").read_text().split()[0]), signal.SIGKILL)


def test_master_killed_before_its_answer_makes_one_job(
        cluster: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Client(dir=cluster, patience=20) as client:
        before = client.get_cluster_status()
        transport = client._connection.transport
        send = transport.send
        killed: list[str] = []
        asked_next: list[str] = []

        async def answer_is_lost(method: str, url: str, **options: Any) -> httpx.Response:
            name = next(m.name for m in before.masters if url.startswith(f"{m.api}/"))
            if killed:
                asked_next.append(name)
            response = await send(method, url, **options)
            if not killed:
                killed.append(name)
                kill_master(cluster, name)
                raise httpx.ReadError("the connection was lost")
            return response

        monkeypatch.setattr(transport, "send", answer_is_lost)
        job = client.submit(QUEUED)
        assert killed and asked_next[0] != killed[0]  # its supervisor restarts it, so it may answer later
        assert client.get_cluster_status().jobs.total == before.jobs.total + 1
        job.stop()


def test_thousand_submissions(cluster: Path) -> None:
    async def run() -> None:
        async with AsyncClient(dir=cluster, patience=300) as client:  # it includes the wait for a connection
            before = (await client.get_cluster_status()).jobs.total
            jobs = await asyncio.gather(*(client.submit(QUEUED) for _ in range(1000)))
            assert len({job.id for job in jobs}) == 1000
            assert (await client.get_cluster_status()).jobs.total == before + 1000

    asyncio.run(run())


def test_finding_the_cluster(cluster: Path, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(nexus.NotFound, match="no cluster is configured"):
        Client()
    with pytest.raises(nexus.Invalid, match="expected https://HOST:PORT"):
        Client("http://localhost:1", authority=cluster / "authority.pem")
    with pytest.raises(nexus.Invalid, match="no trusted certificates"):
        Client("https://localhost:1")
    monkeypatch.setenv("NEXUS_DIR", str(cluster))
    with Client() as client:
        status = client.get_cluster_status()
        endpoint = next(m.api for m in status.masters if m.name == status.answered_by)
    monkeypatch.delenv("NEXUS_DIR")
    contexts = tmp_path / ".config/nexus"
    contexts.mkdir(parents=True)
    (contexts / "lab").symlink_to(cluster)
    (contexts / "current").symlink_to("lab")
    with Client() as client:
        assert client.get_caller().name == "admin"
    monkeypatch.setenv("NEXUS_CONTEXT", "none")
    with pytest.raises(nexus.NotFound, match="nexus/none"):
        Client()
    monkeypatch.delenv("NEXUS_CONTEXT")
    with Client(endpoint, authority=cluster / "authority.pem", token="wrong") as client:
        with pytest.raises(nexus.Denied):
            client.list_jobs()
    with Client(endpoint, verify=ssl.create_default_context()) as client:
        with pytest.raises(nexus.Denied, match="is not trusted"):
            client.list_jobs()


def test_no_master(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_client, "PATIENCE", 60.0)
    context = ssl.create_default_context()
    with Client("https://127.0.0.1:1,https://127.0.0.1:2", verify=context) as client:
        begun = time.monotonic()
        with pytest.raises(nexus.Unavailable, match="cannot reach any master"):
            client.list_jobs()
        assert time.monotonic() - begun < 10
