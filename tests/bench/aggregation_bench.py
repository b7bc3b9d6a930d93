"""aggregation_bench - sums tensors with Nexus, gloo, Open MPI and the bare limits, in one run

Each rank is a process. bench/aggregation/ has a rank program for each system; rounds.h says how a round is
measured. The systems take turns; the tables show the medians of all rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Iterator, NamedTuple

BUILD = Path(os.environ["NEXUS_BUILD"]).absolute()
SITES = {"hq": "10.80.1.1", "home": "10.80.2.1"}  # of aggregation/wan
TIMEOUT_S = 600


class Nexus(NamedTuple):
    how: str  # as nexus_rank takes it
    shared_memory: bool = True
    codec: str = "auto"
    tolerance: float = 0
    tunnel: bool = False


SYSTEMS: dict[str, Nexus | str] = {
    "Nexus": Nexus("ordinary"),
    "Nexus, registered": Nexus("registered"),
    "Nexus, update": Nexus("update"),
    "gloo": "gloo_rank",
    "Open MPI": "mpi_rank",
    "memory": "memory_rank copied",
    "memory, registered": "memory_rank registered",
    "Nexus, sockets": Nexus("ordinary", shared_memory=False),
    "Nexus, sockets, registered": Nexus("registered", shared_memory=False),
    "Nexus, sockets, update": Nexus("update", shared_memory=False),
    "libzmq with CURVE": "zmq_rank",
    "Nexus, none": Nexus("ordinary", codec="none"),
    "Nexus, bfloat16": Nexus("ordinary", codec="bfloat16", tolerance=0.01),
    "Nexus, int8": Nexus("ordinary", codec="int8", tolerance=0.03),
    "Nexus, int4": Nexus("ordinary", codec="int4", tolerance=0.3),
    "Nexus, tunnel": Nexus("ordinary", codec="none", tunnel=True),
    "bare TCP": f"tcp_rank {SITES['hq']}",
}
ON_A_MACHINE = ["Nexus", "Nexus, registered", "Nexus, update", "gloo", "Open MPI", "memory", "memory, registered"]
OVER_SOCKETS = ["Nexus, sockets", "Nexus, sockets, registered", "Nexus, sockets, update", "libzmq with CURVE"]
OVER_LINKS = ["gloo", "Nexus, none", "Nexus, bfloat16", "Nexus, int8", "Nexus, int4"]
OVER_PATHS = ["bare TCP", "gloo", "Nexus, none", "Nexus, tunnel"]


class Link(NamedTuple):
    mbit: int
    delay_ms: int  # one way

    def __str__(self) -> str:
        return f"{self.mbit} Mbit/s, {self.delay_ms} ms"


class Case(NamedTuple):
    """A row of a table."""

    ranks: int
    size: int  # of the tensor, in bytes
    repeats: int = 1
    link: Link | None = None

    def __str__(self) -> str:
        size = f"{self.size / 1e6:g} MB" if self.size >= 1e6 else f"{self.size} bytes"
        return f"{self.link or f'{self.ranks} ranks'} | {size}"


class Round(NamedTuple):
    seconds: float
    received: int  # by the link


class Bench:
    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self.options = options
        self.folder = folder
        self.nexus = os.environ.get("BENCH_NEXUS", str(BUILD / "nexus"))
        self.rounds: dict[tuple[str, Case], list[Round]] = {}
        self.failed: set[str] = set()
        self.turn = 0

    # ---- one turn of a system

    def take_turn(self, name: str, case: Case) -> None:
        system = SYSTEMS[name]
        self.turn += 1
        folder = self.folder / str(self.turn)
        folder.mkdir()
        tolerance = system.tolerance if isinstance(system, Nexus) else 0
        # Memory is allocated in the first rounds: they take longer, and do not count.
        warm_up = 1 if case.link else 4
        rounds = warm_up + self.options.rounds
        arguments = [str(x) for x in (folder / "round", case.size, rounds, case.repeats, tolerance)]
        if isinstance(system, Nexus):
            with sites_apart() if system.tunnel else contextlib.nullcontext():
                self.run_job(system, case, arguments)
        else:
            run_ranks(system, case, arguments)
        for line in (folder / "round.out").read_text().splitlines()[warm_up:]:
            seconds, received = line.split()
            self.rounds.setdefault((name, case), []).append(Round(float(seconds), int(received)))

    def run_job(self, system: Nexus, case: Case, arguments: list[str]) -> None:
        job = {
            "name": "bench",
            "gang": {"min": case.ranks},
            "restart": {"attempts": 0},
            "max_runtime": f"{TIMEOUT_S}s",
            "aggregation": {"shards": case.ranks, "codec": system.codec},
            "command": [str(BUILD / "tests/nexus_rank"), *arguments, system.how],
            "env": {} if system.shared_memory else {"NEXUS_SHARED_MEMORY": "0"},
        }
        if case.link:  # each site gets half of the ranks: its worker has 2 cores
            job["resources"] = {"cpu": 4 / case.ranks}
        submitted = subprocess.run([self.nexus, "job", "submit", "-", "--wait"], input=json.dumps(job), text=True,
                                   capture_output=True)
        if submitted.returncode:
            raise RuntimeError((submitted.stdout + submitted.stderr).strip().rpartition("\n")[2].strip())

    def measure(self, names: list[str], cases: list[Case]) -> None:
        for case in cases:
            print(str(case).replace(" | ", ", "), file=sys.stderr)
            if case.link:
                set_link(case.link)
            for turn in range(self.options.turns):
                # The first system of a turn is the last one of the next.
                for name in names[turn % len(names):] + names[:turn % len(names)]:
                    if name in self.failed:
                        continue
                    try:
                        self.take_turn(name, case)
                    except (OSError, RuntimeError) as error:
                        self.failed.add(name)
                        print(f"{name} is left out from now on: {error}", file=sys.stderr)

    # ---- results

    def seconds(self, name: str, case: Case) -> float | None:
        rounds = self.rounds.get((name, case))
        return statistics.median(r.seconds for r in rounds) if rounds else None

    def link_bytes(self, name: str, case: Case) -> float | None:
        """Returns how many bytes a round has sent over the link, in the direction with more."""
        rounds = self.rounds.get((name, case))
        return statistics.median(r.received for r in rounds) if rounds and case.link else None

    def link_used(self, name: str, case: Case) -> float | None:
        """Returns the share of the link's rate that the median round has used."""
        rounds = self.rounds.get((name, case))
        if not rounds or not case.link:
            return None
        return statistics.median(r.received * 8 / r.seconds for r in rounds) / (case.link.mbit * 1e6)

    def print_table(self, title: str, names: list[str], cases: list[Case], peer: str, unit: str) -> None:
        """Each cell has the figure, and in parentheses how many times faster than the peer that is."""
        print(f"\n{title}\n\n| | | {' | '.join(names)} |\n| --- | --- {'| --- ' * len(names)}|")
        for case in cases:
            cells = []
            for name in names:
                seconds, of_peer = self.seconds(name, case), self.seconds(peer, case)
                if seconds is None:
                    cells.append("-")
                    continue
                figure = {"GB/s": case.size / seconds / 1e9, "us": seconds * 1e6, "s": seconds}[unit]
                text = f"{figure:.0f}" if unit == "us" else f"{figure:.2f}"
                cells.append(text if name == peer or not of_peer else f"{text} ({of_peer / seconds:.2f})")
            print(f"| {case} | {' | '.join(cells)} |")

    def print_links(self, names: list[str], cases: list[Case]) -> None:
        print("\nShare of the link's rate that a round uses (MB in the busier direction)\n")
        print(f"| | | {' | '.join(names)} |")
        print(f"| --- | --- {'| --- ' * len(names)}|")
        for case in cases:
            figures = [(self.link_used(name, case), self.link_bytes(name, case)) for name in names]
            cells = ["-" if used is None or size is None else f"{used:.0%} ({size / 1e6:.1f})" for used, size in figures]
            print(f"| {case} | {' | '.join(cells)} |")

    def print_json(self) -> None:
        print(json.dumps([
            {"system": name, "ranks": case.ranks, "bytes": case.size, "link": case.link and case.link._asdict(),
             "seconds": self.seconds(name, case), "link_used": self.link_used(name, case),
             "link_bytes": self.link_bytes(name, case),
             "rounds": [r.seconds for r in rounds]}
            for (name, case), rounds in self.rounds.items()], indent=1))


