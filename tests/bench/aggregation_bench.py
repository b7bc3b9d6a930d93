"""aggregation_bench - sums tensors with Nexus, gloo, Open MPI and the bare limits, in one run

Each rank is a process. aggregation/ has a rank program for each system; rounds.h says how a round is measured. The
systems take turns; the tables show the medians of all rounds.
"""

from __future__ import annotations

import argparse
import collections
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from aggregation.observer import Usage, adopt_orphans
from aggregation.systems import BUILD, Case, Link, Round, System, cluster, set_link

HERE = Path(__file__).parent
SYSTEMS = {
    "torch": System("Nexus, PyTorch", "torch_rank nexus"),
    "communicator": System("Nexus, communicator", "nexus_rank communicator"),
    "aggregators": System("Nexus, aggregators", "nexus_rank ordinary"),
    "registered": System("Nexus, registered", "nexus_rank registered"),
    "update": System("Nexus, update", "nexus_rank update"),
    "tls": System("bare TLS", "tls_rank"),
    "zmq": System("bare CurveZMQ", "zmq_rank"),
    "torch-gloo": System("gloo, PyTorch", "torch_rank gloo"),
    "gloo": System("gloo", "gloo_rank"),
    "mpi": System("Open MPI", "mpi_rank"),
    "copies": System("memory", "memory_rank copied"),
    "in-place": System("memory, registered", "memory_rank registered"),
    "none": System("`none`", "nexus_rank ordinary", "none"),
    "bfloat16": System("`bfloat16`", "nexus_rank ordinary", "bfloat16", 0.01),
    "int8": System("`int8`", "nexus_rank ordinary", "int8", 0.03),
    "int4": System("`int4`", "nexus_rank ordinary", "int4", 0.3),
}
VARIANTS = ["registered", "update", "in-place"]  # to save time, these get 1 GB only if --only names them
SMALL = 100_000  # bytes; smaller tensors measure the delay, not the rate
MB, GB = 10**6, 10**9

Cell = Callable[[str, Case], str]


