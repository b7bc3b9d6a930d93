"""A rank that trains the model of docs/examples/fashion-mnist with nexus.torch.diloco.

    fashion_rank.py EPOCHS SEED

Data, batches and learning rates are the same as there. So the difference in accuracy is that of the method.
"""

import gzip
import math
import sys

import torch
from torch import nn
from torch.nn import functional as F
from torch.optim.lr_scheduler import LambdaLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch

BATCH, RATE, EVERY = 128, 0.1, 50


def read(part: str) -> TensorDataset:
    def load(name: str, header: int) -> torch.Tensor:
        with gzip.open(f"/usr/share/datasets/fashion-mnist/{part}-{name}-ubyte.gz") as file:
            return torch.frombuffer(bytearray(file.read()[header:]), dtype=torch.uint8)
    pixels = load("images-idx3", 16).view(-1, 784).float()
    return TensorDataset((pixels / 255 - 0.2860) / 0.3530, load("labels-idx1", 8).long())


def make_model() -> nn.Sequential:
    model = nn.Sequential(nn.Linear(784, 256), nn.ReLU(), nn.Linear(256, 128), nn.ReLU(), nn.Linear(128, 10))
    for layer in model[::2]:
        nn.init.kaiming_normal_(layer.weight)
        nn.init.zeros_(layer.bias)
    return model


def main(epochs: int, seed: int) -> None:
    torch.manual_seed(seed)
    model = make_model()
    optimizer = torch.optim.SGD(model.parameters(), RATE, momentum=0.9, weight_decay=1e-4)
    loader = DataLoader(read("train"), BATCH, shuffle=True, drop_last=True)
    nexus.torch.diloco(model, optimizer, loader, every=EVERY, outer_lr=0.8, outer_momentum=0.5)
    rise, total = len(loader) // 2 + 1, len(loader) * epochs
    scheduler = LambdaLR(optimizer, lambda step: (step + 1) / rise if step < rise else
                         0.5 + 0.5 * math.cos(math.pi * (step - rise) / (total - rise)))
    images, labels = read("t10k").tensors
    for epoch in range(epochs):
        for x, y in loader:
            optimizer.zero_grad()
            F.cross_entropy(model(x), y).backward()
            optimizer.step()
            scheduler.step()
        with torch.no_grad():
            right = int((model(images).argmax(1) == labels).sum())
        print(f"epoch {epoch + 1}/{epochs}  test accuracy {right / 100:.2f} %", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
