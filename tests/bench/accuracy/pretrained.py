"""The part "pretrained": which share of the gain of synchronous training DiLoCo keeps, on links of three speeds.

The *ratio* is the time in which the link carries the trained parameters in float32, in steps. Steps have an emulated duration, and the
links follow from it. They are slow from the first step to the final model. One machine and synchronous training run without Nexus.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import statistics
import subprocess
import sys
from typing import NamedTuple

from accuracy.cluster import BUILD, HERE, PYTHON, Job
from accuracy.trainings import ALONE, SYNCHRONOUS, Result, Results, read_result

WORKLOADS, SIZES, RATIOS, KINDS = ("all weights", "LoRA", "random weights"), (4, 8), (1, 50, 400), ("fixed", "elastic")
STEPS, RANK_SECONDS = 300, 0.07  # a step lasts so long for each rank, because all share two cores


class Training(NamedTuple):
    """What pretrained_rank.py does."""

    way: str
    seed: int
    workload: str
    ranks: int
    steps: int
    data: str  # a file
    ratio: int = 0  # 0: one process has the batches of all ranks
    step_seconds: float = 0.0
    rules: str = ""  # the file of the emulator

    @property
    def command(self) -> list[str]:
        return [PYTHON, str(HERE / "pretrained_rank.py"), json.dumps(self._asdict())]


def run(training: Training) -> Result:
    if not training.ratio:
        done = subprocess.run(training.command, stdout=subprocess.PIPE, text=True, check=True,
                              env={**os.environ, "PYTHONPATH": str(BUILD / "python")})
        return dict(json.loads(done.stdout.removeprefix("result ")))
    gang = {"min": training.ranks} if training.way.startswith("fixed") else {"min": 2, "max": training.ranks, "elastic": True}
    aggregation = {"shards": training.ranks, "chunk_size": "32KiB"}  # so each fragment has several aggregators, as of a large model
    return read_result(Job(training.command, gang=gang, aggregation=aggregation))


def describe(results: Results, row: str, way: str) -> str:
    alone, synchronous, found = (results.find(row, one) for one in (ALONE, SYNCHRONOUS, way))
    kept = [(alone[seed]["loss"] - one["loss"]) / (alone[seed]["loss"] - synchronous[seed]["loss"]) for seed, one in found.items()]
    if not kept:
        return "-"
    waiting = statistics.mean(one["waiting"] for one in found.values())
    return f"{statistics.mean(kept):.0%} ({min(kept):.0%} to {max(kept):.0%}), waits {waiting:.0%}".replace("%", " %")


def measure(options: argparse.Namespace) -> None:
    results, ways = Results(options), list(itertools.product(KINDS, RATIOS))
    data, steps = str(results.folder / "pythia.pt"), STEPS // (5 if options.quick else 1)
    for ranks in [int(os.environ["SITES"])] if "BENCH_RULES" in os.environ else SIZES:
        for seed, workload in itertools.product(range(1, options.seeds + 1), WORKLOADS):
            row, training = f"{workload}, {ranks} ranks", Training(SYNCHRONOUS, seed, workload, ranks, steps, data)
            if options.rows and row not in options.rows:
                continue
            results.measure(row, training._replace(way=ALONE, ranks=1), run, needed=True)
            results.measure(row, training, run, needed=True)
            for kind, ratio in ways if "BENCH_RULES" in os.environ else ():
                results.measure(row, training._replace(way=f"{kind} {ratio}", ratio=ratio, step_seconds=RANK_SECONDS * ranks,
                                                       rules=os.environ["BENCH_RULES"]), run)
        if "BENCH_RULES" in os.environ:
            return
        others = [word for word in sys.argv[1:] if word not in options.parts]  # this part runs again, in the emulated network
        subprocess.run([HERE / "sites", BUILD, sys.executable, sys.argv[0], "pretrained", *others], check=True,
                       env={**os.environ, "SITES": str(ranks)})
    print(f"\n| kept gain | {' | '.join(f'{kind} {ratio}' for kind, ratio in ways)} |\n{'| --- ' * (len(ways) + 1)}|")
    for row in (f"{workload}, {ranks} ranks" for workload in WORKLOADS for ranks in SIZES):
        print(f"| {row} | {' | '.join(describe(results, row, f'{kind} {ratio}') for kind, ratio in ways)} |")
