"""Small trainings in which one call computes many models, such as all ranks of three seeds. Each model is a row."""

from __future__ import annotations

import functools
import gzip
import math
import re
from pathlib import Path
from typing import NamedTuple

import torch
import workloads
from torch import Tensor
from torch.nn import functional as F

BLOCK = 1024  # a row has whole blocks of each codec
IMAGES, SOURCES = Path("/usr/share/datasets/fashion-mnist"), Path("/usr/lib/python3.11")
SMALL, PYTHIA = (96, 64, 2), (workloads.VOCABULARY, workloads.WIDTH, 6)  # vocabulary, width and layers
LORA_RANK = 8

Shapes = dict[str, tuple[int, ...]]


class Workload(NamedTuple):
    """start: "random", "small" (pretrained on Python's library), "LoRA" (adapters for that), "pythia" or "images"."""

    start: str
    lr: float
    steps: int = 300
    ranks: int = 4


def describe_transformer(vocabulary: int, width: int, layers: int) -> Shapes:
    """The names are those of workloads.Pythia."""
    linears = {
        "query_key_value": (3 * width, width),
        "dense": (width, width),
        "dense_h_to_4h": (4 * width, width),
        "dense_4h_to_h": (width, 4 * width),
    }
    parts = {"input_layernorm": (width,), "post_attention_layernorm": (width,), **linears}
    weights = {f"layers.{layer}.{name}": shape for layer in range(layers) for name, shape in parts.items()}
    shapes: Shapes = {"embed_in.weight": (vocabulary, width), "embed_out.weight": (vocabulary, width)}
    for name, shape in {**weights, "final_layer_norm": (width,)}.items():
        shapes |= {f"{name}.weight": shape, f"{name}.bias": shape[:1]}
    return shapes


def draw_weights(shapes: Shapes) -> dict[str, Tensor]:
    return {
        name: 0.02 * torch.randn(shape) if len(shape) == 2 else torch.full(shape, float("norm.weight" in name))
        for name, shape in shapes.items()
    }


