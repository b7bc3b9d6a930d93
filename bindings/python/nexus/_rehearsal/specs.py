"""Derives the jobs of a rehearsal from the user's job. All functions are pure.

A job lacks the fields that were added after the first release, if they have their default.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence

from nexus._rehearsal import plan
from nexus._rehearsal.cluster import Spec
from nexus._rehearsal.plan import RANKS, Plan

_NAME_SIZE_MAX = 40
#: As in actors/scheduler/shared_gpus.h.
_HOLDER_LABEL = "nexus-gpus-of"
_HOLDER_CPU_SHARE = 0.01  # of a rank's cores; a job must ask for some


def is_elastic(spec: Spec) -> bool:
    """With ``launch: torchrun``, a range of ranks only means that all restart at another size."""
    return bool(spec["gang"].get("elastic")) and spec.get("launch") != "torchrun"


def _derive(spec: Spec, suffix: str, wanted: Plan) -> Spec:
    derived = copy.deepcopy(spec)
    derived["name"] = f"{spec['name'][: _NAME_SIZE_MAX - len(suffix) - 1].rstrip('-')}-{suffix}"
    derived["env"][plan.VARIABLE] = wanted.encode()
    derived["max_gpus"] = 0
    derived["checkpoint"]["dir"] = ""  # so that the masters keep the model, and can delete all of it
    # A rank that has loaded its own checkpoint may need a second restart.
    derived["restart"].update(attempts=2 if wanted.fault == "kill" else 0, delay="100ms")
    derived["aggregation"].update(shards=min(spec["aggregation"]["shards"], RANKS), quorum=0)
    return derived


def make_baseline(spec: Spec) -> Spec:
    baseline = _derive(spec, "baseline", Plan(is_baseline=True))
    baseline.update(gang={"min": 1}, diloco=False, diloco_options={})
    return baseline


def make_pair(spec: Spec, suffix: str, wanted: Plan, workers: Sequence[str] = ()) -> Spec:
    """Returns a job of two ranks. An elastic one needs both, so that neither trains all batches alone."""
    pair = _derive(spec, suffix, wanted)
    pair["gang"] = {"min": RANKS, "max": RANKS, "elastic": is_elastic(spec)}
    pair["placement"] = "spread" if wanted.fault == "drain" else "pack"  # on one worker, no slow link delays them
    pair["across_sites"] = False
    if workers:
        pair.setdefault("constraints", {})["workers"] = list(workers)
    if wanted.is_repeatable:
        pair["aggregation"].pop("int2", None)
        pair["aggregation"]["codec"] = "none"
    return pair


def halve(spec: Spec) -> Spec:
    """Returns a job whose two ranks fit where one has run. Half of the memory would end them, so they claim none."""
    halved = copy.deepcopy(spec)
    halved["resources"].update(cpu=spec["resources"]["cpu"] / RANKS, memory=0)
    return halved


def make_holder(spec: Spec, seconds: float) -> Spec:
    """Returns a job that only reserves the GPUs of one rank."""
    holder = {name: spec[name] for name in ("sites", "constraints", "priority") if name in spec}
    holder["name"] = _derive(spec, "gpus", Plan())["name"]
    holder["command"] = ["sleep", str(int(seconds))]
    holder["resources"] = {"cpu": _HOLDER_CPU_SHARE * spec["resources"]["cpu"], "gpus": spec["resources"]["gpus"]}
    return holder


def share_gpus(spec: Spec, holder: str, worker: str) -> Spec:
    """Returns a job whose ranks all use the GPUs of the holder."""
    shared = copy.deepcopy(spec)
    if spec.get("processes") == "gpu":
        shared["processes"] = str(spec["resources"]["gpus"])
    shared["resources"].update(gpus=0, cpu=(1 - _HOLDER_CPU_SHARE) * spec["resources"]["cpu"])
    shared["constraints"] = {"workers": [worker]}
    shared["labels"][_HOLDER_LABEL] = holder
    return shared
