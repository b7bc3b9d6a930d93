"""A cluster of real processes for the tests that need one."""

from __future__ import annotations

import atexit
import contextlib
import gc
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path, PosixPath
from typing import Any

import pytest

BUILD = Path(os.environ.get("NEXUS_BUILD", "build/dev")).absolute()
NEXUS = BUILD / "nexus"
ENDED = ("succeeded", "failed", "cancelled", "timed_out")
# A short rank spends 40 % of its time in the garbage collector, while it imports PyTorch and while it ends.
# Triton, which is only for GPUs, would print the frozen objects as leaks.
QUICK_START = "import atexit, gc, sys; gc.set_threshold(100_000); atexit.register(gc.freeze); sys.modules['triton'] = None"
# Since Python 3.14, each worker of a loader would import PyTorch again, in each epoch.
QUICK_START += "; import multiprocessing; multiprocessing.set_forkserver_preload(['torch', 'pytest'])"


def pytest_configure(config: pytest.Config) -> None:
    gc.set_threshold(100_000)  # as in QUICK_START: this process imports PyTorch, too
    atexit.register(gc.freeze)
    config.addinivalue_line("markers", "nightly: takes minutes or is a further variant, and runs only with ctest -C nightly")
    config.addinivalue_line("markers", "standin: needs the stand-in for a GPU")


def pytest_itemcollected(item: pytest.Function) -> None:
    if "standin_path" in item.fixturenames:
        item.add_marker("standin")


