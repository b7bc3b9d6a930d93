"""model_bench [MILLIONS...] - how fast the model of a job arrives, and what its training loses by that

For each number of parameters (default: 25 and 250 million), two ranks train with DiLoCo and AdamW. A step takes a fixed
time, as on a GPU. The benchmark takes models while they train, and again after it has stopped the job.
The default needs about 20 GiB of memory and 50 GB in TMPDIR. TORCH_PYTHON must name a Python with PyTorch 2.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
import sys
import tempfile
import time
from contextlib import chdir, suppress
from itertools import pairwise
from pathlib import Path

from accuracy.cluster import BUILD, ENDED, PYTHON, Job, local_cluster, nexus
from files_bench import Server, Step

RANK = Path(__file__).parent.absolute() / "diloco/endless_rank.py"
TAKE = "import nexus, sys; nexus.Client().job(sys.argv[1]).model('model')"
WAYS = {"nexus job model": [], "nexus job model --fresh": ["--fresh"]}


def wait_for_rounds(job: Job, more: int) -> list[float]:
    """Waits until so many more rounds have begun. Returns when each one has."""
    now = time.time()
    while job.phase() not in ENDED:
        with suppress(RuntimeError):  # the rank has not started
            begins = [float(text) for text in re.findall(r"round (\S+)\n", nexus("job", "logs", job.id, "--rank", "0"))]
            if sum(begin > now for begin in begins) >= more:
                return begins
        time.sleep(1)
    sys.exit(f"model_bench: {job.id} has ended:\n{nexus('job', 'logs', job.id)}")


def measure_training(job: Job, repeats: int) -> None:
    """Compares the rounds during each command with the median of the undisturbed ones."""
    while not json.loads(nexus("job", "model", job.id, "--list", "--json"))["models"]:
        wait_for_rounds(job, 1)
    first = len(wait_for_rounds(job, 2)) - 1
    spans: dict[str, list[tuple[float, float]]] = {way: [] for way in WAYS}
    for _ in range(repeats):
        for way, options in WAYS.items():
            begun = time.time()
            nexus("job", "model", job.id, "model", *options)
            spans[way].append((begun, time.time()))
            os.unlink("model")
            begins = wait_for_rounds(job, 2)
    rounds = list(pairwise(begins[first:]))
    disturbed = {
        span: [(a, b) for a, b in rounds if a < span[1] and b > span[0]] for way in WAYS for span in spans[way]
    }
    quiet = sorted(b - a for a, b in rounds if not any((a, b) in some for some in disturbed.values()))
    usual = statistics.median(quiet)
    print(
        f"An undisturbed round takes {usual:.2f} s ({quiet[0]:.2f} to {quiet[-1]:.2f}).\n\n"
        "| while it trains | seconds | the training loses, s | range, s | with one every 10 minutes | every hour |\n"
        + "| --- " * 6
        + "|"
    )
    for way in WAYS:
        losses = [sum(b - a - usual for a, b in disturbed[span]) for span in spans[way]]
        lost = statistics.median(losses)
        print(
            f"| {way} | {statistics.median(end - begun for begun, end in spans[way]):.1f} | {lost:.2f} | "
            f"{min(losses):.2f} to {max(losses):.2f} | {lost / 600:.2%} | {lost / 3600:.2%} |",
            flush=True,
        )


def measure_download(job: Job) -> None:
    folder = Path(os.environ["NEXUS_DIR"])
    master = Server("master", int((folder / "m1/node.lock").read_text()))
    nexus("job", "model", job.id, "original")
    size = Path("original").stat().st_size
    print(
        f"\n| after the stop, {size / 1e6:.0f} MB | flushes to disk | seconds | MB/s | processor seconds per GB | "
        "peak memory, MB |\n" + "| --- " * 6 + "|"
    )
    Step("cp, sync", True, size, []).run("sh", "-c", "cp --reflink=never original model && sync model")
    for name, *command in (
        ("nexus job model", str(BUILD / "nexus"), "job", "model", job.id, "model"),
        ("the same from Python", sys.executable, "-c", TAKE, job.id),
    ):
        os.unlink("model")
        Step(name, True, size, [master]).run(*command)
        if Path("model").stat().st_size != size:
            sys.exit(f"model_bench: {name} has written another size")


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/run model", description=__doc__)
    parser.add_argument("millions", type=float, nargs="*")
    parser.add_argument("--repeats", type=int, default=3, help="of each command during the training")
    parser.add_argument("--sgd", action="store_true", help="instead of AdamW: smaller checkpoints, for a smaller disk")
    parser.add_argument("--quick", action="store_true", help="2 million parameters, short rounds, and no repetition")
    options = parser.parse_args()
    os.environ["PYTHONPATH"] = str(BUILD / "python")
    for millions in options.millions or ([2] if options.quick else [25, 250]):
        every, step_seconds = 10, 0.1 if options.quick else max(0.3, millions / 125)
        print(f"\n{millions:g} million parameters, an exchange after {every} steps of {step_seconds:g} s", flush=True)
        with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder, chdir(folder), local_cluster(2):
            job = Job(
                [PYTHON, str(RANK), json.dumps([millions, every, step_seconds, options.sgd])],
                gang={"min": 2},
                aggregation={"shards": 2},
            )
            try:
                measure_training(job, 1 if options.quick else options.repeats)
            finally:
                with suppress(RuntimeError):  # its exit code says that the job was stopped
                    nexus("job", "stop", job.id)
                    nexus("job", "watch", job.id)
            measure_download(job)


if __name__ == "__main__":
    main()
