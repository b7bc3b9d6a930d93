"""Tries ways to use a slow link, in one process of plain PyTorch. No cluster runs.

    candidates.py FOLDER WORKLOAD,SEED,RATIO,CANDIDATE[,FIELD=VALUE...]...

The ranks merge 16 fragments as a fixed job does: what a codec loses stays in the rank's model, and the result is encoded
too. An exchange in float32 takes RATIO steps. A candidate exchanges as often as its bytes in both directions permit, in the
background, so all send the same bytes and none waits. All end with one exchange in int4.
"""

from __future__ import annotations

import ast
import json
import math
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import torch
from torch import Tensor
from workloads import BATCH, VOCABULARY, WIDTH, WORKLOADS, Data, Pythia, Workload, load, rate_factor

from nexus.torch.core.exchange import recipe
from nexus.torch.fixed.window import plan

FRAGMENTS, SPARSE_BLOCK = 16, 4096


# ---- codecs: each returns what the receiver decodes ----------------------------------------------------------

def int4(x: Tensor) -> Tensor:
    blocks = x.view(-1, 64)
    scale = blocks.abs().amax(1, keepdim=True).clamp(min=1e-30) / 7
    return (blocks / scale).add_(torch.rand_like(blocks)).floor_().mul_(scale).view_as(x)


def mean_where(values: Tensor, mask: Tensor) -> Tensor:
    return (values * mask).sum(1, keepdim=True) / mask.sum(1, keepdim=True).clamp(min=1)


def two_bits(x: Tensor, block: int = 128) -> Tensor:
    """A sign, and one of two magnitudes: the means of those above and below the block's root mean square."""
    sizes = x.view(-1, block).abs()
    is_large = sizes > sizes.square().mean(1, keepdim=True).sqrt()
    return torch.where(is_large, mean_where(sizes, is_large), mean_where(sizes, ~is_large)).view_as(x).copysign(x)


def one_bit(x: Tensor) -> Tensor:
    return x.view(-1, 128).abs().mean(1, keepdim=True).expand(-1, 128).reshape_as(x).copysign(x)


def sparse(entries: int, values: Callable[[Tensor], Tensor]) -> Callable[[Tensor], Tensor]:
    def encode(x: Tensor) -> Tensor:
        blocks = x.view(-1, SPARSE_BLOCK)
        places = blocks.abs().topk(entries, sorted=False).indices
        return torch.zeros_like(blocks).scatter_(1, places, values(blocks.gather(1, places))).view_as(x)
    return encode


class Codec(NamedTuple):
    up: Callable[[Tensor], Tensor]
    down: Callable[[Tensor], Tensor]
    bits: float  # for an element: the mean of both directions


CODECS = {"none": Codec(torch.clone, torch.clone, 32), "int4": Codec(int4, int4, 4.25), "2 bits": Codec(two_bits, two_bits, 2.25),
          "1 bit": Codec(one_bit, one_bit, 1.125),
          "sparse": Codec(sparse(64, lambda kept: two_bits(kept, 64)), sparse(256, int4), (32 / 200 + 32 / 51) / 2)}


class Candidate(NamedTuple):
    codec: str = "int4"
    busy: float = 1.0  # the share of the time in which the link carries exchanges. 0: as the recipe chooses
    fading: float = 0.0  # the codec's error is kept outside the model, and multiplied by this in each cycle. 0: it is in the model
    by_senders: bool = False  # an element's mean is over the ranks that have sent it
    rows: bool = False  # rows of the input embedding travel only if a batch of the cycle has used them
    early: float = 0.0  # the ranks wait for this share of the training's time, to exchange twice as often at first
    muon: bool = False
    momentum: float | None = None  # outer. None: as the recipe chooses
    rate: float | None = None
    lr: float | None = None
    ranks: int = 4
    steps: int = 300