def compute_text_loss(weights: dict[str, Tensor], samples: Tensor) -> Tensor:
    """Returns the loss of each model. The first dimension of all tensors counts the models."""

    def linear(x: Tensor, name: str) -> Tensor:
        plain = torch.baddbmm(weights[f"{name}.bias"][:, None], x, weights[f"{name}.weight"].mT)
        if f"{name}.down" not in weights:
            return plain
        return torch.baddbmm(plain, x @ weights[f"{name}.down"], weights[f"{name}.up"])

    def scale(x: Tensor, name: str) -> Tensor:
        return torch.addcmul(weights[f"{name}.bias"][:, None], x, weights[f"{name}.weight"][:, None])

    models, width = len(samples), weights["embed_in.weight"].shape[-1]
    (cos, sin), swap = workloads.rotations(), make_swap()
    x = weights["embed_in.weight"].gather(1, samples[:, :, :-1].reshape(models, -1, 1).expand(-1, -1, width))
    for layer in (name.removesuffix("dense.bias") for name in weights if name.endswith(".dense.bias")):
        normal = F.layer_norm(x, (width,))
        heads = linear(scale(normal, f"{layer}input_layernorm"), f"{layer}query_key_value")
        heads = heads.view(-1, workloads.CONTEXT, width // workloads.HEAD_WIDTH, 3, workloads.HEAD_WIDTH)
        query, key, value = heads.permute(3, 0, 2, 1, 4).unbind()
        query, key = (one * cos + one @ swap * sin for one in (query, key))
        attended = F.scaled_dot_product_attention(query, key, value, is_causal=True).transpose(1, 2).reshape_as(x)
        hidden = F.gelu(linear(scale(normal, f"{layer}post_attention_layernorm"), f"{layer}dense_h_to_4h"))
        x = x + linear(attended, f"{layer}dense") + linear(hidden, f"{layer}dense_4h_to_h")
    scores = scale(F.layer_norm(x, (width,)), "final_layer_norm") @ weights["embed_out.weight"].mT
    return F.cross_entropy(scores.flatten(0, 1), samples[:, :, 1:].flatten(), reduction="none").view(models, -1).mean(1)


@functools.cache
def make_swap() -> Tensor:
    # Layer draws random weights. That must not change the random numbers of the training that calls this first.
    with torch.random.fork_rng():
        return workloads.Layer(workloads.HEAD_WIDTH, 0).swap


def compute_image_loss(weights: dict[str, Tensor], samples: Tensor) -> Tensor:
    """A sample has its pixels, and then its label."""
    x = (samples[:, :, :-1].float() - 73) / 90
    for layer in range(3):
        x = torch.baddbmm(weights[f"{layer}.bias"][:, None], x.relu() if layer else x, weights[f"{layer}.weight"].mT)
    losses = F.cross_entropy(x.flatten(0, 1), samples[:, :, -1].flatten().long(), reduction="none")
    return losses.view(len(samples), -1).mean(1)


@functools.cache
def read_images(part: str) -> Tensor:
    def read(name: str, header: int) -> Tensor:
        return torch.frombuffer(bytearray(gzip.decompress((IMAGES / name).read_bytes())), dtype=torch.uint8)[header:]

    pixels, labels = read(f"{part}-images-idx3-ubyte.gz", 16), read(f"{part}-labels-idx1-ubyte.gz", 8)
    return torch.cat([pixels.view(-1, 784), labels.view(-1, 1)], 1)


@functools.cache
def read_text(folder: Path, pattern: str) -> Tensor:
    """Returns shuffled samples whose tokens are the printable characters."""
    text = re.sub(rb"\s+", b" ", b"".join(path.read_bytes() for path in sorted(folder.glob(pattern)))[:6_000_000])
    tokens = torch.frombuffer(bytearray(text), dtype=torch.uint8).long().sub(32).clamp(0, SMALL[0] - 1)
    samples = tokens.unfold(0, workloads.CONTEXT + 1, workloads.CONTEXT + 1)
    return samples[torch.randperm(len(samples), generator=torch.Generator().manual_seed(0))]


class Stack:
    """The ranks of some seeds. values: their trained parameters, by seed and rank. The embeddings come first."""

    def __init__(self, workload: Workload, seeds: list[int], folder: Path, machine: int = 0):
        """Each machine draws other samples."""
        self._workload, self._is_text = workload, workload.start != "images"
        self._compute_loss = compute_text_loss if self._is_text else compute_image_loss
        self._batch = workloads.BATCH if self._is_text else 16
        self._dice = [torch.Generator().manual_seed(seed + 1000 * machine) for seed in seeds]
        self._frozen: dict[str, Tensor] = {}
        firsts = [self._load(seed, folder) for seed in seeds]
        self._shapes = {name: one.shape for name, one in firsts[0].items()}
        self.embedded = sum(one.numel() for name, one in firsts[0].items() if name.startswith("embed_"))
        rows = torch.stack([torch.cat([one.flatten() for one in first.values()]) for first in firsts])
        self.values = F.pad(rows, (0, -rows.shape[1] % BLOCK))[:, None].repeat(1, workload.ranks, 1)
        self.values.grad = torch.zeros_like(self.values)
        self._trained = {name: one.detach().requires_grad_() for name, one in self.split(self.values).items()}
        self._gradients = list(self.split(self.values.grad).values())
        self._optimizer = (
            torch.optim.AdamW([self.values], weight_decay=0, fused=True)
            if self._is_text
            else torch.optim.SGD([self.values], momentum=0.9, fused=True)
        )

    def _load(self, seed: int, folder: Path) -> dict[str, Tensor]:
        """Reads the data. Returns the first values of the trained parameters."""
        torch.manual_seed(seed)
        start = self._workload.start
        if start == "images":
            self.samples, self._test = read_images("train"), read_images("t10k")
            layers = torch.nn.Sequential(torch.nn.Linear(784, 96), torch.nn.Linear(96, 96), torch.nn.Linear(96, 10))
            return layers.state_dict()
        if start == "pythia":
            weights, self.samples, self._test = workloads.load(folder / "pythia.pt")
            return {name: weights[name] for name in describe_transformer(*PYTHIA)}
        samples = read_text(Path(workloads.TEXT), "**/*.txt")
        self.samples, self._test = samples[2048:], samples[:2048]
        if start == "random":
            return draw_weights(describe_transformer(*SMALL))
        if start == "small":
            return pretrain(folder)
        self._frozen = pretrain(folder)
        adapters = {}
        for name, weight in self._frozen.items():
            if name.startswith("layers.") and weight.dim() == 2:
                outputs, inputs = weight.shape
                adapters[name.replace("weight", "down")] = torch.randn(inputs, LORA_RANK) / math.sqrt(3 * inputs)
                adapters[name.replace("weight", "up")] = torch.zeros(LORA_RANK, outputs)
        return adapters

    def split(self, values: Tensor) -> dict[str, Tensor]:
        sizes = [math.prod(shape) for shape in self._shapes.values()]
        parts = values.view(-1, values.shape[-1])[:, : sum(sizes)].split(sizes, 1)
        return {name: part.view(-1, *shape) for (name, shape), part in zip(self._shapes.items(), parts, strict=True)}

    def _compute(self, trained: dict[str, Tensor], samples: Tensor) -> Tensor:
        frozen = {name: one.expand(len(samples), *one.shape) for name, one in self._frozen.items()}
        return self._compute_loss(frozen | trained, samples)

    def step(self, number: float, batches: int = 1) -> None:
        """Each rank makes a step on so many batches."""
        shape = self._workload.ranks, batches * self._batch
        drawn = [torch.randint(len(self.samples), shape, generator=one) for one in self._dice]
        samples = self.samples[torch.cat(drawn)]
        loss = self._compute(self._trained, samples).sum()
        torch._foreach_copy_(self._gradients, torch.autograd.grad(loss, list(self._trained.values())))
        gradients = self.values.grad
        assert gradients is not None
        if self._is_text:
            gradients.div_(gradients.norm(dim=2, keepdim=True).clamp(min=1))
        self._optimizer.param_groups[0]["lr"] = self._workload.lr * workloads.rate_factor(number, self._workload.steps)
        self._optimizer.step()

    @torch.no_grad()
    def judge(self, values: Tensor) -> list[float]:
        """Returns the test loss of each row."""
        parts = [part.expand(len(values), -1, -1) for part in self._test.chunk(16)]
        return list(torch.stack([self._compute(self.split(values), part) for part in parts]).mean(0).tolist())


def pretrain(folder: Path) -> dict[str, Tensor]:
    path, workload = folder / "small.pt", Workload("random", 4e-3, steps=2000, ranks=1)
    if not path.exists():
        with torch.random.fork_rng():
            stack = Stack(workload, [0], folder)
        stack.samples = read_text(SOURCES, "*.py")
        for number in range(workload.steps):
            stack.step(number, batches=8)
        torch.save({name: one[0].clone() for name, one in stack.split(stack.values).items()}, path)
    return dict(torch.load(path))
