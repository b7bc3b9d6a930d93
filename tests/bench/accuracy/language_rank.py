"""A rank that trains the model of docs/examples/language-model. Its argument is a ``Training`` in JSON.

Rank 0 prints its result in JSON.
"""

import json
import os
import sys
import time
from contextlib import nullcontext
from types import SimpleNamespace

import torch
import train
from clock import Clock
from torch.optim.lr_scheduler import OneCycleLR
from torch.utils.data import DataLoader, TensorDataset

import nexus.torch
from nexus.torch.core.model.shards import whole


class SparseTransformer(train.Transformer):
    """Has an embedding module. DistributedDataParallel refuses a sparse one, so there it is dense, and the averaged
    gradient becomes sparse."""

    def __init__(self, width: int, layers: int, sparse: bool = False):
        super().__init__(width, layers)
        self.embedding = torch.nn.Embedding.from_pretrained(self.bytes.detach(), freeze=False, sparse=sparse)
        del self.bytes

    def forward(self, samples: torch.Tensor) -> torch.Tensor:
        text = samples.long()
        scores = self.layers(self.embedding(text[:, :-1]) + self.positions)
        return torch.nn.functional.cross_entropy(scores.flatten(0, 1), text[:, 1:].flatten())


def note(folder: str, **values: object) -> None:
    """Appends to the diary of this process, which outlasts a kill."""
    with open(f"{folder}/{os.getpid()}", "a") as diary:
        diary.write(json.dumps({"time": time.monotonic(), **values}) + "\n")


def main(wanted: SimpleNamespace) -> None:
    rank = int(os.environ["NEXUS_RANK"])
    torch.manual_seed(wanted.seed)
    samples, test = train.read(wanted.text, wanted.samples, wanted.pattern)
    loader = DataLoader(TensorDataset(samples, torch.arange(len(samples))), train.BATCH, shuffle=True)
    make, options = (SparseTransformer, [wanted.way != "synchronous"]) if wanted.sparse else (train.Transformer, [])
    model = trained = make(wanted.width, 2, *options).to(getattr(torch, wanted.dtype))
    if "NEXUS_PROCESSES" in os.environ:
        torch.distributed.init_process_group("gloo")
        if torch.distributed.get_world_size() > 1:
            from torch.distributed.fsdp import fully_shard

            fully_shard(model)
    if wanted.load:
        model.load_state_dict(torch.load(wanted.load))
    dense = [parameter for name, parameter in model.named_parameters() if name != "embedding.weight"]
    optimizers = [torch.optim.AdamW(dense, wanted.lr, **({"fused": True} if torch.__version__ >= "2.4" else {}))]
    if wanted.sparse:
        optimizers.append(torch.optim.SparseAdam([model.embedding.weight], wanted.lr))
    step_seconds = wanted.step_seconds[rank % len(wanted.step_seconds)]
    if wanted.diaries:
        note(wanted.diaries, rank=rank, step_seconds=step_seconds, process=nexus.torch.Run.process)
    run = nexus.torch.Run([])
    if wanted.way == "synchronous":
        trained = nexus.torch.DistributedDataParallel(model, optimizers, loader)
    elif wanted.way != "one machine":
        run = nexus.torch.diloco(model, optimizers, loader)
    schedulers = [OneCycleLR(one, wanted.lr, len(loader), pct_start=0.05, cycle_momentum=False) for one in optimizers]

    clock = Clock(step_seconds)
    for batch, numbers in loader:
        is_skipped = run.is_void
        with nullcontext() if is_skipped else clock:
            model.zero_grad(set_to_none=True)
            trained(batch).backward()
            train.clip_grad_norm_(dense, 1.0)
            if wanted.sparse and not model.embedding.sparse:
                model.embedding.weight.grad = model.embedding.weight.grad.to_sparse(1)
            for one in (*optimizers, *schedulers):
                one.step()
        if wanted.diaries and not (is_skipped or run.replaying):
            note(wanted.diaries, cycle=run.version, samples=numbers.tolist())
    state = {name: whole(tensor) for name, tensor in model.state_dict().items()}
    if rank or run.process:
        return
    if wanted.save:
        torch.save(model.state_dict(), wanted.save)
    tested = make(wanted.width, 2)
    tested.load_state_dict(state)
    with torch.no_grad():
        loss = torch.stack([tested(part) for part in test.split(32)]).mean().item()
    print("result", json.dumps({"loss": loss, "cycles": run.version}), flush=True)


if __name__ == "__main__":
    main(SimpleNamespace(**json.loads(sys.argv[1])))
