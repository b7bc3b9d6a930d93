"""Each of 600 batches adds 1 to the weight. The job is slow until it is resumed with another PAUSE."""

import os
import time

import torch

import nexus.torch

torch.set_num_threads(1)
model = torch.nn.Linear(1, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), lr=1)
loader = torch.utils.data.DataLoader(torch.ones(600, 1))
run = nexus.torch.diloco(model, optimizer, loader, every=2, outer_lr=1, outer_momentum=0)

for x in loader:
    print("progress", run.progress, flush=True)
    optimizer.zero_grad()
    (-model(x)).sum().backward()
    optimizer.step()
    time.sleep(float(os.environ["PAUSE"]))
print("weight", model.weight.item(), "restarted", run.attempt > 0)
