"""The part "link": loss against time at 20 Mbit/s. All ways train once on the same samples, with the default codec.

The ranks share the processors of one machine, so each step has an emulated duration. A synchronous step takes that
long or as long as its exchange, which favours it: it is as if all computing overlapped with the exchange.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from pathlib import Path

from accuracy.cluster import BUILD, HERE
from accuracy.language import SMALL, from_random
from accuracy.picture import draw_curves
from accuracy.trainings import ALONE, BATCH, WAYS, Result, Results, Training, read_result

ROW, STEP_SECONDS, POINTS = "20 Mbit/s", 0.05, 20


def run(training: Training) -> Result:
    if training.way != ALONE:
        return read_result(training._replace(step_seconds=(STEP_SECONDS,)).submit())
    result = read_result(training.submit())  # it waits for nothing, so its time follows from its steps
    between = training.samples / BATCH / POINTS * STEP_SECONDS
    return {**result, "curve": [(point * between, loss) for point, (_, loss) in enumerate(result["curve"], 1)]}


def measure(options: argparse.Namespace) -> None:
    if "BENCH_NEXUS" not in os.environ:  # this part runs again, in the emulated network
        others = [word for word in sys.argv[1:] if word not in options.parts]
        subprocess.run([HERE / "sites", BUILD, sys.executable, sys.argv[0], "link", *others], check=True)
        return
    results = Results(options)
    for way in WAYS:
        results.measure(ROW, from_random(SMALL, way, 1, options.quick)._replace(points=POINTS), run)
    curves = {way: result["curve"] for way in WAYS for result in results.find(ROW, way).values()}
    print("\n| 20 Mbit/s | time | test loss |\n| --- | --- | --- |")
    for way, curve in curves.items():
        print(f"| {way} | {curve[-1][0]:.0f} s | {curve[-1][1]:.3f} |")
    if options.pictures and curves:
        title = "A language model on four machines with 20 Mbit/s each: one pass over the same text"
        Path(options.pictures, "loss-against-time.svg").write_text(draw_curves(title, curves))
