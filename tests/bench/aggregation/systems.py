"""systems - starts the ranks of Nexus and of its peers, and collects their rounds"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from aggregation.observer import Observer, Usage

BUILD = Path(os.environ["NEXUS_BUILD"]).absolute()
NEXUS = os.environ.get("BENCH_NEXUS", str(BUILD / "nexus"))
TORCH_PYTHON = os.environ.get("TORCH_PYTHON", "/usr/bin/python3")
SITES = {"hq": "10.80.1.1", "home": "10.80.2.1"}  # of aggregation/wan


class Link(NamedTuple):
    mbit: int
    delay_ms: int  # one way

    def __str__(self) -> str:
        return f"{self.mbit} Mbit/s, {self.delay_ms} ms"


class Case(NamedTuple):
    """A row of a table."""

    ranks: int
    size: int  # of the tensor, in bytes
    warm_up: int  # rounds that do not count, because memory is allocated in them
    rounds: int
    repeats: int = 1  # sums in a round
    cpu: float = 1  # that a rank claims: it decides how the ranks are placed
    link: Link | None = None

    def patience_s(self) -> int:
        """Returns the time after which a system has failed: far more than the slowest one needs."""
        rate = self.link.mbit * 1e6 / 80 if self.link else 1e8 / self.ranks
        return int(10 + 5 * self.ranks + (self.warm_up + self.rounds) * self.repeats * (self.size / rate + 0.005))

    def __str__(self) -> str:
        size = (
            f"{self.size / 1e9:g} GB"
            if self.size >= 1e9
            else f"{self.size / 1e6:g} MB"
            if self.size >= 1e5
            else f"{self.size} bytes"
        )
        return f"{self.link or self.ranks} | {size}"


class Round(NamedTuple):
    """Its times are those of one sum."""

    seconds: float
    received: int  # by the link
    threads: list[Usage]


class System(NamedTuple):
    title: str
    program: str  # and its last argument
    codec: str = "auto"
    tolerance: float = 0

    def measure(self, cases: list[Case], folder: Path) -> dict[Case, list[Round]]:
        """The cases have the same ranks. Raises RuntimeError if the system fails."""
        runs = [case._replace(warm_up=self.count_warm_up(case)) for case in cases]
        files = [folder / str(i) / "round" for i in range(len(cases))]
        arguments = [
            [str(x) for x in (file, case.size, case.warm_up + case.rounds, case.repeats, self.tolerance)]
            for file, case in zip(files, runs, strict=True)
        ]
        for file in files:
            file.parent.mkdir(parents=True)
        with contextlib.ExitStack() as stack:
            observers = [stack.enter_context(Observer(file)) for file in files]
            self.run(runs, arguments)
        return {
            case: read_rounds(run, file, observer)
            for case, run, file, observer in zip(cases, runs, files, observers, strict=True)
        }

    def uses_aggregators(self) -> bool:
        return self.program.startswith("nexus_rank") and not self.program.endswith("communicator")

    def count_warm_up(self, case: Case) -> int:
        """Aggregators keep earlier results, so their memory grows for three large sums."""
        return max(case.warm_up, 3) if self.uses_aggregators() and not case.link else case.warm_up

    def run(self, cases: list[Case], arguments: list[list[str]]) -> None:
        program, *how = self.program.split()
        if program == "torch_rank":
            script, library = Path(__file__).with_name("torch_rank.py"), BUILD / "tests/librounds.so"
            command = [TORCH_PYTHON, str(script), str(library), *how, *map(json.dumps, arguments)]
            run_job(cases, command, launch="torchrun")
            return
        path = BUILD / "tests" / program
        if not path.exists():
            raise RuntimeError("its packages were missing when this was built: cmake/packages bench installs them")
        for case, words in zip(cases, arguments, strict=True):
            if program == "nexus_rank":
                shards = case.ranks if self.uses_aggregators() else 0
                run_job([case], [str(path), *words, *how], aggregation={"shards": shards, "codec": self.codec})
            else:
                run_processes(commands_of_peer(program, [str(path), *words], how, case), case.patience_s())


def read_rounds(case: Case, file: Path, observer: Observer) -> list[Round]:
    lines = [line.split() for line in Path(f"{file}.out").read_text().splitlines()]
    return [
        Round(float(seconds), int(received), [thread.divided(case.repeats) for thread in threads])
        for (seconds, received), threads in zip(lines, observer.rounds, strict=True)
    ][case.warm_up :]


def run_job(cases: list[Case], command: list[str], **fields: object) -> None:
    case = cases[-1]
    job = {
        "name": "bench",
        "gang": {"min": case.ranks},
        "resources": {"cpu": case.cpu},
        "restart": {"attempts": 0},
        "max_runtime": f"{sum(map(Case.patience_s, cases))}s",
        "command": command,
        **fields,
        "env": {"PYTHONPATH": str(BUILD / "python"), "PYTHONDONTWRITEBYTECODE": "1", "OMP_NUM_THREADS": "1"},
    }
    submitted = subprocess.run(
        [NEXUS, "job", "submit", "-", "--wait"], input=json.dumps(job), text=True, capture_output=True, check=False
    )
    if submitted.returncode:
        raise RuntimeError((submitted.stdout + submitted.stderr).strip()[-1000:])
    time.sleep(0.1 + case.ranks * case.size / 5e9)  # the workers free the job's memory


def commands_of_peer(program: str, command: list[str], how: list[str], case: Case) -> list[list[str]]:
    if program == "mpi_rank":
        return [["mpirun", "--allow-run-as-root", "--oversubscribe", "-n", str(case.ranks), *command]]
    last = free_ports() if program == "zmq_rank" else [] if program == "tls_rank" else how or ["127.0.0.1"]
    commands = []
    for rank in range(case.ranks):
        site = list(SITES)[rank * len(SITES) // case.ranks]
        inside = ["nsenter", f"--net=/run/netns/{site}", "--"] if case.link else []
        commands.append([*inside, *command, str(rank), str(case.ranks), *([SITES[site]] if case.link else last)])
    return commands


def free_ports() -> list[str]:
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        return [str(probe.getsockname()[1]) for probe in (one, other)]


def run_processes(commands: list[list[str]], patience_s: int) -> None:
    processes = [subprocess.Popen(command, stdin=subprocess.DEVNULL) for command in commands]
    try:
        end = time.monotonic() + patience_s
        while any(process.poll() is None for process in processes):
            if any(process.returncode for process in processes) or time.monotonic() > end:
                break
            time.sleep(0.05)
        if any(process.returncode != 0 for process in processes):
            raise RuntimeError("a rank has failed, or a round has taken too long")
    finally:
        for process in processes:
            if process.poll() is None:
                process.terminate()
            process.wait()


@contextlib.contextmanager
def cluster(folder: Path, workers: int, cpu: int) -> Iterator[None]:
    os.environ["NEXUS_DIR"] = str(folder)
    subprocess.run(
        [
            NEXUS,
            "up",
            "--detach",
            "--port",
            "0",
            "--masters",
            "1",
            "--sites",
            "1",
            "--workers",
            str(workers),
            "--cpu",
            str(cpu),
        ],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    try:
        yield
    finally:
        subprocess.run([NEXUS, "down"], stdout=subprocess.DEVNULL, check=False)
        del os.environ["NEXUS_DIR"]


def set_link(link: Link) -> None:
    """Both directions of home's link get these rules. The queue has room for a round trip, as a good router's."""
    queue_kib = max(64, link.mbit * 1000 * 2 * link.delay_ms // 8 // 1024)
    rules = f"rate_kbit={link.mbit * 1000} delay_ms={link.delay_ms} queue_kib={queue_kib}"
    path = Path(os.environ["BENCH_RULES"])
    path.with_suffix(".new").write_text(f"home up {rules}\nhome down {rules}\n")
    path.with_suffix(".new").rename(path)
    time.sleep(0.1)
