"""The part "fashion-mnist": the accuracy with each codec, and with DiLoCo.

Each job has four ranks on four workers, so gradients pass between workers and are encoded. All jobs train the same
model on the same data, with the same seeds. Time is not measured.
"""

from __future__ import annotations

import argparse
import json
import re
import statistics
import sys
import time
from pathlib import Path
from typing import NamedTuple

from accuracy.cluster import ENDED, HERE, PYTHON, Job, local_cluster, nexus
from accuracy.picture import Row, draw

DATA = "/usr/share/datasets/fashion-mnist"
ALLOWED = 0.3  # points


class Method(NamedTuple):
    name: str
    codec: str
    local: bool = False  # DiLoCo


METHODS = [Method(codec, codec) for codec in ("none", "bfloat16", "float16", "int8", "int4", "top_k")]
METHODS += [Method("DiLoCo", "none", True), Method("DiLoCo int4", "int4", True)]


class Result(NamedTuple):
    accuracy: float  # per cent
    sent: float  # bytes between workers for each step, of all ranks and aggregators together


class Bench:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.results: dict[str, list[Result]] = {}

    # ---- one training

    def train(self, method: Method, seed: int) -> Result:
        epochs = str(self.options.epochs)
        job = Job(
            [PYTHON, str(HERE / "fashion_rank.py"), epochs, str(seed)]
            if method.local
            else ["nexus-fashion-mnist", "--epochs", epochs, "--seed", str(seed)],
            method.codec,
        )
        samples: list[int] = []  # of the bytes that a round sends
        while job.phase() not in ENDED:
            traffic = json.loads(nexus("job", "top", job.id, "--json"))["traffic"]
            if traffic:
                samples.append(sum(hop["sent"] for hop in traffic if hop["hop"] == "between_workers"))
            time.sleep(1)
        log = job.wait()
        accuracies = re.findall(r"test accuracy ([\d.]+)", log)
        if len(accuracies) != self.options.epochs:
            raise RuntimeError(f"{method.name}: the job has not tested each epoch:\n{log}")
        sent = statistics.median(samples) if samples else 0.0
        if method.local:
            steps, exchanges = re.findall(r"(\d+) steps and (\d+) exchanges", log)[0]
            sent *= int(exchanges) / int(steps)
        return Result(float(accuracies[-1]), sent)

    def measure(self, methods: list[Method]) -> None:
        with local_cluster():
            for seed in range(1, self.options.seeds + 1):
                for method in methods:
                    result = self.train(method, seed)
                    self.results.setdefault(method.name, []).append(result)
                    print(f"{method.name}, seed {seed}: {result.accuracy:.2f} %", file=sys.stderr, flush=True)

    # ---- results

    def accuracy(self, name: str) -> float:
        return statistics.mean(result.accuracy for result in self.results[name])

    def difference(self, name: str) -> float:
        return self.accuracy(name) - self.accuracy("none")

    def sent(self, name: str) -> float:
        return statistics.median(result.sent for result in self.results[name])

    def print_table(self) -> None:
        print("\n| | test accuracy | difference in points | MB sent in a step |\n| --- | --- | --- | --- |")
        for name in self.results:
            difference = "" if name == "none" else f"{self.difference(name):+.2f}"
            print(f"| {name} | {self.accuracy(name):.2f} % | {difference} | {self.sent(name) / 1e6:.2g} |")

    def draw(self) -> str:
        none = self.accuracy("none")
        return draw(
            "Accuracy on Fashion-MNIST, compared with exact gradients",
            ALLOWED,
            [
                Row(name, [result.accuracy - none for result in results], f"{self.sent(name) / 1e6:.2g} MB")
                for name, results in self.results.items()
            ],
        )

    def print_json(self) -> None:
        print(
            json.dumps(
                [
                    {
                        "method": name,
                        "accuracy": self.accuracy(name),
                        "difference": self.difference(name),
                        "sent": self.sent(name),
                        "runs": [result.accuracy for result in results],
                    }
                    for name, results in self.results.items()
                ],
                indent=1,
            )
        )


def measure(options: argparse.Namespace) -> None:
    bench = Bench(options)
    bench.measure([method for method in METHODS if not options.only or method.name in ("none", *options.only)])
    if options.json:
        bench.print_json()
    else:
        bench.print_table()
    if options.pictures:
        Path(options.pictures, "accuracy.svg").write_text(bench.draw())
