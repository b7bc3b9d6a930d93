"""The schedulers that scheduler_bench compares. Each one starts in a folder of its own, with the same slots."""

from __future__ import annotations

import getpass
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

USERS = 8
URGENT = 1000  # a priority
PATIENCE_S = 600
TRIES = 5  # of a request to a busy master, as its clients make


@dataclass(frozen=True)
class Gang:
    """A job that only sleeps."""

    ranks: int
    cores: int = 1
    mebibytes: int = 64
    priority: int = 1
    user: int = 0


def wait_until(condition: Callable[[], object], what: str, pause_s: float = 0.02) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"scheduler_bench: waited {PATIENCE_S} s for {what}")
        time.sleep(pause_s)


class System(ABC):
    pid: int  # of the process that schedules

    def __init__(self, folder: Path, **variables: str) -> None:
        folder.mkdir()
        self.folder = folder
        self.environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin", "HOME": str(folder), **variables}

    def run(self, *command: str | Path) -> str:
        done = subprocess.run(
            command,
            env=self.environment,
            cwd=self.folder,
            text=True,
            capture_output=True,
            stdin=subprocess.DEVNULL,
            check=False,
        )
        if done.returncode:
            sys.exit(f"scheduler_bench: {' '.join(map(str, command))}: {done.stdout}{done.stderr}")
        return done.stdout

    def megabytes(self, field: str) -> float:
        """Returns a size in /proc/PID/status of the process that schedules."""
        found = re.search(rf"{field}:\s*(\d+) kB", Path(f"/proc/{self.pid}/status").read_text())
        assert found
        return int(found[1]) * 1024 / 1e6

    def processor_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    @abstractmethod
    def run_job(self, script: Path, priority: int = 1) -> None:
        """Runs the script as a job, and returns when that has succeeded."""

    @abstractmethod
    def submit(self, script: Path, array: int = 0) -> None:
        """Submits the script as a job, or as an array of so many jobs."""

    @abstractmethod
    def enqueue(self, gangs: Sequence[Gang]) -> None:
        """Submits each gang as a job of its own, in the fastest way."""

    @abstractmethod
    def count_jobs(self) -> tuple[int, int]:
        """Returns how many jobs wait, and how many have slots. Ends the benchmark if a job has failed."""


class Nexus(System):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, NEXUS_DIR=str(folder / "cluster"))
        self.program = Path(os.environ["NEXUS_BUILD"], "nexus").absolute()
        self.tokens: list[str] = []

    def nexus(self, *arguments: str | Path) -> str:
        return self.run(self.program, *arguments)

    def status(self) -> Any:
        return json.loads(self.nexus("status", "--json", "--patience", "60"))

    def run_job(self, script: Path, priority: int = 1) -> None:
        self.nexus("job", "submit", script, "--memory", "32MiB", "--priority", str(priority), "--wait")

    def submit(self, script: Path, array: int = 0) -> None:
        self.nexus("job", "submit", script, "--memory", "32MiB", *(["--array", f"1-{array}"] if array else []))

    def post_jobs(self, jobs: Sequence[tuple[int, dict[str, Any]]]) -> None:
        """Submits pairs of a user and a job over HTTPS, on 32 connections."""
        self.tokens = self.tokens or [
            self.nexus("token", "create", f"user-{user}", "--role", "submitter").strip() for user in range(USERS)
        ]
        address = self.status()["masters"][0]["api"].removeprefix("https://")
        context = ssl.create_default_context(cafile=self.folder / "cluster/authority.pem")

        def post(share: int) -> None:
            connection = http.client.HTTPSConnection(address, context=context)
            for user, job in jobs[share::32]:
                headers = {
                    "Authorization": f"Bearer {self.tokens[user]}",
                    "Content-Type": "application/json",
                    "Idempotency-Key": os.urandom(16).hex(),
                }
                for _ in range(TRIES):
                    connection.request("POST", "/api/v1/jobs", json.dumps(job).encode(), headers)
                    answer = connection.getresponse()
                    text = answer.read()
                    if answer.status not in (503, 504):
                        break
                if answer.status >= 300:
                    sys.exit(f"scheduler_bench: a job was refused: {text.decode()}")
            connection.close()

        with ThreadPoolExecutor(32) as pool:
            list(pool.map(post, range(32)))

    def enqueue(self, gangs: Sequence[Gang]) -> None:
        self.post_jobs(
            [
                (
                    gang.user,
                    {
                        "name": "gang",
                        "command": ["sleep", "3600"],
                        "gang": {"min": gang.ranks},
                        "resources": {"cpu": gang.cores, "memory": gang.mebibytes << 20},
                        "priority": gang.priority,
                    },
                )
                for gang in gangs
            ]
        )

    def count_jobs(self) -> tuple[int, int]:
        jobs = self.status()["jobs"]
        if jobs["failed"]:
            sys.exit(f"scheduler_bench: jobs have failed:\n{self.nexus('job', 'list', '--phase', 'failed')}")
        return jobs["queued"], jobs["total"] - jobs["queued"] - jobs["succeeded"] - jobs["cancelled"]


