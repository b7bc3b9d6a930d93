"""Trainings of the language model, and the file that keeps their results."""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from accuracy.cluster import HERE, PYTHON, RANKS, Job

DOCUMENTATION, FORTUNES = "/usr/share/doc/python3.11/html/_sources", "/usr/share/games/fortunes"
ALONE, SYNCHRONOUS, DILOCO = WAYS = "one machine", "synchronous", "DiLoCo"
BATCH = 8
Result = dict[str, Any]


class Training(NamedTuple):
    """What language_rank.py does."""

    way: str
    seed: int
    width: int
    lr: float
    samples: int  # of all ranks
    text: str = DOCUMENTATION
    pattern: str = "*.txt"
    load: str = ""  # files of weights
    save: str = ""
    step_seconds: tuple[float, ...] = (0,)  # emulated, for each rank in turn
    diaries: str = ""  # a folder in which each process notes its batches
    dtype: str = "float32"  # of the weights and of the optimizer's state
    sparse: bool = False  # the embedding of the bytes has sparse gradients, and SparseAdam trains it

    def submit(self, codec: str = "auto", **fields: Any) -> Job:
        fields = {"gang": {"min": 1 if self.way == ALONE else RANKS}, **fields}
        return Job([PYTHON, str(HERE / "language_rank.py"), json.dumps(self._asdict())], codec, **fields)


def read_result(job: Job) -> Result:
    """Waits for the job. The result includes what Nexus has logged."""
    lines = job.wait().splitlines()
    result: Result = json.loads([line for line in lines if line.startswith("result ")][-1].removeprefix("result "))
    return {**result, "log": [line for line in lines if line.startswith("nexus: ")]}


class Results:
    """Finished trainings, one on each line of a file, so that an interrupted benchmark continues."""

    def __init__(self, options: argparse.Namespace):
        self.folder = Path(options.results).absolute() / ("quick" if options.quick else "")
        self.folder.mkdir(parents=True, exist_ok=True)
        self._path, self._only = self.folder / "results.jsonl", options.only
        self._path.touch()

    def find(self, row: str, way: str) -> dict[int, Result]:
        """Returns the result of each seed."""
        results = map(json.loads, self._path.read_text().splitlines())
        return {result["seed"]: result for result in results if (result["row"], result["way"]) == (row, way)}

    def measure(self, row: str, training: Training, run: Callable[[Training], Result], needed: bool = False) -> None:
        """Runs a training, unless its result is known, or it is neither ``needed`` nor selected by --only."""
        selected = needed or not self._only or training.way in self._only
        if not selected or training.seed in self.find(row, training.way):
            return
        began = time.monotonic()
        result = {"row": row, "way": training.way, "seed": training.seed, **run(training)}
        result["job seconds"] = round(time.monotonic() - began)
        with self._path.open("a") as file:
            file.write(json.dumps(result) + "\n")
        print(
            f"{row}, {training.way}, seed {training.seed}: {result['loss']:.3f} after {result['job seconds']} s",
            file=sys.stderr,
            flush=True,
        )
