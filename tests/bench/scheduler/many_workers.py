"""The section of scheduler_bench in which a real master has thousands of simulated workers (simulated_workers.c)."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from scheduler.real_jobs import milliseconds, seconds
from scheduler.systems import PATIENCE_S, USERS, Nexus, wait_until

CORES = 16  # of each worker
RANKS_EACH = 4  # for each worker, in each row of placements
GANG = 8
IDLE_S = 10  # two rounds of meters and audits


class Fleet:
    """Follows what the simulated workers print."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process, self.alive, self.started, self.ended = process, 0, 0, False
        self.losses = self.repeated = 0
        self.changed = threading.Condition()
        threading.Thread(target=self.follow, daemon=True).start()

    def follow(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            with self.changed:
                alive, self.started, self.repeated = map(int, line.split())
                self.losses += max(0, self.alive - alive)
                self.alive = alive
                self.changed.notify()
        with self.changed:
            self.ended = True
            self.changed.notify()

    def wait(self, condition: Callable[[], bool]) -> None:
        with self.changed:
            if not self.changed.wait_for(lambda: self.ended or condition(), PATIENCE_S) or self.ended:
                sys.exit(f"scheduler_bench: only {self.alive} workers are alive, and {self.started} ranks have started")


def measure(nexus: Nexus, workers: int, runs: int) -> Iterator[list[str]]:
    token = nexus.nexus("worker", "token", "--uses", str(workers))
    master = nexus.status()["masters"][0]
    command = [
        str(nexus.program.parent / "tests/simulated_workers"),
        master["endpoint"].rpartition(":")[2],
        master["key"],
        str(workers),
        str(CORES),
    ]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        print(token.strip(), file=process.stdin, flush=True)
        yield from measure_fleet(nexus, Fleet(process), workers, runs)
    finally:
        process.terminate()
        process.wait()


def measure_fleet(nexus: Nexus, fleet: Fleet, workers: int, runs: int) -> Iterator[list[str]]:
    def row(name: str, figure: str, processor: str = "") -> list[str]:
        return [name, figure, processor, f"{nexus.megabytes('VmRSS'):,.0f}"]

    def idle(name: str) -> list[str]:
        before = nexus.processor_seconds()
        took = seconds(lambda: time.sleep(IDLE_S))
        return row(name, "", f"{(nexus.processor_seconds() - before) / took:.0%} of a core".replace("%", " %"))

    def place(name: str, command: str, size: int, done: Callable[[], bool] | None = None) -> list[str]:
        """Each user submits an array. The clock stops when the workers have all ranks, or else when done says so."""
        members = max(1, workers * RANKS_EACH // size // USERS)
        ranks = members * size * USERS
        goal, before = fleet.started + ranks, nexus.processor_seconds()
        job: dict[str, Any] = {
            "name": "placed",
            "command": [command],
            "gang": {"min": size},
            "array": f"1-{members}",
            "resources": {"cpu": 1, "memory": 1 << 30},
        }
        began = time.perf_counter()
        nexus.post_jobs([(user, job) for user in range(USERS)])
        fleet.wait(lambda: fleet.started >= goal)
        if done:
            wait_until(done, name, 0.1)
        took, processor = time.perf_counter() - began, nexus.processor_seconds() - before
        if fleet.started != goal:
            sys.exit(f"scheduler_bench: ranks that have started twice: {fleet.started - goal}")
        return row(f"{ranks:,} {name}", f"{ranks / took:,.0f} a second", f"{processor / ranks * 1e6:,.0f} us each")

    def one_job(name: str) -> list[str]:
        outputs: list[str] = []
        before = fleet.started
        times = milliseconds(lambda: outputs.append(nexus.nexus("job", "submit", job_file, "--wait")), runs)
        fleet.wait(lambda: fleet.started >= before + len(outputs))  # the workers print with a delay
        return row(name, f"{times} ms")

    def command(*arguments: str) -> list[str]:
        times = milliseconds(lambda: nexus.nexus(*arguments), min(runs, 5))
        return row(f"`nexus {' '.join(arguments)}`", f"{times} ms")

    def settle() -> None:
        wait_until(lambda: not nexus.count_jobs()[0], "the start of all jobs", 0.2)
        time.sleep(2)  # the ledger still learns which ranks run

    job_file = nexus.folder / "short.json"
    job_file.write_text(json.dumps({"name": "short", "command": ["true"]}))
    nexus.post_jobs([])  # creates the users
    yield row("join and connect", f"{seconds(lambda: fleet.wait(lambda: fleet.alive == workers)):.0f} s")
    yield idle("idle")
    yield one_job("run a job and wait")
    yield place("short jobs: placed, run and ended", "true", 1, lambda: nexus.count_jobs() == (0, 0))
    yield place(f"placements, gangs of {GANG}", "sleep", GANG)
    settle()
    yield place("placements, jobs of one rank", "sleep", 1)
    settle()
    yield idle(f"idle while {2 * RANKS_EACH * workers:,} ranks run")
    yield one_job("run a job and wait, beside them")
    yield command("status")
    yield command("worker", "list")
    yield command("job", "list")
    yield row("assignments that the master sent twice", f"{fleet.repeated:,}")
    yield row("workers that the master took for lost", f"{fleet.losses:,}")
