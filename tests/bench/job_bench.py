"""job_bench [RUNS] - what it costs to run a program as a job

Runs a Python script that does nothing: by itself, with `nexus job submit --wait` on three masters and three workers,
and with the torchrun of TORCH_PYTHON if that is set. They take turns. Prints the median and the range of each.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def main(runs: str = "15") -> None:
    nexus = str(Path(os.environ["NEXUS_BUILD"], "nexus").absolute())
    with tempfile.TemporaryDirectory() as folder:
        script = Path(folder, "nothing.py")
        script.write_text(f"#!{sys.executable}\n")
        script.chmod(0o755)
        commands = {"by itself": [str(script)], "nexus": [nexus, "job", "submit", str(script), "--wait"]}
        if torch_python := os.environ.get("TORCH_PYTHON"):
            commands["torchrun"] = [torch_python, "-m", "torch.distributed.run", "--no-python", str(script)]

        def run(*command: str) -> float:
            began = time.perf_counter()
            subprocess.run(
                command,
                env={**os.environ, "NEXUS_DIR": f"{folder}/cluster"},
                cwd=folder,
                check=True,
                capture_output=True,
            )
            return (time.perf_counter() - began) * 1e3

        run(nexus, "up", "--detach", "--port", "0", "--masters", "3", "--workers", "3")
        try:
            turns = [[run(*command) for command in commands.values()] for _ in range(int(runs))]
        finally:
            run(nexus, "down")
    for name, times in zip(commands, zip(*turns, strict=True), strict=True):
        print(f"{name:10} {statistics.median(times):7.0f} ms ({min(times):.0f} to {max(times):.0f})")


if __name__ == "__main__":
    main(*sys.argv[1:])
