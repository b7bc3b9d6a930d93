"""A worker restarts, and keeps its ranks, their output and its aggregators."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import BUILD, NEXUS, Cluster, until
from restarts import assert_ran_once, assert_same_bits, own_cluster, program_of, restart, show  # noqa: F401

SECRET = "correct-horse-battery"


@pytest.fixture
def cluster(own_cluster: Cluster) -> Cluster:  # noqa: F811
    return own_cluster


def start(cluster: Cluster, function: Callable[..., None], folder: Path, **fields: Any) -> tuple[str, str]:
    """Starts a job with one rank, and returns its ID and its worker when the rank has printed "begun"."""
    job = cluster.submit(function, str(folder), ranks=1, aggregation={"shards": 0}, **fields)
    cluster.wait_for(job, 0, "begun")
    return job, show(cluster, job)["tasks"][0]["runs"][-1]["worker_name"]


def pid_of(cluster: Cluster, worker: str) -> int:
    return int((cluster / worker / "node.lock").read_text())


def refusal(cluster: Cluster, *arguments: str) -> str:
    done = subprocess.run(
        [NEXUS, "worker", *arguments],
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, "NEXUS_DIR": str(cluster)},
    )
    assert done.returncode != 0, done.stdout
    return done.stderr


@contextlib.contextmanager
def installed(cluster: Cluster, script: str) -> Iterator[None]:
    """Puts a script in the place of the workers' program, and then a new copy of the program."""
    program = program_of(cluster)
    program.unlink()
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    try:
        yield
    finally:
        program.unlink(missing_ok=True)
        shutil.copy(NEXUS, program)


def after_check(script: str) -> str:
    """Returns a program that passes the check before a restart, and then runs a script."""
    return f'[ "$1" != --check-restart ] || exec {NEXUS} "$@"\n{script}'


# ---- ranks ----------------------------------------------------------------------------------------------------------


def await_file(folder: str, name: str) -> None:
    while not Path(folder, name).exists():
        time.sleep(0.02)


def count(folder: str) -> None:
    print("begun", os.getpid())
    for number in itertools.count():
        if Path(folder, "end").exists():
            break
        print("line", number, "x" * 100)
        time.sleep(0.002)
    print("ended", os.getpid(), number)


def assert_counted(cluster: Cluster, job: str, folder: Path) -> None:
    (folder / "end").touch()
    assert_ran_once(cluster, job)
    first, *lines, last = cluster.logs(job, 0).splitlines()
    assert last == f"ended {first.split()[1]} {len(lines)}"
    assert lines == [f"line {number} {'x' * 100}" for number in range(len(lines))]


def test_a_rank_keeps_its_process_and_its_output(cluster: Cluster, tmp_path: Path) -> None:
    job, worker = start(cluster, count, tmp_path)
    pid = pid_of(cluster, worker)
    session = json.loads(cluster.nexus("worker", "show", worker, "--json"))["worker"]["session"]
    assert restart(cluster, worker) == 1
    cluster.nexus("worker", "rotate", worker)
    assert "has kept its ranks" in cluster.nexus("worker", "reload", str(cluster / worker))
    assert_counted(cluster, job, tmp_path)
    assert pid_of(cluster, worker) == pid
    assert json.loads(cluster.nexus("worker", "show", worker, "--json"))["worker"]["session"] == session
    until(lambda: "restartWorker" in cluster.nexus("audit", "list", "--json"))


def test_nothing_leaks(cluster: Cluster) -> None:
    from nexus import Client

    def leftovers() -> list[str]:
        names = []
        for link in Path(f"/proc/{pid_of(cluster, 'w1')}/fd").iterdir():
            with contextlib.suppress(OSError):
                names.append(os.readlink(link))
        return sorted(name for name in names if name.startswith("/") and "/logs/" not in name)

    restart(cluster, "w1")
    until(lambda: not any("memfd" in name for name in leftovers()))
    before = []
    with Client(dir=cluster) as client:
        for _ in range(5):  # a single look may find a file that is open only for a moment
            client.read_worker_metrics("w1")  # the worker has run since the last look
            before.append(leftovers())
    restart(cluster, "w1")
    until(lambda: leftovers() in before)


