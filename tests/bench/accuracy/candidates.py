"""Tries other rules than those of nexus.torch.core.exchange.policy, in plain PyTorch. No cluster runs.

The ranks merge as a fixed job does, in the cycles that the policy chooses. A result arrives as late as the
link makes it. The speed-up is the steps that one machine needs for the same test loss, divided by the steps and the
waiting of a rank. FOLDER keeps all results, so a training runs only once.
"""

from __future__ import annotations

import argparse
import json
import math
import statistics
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import torch
from stacked import BLOCK, Stack, Workload
from torch import Tensor
from workloads import rate_factor

from nexus.torch.core.exchange import policy

SEEDS = [1, 2, 3]
#: The policy was tuned on the first three.
WORKLOADS = {
    "pythia": Workload("pythia", 5e-5),
    "fine-tuning": Workload("small", 1.5e-3),
    "random weights": Workload("random", 3e-3),
    "LoRA": Workload("LoRA", 6e-3),
    "8 ranks": Workload("small", 1.5e-3, ranks=8),
    "twice the rate": Workload("random", 6e-3),
    "SGD on images": Workload("images", 0.02),
    "3000 steps": Workload("random", 2e-3, steps=3000),
}
#: The policy sees a model of this size, and steps of this length. Round trips and the processor add some steps.
ELEMENTS, STEP_SECONDS, OVERHEAD_STEPS = 1_500_000, 0.25, 0.4


class Link(NamedTuple):
    """ratio: the steps in which an uplink carries the model in float32. has_hub: the aggregators have a fast link."""

    ratio: float
    has_hub: bool = False
    fragments: int = 16  # on real links, only large models have such ratios


LINKS = {
    "fast": Link(0, fragments=1),
    "80": Link(80),
    "400": Link(400),
    "400, hub": Link(400, has_hub=True),
    "400, one fragment": Link(400, fragments=1),
}


# ---- codecs: each returns what the receiver decodes ----------------------------------------------------------


def int4(x: Tensor) -> Tensor:
    blocks = x.reshape(-1, 64)
    scale = blocks.abs().amax(1, keepdim=True).clamp(min=1e-30) / 7
    return (blocks / scale).add_(torch.rand_like(blocks)).floor_().mul_(scale).view_as(x)


def int2(x: Tensor, block: int = 128) -> Tensor:
    """A sign, and one of two magnitudes: the means of those above and below the block's root mean square."""
    sizes = x.reshape(-1, block).abs()
    is_large = (sizes > sizes.square().mean(1, keepdim=True).sqrt()).float()
    count, large = is_large.sum(1, keepdim=True), (sizes * is_large).sum(1, keepdim=True)
    small = (sizes.sum(1, keepdim=True) - large) / (block - count).clamp(min=1)
    return torch.lerp(small, large / count.clamp(min=1), is_large).view_as(x).copysign(x)


def sparse(x: Tensor) -> Tensor:
    """The 16 largest elements of a block with 2 bits and their places: 20 bytes."""
    blocks = x.reshape(-1, BLOCK)
    places = blocks.abs().topk(16, sorted=False).indices
    return torch.zeros_like(blocks).scatter_(1, places, int2(blocks.gather(1, places), 16)).view_as(x)


