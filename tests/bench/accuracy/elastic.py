"""The part "elastic": ranks of unequal speed, one of which is killed every ten cycles.

The figures come from diaries that the training script writes, not from Nexus. A process is live from its call of
``diloco`` until it is killed or the last batch is trained, so the time to join counts against it.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import signal
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from accuracy import language
from accuracy.cluster import ENDED, RANKS, Job, local_cluster
from accuracy.trainings import BATCH, DILOCO, Result, Results, Training, read_result

ROW, ELASTIC = f"random weights, {language.SMALL}", "elastic"
SPEEDS, STEP_SECONDS, CYCLES = (1, 1, 0.5, 0.2), 0.06, 10


class Diaries:
    """The notes of each process. The first one has its rank, and each other one a batch."""

    def __init__(self, folder: str):
        self._folder = Path(folder)
        self.notes: dict[int, list[dict[str, Any]]] = {}

    def read(self) -> None:
        for path in self._folder.iterdir():
            notes = self.notes.setdefault(int(path.name), [])
            notes += map(json.loads, path.read_text().split("\n")[len(notes) : -1])

    def batches(self) -> list[dict[str, Any]]:
        return [note for notes in self.notes.values() for note in notes[1:]]


def kill_in_turn(job: Job, diaries: Diaries, batches: int) -> dict[int, float]:
    """Kills a rank every ten cycles, or as soon afterwards as all train again. Returns when each process died."""
    killed: dict[int, float] = {}
    due, check = CYCLES, 0.0
    while len(diaries.batches()) < batches:
        if time.monotonic() > check:
            if job.phase() in ENDED:
                break
            check = time.monotonic() + 5
        time.sleep(0.25)
        diaries.read()
        training = {notes[0]["rank"]: pid for pid, notes in diaries.notes.items() if notes[1:] and pid not in killed}
        cycle = max((diaries.notes[pid][-1]["cycle"] for pid in training.values()), default=0)
        if len(training) == RANKS and cycle >= due:
            victim = training[len(killed) % RANKS]
            with contextlib.suppress(ProcessLookupError):
                os.kill(victim, signal.SIGKILL)
            killed[victim], due = time.monotonic(), cycle + CYCLES
    return killed


def run(training: Training) -> Result:
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        job = training._replace(diaries=folder).submit(
            gang={"min": 2, "max": RANKS, "elastic": True}, restart={"attempts": 100}
        )
        diaries = Diaries(folder)
        killed = kill_in_turn(job, diaries, training.samples // BATCH)
        result = read_result(job)
        diaries.read()
    batches = diaries.batches()
    first, last = min(note["time"] for note in batches), max(note["time"] for note in batches)
    possible = sum(
        max(0, min(last, killed.get(pid, last)) - max(first, notes[0]["time"])) / notes[0]["step_seconds"]
        for pid, notes in diaries.notes.items()
    )
    used = [sample for note in batches for sample in note["samples"]]
    return {
        **result,
        "kills": len(killed),
        "seconds": last - first,
        "speed": len(batches) / possible,
        "repeated": (len(used) - len(set(used))) / training.samples,
        "unused": 1 - len(set(used)) / training.samples,
    }


def measure(options: argparse.Namespace) -> None:
    results = Results(options)
    with local_cluster():
        for seed in range(1, options.seeds + 1):
            training = language.from_random(language.SMALL, DILOCO, seed, options.quick)
            results.measure(ROW, training, language.run)
            results.measure(
                ROW, training._replace(way=ELASTIC, step_seconds=tuple(STEP_SECONDS / speed for speed in SPEEDS)), run
            )
    elastic, fixed = results.find(ROW, ELASTIC), results.find(ROW, DILOCO)
    if not elastic:
        return
    print("\n| elastic job | mean | each seed |\n| --- | --- | --- |")
    for title, key, form in (
        ("kills", "kills", ".0f"),
        ("share of the live ranks' summed speed", "speed", ".1%"),
        ("samples that were used again", "repeated", ".1%"),
        ("samples that were not used", "unused", ".1%"),
        ("test loss", "loss", ".3f"),
    ):
        values = [result[key] for result in elastic.values()]
        print(
            f"| {title} | {statistics.mean(values):{form}} | {', '.join(format(one, form) for one in values)} |".replace(
                "%", " %"
            )
        )
    print(f"| beside a fixed job without failures | {language.difference(elastic, fixed)} | |")