CANDIDATES = {"one machine": Candidate(ranks=1), "synchronous": Candidate(), "recipe": Candidate(busy=0), "int4": Candidate(),
              "2 bits": Candidate("2 bits"), "1 bit": Candidate("1 bit"), "sparse": Candidate("sparse"),
              "SparseLoCo": Candidate("sparse", fading=0.95, by_senders=True, momentum=0, rate=1), "rows": Candidate(rows=True),
              "early": Candidate(early=0.1)}


# ---- ranks and their aggregator ----------------------------------------------------------------------------

def orthogonalize(x: Tensor) -> Tensor:
    """As torch.optim.Muon, whose bfloat16 is slow on a processor."""
    if len(x) > x.shape[1]:
        return orthogonalize(x.T).T
    x = x / x.norm().clamp(min=1e-7)
    for _ in range(5):
        gram = x @ x.T
        x = torch.addmm(x, torch.addmm(gram, gram, gram, beta=-4.775, alpha=2.0315), x, beta=3.4445)
    return x


class Rank:
    """flat: has the trained parameters."""

    def __init__(self, workload: Workload, data: Data, seed: int, muon: bool):
        torch.manual_seed(seed)
        self.model = Pythia(workload, data.weights)
        named = {name: one for name, one in self.model.named_parameters() if one.requires_grad}
        self._trained, sizes = list(named.values()), [one.numel() for one in named.values()]
        self.flat = torch.zeros(math.ceil(sum(sizes) / FRAGMENTS / SPARSE_BLOCK) * FRAGMENTS * SPARSE_BLOCK)
        for one, place in zip(self._trained, self.flat[:sum(sizes)].split(sizes), strict=True):
            one.data = place.view_as(one).copy_(one.data)
        self._velocities = {one: torch.zeros_like(one) for name, one in named.items() if muon and one.dim() == 2 and "embed" not in name}
        self._adam = torch.optim.AdamW([one for one in self._trained if one not in self._velocities], weight_decay=0, fused=True)

    def step(self, batch: Tensor, lr: float) -> None:
        self.model.zero_grad()
        self.model(batch).backward()
        torch.nn.utils.clip_grad_norm_(self._trained, 1.0, foreach=True)
        self._adam.param_groups[0]["lr"] = lr
        self._adam.step()
        for one, velocity in self._velocities.items():
            assert one.grad is not None
            update = orthogonalize(one.grad.lerp(velocity.lerp_(one.grad, 0.05), 0.95))
            one.data.sub_(update, alpha=0.2 * lr * max(one.shape) ** 0.5)


class Aggregator:
    """All its tensors have a row for each fragment."""

    def __init__(self, ranks: list[Rank], candidate: Candidate):
        self._candidate = candidate
        self.models = [rank.flat.view(FRAGMENTS, -1) for rank in ranks]
        self.base = self.models[0].clone()
        self._velocity, self._residual = torch.zeros_like(self.base), torch.zeros_like(self.base)
        self._errors = [torch.zeros_like(self.base) for _ in ranks] if candidate.fading else []
        self._changes: dict[int, Tensor] = {}

    def leave(self, fragment: int, codec: Codec, rate: float, momentum: float) -> None:
        learned = torch.stack([model[fragment] for model in self.models]).sub_(self.base[fragment])
        if self._errors:
            errors = [error[fragment].mul_(self._candidate.fading).add_(one) for error, one in zip(self._errors, learned, strict=True)]
            sent = codec.up(torch.stack(errors))
            for error, one in zip(errors, sent, strict=True):
                error.sub_(one)
        else:
            sent = codec.up(learned)
        mean = sent.sum(0) / (sent != 0).sum(0).clamp(min=1) if self._candidate.by_senders else sent.mean(0)
        velocity = self._velocity[fragment].mul_(momentum).add_(mean)
        wanted = self._residual[fragment].add_(mean.add_(velocity, alpha=momentum), alpha=rate)
        change = codec.down(wanted)
        wanted.sub_(change)
        self.base[fragment] += change
        self._changes[fragment] = change - (learned if self._errors else sent)

    def arrive(self, fragment: int) -> None:
        for model, change in zip(self.models, self._changes.pop(fragment), strict=True):
            model[fragment] += change


