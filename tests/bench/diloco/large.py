"""The part "large" of diloco_bench: the memory and the disk of two machines in an elastic job, as the model grows."""

from __future__ import annotations

import argparse
import json
import os
import re
import time
from contextlib import suppress
from pathlib import Path

from accuracy.cluster import ENDED, PYTHON, Job, local_cluster, nexus

#: Millions of parameters, and the processes of a rank.
ROWS = ((126, 1), (126, 2), (400, 1), (1000, 1))
BYTES_OF_PARAMETER = 2 * (2 + 3.5 * 4)  # two machines, each with weights of 16 bits and 3.5 float32 copies


def read_status(path: str, name: str) -> int:
    found = re.search(rf"^{name}:\s*(\d+) kB", Path(path).read_text(), re.MULTILINE)
    return int(found[1]) * 1024 if found else 0


class Node:
    """A master or a worker. It knows the peak of its files, and of those of its ranks."""

    def __init__(self, folder: Path):
        self._folder, self.disk, self.disk_of_ranks = folder, 0, 0
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if re.search(rf"{re.escape(str(folder))}/(worker|master)\.yaml", (process / "cmdline").read_text()):
                    self._process = process
        self._idle = read_status(f"{self._process}/status", "VmRSS")

    @property
    def memory(self) -> int:
        return read_status(f"{self._process}/status", "VmHWM") - self._idle

    def look(self) -> None:
        """Files that are open count also if they have no name."""
        sizes: dict[int, tuple[bool, int]] = {}
        names = (Path(folder, name) for folder, _, names in os.walk(self._folder) for name in names)
        for path in (*(self._process / "fd").glob("*"), *names):
            with suppress(OSError):
                if (real := path.resolve()).is_relative_to(self._folder):
                    status = path.stat()
                    sizes[status.st_ino] = (
                        real.suffix in (".state", ".partial") and "tasks" in real.parts,
                        512 * status.st_blocks,
                    )
        self.disk = max(self.disk, sum(size for of_rank, size in sizes.values() if not of_rank))
        self.disk_of_ranks = max(self.disk_of_ranks, sum(size for of_rank, size in sizes.values() if of_rank))


def measure_row(millions: int, processes: int) -> str:
    with local_cluster(workers=2):
        folder = Path(os.environ["NEXUS_DIR"]).resolve()
        master, *workers = (Node(folder / name) for name in ("m1", "w1", "w2"))
        job = Job(
            [PYTHON, str(Path(__file__).with_name("large_rank.py")), json.dumps([millions])],
            aggregation={"shards": 2},
            gang={"min": 2, "max": 2, "elastic": True},
            **({"processes": processes} if processes > 1 else {}),
        )
        while job.phase() not in ENDED:
            for node in (master, *workers):
                node.look()
            time.sleep(1)
        job.wait()
        ranks = [
            [json.loads(one) for one in re.findall(r"result (\{.*)", nexus("job", "logs", job.id, "--rank", rank))]
            for rank in "01"
        ]
        first, in_rank, in_worker = (
            ranks[0][0],
            max(sum(one["extra"] for one in rank) for rank in ranks),
            max(worker.memory for worker in workers),
        )
        sizes = (
            in_rank,
            in_worker,
            in_rank + in_worker,
            master.memory,
            max(worker.disk_of_ranks for worker in workers),
            max(worker.disk for worker in workers),
            master.disk,
        )
    cells = [
        f"{first['parameters'] / 1e6:.0f}",
        str(processes),
        *(f"{size / 4 / first['parameters']:.2f}" for size in sizes),
        *(f"{first[name] * 1e9 / first['parameters']:.1f}" for name in ("paused", "busy", "limit")),
    ]
    return f"| {' | '.join(cells)} |"


def measure(options: argparse.Namespace) -> None:
    print(
        "\n| million parameters | processes | memory: rank | worker | both | master | disk: rank | worker | master | "
        "pause, s for each billion | computing in it | bare copies |\n" + "| --- " * 12 + "|"
    )
    most = int((read_status("/proc/meminfo", "MemAvailable") - 2e9) / BYTES_OF_PARAMETER / 1e6)
    for millions, processes in [(one, 1) for one in options.millions] if options.millions else ROWS:
        print(measure_row(millions if options.millions else min(millions, most), processes), flush=True)
