"""Finds out whether a further machine ever makes an elastic training worse. No cluster runs: see unequal_job.py.

A seed draws a cluster. It trains for one time with all its machines, without its slowest link, and without its slowest
machine. A fourth training of half that time tells how much time a difference of the loss is worth. FOLDER keeps all
results, so delete it after a change of the policy.
"""

from __future__ import annotations

import argparse
import json
import math
import random
import statistics
from pathlib import Path
from typing import NamedTuple

import torch
from candidates import SEEDS, WORKLOADS
from stacked import Stack
from unequal_job import Job, Machine, Rank, Weigh

from nexus.elastic import Role
from nexus.torch.elastic import roles

#: The weights of a late change with the batches of so many cycles.
WEIGHTS: dict[str, Weigh] = {
    "policy": roles.weigh_late,
    "its batches": lambda batches, cycles: batches,
    "those of one cycle": lambda batches, cycles: batches / cycles,
    "none": lambda batches, cycles: 0,
}
BATCH_MAX = 4
#: The policy was tuned on cluster 9.
JUDGED_CLUSTERS = [seed for seed in range(1, 14) if seed != 9]


class Cluster(NamedTuple):
    machines: list[Machine]
    fragments: int

    def without(self, machine: Machine) -> Cluster:
        return self._replace(machines=[other for other in self.machines if other is not machine])


def draw_cluster(seed: int) -> Cluster:
    """Speeds differ by up to 5 times, uplinks by up to 30 times, and batches by up to 4 times."""
    dice = random.Random(seed)
    best_ratio = 2 * 40 ** dice.random()
    machines = []
    for number in range(dice.randint(2, 8)):
        speed, batch = 5 ** -dice.random(), dice.choice([1, 2, BATCH_MAX])
        machines.append(Machine(batch / BATCH_MAX / speed, batch, best_ratio * 30 ** dice.random(), number))
    return Cluster(machines, dice.choice([1, 8]))


class Result(NamedTuple):
    losses: list[float]  # of each seed
    time: float
    roles: list[int]  # at the end


class Trainings:
    def __init__(self, folder: Path, workload: str, length: int):
        self._folder, self._workload, self._length = folder, workload, length

    def _train(self, cluster: Cluster, length: int, weight: str) -> Result:
        workload = WORKLOADS[self._workload]._replace(steps=length, ranks=1)
        ranks = [
            Rank(machine, Stack(workload, SEEDS, self._folder, machine.number), cluster.fragments)
            for machine in cluster.machines
        ]
        job = Job(ranks, length, WEIGHTS[weight])
        job.run()
        losses = ranks[0].stack.judge(torch.cat([shard.values for shard in job.shards], 1))
        return Result(losses, job.now, [rank.role for rank in ranks])

    def recall(self, cluster: Cluster, share: float = 1, weight: str = "policy") -> Result:
        path, length = self._folder / "clusters.jsonl", round(share * self._length)
        key = json.dumps([self._workload, cluster, length, weight])
        for line in path.read_text().splitlines() if path.exists() else []:
            if (found := json.loads(line))[0] == key:
                return Result(*found[1])
        result = self._train(cluster, length, weight)
        with path.open("a") as file:
            print(json.dumps([key, result]), file=file)
        return result

    def compare(self, cluster: Cluster, other: Result) -> str:
        """Returns by how many percent another training reaches the cluster's loss later, with the standard error.

        The loss is taken as linear in the logarithm of the time.
        """
        whole, half = self.recall(cluster), self.recall(cluster, 1 / 2)
        slope = (statistics.mean(half.losses) - statistics.mean(whole.losses)) / math.log(half.time / whole.time)
        pairs = zip(whole.losses, other.losses, strict=True)
        logarithms = [math.log(other.time / whole.time) + (loss - own) / slope for loss, own in pairs]
        error = statistics.stdev(logarithms) / math.sqrt(len(logarithms))
        return f"{100 * math.expm1(statistics.mean(logarithms)):+.0f} ± {100 * error:.0f}"


def print_clusters(trainings: dict[str, Trainings], seeds: list[int]) -> None:
    columns = [f"{name}: {part}" for name in trainings for part in ("slowest link", "slowest machine")]
    print("| seed | prompt, late, idle |", " | ".join(columns), "|\n|" + " --- |" * (2 + len(columns)))
    for seed in seeds:
        cluster = draw_cluster(seed)
        slowest = max(cluster.machines, key=lambda one: one.ratio), min(cluster.machines, key=lambda one: one.speed)
        cells = [
            some.compare(cluster, some.recall(cluster.without(machine)))
            for some in trainings.values()
            for machine in slowest
        ]
        counts = map(next(iter(trainings.values())).recall(cluster).roles.count, Role)
        print(f"| {seed} | {', '.join(map(str, counts))} |", " | ".join(cells), "|", flush=True)


def print_weights(trainings: dict[str, Trainings]) -> None:
    """Three machines have the ratio 40, and a late one has 200."""
    others = list(WEIGHTS)[1:]
    print("| workload | fragments |", " | ".join(others), "|\n|" + " --- |" * (2 + len(others)))
    for name, some in trainings.items():
        for fragments in (1, 8):
            cluster = Cluster(
                [Machine(1, 1, ratio, number) for number, ratio in enumerate((40, 40, 40, 200))], fragments
            )
            assert some.recall(cluster).roles == [Role.PROMPT] * 3 + [Role.LATE]
            cells = [some.compare(cluster, some.recall(cluster, weight=weight)) for weight in others]
            print(f"| {name} | {fragments} |", " | ".join(cells), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=["fine-tuning", "SGD on images"])
    parser.add_argument("--clusters", nargs="+", type=int, default=JUDGED_CLUSTERS, metavar="SEED")
    parser.add_argument("--length", type=int, default=300, help="in steps of a fast machine with the largest batch")
    parser.add_argument("--weights", action="store_true", help="compare other weights of a late change instead")
    options = parser.parse_args()
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    options.folder.mkdir(parents=True, exist_ok=True)
    trainings = {name: Trainings(options.folder, name, options.length) for name in options.workloads}
    if options.weights:
        print_weights(trainings)
    else:
        print_clusters(trainings, options.clusters)


if __name__ == "__main__":
    main()
