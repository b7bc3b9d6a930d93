"""A training whose only weight grows with each batch, so its value tells how far the training is. It is slow until the
file of the first argument exists."""

import itertools
import sys
import time
from pathlib import Path

import torch
from torch.utils.data import DataLoader

import nexus.torch

model = torch.nn.Linear(1, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), 1.0)
loader = DataLoader(range(int(sys.argv[2])), 1, shuffle=True)
run = nexus.torch.diloco(model, optimizer, loader, every=20, outer_lr=1.0, outer_momentum=0.0)

batches = itertools.count()  # of this attempt: Nexus would restore a number
for _ in loader:
    optimizer.zero_grad()
    (-model.weight).sum().backward()
    optimizer.step()
    if run.is_void:
        continue
    if next(batches) % 20 == 0:
        print(f"weight {model.weight.item():.0f}", flush=True)
    if not Path(sys.argv[1]).exists():
        time.sleep(0.05)
print(f"ends with {model.weight.item():.0f} after {next(batches)} batches", flush=True)
