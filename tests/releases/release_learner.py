#!/usr/bin/python3
"""A rank that trains with nexus.torch and prints its state. Its first attempt waits at step 10."""

import os
import signal

import torch

import nexus.torch

torch.set_num_threads(1)
torch.manual_seed(0)
data = torch.utils.data.TensorDataset(torch.randn(160, 4), torch.randn(160, 1))
loader = torch.utils.data.DataLoader(data, batch_size=4)
model = torch.nn.Linear(4, 1)
optimizer = torch.optim.Adam(model.parameters(), lr=0.1)
nexus.torch.diloco(model, optimizer, loader, every=4)
scheduler = torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)

for x, y in loader:
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(x), y).backward()
    optimizer.step()
    scheduler.step()
    moment = optimizer.state[model.weight]["exp_avg"]
    print(
        f"step {scheduler.last_epoch} rate {optimizer.param_groups[0]['lr']:.4f} "
        f"weight {model.weight.sum():.4f} moment {moment.sum():.4f}",
        flush=True,
    )
    if scheduler.last_epoch == 10 and os.environ["NEXUS_ATTEMPT"] == "0":
        signal.pause()
