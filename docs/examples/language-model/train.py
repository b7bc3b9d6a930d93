"""Trains a small transformer to predict the next byte of a text. Two lines, which are marked, let it run on any
number of machines:

    python3 train.py                             # alone
    nexus job submit train.py --ranks 4 --wait   # on a cluster

The default text is the Python documentation, by the Python Software Foundation (Debian: python3.11-doc).
"""

from __future__ import annotations

import argparse
from pathlib import Path

import torch
from torch import Tensor, nn
from torch.nn import functional as F
from torch.nn.utils.clip_grad import clip_grad_norm_
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch  # 1

TEXT = "/usr/share/doc/python3.11/html/_sources"
CONTEXT, HEAD_WIDTH, BATCH, TEST_SAMPLES = 32, 16, 8, 1024


class Block(nn.Module):
    """Causal self-attention and a feed-forward layer."""

    def __init__(self, width: int):
        super().__init__()
        self.split = nn.Sequential(nn.LayerNorm(width), nn.Linear(width, 3 * width, bias=False))
        self.join = nn.Linear(width, width, bias=False)
        self.feed = nn.Sequential(
            nn.LayerNorm(width),
            nn.Linear(width, 4 * width, bias=False),
            nn.ReLU(),
            nn.Linear(4 * width, width, bias=False),
        )

    def forward(self, x: Tensor) -> Tensor:
        batch, length, _ = x.shape
        query, key, value = self.split(x).view(batch, length, 3, -1, HEAD_WIDTH).permute(2, 0, 3, 1, 4)
        future = x.new_full((length, length), -torch.inf).triu(1)
        attention = (query @ key.transpose(2, 3) * HEAD_WIDTH**-0.5 + future).softmax(-1)
        x = x + self.join((attention @ value).transpose(1, 2).flatten(2))
        change: Tensor = self.feed(x)
        return x + change


class Transformer(nn.Module):
    """Returns its loss on samples of text, in nats for each byte."""

    def __init__(self, width: int, layers: int):
        super().__init__()
        self.bytes = nn.Parameter(0.1 * torch.randn(256, width))
        self.positions = nn.Parameter(0.1 * torch.randn(CONTEXT, width))
        self.layers = nn.Sequential(
            *(Block(width) for _ in range(layers)), nn.LayerNorm(width), nn.Linear(width, 256, bias=False)
        )

    def forward(self, samples: Tensor) -> Tensor:
        text = samples.long()
        scores = self.layers(F.embedding(text[:, :-1], self.bytes) + self.positions)
        return F.cross_entropy(scores.flatten(0, 1), text[:, 1:].flatten())


def read(path: str, samples: int, pattern: str = "*.txt") -> tuple[Tensor, Tensor]:
    """Returns samples for training and others for the test, from a file or from the matching files of a folder."""
    files = [Path(path)] if Path(path).is_file() else sorted(Path(path).rglob(pattern))
    text = bytearray().join(file.read_bytes() for file in files)
    if len(text) < 2 * TEST_SAMPLES * (CONTEXT + 1):
        raise SystemExit(f"{path} has too little text: install Debian's python3.11-doc, or name another with --text")
    pieces = torch.frombuffer(text, dtype=torch.uint8).unfold(0, CONTEXT + 1, CONTEXT + 1)
    order = torch.randperm(len(pieces), generator=torch.Generator().manual_seed(0))
    return pieces[order[TEST_SAMPLES:][:samples]], pieces[order[:TEST_SAMPLES]]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--text", default=TEXT, help="a file, or a folder with .txt files")
    parser.add_argument("--samples", type=int, default=48000, help=f"pieces of {CONTEXT + 1} bytes to train on")
    parser.add_argument("--epochs", type=int, default=1)
    parser.add_argument("--width", type=int, default=64, help=f"a multiple of {HEAD_WIDTH}")
    parser.add_argument("--layers", type=int, default=2)
    parser.add_argument("--lr", type=float, default=4e-3)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()

    torch.manual_seed(options.seed)
    samples, test = read(options.text, options.samples)
    loader = DataLoader(TensorDataset(samples), BATCH, shuffle=True)
    model = Transformer(options.width, options.layers)
    optimizer = torch.optim.AdamW(model.parameters(), options.lr)
    nexus.torch.diloco(model, optimizer, loader)  # 2
    scheduler = OneCycleLR(optimizer, options.lr, options.epochs * len(loader), pct_start=0.05, cycle_momentum=False)

    for epoch in range(options.epochs):
        for (batch,) in loader:
            optimizer.zero_grad()
            loss = model(batch)
            loss.backward()
            clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
            scheduler.step()
            if scheduler.last_epoch % 100 == 0:
                print(f"step {scheduler.last_epoch}: loss {loss.item():.3f}", flush=True)
        with torch.no_grad():
            print(f"epoch {epoch + 1}: test loss {model(test).item():.3f}", flush=True)
    torch.save(model.state_dict(), "model.pt")


if __name__ == "__main__":
    main()