def choose(candidate: Candidate, cost: float, step: int) -> recipe.Choice:
    """cost: the steps of an exchange."""
    situation = recipe.Situation(step, candidate.steps, candidate.ranks, 1, cost * (step > 1), FRAGMENTS,
                                 inner_momentum=0.95 if candidate.muon else 0.9)
    every = None
    if candidate.busy:
        every = math.ceil(cost / candidate.busy / (2 if step < candidate.early * candidate.steps else 1))
    overlap = min(math.ceil(1.5 * cost), every - 1) if every else None
    return recipe.choose(recipe.Wishes(every, overlap, candidate.rate, candidate.momentum), situation)


def train_together(ranks: list[Rank], batches: Tensor, candidate: Candidate, ratio: float, lr: float) -> int:
    """Leaves the common model in the first rank. Returns the number of exchanges."""
    aggregator, codec = Aggregator(ranks, candidate), CODECS[candidate.codec]
    cost, recent = ratio * codec.bits / 32, [0]
    if candidate.rows:
        used = batches[:math.ceil(cost), 0].unique().numel() + batches[:math.ceil(cost)].unique().numel()
        cost *= 1 - (VOCABULARY - used / 2) * WIDTH / len(ranks[0].flat)
    choice, began, rule, events = choose(candidate, cost, 0), 0, (1.0, 0.0), []
    for step, parts in enumerate(batches, 1):
        for rank, part in zip(ranks, parts, strict=True):
            rank.step(part, lr * rate_factor(step - 1, candidate.steps))
        is_last, length = step == candidate.steps, step - began
        if length == choice.every and not is_last:
            rule, began, recent = (choice.outer_lr, choice.outer_momentum), step, [*recent, length]
            events, choice = plan(FRAGMENTS, choice.overlap), choose(candidate, cost, step)
        while events and (events[0].batch <= step - began or is_last):
            _, leaves, fragment = events.pop(0)
            if leaves:
                aggregator.leave(fragment, codec, *rule)
            else:
                aggregator.arrive(fragment)
    wishes = recipe.Wishes(outer_lr=candidate.rate, outer_momentum=candidate.momentum)
    rule = recipe.fit_to_cycle(wishes, choice.outer_lr, choice.outer_momentum, length, recent[-recipe.RECENT_CYCLES:])
    for fragment in range(FRAGMENTS):
        aggregator.leave(fragment, CODECS["int4"], *rule)
    aggregator.models[0].copy_(aggregator.base)
    return len(recent)


def run(data: Data, name: str, seed: int, ratio: float, way: str, candidate: Candidate) -> dict[str, float]:
    workload, is_joint = WORKLOADS[name], way in ("one machine", "synchronous")
    lr, exchanges = candidate.lr or workload.lr, 0
    batches = data.draw(seed, candidate.steps * candidate.ranks * BATCH).view(candidate.steps, candidate.ranks, BATCH, -1)
    ranks = [Rank(workload, data, seed, candidate.muon) for _ in range(1 if is_joint else candidate.ranks)]
    if is_joint:
        for step, parts in enumerate(batches):
            ranks[0].step(parts.flatten(0, 1), lr * rate_factor(step, candidate.steps))
    else:
        exchanges = train_together(ranks, batches, candidate, ratio, lr)
    return {"loss": round(data.judge(ranks[0].model), 4), "exchanges": exchanges}


def main(folder: Path, runs: list[str]) -> None:
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    data = load(folder / "pythia.pt")
    for text in runs:
        name, seed, ratio, way, *changes = text.split(",")
        fields = {key: ast.literal_eval(value) for key, value in (change.split("=") for change in changes)}
        began = time.monotonic()
        result = run(data, name, int(seed), float(ratio), way, CANDIDATES[way]._replace(**fields))
        with (folder / "candidates.jsonl").open("a") as file:
            file.write(json.dumps({"run": text, **result, "seconds": round(time.monotonic() - began)}) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
