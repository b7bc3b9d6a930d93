"""Runs the jobs of the accuracy benchmark."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

BUILD = Path(os.environ["NEXUS_BUILD"]).absolute()
HERE = Path(__file__).parent.absolute()
PYTHON = os.environ.get("TORCH_PYTHON", sys.executable)
RANKS = 4
ENDED = ("succeeded", "failed", "cancelled", "timed out")


def nexus(*arguments: str, text: str = "") -> str:
    done = subprocess.run(
        [os.environ.get("BENCH_NEXUS", BUILD / "nexus"), *arguments],
        input=text,
        text=True,
        capture_output=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"nexus {' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout


@contextlib.contextmanager
def local_cluster(workers: int = RANKS, *options: str) -> Iterator[None]:
    """Starts a worker for each rank, so that all data passes between workers."""
    with tempfile.TemporaryDirectory(prefix="nexus-bench-") as folder:
        os.environ["NEXUS_DIR"] = folder + "/cluster"
        nexus(
            "up",
            "--detach",
            "--port",
            "0",
            "--masters",
            "1",
            "--workers",
            str(workers),
            "--sites",
            "1",
            "--cpu",
            "1",
            *options,
        )
        try:
            yield
        finally:
            nexus("down")


class Job:
    """A submitted job. ``fields`` replace those of the job file."""

    def __init__(self, command: list[str], codec: str = "auto", **fields: Any):
        paths = f"{BUILD / 'python'}:{HERE.parents[2] / 'docs/examples/language-model'}"
        job = {
            "name": "accuracy",
            "command": command,
            "gang": {"min": RANKS},
            "resources": {"cpu": 0.25},
            "placement": "spread",
            "restart": {"attempts": 0},
            "aggregation": {"shards": RANKS, "codec": codec},
            "env": {
                "OMP_NUM_THREADS": "1",
                "OPENBLAS_NUM_THREADS": "1",
                "PYTHONDONTWRITEBYTECODE": "1",
                "PYTHONPATH": paths,
            },
            **fields,
        }
        self.id = nexus("job", "submit", "-", text=json.dumps(job)).strip()

    def phase(self) -> str:
        return str(json.loads(nexus("job", "show", self.id, "--json"))["job"]["phase"])

    def wait(self) -> str:
        """Returns the log of rank 0 when the job has succeeded."""
        with contextlib.suppress(RuntimeError):
            nexus("job", "watch", self.id)
        if (phase := self.phase()) != "succeeded":
            raise RuntimeError(f"{self.id} {phase}:\n{nexus('job', 'logs', self.id)}")
        return nexus("job", "logs", self.id, "--rank", "0")
