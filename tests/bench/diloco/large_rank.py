"""A rank of the part "large" of diloco_bench. Its steps only change the weights and sleep, so it has no optimizer state."""

from __future__ import annotations

import json
import os
import sys
import time
from pathlib import Path

import torch

import nexus.torch

WIDTH, EVERY, CYCLES = 2048, 32, 2  # the first cycle is not measured


def memory(*names: str) -> int:
    lines = Path("/proc/self/status").read_text().splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.split(":")[0] in names)


def copy_seconds(model: torch.nn.Module) -> float:
    """Returns the time for what an exchange needs at least on a processor: it reads the weights, and writes them."""
    weights = [
        one.to_local() if hasattr(one, "to_local") else one for one in (one.detach() for one in model.parameters())
    ]
    buffers = [torch.zeros(weights[0].shape) for _ in range(min(len(weights), 8))]  # more than the cache holds
    began = time.thread_time()
    for number, tensor in enumerate(weights):
        buffers[number % len(buffers)].copy_(tensor)
    for number, tensor in enumerate(weights):  # this changes the model in the same way on all ranks
        tensor.copy_(buffers[number % len(buffers)])
    return time.thread_time() - began


def main(millions: int) -> None:
    torch.manual_seed(1)
    model = torch.nn.Sequential(
        *(
            torch.nn.Linear(WIDTH, WIDTH, bias=False, dtype=torch.bfloat16)
            for _ in range(round(millions * 1e6 / WIDTH**2))
        )
    )
    if int(os.environ.get("NEXUS_PROCESSES", "1")) > 1:
        from torch.distributed.fsdp import fully_shard

        torch.distributed.init_process_group("gloo")
        fully_shard(model)
    limit, rows = copy_seconds(model), torch.rand(WIDTH, dtype=torch.bfloat16) / 1000
    Path("/proc/self/clear_refs").write_text("5")  # the peak begins anew
    alone, pauses = memory("VmRSS"), []
    with nexus.torch.DiLoCo(model, every=EVERY, overlap=EVERY - 1, codec="int4") as run:
        ended = busy = 0.0
        for _ in run.batches(10**6):
            if ended:
                pauses.append((time.perf_counter() - ended, time.thread_time() - busy, run.version))
            if run.version >= CYCLES:
                break
            for tensor in model.parameters():
                (tensor.to_local() if run.processes > 1 else tensor).detach()[::64].add_(rows)
            time.sleep(max(0.5, millions / 400))
            ended, busy = time.perf_counter(), time.thread_time()
            run.step()
    measured = [pause for pause in pauses if 0 < pause[2] < CYCLES]
    count = CYCLES - 1
    extra = memory("VmHWM") - alone - (memory("RssShmem") if run.process else 0)
    print(
        "result",
        json.dumps(
            {
                "parameters": len(model) * WIDTH**2,
                "extra": extra,
                "limit": limit,
                "paused": sum(pause[0] for pause in measured) / count,
                "busy": sum(pause[1] for pause in measured) / count,
            }
        ),
    )


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