def run_ranks(system: str, case: Case, arguments: list[str]) -> None:
    """Runs the processes of a peer to their end."""
    program, *how = system.split()
    program = str(BUILD / "tests" / program)
    if not os.path.exists(program):
        raise RuntimeError("its packages were missing when this was built: cmake/packages bench installs them")
    if program.endswith("mpi_rank"):
        commands = [["mpirun", "--allow-run-as-root", "--oversubscribe", "-n", str(case.ranks), program, *arguments]]
    else:
        commands = []
        port = free_port()
        for rank in range(case.ranks):
            site = list(SITES)[rank * len(SITES) // case.ranks]
            inside = ["nsenter", f"--net=/run/netns/{site}", "--"] if case.link else []
            last = how or [SITES[site] if case.link else "127.0.0.1" if "gloo" in program else str(port)]
            commands.append([*inside, program, *arguments, str(rank), str(case.ranks), *last])
    processes = [subprocess.Popen(command, stdin=subprocess.DEVNULL) for command in commands]
    try:
        end = time.monotonic() + TIMEOUT_S
        while any(process.poll() is None for process in processes):
            if any(process.returncode for process in processes) or time.monotonic() > end:
                break
            time.sleep(0.01)
        if any(process.returncode != 0 for process in processes):
            raise RuntimeError("a rank has failed, or a round has taken too long")
    finally:
        for process in processes:
            if process.poll() is None:
                process.terminate()
            process.wait()


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def set_link(link: Link) -> None:
    """Both directions of home's link get these rules. The queue has room for a round trip, as a good router's."""
    queue_kib = max(64, link.mbit * 1000 * 2 * link.delay_ms // 8 // 1024)
    rules = f"rate_kbit={link.mbit * 1000} delay_ms={link.delay_ms} queue_kib={queue_kib}"
    path = Path(os.environ["BENCH_RULES"])
    path.with_suffix(".new").write_text(f"home up {rules}\nhome down {rules}\n")
    path.with_suffix(".new").rename(path)
    time.sleep(0.1)


@contextlib.contextmanager
def sites_apart() -> Iterator[None]:
    """Lets hq and home reach only the master, so that their workers need a tunnel."""
    def route(verb: str) -> None:
        for site, other in zip(SITES, reversed(SITES.values())):
            subprocess.run(["ip", "-n", site, "route", verb, "prohibit", other], check=True)

    route("add")
    try:
        yield
    finally:
        route("del")


def measure_machine(bench: Bench) -> None:
    options = bench.options
    ranks = [2, 4]
    big = [Case(n, int(size * 1e6)) for n in ranks for size in options.megabytes]
    small = [Case(n, size, 20 if options.quick else 200) for n in ranks for size in (4, 65536)]
    os.environ["NEXUS_DIR"] = str(bench.folder / "cluster")
    subprocess.run([bench.nexus, "up", "--detach", "--port", "0", "--masters", "1", "--workers", "1",
                    "--cpu", str(max(ranks))], check=True, stdout=subprocess.DEVNULL)
    try:
        bench.measure(ON_A_MACHINE + OVER_SOCKETS, big)
        bench.measure(ON_A_MACHINE, small)
    finally:
        subprocess.run([bench.nexus, "down"], stdout=subprocess.DEVNULL)
    if not options.json:
        bench.print_table("One machine: GB/s (times gloo)", ON_A_MACHINE, big, "gloo", "GB/s")
        bench.print_table("One machine, small tensors: us (times as fast as gloo)", ON_A_MACHINE, small, "gloo", "us")
        bench.print_table("One machine without shared memory: GB/s (share of libzmq's)", OVER_SOCKETS, big,
                          "libzmq with CURVE", "GB/s")


def measure_links(bench: Bench) -> None:
    options = bench.options
    links = [Link(100, 10), Link(20, 50)] if options.quick else [Link(m, d) for m in (100, 20) for d in (10, 50)]
    cases = [Case(4, int(size * 1e6), link=link) for link in links for size in options.megabytes]
    bench.measure(OVER_LINKS, cases)
    if not options.json:
        bench.print_table("Two sites with two ranks each: seconds a round (times as fast as gloo)", OVER_LINKS, cases,
                          "gloo", "s")
        bench.print_links(OVER_LINKS, cases)


def measure_paths(bench: Bench) -> None:
    cases = [Case(2, int(size * 1e6), link=Link(100, delay)) for delay in (50, 10) for size in bench.options.megabytes]
    bench.measure(OVER_PATHS, cases)
    if not bench.options.json:
        bench.print_table("Two sites with a rank each: seconds a round (share of the speed of bare TCP)", OVER_PATHS,
                          cases, "bare TCP", "s")
        bench.print_table("A tunnel: seconds a round (share of the speed of the direct path)", OVER_PATHS[2:], cases,
                          "Nexus, none", "s")
        bench.print_links(OVER_PATHS, cases)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/bench/run aggregation", description="""Sums tensors of float32 over
        ranks with Nexus, gloo and Open MPI, and measures the limits of this machine.""")
    parser.add_argument("--wan", action="store_true", help="between two sites with slow links, instead of one machine")
    parser.add_argument("--paths", action="store_true", help="like --wan: a direct path and a tunnel beside bare TCP")
    parser.add_argument("--quick", action="store_true", help="about a minute: one turn, fewer rounds")
    parser.add_argument("--json", action="store_true", help="one JSON document instead of tables")
    parser.add_argument("--megabytes", metavar="SIZES", type=lambda text: [float(x) for x in text.split(",")],
                        help="sizes of the tensors; default: 1,10,100; with --wan 1,10; with --paths 40")
    parser.add_argument("--turns", type=int, metavar="N", help="turns of each system; default: 3; with --wan 2")
    parser.add_argument("--rounds", type=int, metavar="N", help="rounds of a turn; default: 5; with --wan 2")
    options = parser.parse_args()
    options.wan |= options.paths
    if options.wan and "BENCH_RULES" not in os.environ:
        script = Path(__file__).parent / "aggregation/wan"
        os.execv(script, [str(script), str(BUILD), *sys.argv[1:]])
    options.megabytes = options.megabytes or ([40] if options.paths else [1, 10] if options.wan else [1, 10, 100])
    options.turns = options.turns or (1 if options.quick else 2 if options.wan else 3)
    options.rounds = options.rounds or (1 if options.quick and options.wan else 2 if options.wan or options.quick else 5)
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        bench = Bench(options, Path(folder))
        (measure_paths if options.paths else measure_links if options.wan else measure_machine)(bench)
        if options.json:
            bench.print_json()
    return 1 if bench.failed else 0


if __name__ == "__main__":
    sys.exit(main())