class Bench:
    def __init__(self, options: argparse.Namespace, folder: Path) -> None:
        self.options = options
        self.folders = (folder / str(i) for i in itertools.count())
        self.rounds: dict[tuple[str, Case], list[Round]] = collections.defaultdict(list)
        self.failed: set[str] = set()

    def choose_cases(self, sizes: dict[int, list[int]], cores: int) -> list[Case]:
        """sizes are the default, by ranks. The ranks claim all cores of the cluster, so they spread evenly."""
        options = self.options
        cases = []
        for ranks in options.ranks or sizes:
            for size in options.sizes or sizes.get(ranks, sizes[8]):
                if options.quick and not (options.ranks or options.sizes) and is_heavy(ranks, size):
                    continue
                warm_up, rounds = (1, 2) if size >= GB else (2, 4) if size > 10 * MB or size < SMALL else (10, 15)
                cases.append(Case(ranks, size, warm_up, options.rounds or rounds, 200 if size < SMALL else 1,
                                  cores // ranks))
        return cases

    def measure(self, names: list[str], cases: list[Case]) -> None:
        names = [name for name in names if name in (self.options.only or names)]
        for _, group in itertools.groupby(cases, lambda case: (case.ranks, case.link)):
            alike = list(group)
            if alike[0].link:
                set_link(alike[0].link)
            for turn in range(self.options.turns or (1 if self.options.quick else 2)):
                due = [case for case in alike if not turn or self.options.turns or not is_heavy(case.ranks, case.size)]
                for name in names[::-1 if turn % 2 else 1] if due else []:
                    if name not in self.failed:
                        self.take_turn(name, due)

    def take_turn(self, name: str, cases: list[Case]) -> None:
        began = time.monotonic()
        cases = [case for case in cases if case.size < GB or name not in VARIANTS or self.options.only]
        if not cases:
            return
        try:
            for case, rounds in SYSTEMS[name].measure(cases, next(self.folders)).items():
                self.rounds[name, case] += rounds
            outcome = f"{time.monotonic() - began:.0f} s"
        except (OSError, RuntimeError) as error:
            self.failed.add(name)
            outcome = f"failed, and is left out from now on: {error}"
        print(f"{SYSTEMS[name].title}, {cases[0].link or f'{cases[0].ranks} ranks'}: {outcome}", file=sys.stderr)

    # ---- figures

    def median(self, name: str, case: Case, figure: Callable[[Round], float]) -> float:
        return statistics.median(map(figure, self.rounds[name, case]))

    def seconds(self, name: str, case: Case) -> float:
        return self.median(name, case, lambda r: r.seconds)

    def processor_seconds(self, name: str, case: Case) -> float:
        return self.median(name, case, lambda r: sum(thread.seconds for thread in r.threads))

    def busiest_share(self, name: str, case: Case) -> float:
        return self.median(name, case, lambda r: max(t.seconds for t in r.threads) / sum(t.seconds for t in r.threads))

    def link_used(self, name: str, case: Case) -> float:
        assert case.link
        return self.median(name, case, lambda r: r.received * 8 / r.seconds) / case.link.mbit / MB

    def beside(self, peer: str, unit: str) -> Cell:
        """The figure, and in parentheses how many times as fast as the peer that is."""
        def cell(name: str, case: Case) -> str:
            seconds = self.seconds(name, case)
            text = {"GB/s": f"{case.size / seconds / GB:.2f}", "us": f"{seconds * 1e6:.0f}", "s": f"{seconds:.2f}"}[unit]
            compared = name != peer and self.rounds[peer, case]
            return f"{text} ({self.seconds(peer, case) / seconds:.2f})" if compared else text
        return cell

    def cost(self, name: str, case: Case) -> str:
        return f"{self.processor_seconds(name, case) / case.size * GB:.2f} ({self.busiest_share(name, case) * 100:.0f} %)"

    # ---- output

    def print_table(self, title: str, names: list[str], cases: list[Case], cell: Cell) -> None:
        names = [name for name in names if any(self.rounds[name, case] for case in cases)]
        if self.options.json or not names:
            return
        head = ["link, delay one way" if cases[0].link else "ranks", "tensor", *(SYSTEMS[name].title for name in names)]
        print(f"\n{title}:\n\n| {' | '.join(head)} |\n{'| --- ' * len(head)}|")
        for case in cases:
            print(f"| {case} | {' | '.join(cell(name, case) if self.rounds[name, case] else '-' for name in names)} |")

    def print_tables(self, place: str, names: list[str], cases: list[Case], limit: str, peer: str) -> None:
        large, small = [c for c in cases if c.size >= SMALL], [c for c in cases if c.size < SMALL]
        self.print_table(f"{place}, GB/s; in parentheses, times as fast as {SYSTEMS[limit].title}", names, large,
                         self.beside(limit, "GB/s"))
        self.print_table(f"{place}, microseconds; in parentheses, times as fast as gloo", names, small,
                         self.beside(peer, "us"))
        self.print_table(f"{place}, processor seconds for each GB; in parentheses, the busiest thread's share", names,
                         large, self.cost)

    def print_threads(self) -> None:
        for (name, case), rounds in self.rounds.items():
            kinds: dict[str, list[Usage]] = collections.defaultdict(list)
            for thread in (thread for r in rounds for thread in r.threads):
                kinds[thread.name].append(thread.divided(len(rounds)))
            rows = sorted(((sum(t.seconds for t in alike), sum(t.switches for t in alike), sum(t.faults for t in alike), kind)
                           for kind, alike in kinds.items()), reverse=True)
            if rows:
                print(f"\n{SYSTEMS[name].title}, {str(case).replace(' |', ' ranks,')}, for each sum:\n\n"
                      "| threads | processor time, us | context switches | page faults |\n| --- | --- | --- | --- |")
            for seconds, switches, faults, kind in rows:
                if seconds > rows[0][0] / 50:
                    print(f"| {kind} | {seconds * 1e6:.0f} | {switches:.1f} | {faults:.0f} |")

    def print_json(self) -> None:
        print(json.dumps([
            {"system": SYSTEMS[name].title, "ranks": case.ranks, "bytes": case.size,
             "link": case.link and case.link._asdict(), "seconds": self.seconds(name, case),
             **({"link_used": self.link_used(name, case)} if case.link else
                {"processor_seconds": self.processor_seconds(name, case),
                 "busiest_share": self.busiest_share(name, case)}),
             "rounds": [r.seconds for r in rounds]}
            for (name, case), rounds in self.rounds.items() if rounds], indent=1))


def is_heavy(ranks: int, size: int) -> bool:
    return ranks > 2 or size >= GB


# ---- sections

def measure_workers(bench: Bench) -> None:
    names = ["torch", "communicator", "aggregators", "tls", "zmq", "torch-gloo"]
    cases = bench.choose_cases({2: [4, 100 * MB, GB], 8: [4, 100 * MB]}, 64)
    with cluster(next(bench.folders), workers=2, cpu=32):
        bench.measure(names, cases)
    bench.print_tables("Two workers", names, cases, "tls", "torch-gloo")


def measure_machine(bench: Bench) -> None:
    names = ["communicator", "aggregators", "registered", "update", "mpi", "gloo", "copies", "in-place"]
    cases = bench.choose_cases({2: [4, MB, 10 * MB, 100 * MB, GB], 8: [4, MB, 10 * MB, 100 * MB]}, 64)
    with cluster(next(bench.folders), workers=1, cpu=64):
        bench.measure(names, cases)
    bench.print_tables("One worker", names, cases, "mpi", "gloo")


def measure_codecs(bench: Bench) -> None:
    options = bench.options
    names = ["gloo", "none", "bfloat16", "int8", "int4"]
    links = [Link(100, 10), Link(20, 50)] if options.quick else [Link(m, d) for m in (100, 20) for d in (10, 50)]
    cases = [Case(4, size, 1, options.rounds or (1 if options.quick else 2), link=link)
             for link in links for size in options.sizes or [MB, 10 * MB]]
    bench.measure(names, cases)
    bench.print_table("Two sites with two ranks each, seconds a round; in parentheses, times as fast as gloo", names,
                      cases, bench.beside("gloo", "s"))
    bench.print_table("The share of the link's rate that a round uses", names, cases,
                      lambda name, case: f"{bench.link_used(name, case):.0%}")


SECTIONS = {"workers": measure_workers, "machine": measure_machine, "codecs": measure_codecs}
PROGRAMS = {"links": "links_bench.py", "memory": "ddp_memory_bench.py"}  # sections that are programs of their own
QUICK_FLAGS = {"links": ["--quick", "--loss", "0", "1", "--only", "nexus", "gloo", "tcp32"], "memory": ["--width", "1024"]}


def run_section(section: str, options: argparse.Namespace) -> bool:
    """Returns whether all its systems have worked."""
    if section in PROGRAMS:
        print(flush=True)
        flags = QUICK_FLAGS[section] if options.quick else []
        return subprocess.run([sys.executable, HERE / PROGRAMS[section], *flags], check=False).returncode == 0
    if section == "codecs" and "BENCH_RULES" not in os.environ:
        flags = [word for word in sys.argv[1:] if word not in {*SECTIONS, *PROGRAMS}]
        return subprocess.run([HERE / "aggregation/wan", BUILD, section, *flags],
                              check=False).returncode == 0
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        bench = Bench(options, Path(folder))
        SECTIONS[section](bench)
        if options.json:
            bench.print_json()
        elif options.threads:
            bench.print_threads()
    sys.stdout.flush()
    return not bench.failed


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/bench/run aggregation", description="""Sums tensors of float32 over
        ranks with Nexus, gloo and Open MPI, and measures the limits of this machine. TORCH_PYTHON names the Python
        with PyTorch; default: /usr/bin/python3.""")
    parser.add_argument("sections", nargs="*", metavar="SECTION", help="""workers: between two workers; machine: on one
        worker; links: over long links with loss; memory: of DDP; codecs: between two sites. Default: all but codecs""")
    parser.add_argument("--quick", action="store_true", help="one turn, neither 8 ranks nor 1 GB, fewer links, a smaller model")
    parser.add_argument("--json", action="store_true", help="a JSON document for each section, except links and memory")
    parser.add_argument("--threads", action="store_true", help="also the processor time of each kind of thread")
    parser.add_argument("--only", metavar="SYSTEMS", type=lambda text: text.split(","), help=", ".join(SYSTEMS))
    parser.add_argument("--ranks", metavar="COUNTS", type=lambda text: [int(x) for x in text.split(",")],
                        help="even numbers up to 64; default: 2,8")
    parser.add_argument("--megabytes", dest="sizes", metavar="SIZES", help="of the tensors; 0 means 4 bytes",
                        type=lambda text: [max(4, int(float(x) * MB) // 4 * 4) for x in text.split(",")])
    parser.add_argument("--turns", type=int, metavar="N", help="of each system; default: 2, with 8 ranks or 1 GB 1")
    parser.add_argument("--rounds", type=int, metavar="N", help="of a turn; default: 2 to 15, by the size")
    options = parser.parse_args()
    for word, known in itertools.chain(((s, [*SECTIONS, *PROGRAMS]) for s in options.sections),
                                       ((s, list(SYSTEMS)) for s in options.only or [])):
        if word not in known:
            parser.error(f"{word} is not one of {', '.join(known)}")
    if any(ranks % 2 or not 2 <= ranks <= 64 for ranks in options.ranks or []):
        parser.error("--ranks takes even numbers from 2 to 64")
    return options


def main() -> int:
    options = parse_options()
    adopt_orphans()
    worked = [run_section(section, options) for section in options.sections or ["workers", "machine", *PROGRAMS]]
    return 0 if all(worked) else 1


if __name__ == "__main__":
    sys.exit(main())
