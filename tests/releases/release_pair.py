#!/usr/bin/python3
"""One of two processes: of a replica with DiLoCo, or of two ranks with DistributedDataParallel. It counts its steps in named
state, and each adds 1 to its weight. It must get every second sample, as release 0.3.0 gives them, or with the argument
"whole" every second batch. Its first attempt is slow."""

import os
import sys
import time

import torch

import nexus.torch

torch.set_num_threads(1)
loader = torch.utils.data.DataLoader(range(1200), batch_size=2)
model = torch.nn.Linear(1, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=1)
steps = torch.zeros((), dtype=torch.int64)
if os.environ["NEXUS_JOB_ID"].startswith("replica"):
    torch.distributed.init_process_group("gloo")
    model = torch.nn.parallel.DistributedDataParallel(model)
    place = nexus.torch.diloco(
        model, optimizer, loader, every=4, outer_lr=1, outer_momentum=0, state={"steps": steps}
    ).process
else:
    model = nexus.torch.DistributedDataParallel(model, optimizer, loader, state={"steps": steps})
    place = int(os.environ["NEXUS_RANK"])

for samples in loader:
    turn = list(range(4 * int(steps), 4 * int(steps) + 4))
    own = turn[2 * place : 2 * place + 2] if "whole" in sys.argv else turn[place::2]
    assert samples.tolist() == own, f"step {steps} has the samples {samples}"
    if not place:
        print(f"progress {steps} weight {model.module.weight.item():.0f}", flush=True)
    optimizer.zero_grad()
    (-model(torch.tensor([0.5 + place]))).sum().backward()
    steps += 1
    optimizer.step()
    if os.environ["NEXUS_ATTEMPT"] == "0":
        time.sleep(0.5 if steps < 100 else 4)
if not place:
    print(f"end {steps} weight {model.module.weight.item():.0f}")
