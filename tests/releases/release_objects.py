#!/usr/bin/python3
"""The only rank of a fixed or an elastic job. Its training changes variables of several kinds, and the file of a best model.

A replayed epoch has a single batch. So a later run prints the same last line only if it gets all of them back. After three
epochs, it is slow until the file in its argument exists.
"""

import copy
import random
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

import torch

import nexus.torch


@dataclass
class History:
    sums: list[int] = field(default_factory=list)
    draws: dict[int, float] = field(default_factory=dict)


torch.set_num_threads(1)
torch.manual_seed(0)
loader = torch.utils.data.DataLoader(range(1, 9))
model = torch.nn.Linear(1, 4096, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=1)
history, chance, best = History(), random.Random(0), copy.deepcopy(model)
nexus.torch.diloco(model, optimizer, loader, every=4, codec="none", outer_lr=1, outer_momentum=0)

for epoch in range(40):
    total, draw = 0, 0.0
    for batch in loader:
        optimizer.zero_grad()
        (-model(torch.ones(1))).sum().backward()
        optimizer.step()
        total += batch.item()
        draw = chance.random()
        if epoch >= 3 and not Path(sys.argv[1]).exists():
            time.sleep(1)
    history.sums.append(total)
    history.draws[epoch] = draw
    if epoch in (0, 2):
        best = copy.deepcopy(model)
        torch.save(model.state_dict(), "best.pt")
    print(f"epoch {epoch} ends", flush=True)
print(
    f"end sums {history.sums[:3]} draws {[round(history.draws[epoch], 4) for epoch in range(3)]} epochs {len(history.sums)}",
    f"best {best.weight.mean():.0f} file {torch.load('best.pt')['weight'].mean():.0f}",
)
