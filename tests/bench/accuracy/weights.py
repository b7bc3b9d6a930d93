"""The part "weights": the test loss with weights in bfloat16 and with a sparse embedding, of synchronous training, and
of DiLoCo in a fixed and in an elastic job. No rank fails, and all have the same speed."""

from __future__ import annotations

import argparse

from accuracy import language
from accuracy.cluster import RANKS, local_cluster
from accuracy.elastic import ELASTIC
from accuracy.trainings import DILOCO, SYNCHRONOUS, Result, Results, Training, read_result

ROWS = {"bfloat16 weights": {"dtype": "bfloat16"}, "sparse embedding": {"sparse": True}}
WAYS = SYNCHRONOUS, DILOCO, ELASTIC


def run(training: Training) -> Result:
    if training.way != ELASTIC:
        return language.run(training)
    return read_result(training.submit(gang={"min": RANKS, "max": RANKS, "elastic": True}))


def measure(options: argparse.Namespace) -> None:
    results = Results(options)
    with local_cluster():
        for seed in range(1, options.seeds + 1):
            for row, fields in ROWS.items():
                for way in WAYS:
                    results.measure(
                        row, language.from_random(language.SMALL, way, seed, options.quick)._replace(**fields), run
                    )
    print(f"\n| | {' | '.join(WAYS)} | DiLoCo beside synchronous | elastic beside synchronous |\n{'| --- ' * 6}|")
    for row in ROWS:
        synchronous, *others = found = [results.find(row, way) for way in WAYS]
        cells = [*map(language.losses, found), *(language.difference(other, synchronous) for other in others)]
        print(f"| {row} | {' | '.join(cells)} |")
