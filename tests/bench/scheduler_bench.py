"""How fast jobs start, beside Slurm. scheduler/README.md describes the method.

sections:
  latency     one short job on an idle cluster
  throughput  many short jobs
  queue       an urgent job behind waiting gangs, and the memory of the master
  workers     placements on simulated workers; only Nexus

systems:
  limit, nexus, nexus-3 (three masters), slurm
"""

from __future__ import annotations

import argparse
import itertools
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from scheduler import many_workers, real_jobs
from scheduler.systems import System, start_nexus, start_slurm

SECTIONS = ("latency", "throughput", "queue", "workers")
SYSTEMS = {"limit": "the limit: fork and exec", "nexus": "Nexus", "nexus-3": "Nexus, three masters", "slurm": "Slurm"}


def numbers(text: str) -> list[int]:
    return sorted(map(int, text.split(",")))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "tests/bench/run scheduler", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("sections", nargs="*", metavar="SECTION", help="default: all")
    add("--only", type=lambda text: text.split(","), default=list(SYSTEMS), metavar="SYSTEMS", help="default: all")
    add(
        "--slots",
        type=numbers,
        default=[8, 128],
        help="cores that the worker and slurmd offer; only throughput uses more than the lowest; default: 8,128",
    )
    add("--runs", type=int, default=15, help="runs for each time; default: 15")
    add("--jobs", type=int, default=300, help="jobs for each rate; default: 300")
    add(
        "--queues",
        type=numbers,
        default=[0, 5000, 50000],
        metavar="LENGTHS",
        help="numbers of waiting gangs; default: 0,5000,50000",
    )
    add(
        "--slurm-queue",
        type=int,
        default=5000,
        metavar="LENGTH",
        help="the longest queue for Slurm, which needs an sbatch for each gang; default: 5000",
    )
    add(
        "--slurm-parameters",
        default="batch_sched_delay=0,sched_min_interval=0",
        metavar="TEXT",
        help="its SchedulerParameters; default: %(default)s",
    )
    add("--workers", type=int, default=5000, help="simulated workers; default: 5000")
    options = parser.parse_args()
    for name in sorted({*options.sections} - {*SECTIONS} | {*options.only} - {*SYSTEMS}):
        parser.error(f"{name} is no section and no system; --help lists them")
    if options.slots[0] < 4 or min(options.runs, options.jobs, options.workers) < 1:
        parser.error("--slots must be at least 4, and other numbers at least 1")
    options.sections = options.sections or SECTIONS
    return options


def enter_own_network() -> None:
    """Starts this program again with nothing but loopback, because srun listens on all addresses."""
    if os.environ.get("SCHEDULER_BENCH_ISOLATED"):
        return
    if not shutil.which("slurmctld", path=f"{os.environ['PATH']}:/usr/sbin"):
        sys.exit("scheduler_bench: Slurm is missing; cmake/packages bench installs it, and --only nexus needs none")
    os.environ["SCHEDULER_BENCH_ISOLATED"] = "1"
    user = ["--map-current-user", "--keep-caps"] if os.geteuid() else []
    # Slurm resolves with AI_ADDRCONFIG, for which 127.0.0.1 is no address.
    script = 'ip link set lo up; ip address add 127.0.0.2/8 dev lo; hostname localhost; exec "$@"'
    os.execvp("unshare", ["unshare", *user, "--net", "--uts", "sh", "-ec", script, "sh", sys.executable, *sys.argv])


def print_row(*cells: str) -> None:
    print("|" + "".join(f" {cell} |" if cell else " |" for cell in cells), flush=True)


def print_head(*cells: str) -> None:
    print()
    print_row(*cells)
    print_row(*["---"] * len(cells))


class Bench:
    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self.options, self.folder, self.work = options, folder, real_jobs.Work(folder)
        self.numbers, self.slots = itertools.count(), options.slots[0]

    @contextmanager
    def start(self, name: str, slots: int) -> Iterator[System | None]:
        folder = self.folder / f"{next(self.numbers)}-{name}"
        if name == "limit":
            yield None
        elif name == "slurm":
            with start_slurm(folder, slots, self.options.slurm_parameters) as slurm:
                yield slurm
        else:
            with start_nexus(folder, slots, 3 if name == "nexus-3" else 1) as nexus:
                yield nexus

    def systems(self, names: Sequence[str] = tuple(SYSTEMS)) -> Iterator[str]:
        return (name for name in names if name in self.options.only)

    def latency(self) -> None:
        print_head("", "run a job and wait, ms", "submit a job, until it runs, ms")
        for name in self.systems():
            with self.start(name, self.slots) as system:
                print_row(SYSTEMS[name], *real_jobs.latency(system, self.work, self.options.runs))

    def throughput(self) -> None:
        print_head("jobs a second", "slots", "run each job and wait", "submit each job", "submit one array")
        for name in self.systems():
            for slots in self.options.slots[: None if name in ("nexus", "slurm") else 1]:
                with self.start(name, slots) as system:
                    print_row(
                        SYSTEMS[name],
                        str(slots) if system else "",
                        *real_jobs.throughput(system, self.work, self.options.jobs),
                    )

    def queue(self) -> None:
        print_head(
            "",
            "waiting gangs",
            "urgent job, ms",
            "memory, MB (without mapped files)",
            "peak, MB",
            "gangs submitted a second",
        )
        for name in self.systems(("nexus", "slurm")):
            lengths = [n for n in self.options.queues if name != "slurm" or n <= self.options.slurm_queue]
            with self.start(name, self.slots) as system:
                assert system
                for row in real_jobs.behind_queue(system, self.work, lengths, self.slots, self.options.runs):
                    print_row(SYSTEMS[name], *row)

    def workers(self) -> None:
        if "nexus" not in self.options.only:
            return
        print_head(f"{self.options.workers:,} workers", "", "processor time of the master", "its memory, MB")
        with start_nexus(self.folder / "workers-nexus", slots=0) as nexus:
            for row in many_workers.measure(nexus, self.options.workers, self.options.runs):
                print_row(*row)


def main() -> None:
    options = parse_options()
    if "slurm" in options.only and set(options.sections) != {"workers"}:
        enter_own_network()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the daemons are stopped
    with tempfile.TemporaryDirectory(prefix="scheduler-") as folder:
        os.chmod(folder, 0o755)
        bench = Bench(options, Path(folder))
        for section in options.sections:
            getattr(bench, section)()


if __name__ == "__main__":
    main()
