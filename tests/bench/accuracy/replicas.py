"""The part "replicas": an elastic job whose ranks have 1, 2 and 3 processes, with FSDP2. One follower is killed.

The synchronous job has six ranks, so both train the same samples in the same number of steps.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from accuracy import language
from accuracy.cluster import BUILD, ENDED, local_cluster, nexus
from accuracy.elastic import Diaries
from accuracy.trainings import BATCH, SYNCHRONOUS, Result, Results, Training, read_result

ROW, REPLICAS, SIZES, STEP_SECONDS = "six processes", "replicas", (1, 2, 3), 0.06


@contextlib.contextmanager
def workers_with_gpus() -> Iterator[None]:
    """Adds workers that claim to have GPUs. That decides about the processes of a rank, which train on the processor."""
    folder = Path(os.environ["NEXUS_DIR"])
    master = re.findall(r"https://[^\"]+", nexus("status", "--json"))[0]
    others = {name: value for name, value in os.environ.items() if name != "NEXUS_DIR"}
    workers = [
        subprocess.Popen(
            [
                BUILD / "nexus",
                "worker",
                "--master",
                master,
                "--token",
                nexus("worker", "token").strip(),
                "--name",
                f"g{size}",
                "--dir",
                folder.parent / f"g{size}",
                "--gpus",
                str(size),
                "--cpu",
                "1",
            ],
            env=others,
            stderr=subprocess.DEVNULL,
        )
        for size in SIZES
    ]
    try:
        deadline = time.monotonic() + 60
        while len(re.findall(r"^g\d .* yes ", nexus("worker", "list"), re.MULTILINE)) < len(SIZES):
            if time.monotonic() > deadline:
                raise RuntimeError(f"a worker has not joined:\n{nexus('worker', 'list')}")
            time.sleep(0.2)
        yield
    finally:
        for worker in workers:
            worker.terminate()
            worker.wait()


def run(training: Training) -> Result:
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        job = training._replace(diaries=folder).submit(
            gang={"min": len(SIZES), "max": len(SIZES), "elastic": True},
            processes="gpu",
            resources={"cpu": 0.25, "gpus": 1},
            max_gpus=max(SIZES),
            restart={"attempts": 3},
        )
        diaries = Diaries(folder)
        while len(diaries.batches()) < training.samples // BATCH // 3 and job.phase() not in ENDED:
            time.sleep(1)
            diaries.read()
        firsts = {pid: notes[0] for pid, notes in diaries.notes.items()}
        if sorted(note["process"] for note in firsts.values()) != sorted(one for size in SIZES for one in range(size)):
            raise RuntimeError(f"the ranks do not have {SIZES} processes:\n{nexus('job', 'logs', job.id)}")
        os.kill(next(pid for pid, note in firsts.items() if note["process"] == 2), signal.SIGKILL)
        return read_result(job)


def measure(options: argparse.Namespace) -> None:
    results, count = Results(options), sum(SIZES)
    with local_cluster(), workers_with_gpus():
        for seed in range(1, options.seeds + 1):
            training = language.from_random(language.SMALL, SYNCHRONOUS, seed, options.quick)
            training = training._replace(samples=training.samples // 4 * count)
            results.measure(ROW, training, lambda one: read_result(one.submit("none", gang={"min": count})))
            results.measure(ROW, training._replace(way=REPLICAS, step_seconds=(STEP_SECONDS,)), run)
    synchronous, replicas = results.find(ROW, SYNCHRONOUS), results.find(ROW, REPLICAS)
    print(
        f"\n| synchronous | replicas | beside synchronous |\n{'| --- ' * 3}|\n"
        f"| {language.losses(synchronous)} | {language.losses(replicas)} | {language.difference(replicas, synchronous)} |"
    )
