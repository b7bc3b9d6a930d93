"""diloco_bench - what DiLoCo costs a rank as the model grows: memory, pauses and writes

Two ranks on two workers train 12 to 126 million parameters (diloco/rank.py). It needs 12 GiB, and TORCH_PYTHON must
name a Python with PyTorch 2.

size: an exchange after every 3 steps, on one machine. link: the defaults, at 100 Mbit/s.
large: an elastic job with 126, 400 and up to 1,000 million parameters, as far as the memory of this machine goes.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Any

from accuracy.cluster import BUILD, PYTHON, Job, local_cluster, nexus
from diloco import large

HERE = Path(__file__).parent.absolute() / "diloco"
WIDTHS, STEP_SECONDS, GIB = (632, 1184, 2048), 1.0, 2**30


def train(width: int, steps: int, every: int | None) -> dict[str, Any]:
    """Returns what rank 0 has measured, with the peak of the larger rank."""
    job = Job(
        [PYTHON, str(HERE / "rank.py"), json.dumps([width, steps, STEP_SECONDS, every])],
        gang={"min": 2},
        aggregation={"shards": 2},
    )
    print(*(line for line in job.wait().splitlines() if line.startswith("nexus:")), sep="\n", file=sys.stderr)
    first, second = (
        json.loads(nexus("job", "logs", job.id, "--rank", rank).split("result ")[-1].splitlines()[0]) for rank in "01"
    )
    return {**first, "peak": max(first["peak"], second["peak"])}


def memory(result: dict[str, Any]) -> str:
    return (
        f"{result['bytes'] / 4e6:.0f} | {result['alone'] / GIB:.2f} | {result['peak'] / GIB:.2f} | "
        f"{(result['peak'] - result['alone']) / result['bytes']:.2f}"
    )


def computing(result: dict[str, Any], steps: slice) -> str:
    busy = sum(result["times"][steps])
    return f"{100 * busy / (busy + sum(result['pauses'][steps])):.1f} %"


def measure_sizes(options: argparse.Namespace) -> None:
    print(
        "| million parameters | alone, GiB | with diloco, GiB | extra copies | pause of an exchange, s | longest, s | "
        "copies written for each |\n" + "| --- " * 7 + "|"
    )
    with local_cluster():
        for width in options.widths or WIDTHS:
            result = train(width, options.steps or 24, 3)
            print(
                f"| {memory(result)} | {statistics.median(result['pauses'][2::3]):.2f} | {max(result['pauses']):.2f} | "
                f"{result['written'] / result['exchanges'] / result['bytes']:.1f} |",
                flush=True,
            )


def measure_link(options: argparse.Namespace) -> None:
    if "BENCH_NEXUS" not in os.environ:  # this part runs again, in the emulated network
        others = [word for word in sys.argv[1:] if word not in options.parts]
        subprocess.run([HERE / "sites", BUILD, sys.executable, sys.argv[0], "link", *others], check=True)
        return
    print(
        "\n| million parameters | alone, GiB | with diloco, GiB | extra copies | computing, first half | "
        "second half, without the last exchange | last exchange, s |\n" + "| --- " * 7 + "|"
    )
    steps = options.steps or 500
    for width in options.widths or WIDTHS[-1:]:
        result = train(width, steps, None)
        print(
            f"| {memory(result)} | {computing(result, slice(steps // 2))} | {computing(result, slice(steps // 2, -1))} | "
            f"{result['pauses'][-1]:.1f} |",
            flush=True,
        )


def main() -> None:
    parts = {"size": measure_sizes, "link": measure_link, "large": large.measure}
    parser = argparse.ArgumentParser(prog="tests/bench/run diloco", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="size, link, large; default: all")
    parser.add_argument("--width", dest="widths", type=int, action="append", help="of the 30 layers")
    parser.add_argument("--millions", type=int, action="append", help="of parameters, for the part large")
    parser.add_argument("--steps", type=int, help="of each rank")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error(f"there is no part {unknown.pop()}: choose from size, link, large")
    for part in options.parts or parts:
        parts[part](options)


if __name__ == "__main__":
    main()
