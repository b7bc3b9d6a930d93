"""A rank of diloco_bench: trains a stack of linear layers with AdamW, first alone and then with diloco.

A step takes a fixed time, as on a GPU: the rank makes a real step of the optimizer with constant gradients, and sleeps
for the rest.
"""

from __future__ import annotations

import json
import resource
import sys
import time
from pathlib import Path

import torch

import nexus.torch

LAYERS = 30


def peak() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def written() -> int:
    return int(Path("/proc/self/io").read_text().split("wchar:")[1].split()[0])


def main(width: int, steps: int, step_seconds: float, every: int | None) -> None:
    model = torch.nn.Sequential(*(torch.nn.Linear(width, width) for _ in range(LAYERS)))
    optimizer = torch.optim.AdamW(model.parameters(), fused=True)
    for parameter in model.parameters():
        parameter.grad = torch.randn_like(parameter)
    optimizer.step()
    alone = peak()

    loader = torch.utils.data.DataLoader(range(2 * steps))
    run = nexus.torch.diloco(model, optimizer, loader, every=every)
    pauses, times, ended, before = [], [], 0.0, 0
    for _ in loader:
        if run.is_void:  # The other rank computes this step.
            optimizer.step()
            continue
        began = time.monotonic()
        if ended:
            pauses.append(began - ended)
        else:
            before = written()
        optimizer.step()
        time.sleep(max(0.0, began + step_seconds - time.monotonic()))
        ended = time.monotonic()
        times.append(ended - began)
    pauses.append(time.monotonic() - ended)
    size = sum(parameter.nbytes for parameter in model.parameters())
    print(
        "result",
        json.dumps(
            {
                "bytes": size,
                "alone": alone,
                "peak": peak(),
                "pauses": pauses,
                "times": times,
                "exchanges": run.version,
                "written": written() - before,
            }
        ),
    )


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