def end_meanwhile(folder: str) -> None:
    print("begun", flush=True)
    Path(folder, "pid").write_text(str(os.getpid()))
    await_file(folder, "away")
    Path("result").write_text("42")
    print("last words")
    sys.exit(7)


def test_a_rank_ends_during_a_slow_restart(cluster: Cluster, tmp_path: Path) -> None:
    """The new program is another file. It starts after the rank's end, and later than a silent worker is lost."""
    job, worker = start(cluster, end_meanwhile, tmp_path, outputs=["result"])
    with installed(
        cluster,
        after_check(f"""touch {tmp_path}/away; sleep 4
                                            while [ -e /proc/$(cat {tmp_path}/pid) ]; do sleep 0.1; done
                                            exec {NEXUS} "$@" """),
    ):
        assert restart(cluster, worker) == 1
    assert Path(f"/proc/{pid_of(cluster, worker)}/exe").samefile(NEXUS)
    assert cluster.wait(job) == "failed"
    assert "exited with code 7" in cluster.nexus("job", "show", job)
    assert cluster.logs(job, 0) == "begun\nlast words\n"
    cluster.nexus("job", "fetch", job, str(tmp_path / "fetched"))
    assert [path.read_text() for path in (tmp_path / "fetched").rglob("result")] == ["42"]
    assert "worker is lost" not in (cluster / "m1" / "node.log").read_text()
    restart(cluster, worker)
    assert Path(f"/proc/{pid_of(cluster, worker)}/exe").samefile(program_of(cluster))


def print_secret(folder: str) -> None:
    secret = os.environ["TOKEN"]
    os.write(1, f"begun\n<{secret[:10]}".encode())
    await_file(folder, "end")
    os.write(1, f"{secret[10:]}> {secret} {secret[:7]}".encode())


def test_a_secret_that_the_restart_divides_is_masked(cluster: Cluster, tmp_path: Path) -> None:
    cluster.nexus("secret", "set", "TOKEN", text=SECRET)
    job, worker = start(cluster, print_secret, tmp_path, secrets=["TOKEN"])
    restart(cluster, worker)
    (tmp_path / "end").touch()
    assert_ran_once(cluster, job)
    assert cluster.logs(job, 0).rstrip("\n") == f"begun\n<***> *** {SECRET[:7]}"


def test_a_set_up_continues(cluster: Cluster, tmp_path: Path) -> None:
    setup = f"echo begun once; while [ ! -e {tmp_path}/go ]; do sleep 0.1; done"
    job, worker = start(cluster, await_nothing, tmp_path, setup=setup)
    restart(cluster, worker)
    (tmp_path / "go").touch()
    assert_ran_once(cluster, job)
    assert re.findall("^begun once|^runs", cluster.logs(job, 0), re.M) == ["begun once", "runs"]


def await_nothing(folder: str) -> None:
    print("runs")


def grow(folder: str) -> None:
    blocks = [b"x" * (100 << 20)]
    print("begun")
    await_file(folder, "shrink")
    blocks.clear()
    print("small")
    await_file(folder, "end")
    if Path(folder, "end").read_text():
        blocks.append(b"x" * (300 << 20))
        await_file(folder, "never")


@pytest.mark.parametrize("exceeds", [False, True])
def test_the_peak_and_the_limit_of_memory_stay(cluster: Cluster, tmp_path: Path, exceeds: bool) -> None:
    def peak() -> int:
        return int(show(cluster, job)["tasks"][0]["runs"][0]["memory_peak"])

    job, worker = start(cluster, grow, tmp_path, resources={"cpu": 0.25, "memory": "250MiB"})
    until(lambda: exceeds or peak() > 100 << 20)
    (tmp_path / "shrink").touch()
    cluster.wait_for(job, 0, "small")
    restart(cluster, worker)
    (tmp_path / "next").write_text("grow" * exceeds)
    (tmp_path / "next").rename(tmp_path / "end")
    assert cluster.wait(job) == ("failed" if exceeds else "succeeded")
    assert ("OutOfMemory" in cluster.nexus("job", "show", job)) == exceeds
    assert peak() > (250 if exceeds else 100) << 20


