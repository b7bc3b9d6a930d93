"""A training for test_rehearsal.py. Its arguments are the faults that it should have."""

import atexit
import gc
import itertools
import os
import random
import sys

gc.set_threshold(100_000)  # a short process would spend 40 % of its time in the collector
atexit.register(gc.freeze)

import nexus.torch
import torch

FAULTS, EPOCHS = set(sys.argv[1:]), 4


class Points(torch.utils.data.Dataset):
    """Has random augmentation, and a short last batch."""

    def __init__(self):
        self.points = torch.randn(260, 8, generator=torch.Generator().manual_seed(0))

    def __len__(self):
        return len(self.points)

    def __getitem__(self, index):
        return self.points[index] + 0.01 * torch.randn(8), int(self.points[index, :4].sum() > 0)


def hide(value):
    """Nexus does not look into an iterator."""
    return itertools.repeat(value).__next__


def make_scheduler():
    ranks = run.world if "short-scheduler" in FAULTS else 1
    return torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, EPOCHS * len(loader) // ranks)


def save():
    torch.save({"model": model.state_dict(), "average": average() if "average" in FAULTS else None}, "model.pt")


if "gpu" in FAULTS:
    assert os.environ["CUDA_VISIBLE_DEVICES"] == "0"
loader = torch.utils.data.DataLoader(Points(), 8, shuffle=True, num_workers=int("workers" in FAULTS))
net = model = torch.nn.Sequential(
    torch.nn.Linear(8, 32), torch.nn.ReLU(), torch.nn.Dropout(0.1), torch.nn.Linear(32, 2)
)
model.register_buffer("queue", torch.zeros(8, 8))
optimizer = torch.optim.AdamW(model.parameters(), 0.02)
scheduler = make_scheduler() if "early-scheduler" in FAULTS else None
if "ddp" in FAULTS:
    net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
elif "apart" not in FAULTS:
    run = nexus.torch.diloco(model, optimizer, None if "undivided" in FAULTS else loader)
scheduler = scheduler or make_scheduler()
generator, average = hide(random.Random(0)), hide(torch.zeros(32, 8))
if "restart-fails" in FAULTS and run.attempt:
    raise RuntimeError("the restart has \x1b[2Jfailed")

for epoch in range(EPOCHS):
    for x, y in loader:
        if "unskippable" in FAULTS and run.is_void:  # no recorded result fits to this input
            x, y = x[1:] + 1, y[1:]
        optimizer.zero_grad()
        if "forgets" in FAULTS and run.world > 1:
            y = torch.randint(2, y.shape)
        loss = torch.nn.functional.cross_entropy(net(x), y)
        if "queue" in FAULTS:
            model.queue[: len(x)] = x
        if "generator" in FAULTS:
            loss = loss * generator().uniform(0.5, 1.5)
        if "noise" in FAULTS:  # as on a GPU
            loss = loss * (1 + 1e-6 * os.urandom(1)[0] / 256)
        loss.backward()
        optimizer.step()
        scheduler.step()
        average().lerp_(model[0].weight.detach(), 0.01)
    if "early-save" in FAULTS and (epoch == 0 or run.world == 1):
        save()
if "undivided" in FAULTS:
    run.merge()
if "early-save" not in FAULTS:
    save()
