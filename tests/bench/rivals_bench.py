"""rivals_bench - the same training under Nexus, torchft, torchrun and Ray Train

rivals/README.md describes the method. In rivals/, work.py is the training, systems.py and learn_*.py set the systems
up, trial.py measures times, and judge.py accuracy.
"""

import argparse
import json
import math
import os
import signal
import statistics
import subprocess
import sys
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from accuracy.cluster import BUILD
from accuracy.fashion import DATA
from rivals import trial
from rivals.systems import SYSTEMS


class Variant(NamedTuple):
    """Nexus has its defaults, and each rival its best compression and overlap, unless the settings are equal."""

    title: str
    systems: tuple[str, ...] = tuple(SYSTEMS)
    scenarios: tuple[str, ...] = ("calm",)
    is_equal: bool = False  # all systems wait for an exchange of float32, after the same number of steps
    width: int = 1900
    nets: int = 1  # side by side in the model
    step: float = 0.15  # seconds
    every: int = 20  # steps of a cycle
    overlap: int = 4  # steps that an exchange of a rival needs
    mbit: int = 0
    warm_up: int = 0  # cycles
    seconds: float = 60  # the least length of the scenarios calm and accuracy
    accuracy: float = 0  # in percent: the goal of the scenario accuracy
    judged_seconds: int = 5  # between two models that are tested
    rate: float = 0.01


CHANCE = 10  # percent: the accuracy of a new model
#: A run has made a scenario if it has this figure.
SCENARIOS = {"calm": "useful", "slow": "slow", "vanish": "stand", "accuracy": "curve"}
MERGING = tuple(name for name, system in SYSTEMS.items() if system.merges)
JUDGED = Variant("time to 80 % accuracy", MERGING, ("accuracy",), width=580, nets=8, accuracy=80, seconds=70)
LONG = JUDGED._replace(systems=("fixed", "elastic", "torchft"), accuracy=88, seconds=675, judged_seconds=15)
RATES = (0.0025, 0.005, 0.01, 0.02)
USUAL = {
    "base": Variant("10 million parameters"),
    "link": Variant("100 Mbit/s", mbit=100, overlap=19),
    "large": Variant("100 million parameters", width=6340, step=2, every=10, seconds=100),
    "accuracy": JUDGED,
    "accuracy-link": JUDGED._replace(title="the same at 100 Mbit/s", mbit=100, overlap=19, seconds=120),
    "equal": Variant("equal settings", scenarios=("calm", "slow", "vanish"), is_equal=True, warm_up=1, seconds=15),
    "equal-large": Variant(
        "equal settings, 100 million", is_equal=True, width=6340, step=2, every=10, warm_up=1, seconds=15
    ),
}
VARIANTS = {
    **USUAL,
    **{
        f"long-{rate}": LONG._replace(title=f"time to {LONG.accuracy} % at the rate {rate}", rate=rate)
        for rate in RATES
    },
}
ROWS = (
    ("useful", "useful steps, % of the ideal", 0),
    ("pause", "pause of an exchange, s", 2),
    ("processor", "processor time of a step, ms", 0),
    ("between", "loss between exchanges, ms a step", 1),
    ("every", "steps of a cycle", 0),
    ("sent", "sent in a cycle, MB", 0),
    ("memory", "memory, GB", 1),
    ("slow", "one learner 3 times slower: useful steps, %", 0),
    ("stand", "a machine vanishes: the others stand, s", 1),
    ("accuracy", "until the accuracy, s", 0),
    ("last", "accuracy in the end, %", 1),
)


def format_range(values, digits, middle=statistics.median, at_least=0.0):
    """An infinite value is a wait whose end was not seen."""
    if not values:
        return ""
    usual, low, high = (
        f"over {int(at_least)}" if math.isinf(one) else f"{round(one, digits) + 0:.{digits}f}"
        for one in (middle(values), min(values), max(values))
    )
    return usual if low == high else f"{usual} ({low} to {high})"


