"""What is checked, when a check is skipped, and how its results are judged."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from nexus._compiler import find_lack
from nexus._doctor.cluster import Cluster, Failure

#: With two workers, one of the aggregators is on the other one. Only chunks for that one are encoded.
_AGGREGATION = {"shards": 2, "replicas": 1, "chunk_size": "16KiB", "codec": "none"}


class Finding(NamedTuple):
    level: Literal["ok", "warning", "failed", "skipped"]
    text: str


class Machine(NamedTuple):
    versions: dict[str, str]
    gpus: list[dict[str, Any]]
    """As ``nexus worker show --json`` has them."""
    torch_lacks: str
    """Why PyTorch cannot train on a GPU; empty: it can."""

    @property
    def working(self) -> int:
        return sum(not gpu["fault"] for gpu in self.gpus)

    @property
    def module_lacks(self) -> str:
        """Why the CUDA module cannot use all working GPUs; empty: it can."""
        return next((gpu["lacks"] for gpu in self.gpus if gpu["lacks"] and not gpu["fault"]), "")

    @property
    def has_doubles(self) -> bool:
        return any(
            "test double" in text.lower() for text in (*self.versions.values(), *(gpu["name"] for gpu in self.gpus))
        )


def survey(cluster: Cluster) -> Machine:
    found = cluster.ask("versions")
    return Machine(found["versions"], cluster.list_gpus(found["count"]), found["torch_lacks"])


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'s' * (number != 1)}"


def check_gpus(machine: Machine, cluster: Cluster) -> Finding:
    if faults := [f"GPU {gpu['index']}: {gpu['fault']}" for gpu in machine.gpus if gpu["fault"]]:
        return Finding("failed", "; ".join(faults))
    if machine.gpus:
        return Finding("ok", f"a worker offers {_count(machine.working, 'GPU')}")
    if os.environ.get("CUDA_VISIBLE_DEVICES") == "":
        return Finding("failed", "a worker finds no GPU: CUDA_VISIBLE_DEVICES is empty")
    reason = cluster.find_logged("offers no GPUs") or "does nvidia-smi list one?"
    return Finding("failed", f"a worker finds no GPU: {reason}")


def check_torch(machine: Machine, cluster: Cluster) -> Finding:
    if machine.torch_lacks:
        return Finding("skipped" if machine.versions["PyTorch"] == "none" else "failed", machine.torch_lacks)
    return Finding("ok", "its build suits the driver and the GPUs")


def check_compiler(machine: Machine, cluster: Cluster) -> Finding:
    if lack := find_lack():
        return Finding("warning", f"torch.compile and TRL will fail, because {lack}")
    return Finding("ok", "Triton has a C compiler and Python's headers")


def check_kernels(machine: Machine, cluster: Cluster) -> Finding:
    if machine.module_lacks:
        return Finding("skipped", machine.module_lacks)
    results = cluster.run(
        "kernels",
        "codecs",
        ranks=machine.working,
        resources={"gpus": 1},
        aggregation={**_AGGREGATION, "chunk_size": "64KiB", "exact": True},
    )
    for kind, text in ("wrong", "other bits than on the processor with"), ("unused", "a GPU has not encoded with"):
        if codecs := sorted({codec for result in results for codec in result[kind]}):
            return Finding("failed", f"{text} the codecs {', '.join(codecs)}")
    return Finding("ok", f"each codec gives the same bits on {_count(machine.working, 'GPU')} as on the processor")


def _explain_no_nccl(machine: Machine) -> str:
    reasons = (
        (machine.working < 2, "it needs two GPUs"),
        (any("MIG" in gpu["name"] for gpu in machine.gpus), "NCCL does not support MIG"),
        (bool(machine.module_lacks), machine.module_lacks),
        (machine.versions["NCCL"] == "none", "libnccl.so.2 is not installed"),
    )
    return next((reason for applies, reason in reasons if applies), "")


def check_nccl(machine: Machine, cluster: Cluster) -> Finding:
    if reason := _explain_no_nccl(machine):
        return Finding("skipped", reason)
    brings_nccl = [] if machine.torch_lacks else ["torch"]
    results = cluster.run(
        "kernels", "nccl", *brings_nccl, ranks=machine.working, resources={"gpus": 1}, aggregation=_AGGREGATION
    )
    if any(result["wrong"] for result in results):
        return Finding("failed", "the sums of the GPUs differ from those of the processor")
    if (reason := cluster.find_logged("do not add their gradients with NCCL")) or not results[0]["used"]:
        return Finding("failed", f"the worker adds in main memory: {reason or 'the GPUs have not connected'}")
    return Finding("ok", f"{machine.working} GPUs give the same sums as the processor")


def check_isolation(machine: Machine, cluster: Cluster) -> Finding:
    """An isolated job may not open the other GPUs, but the driver and NCCL may still count them."""
    if machine.module_lacks:
        return Finding("skipped", machine.module_lacks)
    has_nccl = machine.working > 2 and not _explain_no_nccl(machine)
    part = machine._replace(gpus=[gpu for gpu in machine.gpus if not gpu["fault"]][: 1 + has_nccl])
    isolated = cluster.make_isolated()
    try:
        try:
            isolated.start()
        except Failure as failure:
            return Finding("skipped", f"no worker starts with --isolate: {failure}")
        isolated.list_gpus(machine.working)
        level, text = (check_nccl if has_nccl else check_kernels)(part, isolated)
        return Finding(
            level, f"with {isolated.name_protection()}, on {part.working} of {_count(machine.working, 'GPU')}: {text}"
        )
    finally:
        isolated.stop()


def check_fork(machine: Machine, cluster: Cluster) -> Finding:
    if machine.torch_lacks:
        return Finding("skipped", machine.torch_lacks)
    pinned, copied = map(
        cluster.run("trainings", "fork", "cuda", ranks=1, resources={"gpus": 1})[0].get, ("pinned", "copied")
    )
    if not pinned:
        return Finding("failed", "the driver has not pinned an array, so DiLoCo waits for its copies")
    return Finding(
        "ok" if copied < pinned / 2 else "failed",
        f"with {pinned >> 20} MiB pinned, a worker of a DataLoader starts with {copied >> 20} MiB of its own",
    )


class Training(NamedTuple):
    """A job that runs twice: on the GPUs, and on the processor."""

    loop: str
    """A function of ``trainings``."""
    tolerance: float
    """For the distance between the two models, as a part of the way that the training has gone."""
    fields: Callable[[int], dict[str, Any]] = lambda ranks: {}
    """Returns further fields of the job."""
    is_replica: bool = False
    """One rank has all GPUs, and a process for each."""
    oldest_torch: tuple[int, int] = (0, 0)

    def check(self, machine: Machine, cluster: Cluster) -> Finding:
        if machine.torch_lacks:
            return Finding("skipped", machine.torch_lacks)
        if tuple(map(int, re.findall(r"\d+", machine.versions["PyTorch"]))) < self.oldest_torch:
            return Finding("skipped", "it needs PyTorch {}.{}".format(*self.oldest_torch))
        ranks, cards = (1, machine.working) if self.is_replica else (max(machine.working, 2), 1)
        fields: dict[str, Any] = {"ranks": ranks, "aggregation": _AGGREGATION, **self.fields(ranks)}
        fields.update({"processes": cards} if self.is_replica else {})
        # A single GPU serves two ranks, one on each worker.
        gpus: dict[str, Any] = (
            {"resources": {"gpus": cards}}
            if machine.working > 1
            else {"env": {"CUDA_VISIBLE_DEVICES": os.environ.get("CUDA_VISIBLE_DEVICES", "0")}}
        )
        results = cluster.run("trainings", self.loop, "cuda", **gpus, **fields)
        expected = cluster.run("trainings", self.loop, "cpu", env={"CUDA_VISIBLE_DEVICES": ""}, **fields)[0]
        sees_others = machine.working > 1 and (self.is_replica or "launch" in fields)
        return self.judge(results, expected, sees_others)

    def judge(
        self, results: list[dict[str, list[float]]], expected: dict[str, list[float]], sees_others: bool = False
    ) -> Finding:
        """sees_others: a process sees more GPUs than it uses."""
        way = math.dist(expected["first"], expected["last"])
        if not way > 0:
            return Finding("failed", "the training on the processor has not given a new model")
        errors = [math.dist(result["last"], expected["last"]) / way for result in results]
        worst = max(errors, key=lambda error: math.inf if math.isnan(error) else error)
        text = (
            f"the models of {len(results)} ranks differ from the processor's by {worst:.2g} (limit {self.tolerance:g})"
        )
        text = text.replace("models of 1 ranks differ", "model differs")
        if others := sorted({gpu for result in results for gpu in result.get("other_contexts", ())}):
            return Finding(
                "failed", f"{text}; processes of other GPUs have made a context on GPU {', '.join(map(str, others))}"
            )
        return Finding("ok" if worst <= self.tolerance else "failed", text + "; no second context" * sees_others)


def _make_elastic(ranks: int) -> dict[str, Any]:
    return {"gang": {"min": ranks, "max": ranks, "elastic": True}}


TRAININGS = {
    "fixed DiLoCo": Training("fixed", 0.001),
    "elastic DiLoCo": Training("elastic", 0.01, _make_elastic),
    "replica": Training("replica", 0.01, _make_elastic, is_replica=True),
    "FSDP2 offload": Training("offload", 0.001, is_replica=True, oldest_torch=(2, 6)),
    "DDP": Training("ddp", 0.001),
    "backend nexus": Training("backend", 0.001, lambda ranks: {"launch": "torchrun"}),
}
CHECKS: dict[str, Callable[[Machine, Cluster], Finding]] = {
    "PyTorch": check_torch,
    "compiler": check_compiler,
    "kernels": check_kernels,
    "NCCL": check_nccl,
    "isolation": check_isolation,
    "fork": check_fork,
}
CHECKS.update((name, training.check) for name, training in TRAININGS.items())
