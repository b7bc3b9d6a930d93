"""The ranks that train a linear model: ``trainings LOOP DEVICE``. ``checks.TRAININGS`` names the loops."""

from __future__ import annotations

import importlib
import os
import re
import sys
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus._doctor import print_result
from nexus.torch.core.exchange import copies
from nexus.torch.core.model.shards import local, whole
from nexus.torch.core.rank import replica as own_replica
from nexus.torch.core.state import loading

_INPUTS, _OUTPUTS, _BATCH = 16, 4096, 32
_PINNED_BYTES = 256 << 20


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


def _form_replica(problem: Problem, offloads: bool) -> None:
    dist.init_process_group("nccl" if problem.device == "cuda" else "gloo")
    if torch.__version__ >= "2.6":
        mesh = importlib.import_module("torch.distributed.device_mesh").init_device_mesh(
            problem.device, (dist.get_world_size(),)
        )
        fsdp = importlib.import_module("torch.distributed.fsdp")
        fsdp.fully_shard(
            problem.model, mesh=mesh, offload_policy=fsdp.CPUOffloadPolicy() if offloads else fsdp.OffloadPolicy()
        )
        problem.optimizer = torch.optim.SGD(problem.model.parameters(), **problem.optimizer.defaults)
    else:
        problem.model = torch.nn.parallel.DistributedDataParallel(problem.model)  # type: ignore[assignment]


def replica(problem: Problem) -> None:
    _form_replica(problem, False)
    elastic(problem)


def offload(problem: Problem) -> None:
    """It also loads a moment, as a restarted rank does."""
    _form_replica(problem, problem.device == "cuda")
    fixed(problem)
    weight = problem.model.weight
    moment = loading.copy_like_parameter(
        weight, whole(problem.optimizer.state[weight]["momentum_buffer"]), weight.device
    )
    if local(moment).is_cuda:
        sys.exit("a restart would put the state of the optimizer on the GPU")


def ddp(problem: Problem) -> None:
    model = nexus.torch.DistributedDataParallel(problem.model, problem.optimizer, problem.loader)
    for x, y in problem.loader:
        problem.step(model, x, y)


def backend(problem: Problem) -> None:
    dist.init_process_group("nexus")
    model = torch.nn.parallel.DistributedDataParallel(problem.model)
    for x, y in list(problem.loader)[problem.rank :: problem.ranks]:
        problem.step(model, x, y)
    dist.destroy_process_group()


def measure_fork() -> dict[str, int]:
    """Pins an array as DiLoCo does, and forks as a ``DataLoader`` does."""
    array, (result, writer) = own_replica.new_array(_PINNED_BYTES // 4).zero_(), os.pipe()
    copies._pin(array, torch.device("cuda"))
    if not (child := os.fork()):
        try:
            os.write(writer, Path("/proc/self/smaps_rollup").read_bytes())
        finally:
            os._exit(0)
    os.close(writer)
    os.waitpid(child, 0)
    own = re.findall(rb"Private_Dirty: *(\d+)", os.read(result, 1 << 16))[0]
    return {"pinned": _PINNED_BYTES * array.is_pinned(), "copied": 1024 * int(own)}


def find_other_contexts() -> list[int]:
    """Returns the GPUs on which this process has a context, except its own."""
    own, torch_c = torch.cuda.current_device(), vars(torch._C)
    return [gpu for gpu in range(torch.cuda.device_count()) if gpu != own and torch_c["_cuda_hasPrimaryContext"](gpu)]


def main(loop: str, device: str) -> None:
    if loop == "fork":
        print_result(measure_fork())
        return
    problem = Problem(device)
    first = problem.summarize()
    globals()[loop](problem)
    last = problem.summarize()
    others = own_replica.gather("contexts", find_other_contexts() if device == "cuda" else [])
    if not nexus.torch.Run.process:
        print_result({"first": first, "last": last, "other_contexts": [gpu for some in others for gpu in some]})


if __name__ == "__main__":
    main(*sys.argv[1:])
