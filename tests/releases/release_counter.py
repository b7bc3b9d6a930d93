#!/usr/bin/python3
"""The only rank of a fixed or an elastic job. Each batch adds 1 to its weight. Its first attempt is slow."""

import os
import time

import torch

import nexus.torch

torch.set_num_threads(1)
loader = torch.utils.data.DataLoader(torch.ones(300, 1))
model = torch.nn.Linear(1, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=1)
run = nexus.torch.diloco(model, optimizer, loader, every=4, outer_lr=1, outer_momentum=0)

for x in loader:
    print(f"progress {run.progress} weight {model.weight.item():.0f}", flush=True)
    optimizer.zero_grad()
    (-model(x)).sum().backward()
    optimizer.step()
    if os.environ["NEXUS_ATTEMPT"] == "0":
        time.sleep(0.5 if run.progress < 100 else 4)
print(f"end {run.progress} weight {model.weight.item():.0f}")
