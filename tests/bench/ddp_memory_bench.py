"""ddp_memory_bench - the memory of a rank in synchronous training, with Nexus and with gloo

Two ranks on two workers train a model with 126 million parameters (480 MiB) with AdamW. The figures are the peak resident
memory of each rank, with libnexus and with the memory that it shares with its worker. It needs 9 GiB.
The first three steps allocate memory, and are left out. The mean of the others includes what the checkpoints of Nexus cost.
TORCH_PYTHON names the Python of the ranks.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

BUILD = Path(os.environ["NEXUS_BUILD"]).absolute()
SYSTEMS = {
    "gloo": "gloo",
    "Nexus": "nexus",
    "Nexus, without optimizer and loader": "plain",
    "DDP of PyTorch, backend nexus": "backend",
}
LAYERS, STEPS = 30, 30


def train(system: str, width: int, store: str) -> None:
    """Runs as a rank."""
    import torch
    import torch.distributed

    import nexus.torch

    rank = int(os.environ["NEXUS_RANK"])
    net: torch.nn.Module = torch.nn.Sequential(*(torch.nn.Linear(width, width) for _ in range(LAYERS)))
    optimizer = torch.optim.AdamW(net.parameters())
    torch.manual_seed(0 if system == "nexus" else rank)
    loader = torch.utils.data.DataLoader(torch.randn(STEPS * (2 if system == "nexus" else 1), width))
    if system == "gloo":
        torch.distributed.init_process_group("gloo", init_method=f"file://{store}", rank=rank, world_size=2)
        net = torch.nn.parallel.DistributedDataParallel(net)
    elif system == "backend":
        torch.distributed.init_process_group("nexus")
        net = torch.nn.parallel.DistributedDataParallel(net)
    else:
        net = nexus.torch.DistributedDataParallel(net, *((optimizer, loader) if system == "nexus" else ()))
    took = []
    for x in loader:
        began = time.monotonic()
        optimizer.zero_grad()
        net(x).square().mean().backward()
        optimizer.step()
        took.append(time.monotonic() - began)
    Path(f"{store}.{rank}").write_text(json.dumps([resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20, *took]))


def run_nexus(folder: str, *arguments: str, text: str = "") -> None:
    done = subprocess.run(
        [BUILD / "nexus", *arguments],
        input=text,
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "NEXUS_DIR": folder},
    )
    if done.returncode:
        raise SystemExit(f"nexus {' '.join(arguments)}: {done.stdout}{done.stderr}")


def measure(folder: str, system: str, width: int) -> list[list[float]]:
    """Returns the peak in GiB and the seconds of each step, for each rank."""
    job = {
        "name": "memory",
        "command": [
            os.environ.get("TORCH_PYTHON", sys.executable),
            str(Path(__file__).absolute()),
            "--width",
            str(width),
            "--rank-of",
            system,
            "--store",
            f"{folder}.store",
        ],
        "gang": {"min": 2},
        "resources": {"cpu": 1},  # a whole worker
        "aggregation": {"shards": 1},
        "restart": {"attempts": 0},
        "max_runtime": "600s",
        "env": {
            "NEXUS_BUILD": str(BUILD),
            "PYTHONPATH": str(BUILD / "python"),
            "OMP_NUM_THREADS": "1",
            "PYTHONDONTWRITEBYTECODE": "1",
        },
    }
    run_nexus(folder, "job", "submit", "-", "--wait", text=json.dumps(job))
    return [json.loads(Path(f"{folder}.store.{rank}").read_text()) for rank in range(2)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--width", type=int, default=2048, help=f"of the {LAYERS} layers")
    parser.add_argument("--only", choices=SYSTEMS.values(), help="measure one system")
    parser.add_argument("--rank-of", help=argparse.SUPPRESS)
    parser.add_argument("--store", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.rank_of:
        train(options.rank_of, options.width, options.store)
        return
    millions = LAYERS * options.width * (options.width + 1) / 1e6
    print(
        f"| DDP, {millions:.0f} million parameters | peak of the larger rank, GiB | of the other | median step, s | mean, s | slowest, s |"
    )
    print("| --- " * 6 + "|")
    with tempfile.TemporaryDirectory() as temporary:
        folder = f"{temporary}/nexus"
        run_nexus(
            folder, "up", "--port", "0", "--masters", "1", "--workers", "2", "--cpu", "1", "--detach", "--dir", folder
        )
        try:
            for name, system in SYSTEMS.items():
                if options.only in (None, system):
                    (first, *steps), (second, *_) = sorted(measure(folder, system, options.width), reverse=True)
                    figures = first, second, statistics.median(steps[3:]), statistics.mean(steps[3:]), max(steps)
                    print(f"| {name} |", *(f"{one:.2f} |" for one in figures), flush=True)
        finally:
            run_nexus(folder, "down", "--dir", folder)


if __name__ == "__main__":
    main()
