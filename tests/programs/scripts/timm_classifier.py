"""A classifier of timm with a new head, and timm's optimizer and scheduler in a plain loop."""

import argparse
import os
import sys

import nexus.torch
import timm
import timm.optim
import timm.scheduler
import timm.utils
import torch
from torch.utils.data import DataLoader, DistributedSampler
from torchvision import datasets, transforms

name, data, rate, epochs = sys.argv[1:]
args = argparse.Namespace(device="cuda" if torch.cuda.is_available() else "cpu")
device = timm.utils.init_distributed_device(args)
timm.utils.random_seed(42, args.rank)

images = datasets.ImageFolder(data, transforms.ToTensor())
sampler = DistributedSampler(images) if args.distributed else None
loader = DataLoader(images, 8, shuffle=sampler is None, sampler=sampler)
net = timm.create_model(f"local-dir:{name}", pretrained=True, num_classes=len(images.classes)).to(device)
model = torch.nn.parallel.DistributedDataParallel(net) if args.distributed else net
optimizer = timm.optim.create_optimizer_v2(net, "adamw", lr=float(rate), weight_decay=0.01, fused=True)
nexus.torch.diloco(model, optimizer, loader)
scheduler = timm.scheduler.CosineLRScheduler(optimizer, t_initial=int(epochs))

for epoch in range(int(epochs)):
    if sampler:
        sampler.set_epoch(epoch)
    for x, y in loader:
        optimizer.zero_grad()
        torch.nn.functional.cross_entropy(model(x.to(device)), y.to(device)).backward()
        optimizer.step()
    scheduler.step(epoch + 1)
    if timm.utils.is_primary(args):
        os.makedirs("out", exist_ok=True)
        torch.save(net.state_dict(), "out/model.pt")

if args.distributed:
    torch.distributed.destroy_process_group()