@pytest.fixture(scope="session", autouse=True)
def user_cache(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Keeps what submissions remember out of the real home folder. tests/conda keeps the real cache."""
    os.environ.setdefault("USER_CACHE_HOME", os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
    os.environ["XDG_CACHE_HOME"] = str(tmp_path_factory.mktemp("user-cache"))


@pytest.fixture(autouse=True)
def keep_torch(monkeypatch: pytest.MonkeyPatch) -> None:
    """Undoes what a loop that skips steps has replaced in PyTorch."""
    if torch := sys.modules.get("torch"):
        for owner, names in (
            (torch, ["save"]),
            (torch.nn.Module, ["__call__", "state_dict", "load_state_dict"]),
            (sys.modules["itertools"], ["cycle"]),
            (torch.autograd, ["backward", "grad"]),
            (torch.nn.utils, ["clip_grad_norm_"]),
            (getattr(torch.amp, "GradScaler", torch.cuda.amp.GradScaler), ["step", "unscale_", "update"]),
        ):
            for name in names:
                monkeypatch.setattr(owner, name, getattr(owner, name))


@pytest.fixture(scope="session", autouse=True)
def keep_failed_files(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> None:
    """pytest keeps only its last three folders, so later files of a tier would remove the logs of a failure."""
    folder = tmp_path_factory.getbasetemp()

    def keep() -> None:
        if request.session.testsfailed and not request.config.option.basetemp:
            kept = folder.rename(tempfile.mkdtemp(prefix="failed-", dir=folder.parent))
            print(f"The files of {folder} are now in {kept}")

    request.config.add_cleanup(keep)


def pause(began: float, longest: float = 0.3) -> None:
    """Sleeps longer as a wait goes on, because each check takes processor time from the ranks."""
    time.sleep(min(0.05 + (time.monotonic() - began) / 5, longest))


def until(condition: Callable[[], object]) -> None:
    began = time.monotonic()
    while not condition():
        assert time.monotonic() < began + 120, f"waited in vain for line {condition.__code__.co_firstlineno}"
        pause(began)


def make_holds(folder: Path, *holds: tuple[int, int, int]) -> list[Path]:
    """Names the moments that ranks must not pass, each as rank, attempt and epoch. Removing a file frees its rank."""
    paths = [folder / f"hold-{rank}-{attempt}-{epoch}" for rank, attempt, epoch in holds]
    for path in paths:
        path.touch()
    return paths


def hold(folder: str, epoch: int) -> None:
    """Keeps a rank from running ahead of a test that is slow to kill it."""
    while folder and Path(folder, f"hold-{os.environ['NEXUS_RANK']}-{os.environ['NEXUS_ATTEMPT']}-{epoch}").exists():
        time.sleep(0.02)


class Cluster(PosixPath):
    """The directory of a running cluster. Functions of test files can run in it as ranks of a job."""

    def _environment(self) -> dict[str, str]:
        return {**os.environ, "NEXUS_DIR": str(self), "NO_COLOR": "1"}

    @contextlib.contextmanager
    def _follow(self, *arguments: str) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
        """Runs the command nexus in the background. Yields its process, and the file with its output."""
        with tempfile.NamedTemporaryFile() as output:
            process = subprocess.Popen([NEXUS, *arguments], stdout=output, stderr=subprocess.DEVNULL,
                                       env=self._environment())
            try:
                yield process, Path(output.name)
            finally:
                process.kill()
                process.wait()

    def nexus(self, *arguments: str, text: str = "", check: bool = True) -> str:
        """Runs the command nexus and returns what it prints."""
        done = subprocess.run([NEXUS, *arguments], input=text, capture_output=True, text=True, timeout=120,
                              env=self._environment())
        assert done.returncode == 0 or not check, f"nexus {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    def submit(self, function: Callable[..., None], *arguments: object, ranks: int = 2,
               env: dict[str, str] | None = None, **fields: Any) -> str:
        """Starts a job whose ranks call a function of a test file, and returns its ID."""
        path = Path(function.__code__.co_filename)
        spec = {
            "name": function.__name__.replace("_", "-"),
            "command": [sys.executable, "-c",
                        f"{QUICK_START}; import {path.stem}; {path.stem}.{function.__name__} (*{arguments!r})"],
            "gang": {"min": ranks},
            "resources": {"cpu": 0.25},
            "placement": "spread",
            "aggregation": {"shards": 1},
            "restart": {"attempts": 0},
            "env": {"PYTHONPATH": f"{BUILD / 'python'}:{path.parent}", "PYTHONUNBUFFERED": "1",
                    "PYTHONFAULTHANDLER": "1", "PYTHONDONTWRITEBYTECODE": "1",
                    "NEXUS_BUILD": str(BUILD), "OMP_NUM_THREADS": "1", **(env or {})},
            **fields,
        }
        printed = self.nexus("job", "submit", "-", text=json.dumps(spec))
        found = re.search(rf"{spec['name']}-\d+", printed)
        assert found, printed
        return found[0]

    def phase(self, job: str) -> str:
        return str(json.loads(self.nexus("job", "show", job, "--json"))["job"]["phase"])

    def wait(self, job: str, timeout: float = 200) -> str:
        """Waits until a job has ended, and returns its phase."""
        began = time.monotonic()
        with self._follow("job", "watch", job) as (watcher, _):
            while watcher.poll() is None or (phase := self.phase(job)) not in ENDED:
                assert time.monotonic() < began + timeout, f"{job} is still {self.phase(job)}:\n{self.logs(job, 0)}"
                pause(began, 0.7)
        return phase

    def logs(self, job: str, rank: int, *options: str) -> str:
        return self.nexus("job", "logs", job, "--rank", str(rank), *options, check=False)

    def wait_for(self, job: str, rank: int, text: str) -> None:
        """Waits until a rank has printed a text."""
        began = time.monotonic()
        while text not in (printed := self.logs(job, rank)):
            assert time.monotonic() < began + 180, f"{text!r} is not in: {printed}"
            renewal = time.monotonic() + 5  # the follower may wait for a node that the test has paused
            with self._follow("job", "logs", job, "--rank", str(rank), "--follow") as (follower, output):
                while follower.poll() is None and time.monotonic() < renewal:
                    pause(began)
                    if text.encode() in output.read_bytes():
                        return

    def kill(self, job: str, rank: int) -> None:
        """Kills the main process of a rank with SIGKILL, not the workers of its loader."""
        wanted = {f"NEXUS_JOB_ID={job}".encode(), f"NEXUS_RANK={rank}".encode()}
        parents = {}
        for folder in Path("/proc").glob("[0-9]*"):
            try:
                variables = (folder / "environ").read_bytes()
                if wanted <= set(variables.split(b"\0")) and f"NEXUS_TASK_FILE={self}/".encode() in variables:
                    fields = (folder / "stat").read_text().rsplit(")", 1)[1].split()
                    parents[int(folder.name)] = int(fields[1])
            except OSError:  # it has ended
                continue
        for pid, parent in parents.items():
            if parent not in parents:
                os.kill(pid, signal.SIGKILL)

    def run(self, function: Callable[..., None], *arguments: object, ranks: int = 2,
            **fields: Any) -> list[str]:
        """Runs a job to its end and returns what each rank has printed."""
        job = self.submit(function, *arguments, ranks=ranks, **fields)
        phase = self.wait(job)
        printed = [self.logs(job, rank) for rank in range(ranks)]
        assert phase == "succeeded", "\n".join([f"{job} {phase}", *printed])
        return printed


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A running cluster: three masters, two workers."""
    dir = Cluster(tmp_path_factory.mktemp("cluster") / "nexus")
    dir.nexus("up", "--port", "0", "--workers", "2", "--cpu", "4", "--detach", "--dir", str(dir))
    try:
        yield dir
    finally:
        for _ in range(2):  # the second one kills tasks that don't stop
            if subprocess.run([NEXUS, "down", "--dir", dir], stdout=subprocess.DEVNULL).returncode == 0:
                break
            time.sleep(1)