def top_k(x: Tensor) -> Tensor:
    places = x.abs().topk(x.shape[-1] // 100, sorted=False).indices
    return torch.zeros_like(x).scatter_(-1, places, x.gather(-1, places))


CODECS: dict[str, Callable[[Tensor], Tensor]] = {
    "none": torch.clone,
    "int4": int4,
    "int2": int2,
    "sparse": sparse,
    "top_k": top_k,
}
SHARES = {**policy.CODEC_SHARES, "sparse": 20 / (4 * BLOCK), "top_k": 0.033 / 4}


class Rule(NamedTuple):
    """How a candidate differs from the policy."""

    power: float = 0  # the mean change is multiplied by this power of g: the ranks' lengths over that of the mean
    spares_embeddings: bool = False  # they do not count for g, and keep their length
    fades: bool = True  # False: the outer step of release 0.4.0 on a fast link
    skips_last: bool = True
    epochs: int = 1  # the ranks wait for an exchange at the end of each
    push: str = ""  # another codec than that of the policy
    result: str = ""  # the same
    #: SparseLoCo: the codec's error stays outside the model, and is multiplied by this in each cycle. The result has
    #: all elements that any rank has sent, each as the mean of its senders.
    fading: float = 0


RULES = {
    "policy": Rule(),
    "no fading": Rule(fades=False),
    "root of g": Rule(power=0.5),
    "root of g, no embeddings": Rule(power=0.5, spares_embeddings=True),
    "waits in 3 epochs": Rule(epochs=3),
    "waits in 10 epochs": Rule(epochs=10),
    "last exchange": Rule(skips_last=False),
    "top_k pushes": Rule(push="top_k"),
    "top_k both ways": Rule(push="top_k", result="top_k"),
    "SparseLoCo": Rule(push="sparse", fading=0.95),
}


class Aggregator:
    """Merges one fragment. models: its values, by seed and rank. embedded: how many of them are in embeddings."""

    def __init__(self, models: Tensor, embedded: int, rule: Rule):
        self._models, self._embedded, self._rule = models, embedded, rule
        self.base = models[:, 0].clone()
        self._velocity, self._residual = torch.zeros_like(self.base), torch.zeros_like(self.base)
        self._errors = torch.zeros_like(models)
        self._result = torch.zeros(())  # what the models get when it arrives

    def _lengthen(self, mean: Tensor, sent: Tensor) -> None:
        first = self._embedded if self._rule.spares_embeddings else 0
        g = sent[..., first:].square().sum(2).mean(1).sqrt() / mean[:, first:].norm(dim=1)
        mean[:, first:] *= g[:, None] ** self._rule.power

    def merge(self, codec: str, rate: float, momentum: float) -> None:
        learned = self._models - self.base[:, None]
        if self._rule.fading:
            sent = CODECS[self._rule.push](self._errors.mul_(self._rule.fading).add_(learned))
            self._errors -= sent
            change = sent.sum(1) / (sent != 0).sum(1).clamp(min=1)
            self.base += change
            self._result = change[:, None] - learned
            return
        sent = CODECS[self._rule.push or codec](learned)
        mean = sent.mean(1)
        if self._rule.power:
            self._lengthen(mean, sent)
        self._velocity.mul_(momentum).add_(mean)
        self._residual.add_(mean.add_(self._velocity, alpha=momentum), alpha=rate)
        change = CODECS[self._rule.result or codec](self._residual)
        self._residual -= change
        self.base += change
        self._result = change[:, None] - sent

    def deliver(self) -> None:
        self._models += self._result


def count_cost(link: Link, rule: Rule, codec: str, ranks: int) -> float:
    """Returns the steps of an exchange. Downlinks are five times as fast. Without a hub, a home is an aggregator too,
    and sends its share of the result to the other homes and to a second copy."""
    push = SHARES[rule.push or codec]
    result = ranks * push if rule.fading else SHARES[rule.result or codec]
    share = push + result / 5 if link.has_hub else push * (ranks - 1) / ranks + result
    return OVERHEAD_STEPS + link.ratio * share


def choose(situation: policy.Measurements, rule: Rule) -> policy.Choice:
    choice = policy.choose(policy.Overrides(), situation)
    if not rule.fades:
        endless = replace(situation, steps=situation.steps * max(1, 1500 / situation.total), total=1e9, period=1)
        risen = min(1, situation.steps / choice.every / 12)
        momentum = min(0.8 * risen, 0.8 * min(1, max(endless.steps - 100, 0) / 600), choice.every / (choice.every + 2))
        choice = replace(choice, outer_lr=1 - momentum / 4, outer_momentum=momentum)
    return choice


class Exchange:
    """The fragments leave one after the other during the overlap, and share the link. waited: steps of a rank."""

    def __init__(self, stack: Stack, fragments: int, rule: Rule, cost: float):
        sizes = [len(blocks) * BLOCK for blocks in torch.arange(stack.values.shape[2] // BLOCK).tensor_split(fragments)]
        self.aggregators = [Aggregator(part, stack.embedded, rule) for part in stack.values.split(sizes, 2)]
        self._cost = cost
        self._leaving: deque[tuple[int, Aggregator]] = deque()  # each with its step
        self._arriving: deque[tuple[float, Aggregator]] = deque()
        self._terms = "none", 1.0, 0.0
        self.waited = 0.0

    def begin(self, step: int, overlap: int, codec: str, rate: float, momentum: float) -> None:
        slots = len(self.aggregators) + 1
        self._leaving.extend((step + slot * overlap // slots, one) for slot, one in enumerate(self.aggregators))
        self._terms = codec, rate, momentum

    def advance(self, step: int, hurry: bool) -> None:
        while self._leaving and (hurry or self._leaving[0][0] <= step):
            aggregator = self._leaving.popleft()[1]
            aggregator.merge(*self._terms)
            is_free_at = max(self._arriving[-1][0], step) if self._arriving else step
            self._arriving.append((is_free_at + self._cost / len(self.aggregators), aggregator))
        if hurry and self._arriving:
            self.waited += max(self._arriving[-1][0] - step, 0)
        while self._arriving and (hurry or self._arriving[0][0] <= step):
            self._arriving.popleft()[1].deliver()


def train_together(stack: Stack, workload: Workload, link: Link, rule: Rule) -> tuple[Tensor, float]:
    """Returns the common models, and the steps for which a rank has waited."""
    link_rate = 4 * ELEMENTS / (link.ratio * STEP_SECONDS) if link.ratio else 0
    situation = policy.Measurements(
        workload.ranks,
        ELEMENTS,
        link.fragments,
        total=workload.steps,
        step_seconds=STEP_SECONDS,
        link_rate=link_rate,
        cores=8,
    )
    cost = count_cost(link, rule, choose(situation, rule).codec, workload.ranks)
    situation = replace(situation, exchange_seconds=cost * STEP_SECONDS)
    exchange, choice = Exchange(stack, link.fragments, rule, cost), policy.Choice(1, 0, 1, 0)
    began, recent = 0, deque[int](maxlen=policy.RECENT_CYCLES)
    epoch = workload.steps // rule.epochs
    for step in range(1, workload.steps + 1):
        stack.step(step - 1)
        is_closing = step % epoch == 0
        is_due = step - began >= choice.every or is_closing
        exchange.advance(step, hurry=is_due)
        if not is_due or workload.steps - step < choice.last_steps:
            continue
        outer = policy.fit_to_cycle(
            policy.Overrides(),
            choice.outer_lr,
            choice.outer_momentum,
            step - began,
            [min(one, choice.every) for one in recent],
        )
        rate_share = rate_factor(step, workload.steps) if rule.skips_last and step > workload.steps / 20 else 1
        epoch_end = step + epoch - step % epoch
        choice = choose(replace(situation, steps=step, rate_share=rate_share, epoch_end=epoch_end), rule)
        recent.append(step - began)
        began = step
        exchange.begin(step, choice.overlap, choice.codec, *outer)
        exchange.advance(step, hurry=is_closing or not choice.overlap)
    return torch.cat([one.base for one in exchange.aggregators], 1), exchange.waited


class Results:
    """The test losses of the seeds, and the steps of waiting."""

    def __init__(self, folder: Path):
        self._folder, self._path = folder, folder / "candidates.jsonl"

    def _recall(self, key: list[object], train: Callable[[], tuple[list[float], float]]) -> tuple[list[float], float]:
        for line in self._path.read_text().splitlines() if self._path.exists() else []:
            if (found := json.loads(line))[0] == key:
                return found[1], found[2]
        losses, waited = train()
        with self._path.open("a") as file:
            print(json.dumps([key, losses, waited]), file=file)
        return losses, waited

    def train_alone(self, workload: Workload, length: float, machines: int = 1) -> list[float]:
        """Several machines train synchronously."""
        workload = workload._replace(steps=round(length * workload.steps), ranks=1)

        def train() -> tuple[list[float], float]:
            stack = Stack(workload, SEEDS, self._folder)
            for step in range(workload.steps):
                stack.step(step, machines)
            return stack.judge(stack.values[:, 0]), 0

        return self._recall([*workload, machines], train)[0]

    def train_together(self, workload: Workload, link: str, rule: str) -> tuple[list[float], float]:
        def train() -> tuple[list[float], float]:
            stack = Stack(workload, SEEDS, self._folder)
            models, waited = train_together(stack, workload, LINKS[link], RULES[rule])
            return stack.judge(models), waited

        return self._recall([*workload, link, rule], train)

    def count_speedup(self, workload: Workload, link: str, rule: str) -> float:
        """The mean loss of the seeds counts. Between two lengths, it falls with the logarithm of the steps."""
        losses, waited = (
            (self.train_alone(workload, 1, workload.ranks), 0)
            if rule == "synchronous"
            else self.train_together(workload, link, rule)
        )
        loss = statistics.mean(losses)
        for short, long in pairwise((1, 2, 4)):
            high, low = (statistics.mean(self.train_alone(workload, length)) for length in (short, long))
            if low <= loss:
                break
        length = short * math.pow(2, (high - loss) / (high - low))
        return length * workload.steps / (workload.steps + waited)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--links", nargs="+", choices=LINKS, default=["fast"])
    parser.add_argument("--rules", nargs="+", choices=[*RULES, "synchronous"], default=list(RULES)[:4])
    options = parser.parse_args()
    torch.set_num_threads(1)
    torch.set_flush_denormal(True)
    options.folder.mkdir(parents=True, exist_ok=True)
    results = Results(options.folder)
    print("| link | workload |", " | ".join(options.rules), "|\n|" + " --- |" * (2 + len(options.rules)))
    for link in options.links:
        for name in options.workloads:
            cells = [f"{results.count_speedup(WORKLOADS[name], link, rule):.2f}" for rule in options.rules]
            print(f"| {link} | {name} |", " | ".join(cells), "|", flush=True)


if __name__ == "__main__":
    main()
