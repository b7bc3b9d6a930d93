"""The part "language": the test loss of DiLoCo with its defaults, of synchronous training, and of one machine that
makes as many steps as one rank."""

from __future__ import annotations

import argparse
import statistics

from accuracy.cluster import RANKS, local_cluster
from accuracy.trainings import ALONE, BATCH, FORTUNES, SYNCHRONOUS, WAYS, Result, Results, Training, read_result

SMALL, LARGE = "134,000 parameters", "464,000 parameters"
SIZES = {SMALL: (64, 4e-3), LARGE: (128, 3e-3)}  # width, learning rate
STEPS, TUNING_STEPS, TUNING_LR = 1500, 400, 1e-3


def from_random(size: str, way: str, seed: int, quick: bool) -> Training:
    return Training(way, seed, *SIZES[size], samples=STEPS // (5 if quick else 1) * RANKS * BATCH)


def run(training: Training) -> Result:
    if training.way == ALONE:
        training = training._replace(samples=training.samples // RANKS)
    return read_result(training.submit("none" if training.way == SYNCHRONOUS else "auto"))


def losses(results: dict[int, Result]) -> str:
    found = [result["loss"] for result in results.values()]
    return f"{statistics.mean(found):.3f} ({min(found):.3f} to {max(found):.3f})" if found else "-"


def difference(results: dict[int, Result], others: dict[int, Result]) -> str:
    """Compares the mean loss of the seeds that both have."""
    seeds = results.keys() & others.keys()
    mine, theirs = (sum(one[seed]["loss"] for seed in seeds) for one in (results, others))
    return f"{(mine / theirs - 1) * 100:+.1f} %" if seeds else "-"


def measure(options: argparse.Namespace) -> None:
    results = Results(options)
    with local_cluster():
        for seed in range(1, options.seeds + 1):
            for size in SIZES:
                weights = str(results.folder / f"width-{SIZES[size][0]}.pt")
                first = from_random(size, SYNCHRONOUS, 1, options.quick)._replace(save=weights)
                results.measure(f"random weights, {size}", first, run, needed=True)
                for way in WAYS:
                    training = from_random(size, way, seed, options.quick)
                    results.measure(f"random weights, {size}", training, run)
                    results.measure(
                        f"fine-tuning, {size}",
                        training._replace(
                            load=weights,
                            text=FORTUNES,
                            pattern="*.u8",
                            lr=TUNING_LR,
                            samples=training.samples * TUNING_STEPS // STEPS,
                        ),
                        run,
                    )
    print(f"\n| | {' | '.join(WAYS)} | DiLoCo beside synchronous |\n{'| --- ' * 5}|")
    for row in (f"{start}, {size}" for start in ("random weights", "fine-tuning") for size in SIZES):
        alone, synchronous, diloco = (results.find(row, way) for way in WAYS)
        print(
            f"| {row} | {losses(alone)} | {losses(synchronous)} | {losses(diloco)} | {difference(diloco, synchronous)} |"
        )
