"""Trainings of EleutherAI/pythia-14m, and of a wider model of its kind, on the Python documentation. They are quick enough for a processor.

The vocabulary is cut to the text's most frequent tokens, which leaves 1.5 million parameters. The model is written out here:
importing Transformers takes a rank as long as its training.
"""

from __future__ import annotations

import functools
from pathlib import Path
from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F

MODEL, TEXT = "EleutherAI/pythia-14m", "/usr/share/doc/python3.11/html/_sources"
VOCABULARY, CONTEXT = 1024, 16
WIDTH, HEAD_WIDTH, ROTARY = 128, 32, 8
BATCH, TEST_SAMPLES, LORA_RANK = 4, 1024, 32


class Workload(NamedTuple):
    lr: float
    is_pretrained: bool = True
    lora_rank: int = 0
    width: int = WIDTH
    layers: int = 6


WORKLOADS = {
    "all weights": Workload(5e-5),
    "LoRA": Workload(4e-4, lora_rank=LORA_RANK),
    "random weights": Workload(2e-3, is_pretrained=False),
    "wide, random weights": Workload(1e-3, is_pretrained=False, width=256, layers=3),
}  # 2.9 million parameters


class Linear(nn.Linear):
    """Can have a LoRA adapter."""

    def __init__(self, inputs: int, outputs: int, rank: int):
        super().__init__(inputs, outputs)
        self.lora = (
            nn.Sequential(nn.Linear(inputs, rank, bias=False), nn.Linear(rank, outputs, bias=False)) if rank else None
        )
        if self.lora:
            nn.init.zeros_(self.lora.get_parameter("1.weight"))

    def forward(self, x: Tensor) -> Tensor:
        plain = F.linear(x, self.weight, self.bias)
        return plain if self.lora is None else torch.add(plain, self.lora(x))


@functools.cache
def rotations() -> tuple[Tensor, Tensor]:
    """Returns the rotary embedding: factors for a head, and for the head with the halves of its first part swapped."""
    angles = torch.outer(torch.arange(CONTEXT), 10000 ** (-torch.arange(0, ROTARY, 2) / ROTARY))
    rest = (0, HEAD_WIDTH - ROTARY)
    return F.pad(angles.cos().repeat(1, 2), rest, value=1.0), F.pad(torch.cat([-angles.sin(), angles.sin()], 1), rest)


class Layer(nn.Module):
    """A layer of GPT-NeoX, with the last parts of its names."""

    def __init__(self, width: int, rank: int):
        super().__init__()
        self.input_layernorm, self.post_attention_layernorm = nn.LayerNorm(width), nn.LayerNorm(width)
        self.query_key_value, self.dense = Linear(width, 3 * width, rank), Linear(width, width, rank)
        self.dense_h_to_4h, self.dense_4h_to_h = Linear(width, 4 * width, rank), Linear(4 * width, width, rank)
        self.swap = torch.eye(HEAD_WIDTH)
        self.swap[:ROTARY] = self.swap[:ROTARY].roll(ROTARY // 2, 0)

    def forward(self, x: Tensor) -> Tensor:
        cos, sin = rotations()
        heads = self.query_key_value(self.input_layernorm(x)).unflatten(2, (-1, 3, HEAD_WIDTH)).permute(3, 0, 2, 1, 4)
        query, key, value = heads.unbind()
        query, key = (one * cos + one @ self.swap * sin for one in (query, key))
        attended = F.scaled_dot_product_attention(query, key, value, is_causal=True).transpose(1, 2).flatten(2)
        fed = self.dense_4h_to_h(F.gelu(self.dense_h_to_4h(self.post_attention_layernorm(x))))
        return torch.add(x, self.dense(attended) + fed)


class Pythia(nn.Module):
    """Returns its loss on samples, in nats for each token."""

    def __init__(self, workload: Workload, weights: dict[str, Tensor]):
        super().__init__()
        self.embed_in = nn.Embedding(VOCABULARY, workload.width)
        self.layers = nn.Sequential(*(Layer(workload.width, workload.lora_rank) for _ in range(workload.layers)))
        self.final_layer_norm, self.embed_out = (
            nn.LayerNorm(workload.width),
            nn.Linear(workload.width, VOCABULARY, bias=False),
        )
        for name, parameter in self.named_parameters():
            if name in weights and workload.is_pretrained:
                parameter.requires_grad_(not workload.lora_rank).data.copy_(weights[name])
            elif name in weights and parameter.dim() == 2:
                nn.init.normal_(parameter, std=0.02)

    def forward(self, samples: Tensor) -> Tensor:
        scores = self.embed_out(self.final_layer_norm(self.layers(self.embed_in(samples[:, :-1]))))
        return F.cross_entropy(scores.flatten(0, 1), samples[:, 1:].flatten())


class Data(NamedTuple):
    weights: dict[str, Tensor]
    samples: Tensor
    test: Tensor

    def draw(self, seed: int, count: int) -> Tensor:
        """Returns so many different samples."""
        return self.samples[torch.randperm(len(self.samples), generator=torch.Generator().manual_seed(seed))[:count]]

    @torch.no_grad()
    def judge(self, model: nn.Module) -> float:
        return torch.stack([model(part) for part in self.test.split(32)]).mean().item()


def download(path: Path) -> None:
    """Writes the weights and the samples. Other tokens than the most frequent ones are left out of the text."""
    from transformers import AutoModelForCausalLM, AutoTokenizer

    texts = [file.read_text() for file in sorted(Path(TEXT).rglob("*.txt"))]
    tokens = torch.tensor([token for text in AutoTokenizer.from_pretrained(MODEL)(texts).input_ids for token in text])
    kept = tokens.bincount().argsort(descending=True, stable=True)[:VOCABULARY].sort().values
    pieces = torch.searchsorted(kept, tokens[torch.isin(tokens, kept)]).unfold(0, CONTEXT + 1, CONTEXT + 1)
    pieces = pieces[torch.randperm(len(pieces), generator=torch.Generator().manual_seed(0))]
    weights = {}
    for name, tensor in AutoModelForCausalLM.from_pretrained(MODEL, dtype=torch.float32).state_dict().items():
        short = ".".join(
            part
            for part in name.replace("lm_head", "embed_out").split(".")
            if part not in ("gpt_neox", "attention", "mlp")
        )
        weights[short] = tensor[kept] if short.startswith("embed_") else tensor
    partial = path.with_suffix(".part")  # an interruption must not leave half a file
    torch.save([weights, pieces[TEST_SAMPLES:], pieces[:TEST_SAMPLES]], partial)
    partial.replace(path)


def load(path: Path) -> Data:
    if not path.exists():
        download(path)
    return Data(*torch.load(path))


def rate_factor(step: float, steps: int) -> float:
    """The schedule of the learning rate: it rises for a twentieth of the steps, and then falls to 0."""
    return min((step + 1) / (steps / 20), (steps - step) / (steps * 0.95))
