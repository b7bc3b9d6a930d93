"""The part "pretrained": which share of the gain of synchronous training DiLoCo keeps, on links of three speeds.

The *ratio* is the time in which the link carries the trained parameters in float32, in steps. Steps have an emulated duration, and the
links follow from it. They are slow from the first step to the final model. The ratio 1 is that of the loopback device: the emulator
is not so fast. One machine and synchronous training run without Nexus.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
from typing import NamedTuple

from accuracy.cluster import BUILD, HERE, PYTHON, Job, local_cluster
from accuracy.trainings import ALONE, SYNCHRONOUS, Result, Results, read_result

#: The bytes of a fragment, 16 of which must hold the model, and a factor for the duration of a step.
WORKLOADS = {"all weights": (384 << 10, 1), "LoRA": (384 << 10, 1), "wide, random weights": (720 << 10, 1.5)}
SIZES, RATIOS, KINDS = (4, 8), (1, 50, 400), ("fixed", "elastic")
STEPS = 300
#: By ratio. A step lasts so long for each rank, because all share two cores. The first is the time of an exchange on the loopback device.
RANK_SECONDS = {1: 0.04, 50: 0.04, 400: 0.02}
KEEP_MEMORY = ("MALLOC_TRIM_THRESHOLD_=2000000000", "MALLOC_MMAP_THRESHOLD_=30000000")  # page faults would take a fifth of a step


class Training(NamedTuple):
    """What pretrained_rank.py does."""

    way: str
    seed: int
    workload: str
    ranks: int
    steps: int
    data: str  # a file
    fragment_bytes: int
    ratio: int = 0  # 0: one process has the batches of all ranks
    step_seconds: float = 0.0
    rules: str = ""  # the file of the emulator

    @property
    def command(self) -> list[str]:
        return ["env", *KEEP_MEMORY, PYTHON, str(HERE / "pretrained_rank.py"), json.dumps(self._asdict())]


def read_output(command: list[str], **variables: str) -> Result:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, env={**os.environ, **variables})
    return next(dict(json.loads(line.removeprefix("result "))) for line in done.stdout.splitlines() if line.startswith("result "))


def submit(training: Training) -> Result:
    gang = {"min": training.ranks} if training.way.startswith("fixed") else {"min": 2, "max": training.ranks, "elastic": True}
    if training.ratio == 1:
        return read_result(Job(training.command, gang=gang, aggregation={"shards": training.ranks}))
    aggregation = {"shards": training.ranks, "chunk_size": training.fragment_bytes // training.ranks}  # each fragment uses all aggregators
    with tempfile.TemporaryDirectory() as folder:  # fragments of this size would not get their priority over a checkpoint
        return read_result(Job(training.command, gang=gang, aggregation=aggregation, checkpoint={"dir": folder}))


def run(training: Training) -> Result:
    """Each job has a new cluster, so that it does not depend on the links of the one before."""
    if not training.ratio:
        return read_output(training.command, PYTHONPATH=str(BUILD / "python"))
    if training.ratio > 1:
        return read_output([str(HERE / "sites"), str(BUILD), sys.executable, __file__, json.dumps(training)],
                           SITES=str(training.ranks), PYTHONPATH=str(HERE.parent))
    with local_cluster(training.ranks), tempfile.NamedTemporaryFile(dir=os.environ["NEXUS_DIR"] + "/..") as rules:
        return submit(training._replace(rules=rules.name))


def describe(results: Results, row: str, way: str) -> str:
    alone, synchronous, found = (results.find(row, one) for one in (ALONE, SYNCHRONOUS, way))
    kept = [(alone[seed]["loss"] - one["loss"]) / (alone[seed]["loss"] - synchronous[seed]["loss"]) for seed, one in found.items()]
    if not kept:
        return "-"
    waiting, before = (statistics.mean(one[key] for one in found.values()) for key in ("waiting", "before the end"))
    return f"{statistics.mean(kept):.0%} ({min(kept):.0%} to {max(kept):.0%}), waits {before:.0%} ({waiting:.0%})".replace("%", " %")


def measure(options: argparse.Namespace) -> None:
    results, ways = Results(options), list(itertools.product(KINDS, RATIOS))
    data, steps = str(results.folder / "pythia.pt"), STEPS // (5 if options.quick else 1)
    for seed, ranks, (workload, (fragment_bytes, cost)) in itertools.product(range(1, options.seeds + 1), SIZES, WORKLOADS.items()):
        row, training = f"{workload}, {ranks} ranks", Training(SYNCHRONOUS, seed, workload, ranks, steps, data, fragment_bytes)
        if options.rows and row not in options.rows:
            continue
        results.measure(row, training._replace(way=ALONE, ranks=1), run, needed=True)
        results.measure(row, training, run, needed=True)
        for kind, ratio in ways:
            results.measure(row, training._replace(way=f"{kind} {ratio}", ratio=ratio, step_seconds=RANK_SECONDS[ratio] * ranks * cost), run)
    print(f"\n| kept gain | {' | '.join(f'{kind} {ratio}' for kind, ratio in ways)} |\n{'| --- ' * (len(ways) + 1)}|")
    for row in (f"{workload}, {ranks} ranks" for workload in WORKLOADS for ranks in SIZES):
        print(f"| {row} | {' | '.join(describe(results, row, f'{kind} {ratio}') for kind, ratio in ways)} |")


if __name__ == "__main__":  # in the emulated network
    print("result", json.dumps(submit(Training(*json.loads(sys.argv[1]))._replace(rules=os.environ["BENCH_RULES"]))))
