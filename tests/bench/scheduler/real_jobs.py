"""The sections of scheduler_bench in which jobs are real processes."""

from __future__ import annotations

import os
import random
import select
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from scheduler.systems import PATIENCE_S, URGENT, USERS, Gang, System, wait_until

COMMANDS = 4  # that run at the same time
TIMES_S = 8  # after three runs, a row of times ends when it has taken so long


class Work:
    """The script of each short job. It writes one byte into a pipe, so no system's polling delays the clock."""

    def __init__(self, folder: Path) -> None:
        pipe, self.script = folder / "started", folder / "short.sh"
        os.mkfifo(pipe)
        pipe.chmod(0o622)  # a worker of root runs its ranks as another user
        self.pipe = os.open(pipe, os.O_RDWR)
        self.script.write_text(f"#!/bin/sh\necho >{pipe}\n")
        self.script.chmod(0o755)

    def wait_for_starts(self, count: int) -> None:
        while count > 0:
            if not select.select([self.pipe], [], [], PATIENCE_S)[0]:
                sys.exit(f"scheduler_bench: {count} jobs have not started")
            count -= len(os.read(self.pipe, 65536))
        if count:
            sys.exit("scheduler_bench: a job has run twice")

    def run_alone(self) -> None:
        subprocess.run([self.script], check=True)


def seconds(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return time.perf_counter() - began


def milliseconds(action: Callable[[], object], runs: int, settle: Callable[[], object] = lambda: None) -> str:
    """Returns the median and the range of the times. Random pauses keep the runs out of step with a system's timers."""
    times: list[float] = []
    pauses = random.Random(1)
    action()
    while len(times) < runs and (len(times) < 3 or sum(times) < TIMES_S):
        settle()
        time.sleep(pauses.uniform(0.02, 0.15))
        times.append(seconds(action))
    low, median, high = (
        f"{t * 1e3:,.{1 if t < 0.01 else 0}f}" for t in (min(times), statistics.median(times), max(times))
    )
    return f"{median} ({low} to {high})"


def wait_until_empty(system: System) -> None:
    wait_until(lambda: system.count_jobs() == (0, 0), "the end of all jobs")


def time_job(work: Work, start: Callable[[], object], runs: int, settle: Callable[[], object] = lambda: None) -> str:
    def run() -> None:
        start()
        work.wait_for_starts(1)

    return milliseconds(run, runs, settle)


def latency(system: System | None, work: Work, runs: int) -> list[str]:
    """Without a system, returns the bare limit."""
    if not system:
        return [time_job(work, work.run_alone, runs), ""]
    return [
        time_job(work, partial(system.run_job, work.script), runs),
        time_job(work, partial(system.submit, work.script), runs, partial(wait_until_empty, system)),
    ]


def throughput(system: System | None, work: Work, jobs: int) -> list[str]:
    """Without a system, returns the bare limit."""

    def rate(command: Callable[[], None], times: int) -> str:
        began = time.perf_counter()
        with ThreadPoolExecutor(COMMANDS) as pool:
            list(pool.map(lambda _: command(), range(times)))
        work.wait_for_starts(jobs)
        if system:
            wait_until_empty(system)
        return f"{jobs / (time.perf_counter() - began):,.0f}"

    if not system:
        return [rate(work.run_alone, jobs), "", ""]
    return [
        rate(partial(system.run_job, work.script), jobs),
        rate(partial(system.submit, work.script), jobs),
        rate(partial(system.submit, work.script, jobs), 1),
    ]


def behind_queue(system: System, work: Work, lengths: Sequence[int], slots: int, runs: int) -> Iterator[list[str]]:
    """Yields a row for each length. A job holds all slots but one. Each gang would fit the empty cluster."""
    system.enqueue([Gang(slots - 1)])
    wait_until(lambda: system.count_jobs() == (0, 1), "the job that holds the slots")
    draw = random.Random(1)
    waiting = 0
    for length in lengths:
        gangs = [
            Gang(
                draw.randint(2, slots // 2),
                draw.randint(1, 2),
                64 * draw.randint(1, 16),
                draw.randint(1, 100),
                draw.randrange(USERS),
            )
            for _ in range(length - waiting)
        ]
        began = time.perf_counter()
        system.enqueue(gangs)
        rate = f"{len(gangs) / (time.perf_counter() - began):,.0f}" if gangs else ""
        waiting = length
        time.sleep(2 if gangs else 0)
        urgent = time_job(work, partial(system.run_job, work.script, URGENT), runs)
        memory = f"{system.megabytes('VmRSS'):,.0f} ({system.megabytes('RssAnon'):,.0f})"
        peak = f"{system.megabytes('VmHWM'):,.0f}"
        if system.count_jobs()[0] != length:
            sys.exit(f"scheduler_bench: {system.count_jobs()[0]} jobs wait instead of {length}")
        yield [f"{length:,}", urgent, memory, peak, rate]