def ignore_signal(folder: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: print("signalled"))
    os.write(1, b"begun\n")  # print writes the end of the line by itself, and the signal may come first
    await_file(folder, "never")


def test_a_grace_period_goes_on(cluster: Cluster, tmp_path: Path) -> None:
    job, worker = start(cluster, ignore_signal, tmp_path, stop={"grace": "3s"})
    cluster.nexus("job", "stop", job)
    cluster.wait_for(job, 0, "signalled")
    restart(cluster, worker)
    assert cluster.wait(job) == "cancelled"
    assert cluster.logs(job, 0) == "begun\nsignalled\n"


# ---- a new program that fails ---------------------------------------------------------------------------------------


def test_a_broken_program_loses_no_rank(cluster: Cluster, tmp_path: Path) -> None:
    job, worker = start(cluster, count, tmp_path)
    with installed(cluster, "echo 'libzmq.so.6: cannot open' >&2; exit 127"):
        assert re.search("runs on unchanged.*is broken.*libzmq.so.6", refusal(cluster, "restart", worker))
        assert "is broken" in refusal(cluster, "reload", str(cluster / worker))
    with installed(cluster, f'rm "$0"; exec {NEXUS} "$@"'):
        assert re.search("former program and keeps its ranks.*No such file", refusal(cluster, "restart", worker))
    config = cluster / worker / "worker.yaml"
    text = config.read_text()
    config.write_text(text + "colour: red\n")
    assert re.search("runs on unchanged.*colour", refusal(cluster, "restart", worker))
    config.write_text(re.sub(r"(?m)^dir: .*", f"dir: {tmp_path}/other", text))
    assert re.search("keeps its ranks.*dir has changed", refusal(cluster, "restart", worker))
    config.write_text(re.sub(r"(?m)^name: .*", "name: other", text))
    assert cluster.nexus("worker", "restart", worker).startswith(f"{worker} has restarted")
    config.write_text(text)
    assert restart(cluster, worker) == 1
    assert_counted(cluster, job, tmp_path)


def test_a_program_that_crashes_is_reported(cluster: Cluster, tmp_path: Path) -> None:
    """The ranks end with the worker. Its supervisor starts it anew, and they start again."""
    job, worker = start(cluster, leave_daemon, tmp_path)
    pids = cluster.logs(job, 0).split()[1:]
    with installed(cluster, after_check("kill -KILL $$")):
        assert re.search("is back, but.*ranks (were|have) ended", refusal(cluster, "restart", worker))
    until(lambda: not any(Path("/proc", pid).exists() for pid in pids))
    until(lambda: len(show(cluster, job)["tasks"][0]["runs"]) == 2)
    cluster.nexus("job", "stop", job)
    cluster.wait(job)


def test_only_a_running_worker_is_signalled(cluster: Cluster, tmp_path: Path) -> None:
    assert "cannot restart itself" in refusal(cluster, "reload", str(cluster / "m1"))
    (tmp_path / "node.lock").write_text(f"{os.getpid()}\n")
    assert "no worker runs" in refusal(cluster, "reload", str(tmp_path))
    assert "w9" in refusal(cluster, "restart", "w9")


EMBEDS = """
import ctypes, sys
czmq, library = ctypes.CDLL("libczmq.so.4"), ctypes.CDLL(sys.argv[1])
czmq.zactor_new(library.nexus_worker, (ctypes.c_char_p * 3)(sys.argv[2].encode()))
sys.stdin.read()
"""


