"""Fits a line with the two lines, until a file exists. Each rank notes its steps in FOLDER/steps/PLACE."""

import os
import platform
import sys
import time

import torch

import nexus.torch

folder = sys.argv[1]
torch.manual_seed(1)
x = torch.randn(100000, 8)
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x, x.sum(1, keepdim=True)), batch_size=4)
model = torch.nn.Linear(8, 1)
optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
run = nexus.torch.diloco(model, optimizer, loader)

place = f"glibc-{platform.libc_ver()[1]}.user-{os.getuid()}.{'slurm' if '/scratch/' in os.getcwd() else 'plain'}"
print("trains on", place, flush=True)
for inputs, targets in loader:
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(model(inputs), targets).backward()
    optimizer.step()
    with open(f"{folder}/steps/{place}", "a") as steps:
        print(os.environ["NEXUS_TASK_FILE"], file=steps)
    if os.path.exists(f"{folder}/end"):
        break
    time.sleep(0 if run.is_void else 0.05)
error = (model.weight - 1).abs().max().item()
print("error", error)
assert error < 0.05
