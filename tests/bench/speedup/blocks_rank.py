"""Stands for a large pretrained model: it is equal on all ranks, and a step changes all weights. It learns nothing."""

import argparse

import torch
from speedup import pacing

import nexus.torch

WIDTH = 1000
BLOCK = WIDTH * WIDTH

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--millions", type=int, required=True, help="of parameters")
parser.add_argument("--batches", type=int, required=True, help="of all ranks")
pacing.add_arguments(parser)
options = parser.parse_args()

torch.manual_seed(0)
model = torch.nn.Sequential(*(torch.nn.Linear(WIDTH, WIDTH, bias=False) for _ in range(options.millions)))
noise = torch.randn(2 * BLOCK)
optimizer = torch.optim.SGD(model.parameters(), lr=1e-4)
loader = torch.utils.data.DataLoader(torch.randint(BLOCK, (options.batches,)))
pacer = pacing.Pacer(options, optimizer)
run = nexus.torch.diloco(model, optimizer, loader)
scheduler = torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, len(loader))
for offset in loader:
    with pacer.pad(run):
        for weight in model.parameters():
            weight.grad = noise[offset : offset + BLOCK].view_as(weight)
    optimizer.step()
    scheduler.step()