def test_an_embedded_worker_refuses(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "token").write_text(cluster.nexus("worker", "token"))
    (tmp_path / "token").chmod(0o600)
    (tmp_path / "dir").mkdir(0o700)
    text = (cluster / "w1" / "worker.yaml").read_text().replace(str(cluster / "w1"), str(tmp_path / "dir"))
    text = re.sub(r"(?m)^token: .*", f"token: {tmp_path}/token", re.sub(r"(?m)^name: .*", "name: inside", text))
    (tmp_path / "worker.yaml").write_text(text)
    with subprocess.Popen(
        [sys.executable, "-c", EMBEDS, BUILD / "libnexus.so", tmp_path / "worker.yaml"], stdin=subprocess.PIPE
    ) as program:
        try:
            until(
                lambda: re.search(
                    r'"features": ?[1-9]', cluster.nexus("worker", "show", "inside", "--json", check=False)
                )
            )
            assert "another program embeds it" in refusal(cluster, "restart", "inside")
            assert "cannot restart itself" in refusal(cluster, "reload", str(tmp_path / "dir"))
            assert program.poll() is None
        finally:
            program.kill()
    cluster.nexus("worker", "remove", "inside")


# ---- trainings ------------------------------------------------------------------------------------------------------


def train(stop: str, steps: int, codec: str) -> None:
    """Uses parameters with momentum, a collective and a communicator."""
    import numpy

    import nexus

    group = nexus.join()
    random = numpy.random.default_rng(group.rank)
    parameters = numpy.zeros(100_000, numpy.float32)
    group.parameters(parameters)
    digest = hashlib.sha256()
    with nexus.Communicator(list(range(group.world_size))) as everyone:
        for step in itertools.count(1):
            noise = random.standard_normal(parameters.size, numpy.float32)
            group.push_pull(noise + parameters, parameters, learning_rate=0.01, optimizer="adamw")
            group.all_reduce(noise, codec=codec)
            direct = noise + parameters * group.rank
            everyone.all_reduce(direct, "sum")
            digest.update(direct.tobytes())
            ends = numpy.array([step == steps or (stop and os.path.exists(stop))], numpy.bool_).astype(numpy.int32)
            group.all_reduce(ends, "max", name="ends")
            print("step", step)
            if ends[0]:
                break
            time.sleep(0.01 * bool(stop) * (step % 2))
    print("result", step, digest.hexdigest())


@pytest.mark.parametrize(
    ("replicas", "codec"),
    [
        (1, "int8"),
        pytest.param(2, "none", marks=pytest.mark.nightly),
        pytest.param(2, "int8", marks=pytest.mark.nightly),
        pytest.param(1, "none", marks=pytest.mark.nightly),
    ],
)
def test_a_training_has_the_same_bits(cluster: Cluster, tmp_path: Path, replicas: int, codec: str) -> None:
    assert_same_bits(
        cluster,
        train,
        tmp_path / "stop",
        codec,
        ranks=4,
        aggregation={"shards": 2, "replicas": replicas, "codec": codec, "chunk_size": "64KiB"},
    )


def merge(stop: str, steps: int, codec: str) -> None:
    """Two ranks of an elastic job: the order of their two contributions changes no bit."""
    import numpy

    import nexus

    group = nexus.join()
    random = numpy.random.default_rng(group.rank)
    base = numpy.zeros(100_000, numpy.float32)
    group.base(base, name="model", timeline=1)
    for step in itertools.count(1):
        if group.rank == 0 and stop and os.path.exists(stop):
            Path(f"{stop}.{step}").touch()  # rank 1 sees it after this round
        sent = base + random.standard_normal(base.size, numpy.float32)
        merged = group.merge(
            base,
            sent,
            name="model",
            learning_rate=0.7,
            momentum=0.7,
            codec=codec,
            timeline=1,
            round=step,
            grace=600,
            expected=range(2),
        ).wait()
        assert merged == nexus.Merged(step, late=False, rejected=False)
        print("step", step)
        if step == steps or (stop and os.path.exists(f"{stop}.{step}")):
            break
    print("result", step, hashlib.sha256(base.tobytes()).hexdigest())


