"""Masters and workers as child processes: errors, restarts, and their end."""

import asyncio
import contextlib
import itertools
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import until

import nexus
from nexus.node import Master, Worker, find_local_cluster


#: Below those that the kernel gives to other programs, because a master binds its ports late and more than once.
PORTS = itertools.count(20000 + os.getpid() % 500 * 20)


def free_port() -> int:
    while True:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("", next(PORTS)))
            return int(probe.getsockname()[1])


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in "NEXUS_DIR", "NEXUS_JOIN_TOKEN", "NEXUS_API_ENDPOINT", "LOOMOS_API_ENDPOINT":
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def new_master(cluster: str = "test", **options: object) -> Master:
    return Master(cluster, address="127.0.0.1", port=free_port(), link_port=free_port(), **options)  # type: ignore[arg-type]


def test_a_cluster_restarts_with_its_workers(home: Path) -> None:
    async def run() -> None:
        master = new_master(max_workers=1)
        async with master:
            assert find_local_cluster(master.endpoint) == home / ".local/share/nexus/test"
            async with Worker("one", master.endpoint, gpus=2, labels={"rack": "7"}):
                pass
            with pytest.raises(nexus.Unavailable, match="as many workers as it may have"):
                await Worker("two", master.endpoint).start()
        async with master, Worker("one", master.endpoint) as worker:
            assert worker.running
        assert not worker.running

    asyncio.run(run())


def test_errors_have_the_reason(home: Path) -> None:
    async def run() -> None:
        async with new_master() as master:
            with pytest.raises(nexus.Unavailable, match="port .* is in use|can't listen"):
                await Master("other", address="127.0.0.1", port=master.port, link_port=free_port()).start()
            with pytest.raises(nexus.Unavailable, match="join token"):
                await Worker("one", master.endpoint, token="nexus-join-nonsense").start()
            async with Worker("one", master.endpoint):
                pass
        with pytest.raises(nexus.Unavailable, match="is the cluster running"):
            await Worker("two", master.endpoint).start()
        with pytest.raises(nexus.Deadline, match="not ready after 5 s"):
            await Worker("one", master.endpoint).start(timeout=5)

    asyncio.run(run())


def test_nodes_end_with_the_program(home: Path) -> None:
    program = f"""
import asyncio, os, signal
from nexus.node import Master
async def run():
    master = Master("test", address="127.0.0.1", port={free_port()}, link_port={free_port()})
    await master.start()
    print(master._process.pid, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(run())
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.returncode == -signal.SIGKILL, done.stderr
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it is gone
        until(lambda: Path(f"/proc/{int(done.stdout)}/stat").read_text().split()[2] == "Z")
