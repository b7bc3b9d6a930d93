"""The ranks that train a linear model: ``trainings LOOP DEVICE``. ``checks.TRAININGS`` names the loops."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any

import torch
import torch.distributed as dist
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus._doctor import print_result
from nexus.torch.core.model.shards import whole

_INPUTS, _OUTPUTS, _BATCH = 16, 4096, 32


class Problem:
    """It has one best model, so even trainings that take different paths end at the same one."""

    def __init__(self, device: str):
        torch.manual_seed(0)
        self.rank, self.ranks = int(os.environ["NEXUS_RANK"]), int(os.environ["NEXUS_WORLD_SIZE"])
        inputs = torch.randn(8 * _BATCH * self.ranks * nexus.torch.Run.processes, _INPUTS)
        self.data = TensorDataset(inputs, inputs @ torch.randn(_INPUTS, _OUTPUTS))
        self.loader = DataLoader(self.data, _BATCH)
        self._directions = torch.randn(32, (_INPUTS + 1) * _OUTPUTS)
        if device == "cuda":
            torch.cuda.set_device(int(os.environ.get("LOCAL_RANK", "0")) % torch.cuda.device_count())
        self.device, self.model = device, torch.nn.Linear(_INPUTS, _OUTPUTS).to(device)
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.1, momentum=0.5)

    def step(self, model: Any, x: torch.Tensor, y: torch.Tensor) -> None:
        self.optimizer.zero_grad()
        (model(x.to(self.device)) - y.to(self.device)).square().sum(1).mean().backward()
        self.optimizer.step()

    def summarize(self) -> list[float]:
        """Returns a few numbers. They keep the distances between models, roughly."""
        parameters = torch.cat([whole(one).cpu().flatten() for one in self.model.parameters()])
        return list((self._directions @ parameters).tolist())


def diloco(problem: Problem, epochs: int = 1, **options: Any) -> None:
    with nexus.torch.DiLoCo(problem.model, problem.optimizer, every=2, **options) as run:
        batches = run.batches(problem.loader)
        for _ in run.epochs(epochs):
            for x, y in batches:
                problem.step(problem.model, x, y)
                run.step()


def fixed(problem: Problem) -> None:
    diloco(problem, overlap=1, outer_lr=0.7, outer_momentum=0.5)


def elastic(problem: Problem) -> None:
    diloco(problem, epochs=8, outer_lr=0.7, outer_momentum=0.0)


def replica(problem: Problem) -> None:
    dist.init_process_group("nccl" if problem.device == "cuda" else "gloo")
    if torch.__version__ >= "2.6":
        mesh = importlib.import_module("torch.distributed.device_mesh").init_device_mesh(problem.device, (dist.get_world_size(),))
        importlib.import_module("torch.distributed.fsdp").fully_shard(problem.model, mesh=mesh)
        problem.optimizer = torch.optim.SGD(problem.model.parameters(), **problem.optimizer.defaults)
    else:
        problem.model = torch.nn.parallel.DistributedDataParallel(problem.model)  # type: ignore[assignment]
    elastic(problem)


def ddp(problem: Problem) -> None:
    model = nexus.torch.DistributedDataParallel(problem.model, problem.optimizer, problem.loader)
    for x, y in problem.loader:
        problem.step(model, x, y)


def backend(problem: Problem) -> None:
    dist.init_process_group("nexus")
    model = torch.nn.parallel.DistributedDataParallel(problem.model)
    for x, y in list(problem.loader)[problem.rank::problem.ranks]:
        problem.step(model, x, y)
    dist.destroy_process_group()


def main(loop: str, device: str) -> None:
    problem = Problem(device)
    first = problem.summarize()
    globals()[loop](problem)
    last = problem.summarize()
    if not nexus.torch.Run.process:
        print_result({"first": first, "last": last})


if __name__ == "__main__":
    main(*sys.argv[1:])