def read_curve(curve, goal):
    """Returns when a curve of seconds and accuracies first reaches the goal, and the mean of its last fifth."""
    crossings = (
        ended - (ended - began) * (high - goal) / (high - low)
        for (began, low), (ended, high) in pairwise([(0, CHANCE), *curve])
        if high >= goal
    )
    last = statistics.mean(accuracy for _, accuracy in curve[len(curve) * 4 // 5 :])
    return {"accuracy": next(crossings, math.inf), "at least": curve[-1][0], "last": last}


def describe_times(runs, goal):
    runs = [{**run, **read_curve(run["curve"], goal)} if "curve" in run else run for run in runs]
    at_least = min((run["at least"] for run in runs if "at least" in run), default=0)
    cells = {
        title: format_range([run[key] for run in runs if key in run], digits, at_least=at_least)
        for key, title, digits in ROWS
    }
    counts = [sum(key in run for run in runs) for key in SCENARIOS.values()]
    return {**cells, "runs": ", ".join(str(count) for count in counts if count)}


def print_table(name, runs):
    found = {system: own for system in VARIANTS[name].systems if (own := select(runs, name, system))}
    columns = {SYSTEMS[system].title: describe_times(own, VARIANTS[name].accuracy) for system, own in found.items()}
    if columns:
        rows = [[title, *(cells[title] for cells in columns.values())] for title in next(iter(columns.values()))]
        for row in [
            [VARIANTS[name].title, *columns],
            ["---"] * (len(columns) + 1),
            *(row for row in rows if any(row[1:])),
        ]:
            print("| " + " | ".join(row) + " |")
        print()


def select(runs, variant, system):
    return [run for run in runs if (run["variant"], run["system"]) == (variant, system)]


def parse_options():
    def names(known, default=()):
        def parse(text):
            if unknown := [name for name in text.split(",") if name not in known]:
                raise argparse.ArgumentTypeError(f"there is no {unknown[0]!r}: choose from {', '.join(known)}")
            return text.split(",")

        return {
            "type": parse,
            "default": list(default or known),
            "metavar": "NAMES",
            "help": f"of {','.join(known)}; default: {','.join(default) or 'all'}",
        }

    parser = argparse.ArgumentParser(
        prog="tests/bench/run rivals",
        description="""Runs the same training under Nexus and its rivals,
        and prints tables of all runs in the results. It needs root and a quiet machine.""",
    )
    parser.add_argument("--variants", **names(VARIANTS, USUAL))
    parser.add_argument("--systems", **names(SYSTEMS))
    parser.add_argument("--scenarios", **names(SCENARIOS))
    parser.add_argument(
        "--repeats",
        type=int,
        default=3,
        metavar="N",
        help="make runs until the results have so many of each; 0 only prints; default: 3",
    )
    parser.add_argument(
        "--results",
        type=Path,
        default=BUILD / "rivals",
        metavar="FOLDER",
        help="keeps each finished run as a line of runs.jsonl, and the newest logs; default: %(default)s",
    )
    parser.add_argument(
        "--again",
        action="store_true",
        help="first remove the selected variants of the selected systems from the results",
    )
    parser.add_argument(
        "--patience",
        type=float,
        default=45,
        metavar="SECONDS",
        help="wait so long after a machine has vanished; default: 45",
    )
    options = parser.parse_args()
    if options.repeats and not Path(DATA).exists():
        parser.exit(69, f"{parser.prog}: {DATA} is missing: cmake/packages build bench installs it\n")
    if options.repeats and os.geteuid():
        parser.exit(77, f"{parser.prog}: the machines are namespaces, which need root: use sudo\n")
    return options


def measure(options, name, system, runs, repeat):
    """Makes a run unless the results have enough. Returns its figures: none if it was not needed, and None if it has failed."""
    variant = VARIANTS[name]
    scenarios = [
        one
        for one in variant.scenarios
        if one in options.scenarios
        and (one != "vanish" or SYSTEMS[system].merges)
        and sum(SCENARIOS[one] in run for run in runs) <= repeat
    ]
    if not scenarios:
        return {}
    environment = subprocess.check_output([Path(__file__).parents[1] / "pypi", "rivals"], text=True).strip()
    settings = {"environment": environment, "data": str(DATA)}
    return trial.run(
        {**settings, **variant._asdict(), "system": system, "scenarios": scenarios, "patience": options.patience},
        options.results / f"{name}-{system}",
    )


def main():
    options, has_failed = parse_options(), False
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that clusters and folders are removed
    options.results.mkdir(parents=True, exist_ok=True)
    path = options.results / "runs.jsonl"
    runs = [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []
    chosen = [
        (name, system) for name in options.variants for system in options.systems if system in VARIANTS[name].systems
    ]
    if options.again:
        runs = [run for run in runs if (run["variant"], run["system"]) not in chosen]
        path.write_text("".join(json.dumps(run) + "\n" for run in runs))
    for repeat in range(options.repeats):
        for name, system in chosen[:: -1 if repeat % 2 else 1]:  # so that a drift of the machine's speed favours none
            began, figures = time.time(), measure(options, name, system, select(runs, name, system), repeat)
            if figures is None:
                has_failed = True
                print(f"{name}, {system}: failed; see {options.results}/{name}-{system}", file=sys.stderr)
            elif figures:
                runs.append({"variant": name, "system": system, **figures})
                with open(path, "a") as file:
                    print(json.dumps(runs[-1]), file=file)
                print(f"{name}, {system}: {time.time() - began:.0f} s", file=sys.stderr)
    for name in options.variants:
        print_table(name, runs)
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
