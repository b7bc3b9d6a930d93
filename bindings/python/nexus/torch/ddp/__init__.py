"""Synchronous data parallel training through the aggregators."""

from nexus.torch.ddp.module import DistributedDataParallel

__all__ = ["DistributedDataParallel"]
