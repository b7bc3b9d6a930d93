"""A script for torchrun divides its data among its processes. Nexus undoes that, and divides all of it among ranks and
processes. So a batch is the same whatever the size of a replica."""

from __future__ import annotations

from typing import Any

import torch
from torch.utils.data import DistributedSampler, RandomSampler

from nexus.torch.core.data import loaders
from nexus.torch.core.data.checksums import describe
from nexus.torch.core.job.replica import HAS_PROCESSES, replica


def _join(sampler: Any) -> Any:
    """Returns a sampler for all processes together. The script's own objects stay as they are."""
    if isinstance(sampler, DistributedSampler) and sampler.num_replicas == replica.size:
        size = len(sampler.dataset)  # type: ignore[arg-type]
        return loaders.copy_as(sampler, type(sampler), num_replicas=1, rank=0, num_samples=size, total_size=size, is_whole=True)
    if type(sampler).__name__ == "BatchSamplerShard" and not sampler.split_batches:  # of Accelerate
        return _join(sampler.batch_sampler)
    if type(sampler) is RandomSampler and sampler.generator is None:  # Accelerate gives it one if there are several processes
        return loaders.copy_as(sampler, RandomSampler, generator=torch.Generator().manual_seed(torch.initial_seed()))
    for name in ("batch_sampler", "sampler"):
        inner = getattr(sampler, "__dict__", {}).get(name)
        if inner is not None and (whole := _join(inner)) is not inner:
            return loaders.copy_as(sampler, type(sampler), **{name: whole})
    return sampler


def make_whole(loader: Any) -> bool:
    """Lets a loader give the data of all processes, if a known sampler divides it. Returns whether all processes then have
    the same data. Otherwise the script has divided it in another way, and the loader stays as it is."""
    if not HAS_PROCESSES or not loaders.can_divide(loader):
        return replica.size == 1
    base = loaders.base_loader(loader)
    fields, name = vars(base), loaders.sampler_name(base)  # torch forbids an assignment
    divided, fields[name] = fields[name], _join(fields[name])
    is_split = any(getattr(sampler, "split_batches", False) for sampler in loaders.samplers(base))
    if len(set(replica.gather("the loader", (len(base), describe(base, replica.size).number)))) == 1 and not is_split:
        return True
    fields[name] = divided
    return False
