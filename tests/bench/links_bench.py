"""links_bench - sums a tensor over a long link that loses packets: Nexus beside gloo and plain TCP flows

Two sites (aggregation/wan) have one rank each. An all-reduce then moves the tensor once in each direction, so the
link's rate is the limit. aggregation/rounds.h says how a round is measured.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

BUILD = Path(os.environ["NEXUS_BUILD"]).absolute()
SITES = {"hq": "10.80.1.1", "home": "10.80.2.1"}
TIMEOUT_S = 300


class System(NamedTuple):
    title: str
    program: str = "nexus_rank"
    flows: int = 0  # 0: as many as it wants
    tunnel: bool = False


SYSTEMS = {
    "nexus": System("Nexus"),
    "tunnel": System("Nexus, tunnel", tunnel=True),
    "gloo": System("gloo", "gloo_rank", 1),
    "tcp1": System("1 TCP flow", "tcp_rank", 1),
    "tcp32": System("32 TCP flows", "tcp_rank", 32),
    "tcp64": System("64 TCP flows", "tcp_rank", 64),
}


class Link(NamedTuple):
    mbit: float
    round_trip_ms: float
    loss_percent: float

    def __str__(self) -> str:
        loss = f"{self.loss_percent:g} % loss" if self.loss_percent else "no loss"
        return f"{self.mbit:g} Mbit/s, round trip {self.round_trip_ms:g} ms, {loss}"

    def guess_rate(self, flows: int) -> float:
        """Returns bytes a second, by the formula of Mathis, Semke, Mahdavi and Ott for TCP with loss."""
        rate = self.mbit * 1e6 / 8
        if not self.loss_percent:
            return rate
        return min(rate, float(flows * 1448 / (self.round_trip_ms / 1000) * (120 / self.loss_percent) ** 0.5))


class Result(NamedTuple):
    system: str
    link: Link
    size: int
    rounds: list[float]  # seconds
    tensors: float  # the share of the link's rate that the tensor has used
    packets: float  # the same with headers, acknowledgements and repetitions


def set_link(link: Link) -> None:
    """Both directions of home's link get these rules. The queue has room for a round trip, as a good router's."""
    queue_kib = max(64, link.mbit * 1000 * link.round_trip_ms // 8 // 1024)
    rules = (
        f"rate_kbit={link.mbit * 1000} delay_ms={link.round_trip_ms / 2} queue_kib={queue_kib} "
        f"loss_percent={link.loss_percent}"
    )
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


def run_job(command: list[str]) -> None:
    job = {
        "name": "bench",
        "gang": {"min": 2},
        "resources": {"cpu": 2},
        "restart": {"attempts": 0},
        "max_runtime": f"{TIMEOUT_S}s",
        "aggregation": {"shards": 2, "codec": "none"},
        "command": command,
    }
    ended = subprocess.run(
        [os.environ["BENCH_NEXUS"], "job", "submit", "-", "--wait"],
        input=json.dumps(job),
        text=True,
        capture_output=True,
        check=False,
    )
    if ended.returncode:
        raise RuntimeError((ended.stdout + ended.stderr).strip().rpartition("\n")[2].strip())


def run_peer(system: System, command: list[str]) -> None:
    if not os.path.exists(command[0]):
        raise RuntimeError("its packages were missing when this was built: cmake/packages bench installs them")
    with contextlib.ExitStack() as stack:
        ranks = []
        for rank, (site, address) in enumerate(SITES.items()):
            last = [SITES["hq"], str(system.flows)] if system.program == "tcp_rank" else [address]
            inside = ["nsenter", f"--net=/run/netns/{site}", "--", "timeout", str(TIMEOUT_S)]
            ranks.append(stack.enter_context(subprocess.Popen([*inside, *command, str(rank), "2", *last])))
            stack.callback(ranks[-1].terminate)
        if any(rank.wait() for rank in ranks):
            raise RuntimeError("a rank has failed, or has taken too long")


def measure(name: str, link: Link, options: argparse.Namespace) -> Result:
    """The first round does not count: connections are opened in it, and find their speed."""
    system = SYSTEMS[name]
    size = int(options.megabytes * 1e6 or options.seconds * link.guess_rate(system.flows or 32)) // 4 * 4
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        command = [
            str(BUILD / "tests" / system.program),
            f"{folder}/round",
            str(size),
            str(1 + options.rounds),
            "1",
            "0",
        ]
        with sites_apart() if system.tunnel else contextlib.nullcontext():
            if system.program == "nexus_rank":
                run_job([*command, "ordinary"])
            else:
                run_peer(system, command)
        lines = [[float(word) for word in line.split()] for line in Path(folder, "round.out").read_text().splitlines()]
    rate = link.mbit * 1e6 / 8
    print(f"{link}: {system.title}, {size / 1e6:.1f} MB:", *(f"{line[0]:.2f} s" for line in lines), file=sys.stderr)
    rounds = [line[0] for line in lines[1:]]
    return Result(
        name,
        link,
        size,
        rounds,
        size / statistics.median(rounds) / rate,
        statistics.median(line[1] / line[0] for line in lines[1:]) / rate,
    )


def print_table(results: list[Result], names: list[str], links: list[Link]) -> None:
    cells = {(r.system, r.link): f"{r.tensors * 100:.1f} % ({r.packets * 100:.0f} %)" for r in results}
    print("\nAll-reduce between two sites, cubic: share of the link's rate that tensors use (that all packets use)\n")
    print(f"| | {' | '.join(SYSTEMS[name].title for name in names)} |\n{'| --- ' * (len(names) + 1)}|")
    for link in links:
        print(f"| {link} | {' | '.join(cells.get((name, link), '-') for name in names)} |")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tests/bench/run links",
        description="""Sums a tensor over an emulated link
        with Nexus, directly and through a tunnel, and with gloo, beside plain TCP flows. Takes four minutes.""",
    )
    parser.add_argument(
        "--loss",
        nargs="+",
        type=float,
        default=[0, 0.1, 1],
        metavar="PERCENT",
        help="packets that are lost in each direction, for each row; default: 0 0.1 1",
    )
    parser.add_argument("--only", nargs="+", choices=SYSTEMS, default=list(SYSTEMS), help="these columns")
    parser.add_argument("--mbit", type=float, default=100, help="rate of the link; default: 100")
    parser.add_argument("--round-trip", type=float, default=100, metavar="MS", help="default: 100")
    parser.add_argument(
        "--seconds", type=float, default=4, help="a tensor is so large that a round should take this long"
    )
    parser.add_argument("--megabytes", type=float, default=0, help="one size for all tensors instead")
    parser.add_argument("--rounds", type=int, default=2, metavar="N", help="that count; default: 2")
    parser.add_argument("--quick", dest="rounds", action="store_const", const=1, help="one round")
    parser.add_argument("--json", action="store_true", help="one JSON document instead of a table")
    options = parser.parse_args()
    if min(options.mbit, options.round_trip, options.seconds, options.rounds) <= 0 or min(options.loss) < 0:
        parser.error("numbers must be positive")
    return options


def main() -> int:
    options = parse_options()
    if "BENCH_RULES" not in os.environ:
        script = Path(__file__).parent / "aggregation/wan"
        os.execve(script, [str(script), str(BUILD), *sys.argv[1:]], {**os.environ, "BENCH_PROGRAM": __file__})
    links = [Link(options.mbit, options.round_trip, loss) for loss in options.loss]
    results = []
    for link in links:
        set_link(link)
        for name in options.only:
            try:
                results.append(measure(name, link, options))
            except (OSError, RuntimeError) as error:
                print(f"{link}: {SYSTEMS[name].title} is left out: {error}", file=sys.stderr)
    if options.json:
        print(json.dumps([{**result._asdict(), "link": result.link._asdict()} for result in results], indent=1))
    else:
        print_table(results, options.only, links)
    return int(len(results) < len(links) * len(options.only))


if __name__ == "__main__":
    sys.exit(main())