@pytest.mark.parametrize(("replicas", "codec"), [(1, "int8"), pytest.param(2, "none", marks=pytest.mark.nightly)])
def test_an_elastic_job_keeps_its_momentum(cluster: Cluster, tmp_path: Path, replicas: int, codec: str) -> None:
    """A mean that is encoded for a second copy is rounded at random, so that has no fixed bits."""
    assert_same_bits(
        cluster,
        merge,
        tmp_path / "stop",
        codec,
        ranks=2,
        gang={"min": 2, "max": 2, "elastic": True},
        aggregation={"shards": 2, "replicas": replicas, "chunk_size": "64KiB"},
    )


def come_late(folder: str) -> None:
    """Rank 1 misses the first update. Its gradient waits in the aggregator during the restart."""
    import nexus

    group = nexus.join()
    parameters, gradient = group.zeros(100_000), group.zeros(100_000)
    group.parameters(parameters)
    for turn, rank in enumerate((0, 1, 0)):
        if turn == 2:
            print("waits")
            await_file(folder, "go")
        if group.rank == rank:
            gradient[:] = rank
            group.push_pull(gradient, parameters, learning_rate=1.0)
        group.barrier()
    print("parameters", parameters.min(), parameters.max())


def restart_all_when_waiting(cluster: Cluster, job: str, folder: Path) -> None:
    for rank in (0, 1):
        cluster.wait_for(job, rank, "waits")
    for worker in ("w1", "w2"):
        restart(cluster, worker)
    (folder / "go").touch()
    assert_ran_once(cluster, job)


def test_a_late_gradient_counts(cluster: Cluster, tmp_path: Path) -> None:
    job = cluster.submit(come_late, str(tmp_path), aggregation={"shards": 2, "replicas": 1, "quorum": 1})
    restart_all_when_waiting(cluster, job, tmp_path)
    assert "parameters -0.5 -0.5" in cluster.logs(job, 0)


def join_twice(folder: str) -> None:
    """Rank 0 begins its second session before the restart, and rank 1 after it."""
    import numpy

    import nexus

    for session in range(2):
        if session and os.environ["NEXUS_RANK"] == "1":
            print("waits")
            await_file(folder, "go")
        group = nexus.join()
        with nexus.Communicator([0, 1]) as pair:
            numbers = numpy.ones(50_000)
            call = pair.all_reduce(numbers, "sum", async_op=True)
            if session and group.rank == 0:
                print("waits")
            call.wait()
            assert (numbers == 2).all()
        group.leave()


def test_communicators_keep_their_sessions(cluster: Cluster, tmp_path: Path) -> None:
    job = cluster.submit(join_twice, str(tmp_path), aggregation={"shards": 0})
    restart_all_when_waiting(cluster, job, tmp_path)


# ---- the end --------------------------------------------------------------------------------------------------------


def leave_daemon(folder: str) -> None:
    daemon = subprocess.Popen(["sleep", "600"], start_new_session=True)
    print(f"begun {os.getpid()} {daemon.pid}")  # one write: the test reads the numbers when it sees the word
    await_file(folder, "never")


def test_a_stop_during_a_restart_follows_it(cluster: Cluster, tmp_path: Path) -> None:
    job, worker = start(cluster, ignore_signal, tmp_path, stop={"grace": "100ms"})
    pid = pid_of(cluster, worker)
    with installed(cluster, after_check(f'kill $$; exec {NEXUS} "$@"')):
        os.kill(pid, signal.SIGUSR2)
        until(lambda: not Path(f"/proc/{pid}").exists())
    until(lambda: len(show(cluster, job)["tasks"][0]["runs"]) == 2)
    cluster.nexus("job", "stop", job)
    cluster.wait(job)
    assert "it has asked its tasks to stop" in (cluster / worker / "node.log").read_text()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_adopted_ranks_end_with_their_worker(cluster: Cluster, tmp_path: Path, number: int) -> None:
    job, worker = start(cluster, leave_daemon, tmp_path)
    pids = cluster.logs(job, 0).split()[1:]
    restart(cluster, worker)
    assert len(pids) == 2 and all(Path("/proc", pid).exists() for pid in pids)
    os.kill(pid_of(cluster, worker), number)
    until(lambda: not any(Path("/proc", pid).exists() for pid in pids))
    cluster.nexus("job", "stop", job, check=False)
