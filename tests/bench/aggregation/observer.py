"""observer - the processor time that each thread uses in a round

It counts all descendants of this process: ranks, workers and masters. Rank 0 asks for a reading before and after each
round, while all ranks wait (rounds.h).
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import threading
from pathlib import Path
from typing import NamedTuple

PR_SET_CHILD_SUBREAPER = 36


class Usage(NamedTuple):
    """Of one thread."""

    name: str
    seconds: float
    switches: float  # how often it got a core
    faults: float

    def since(self, before: Usage) -> Usage:
        return Usage(
            self.name, self.seconds - before.seconds, self.switches - before.switches, self.faults - before.faults
        )

    def divided(self, by: int) -> Usage:
        return Usage(self.name, self.seconds / by, self.switches / by, self.faults / by)


def adopt_orphans() -> None:
    """Keeps a cluster that detaches itself among the descendants of this process."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def descendants() -> list[str]:
    children: dict[str, list[str]] = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            children.setdefault(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1], []).append(pid)
    found = list(children.get(str(os.getpid()), []))
    for pid in found:
        found += children.get(pid, [])
    return found


def role_of(pid: str) -> str:
    words = Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")
    return words[1] if os.path.basename(words[0]) == "nexus" else "rank"


def read_thread(role: str, pid: str, tid: str) -> Usage:
    """The formats are in proc(5) and in the kernel's sched-stats.rst."""
    with (
        open(f"/proc/{pid}/task/{tid}/stat", "rb", 0) as stat,
        open(f"/proc/{pid}/task/{tid}/schedstat", "rb", 0) as times,
    ):
        name, _, fields = stat.read(1000).decode(errors="replace").partition("(")[2].rpartition(")")
        ns, _, switches = times.read(100).decode().split()
    name = "main" if tid == pid else name.removeprefix("ZMQbg/")
    return Usage(f"{role} {name}", int(ns) / 1e9, int(switches), int(fields.split()[7]))


class Observer(threading.Thread):
    """Serves the ranks that meet in a file, as long as its with block lasts."""

    def __init__(self, file: Path) -> None:
        super().__init__(daemon=True)
        self.rounds: list[list[Usage]] = []
        self.roles: dict[str, str] = {}  # by process
        for ending in ("ask", "go"):
            os.mkfifo(f"{file}.{ending}")
        self.ask, self.go = (os.open(f"{file}.{ending}", os.O_RDWR) for ending in ("ask", "go"))

    def __enter__(self) -> Observer:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        os.write(self.ask, b"q")
        self.join()
        os.close(self.ask)
        os.close(self.go)

    def read_threads(self) -> dict[str, Usage]:
        if not self.roles:
            for pid in descendants():
                with contextlib.suppress(OSError, IndexError):
                    self.roles[pid] = role_of(pid)
        threads = {}
        for pid, role in self.roles.items():
            with contextlib.suppress(OSError):
                for tid in os.listdir(f"/proc/{pid}/task"):
                    with contextlib.suppress(OSError, ValueError, IndexError):
                        threads[tid] = read_thread(role, pid, tid)
        return threads

    def run(self) -> None:
        before: dict[str, Usage] = {}
        while (moment := os.read(self.ask, 1)) != b"q":
            now = self.read_threads()
            if moment == b"e":
                self.rounds.append([usage.since(before[tid]) if tid in before else usage for tid, usage in now.items()])
            before = now
            os.write(self.go, b"g")