@contextmanager
def start_nexus(folder: Path, slots: int, masters: int = 1) -> Iterator[Nexus]:
    """Starts the masters, and a worker unless slots is 0."""
    system = Nexus(folder)
    system.nexus(
        "up",
        "--detach",
        "--port",
        "0",
        "--sites",
        "1",
        "--masters",
        str(masters),
        "--workers",
        "1" if slots else "0",
        "--cpu",
        str(slots or 1),
    )
    try:
        system.pid = int((folder / "cluster" / system.status()["leader"] / "node.lock").read_text())
        yield system
    finally:
        system.nexus("down")


class Slurm(System):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, SLURM_CONF=str(folder / "slurm.conf"))

    def run_job(self, script: Path, priority: int = 1) -> None:
        self.run("srun", "--mem-per-cpu=32", f"--priority={priority}", script)

    def submit(self, script: Path, array: int = 0) -> None:
        self.run("sbatch", "--mem-per-cpu=32", *([f"--array=1-{array}"] if array else []), script)

    def enqueue(self, gangs: Sequence[Gang]) -> None:
        def submit(gang: Gang) -> None:
            self.run(
                "sbatch",
                f"--ntasks={gang.ranks}",
                f"--cpus-per-task={gang.cores}",
                f"--mem-per-cpu={gang.mebibytes // gang.cores}",
                f"--priority={gang.priority}",
                "--wrap=exec sleep 3600",
            )

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(submit, gangs))

    def count_jobs(self) -> tuple[int, int]:
        states = self.run("squeue", "--noheader", "--array", "--states=all", "--format=%t").split()
        if "F" in states:
            sys.exit(f"scheduler_bench: jobs have failed:\n{self.run('squeue', '--states=F')}")
        return states.count("PD"), len(states) - sum(map(states.count, ("PD", "CD", "CA")))


# The settings from Slurm's "High Throughput Computing Administration Guide". Its example delays the scheduler by
# seconds, which suits thousands of slots; few slots would stand empty meanwhile. Without an epilog, the slot of a
# batch job is filled only once a second.
SLURM_CONF = """\
ClusterName=bench
SlurmctldHost={host}(127.0.0.1)
CommunicationParameters=NoCtldInAddrAny,NoInAddrAny
SlurmUser={user}
SlurmdUser={user}
AuthInfo=socket={folder}/munge.socket
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/spool
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/slurmd.pid
MailProg=/bin/true
Epilog=/bin/true
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
AccountingStorageType=accounting_storage/none
JobAcctGatherType=jobacct_gather/none
JobCompType=jobcomp/none
PriorityType=priority/basic
SchedulerType=sched/builtin
SchedulerParameters={parameters}
MaxJobCount=200000
MaxArraySize=20001
MinJobAge=2
MessageTimeout=60
SlurmctldDebug=error
SlurmdDebug=error
SlurmdParameters=config_overrides
NodeName={host} NodeAddr=127.0.0.1 CPUs={slots} RealMemory=65536
PartitionName=all Nodes=ALL Default=YES
"""


@contextmanager
def start_slurm(folder: Path, slots: int, parameters: str) -> Iterator[Slurm]:
    """Starts munged, slurmctld and slurmd. The caller has a network of its own, so their usual ports are free."""
    system = Slurm(folder)
    (folder / "slurm.conf").write_text(
        SLURM_CONF.format(
            host=socket.gethostname(), user=getpass.getuser(), folder=folder, slots=slots, parameters=parameters
        )
    )
    (folder / "munge.key").touch(0o600)
    (folder / "munge.key").write_bytes(os.urandom(128))
    with ExitStack() as daemons:

        def start(*command: str) -> subprocess.Popen[bytes]:
            log = daemons.enter_context((folder / f"{command[0]}.log").open("w"))
            daemon = daemons.enter_context(
                subprocess.Popen(
                    command, env=system.environment, cwd=folder, stdout=log, stderr=log, start_new_session=True
                )
            )
            daemons.callback(daemon.terminate)
            return daemon

        def wait_for(daemon: subprocess.Popen[bytes], name: str, condition: Callable[[], bool]) -> None:
            wait_until(lambda: daemon.poll() is not None or condition(), name)
            if daemon.poll() is not None:
                sys.exit(f"scheduler_bench: {name} has ended:\n{(folder / f'{name}.log').read_text()}")

        munged = start(
            "munged",
            "--foreground",
            "--num-threads=10",
            *(f"--{name}-file={folder}/munge.{name}" for name in ("key", "pid", "seed")),
            f"--socket={folder}/munge.socket",
        )
        wait_for(munged, "munged", (folder / "munge.socket").exists)
        controller = start("slurmctld", "-D")
        system.pid = controller.pid
        wait_for(controller, "slurmctld", (folder / "state/last_config_lite").exists)
        wait_for(start("slurmd", "-D"), "slurmd", lambda: system.run("sinfo", "--noheader", "--format=%t") == "idle\n")
        try:
            yield system
        finally:
            for state in ("pending", "running"):
                system.run("scancel", "--partition=all", f"--state={state}")
            wait_until(lambda: system.count_jobs() == (0, 0), "the end of Slurm's jobs")
