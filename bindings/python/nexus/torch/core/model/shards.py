"""The part of a tensor that this process holds. FSDP2 gives each process of a replica some rows of each parameter."""

from __future__ import annotations

import math
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

import torch

from nexus._classes import derives_from, is_class
from nexus.errors import Invalid
from nexus.torch.core.rank import replica

_sharded: list[Any] = []  # the modules of FSDP2 in the models of this process


class Shard(NamedTuple):
    values: torch.Tensor  # without a gradient
    first: int  # the elements of the whole tensor before them
    is_owner: bool  # other processes may have the same ones, but only one is the owner


def is_distributed(tensor: Any) -> bool:
    """Returns whether it is a ``DTensor``. Importing that class would take a second."""
    return type(tensor) is not torch.Tensor and isinstance(tensor, torch.Tensor) and hasattr(tensor, "placements")


def local(tensor: Any) -> torch.Tensor:
    """Returns the values that this process holds, without a gradient."""
    if is_distributed(tensor):
        with torch.no_grad():
            tensor = tensor.to_local()
    return tensor.detach()  # type: ignore[no-any-return]


def _find_rows(tensor: Any) -> int | None:
    """Returns the dimension of the mesh that divides the rows of a tensor, if nothing else divides it."""
    others = [(dimension, one) for dimension, one in enumerate(tensor.placements) if not one.is_replicate()]
    is_shard = len(others) == 1 and is_class(type(others[0][1]), "torch.Shard")
    return others[0][0] if is_shard and not others[0][1].dim else None


def is_sharded(tensor: Any) -> bool:
    """Returns whether several processes have a range of its elements each."""
    return is_distributed(tensor) and tensor.device_mesh.size() > 1 and _find_rows(tensor) is not None


def locate(tensor: Any) -> Shard:
    if not is_sharded(tensor):
        return Shard(local(tensor), 0, not replica.process)
    mesh, dimension, (rows, *rest) = tensor.device_mesh, _find_rows(tensor), tensor.shape
    place = list(mesh.get_coordinate())
    first = min(place.pop(dimension) * -(-rows // mesh.size(dimension)), rows)  # type: ignore[arg-type]
    return Shard(local(tensor), first * math.prod(rest), not any(place))


def select(target: Any, whole: torch.Tensor) -> torch.Tensor:
    """Returns the part of a saved tensor that this process holds of the target."""
    if not is_sharded(target):
        return whole
    shard = locate(target)
    return whole.reshape(-1)[shard.first : shard.first + shard.values.numel()].view(shard.values.shape)


def new_like(like: Any, saved: torch.Tensor) -> torch.Tensor:
    """Returns an empty ``DTensor`` for saved values that belong to another one, such as the moments of a parameter.
    It is beside the shard of that one. With FSDP2's offload, that is not the device of the mesh."""
    module = sys.modules["torch.distributed.tensor"]
    own, has_rows = local(like), saved.shape[:1] == like.shape[:1]
    placements = like.placements if has_rows else [module.Replicate()] * like.device_mesh.ndim
    # from_local moves all other tensors to the device of the mesh.
    part = torch.empty((len(own), *saved.shape[1:]) if has_rows else saved.shape, dtype=saved.dtype, device="meta")
    outline = module.DTensor.from_local(
        part, like.device_mesh, placements, shape=saved.shape, stride=torch.empty(saved.shape, device="meta").stride()
    )
    return torch.empty_like(outline, device=own.device)


def whole(tensor: Any) -> torch.Tensor:
    """Returns all values of a tensor. If it is sharded, all processes must call this."""
    if not is_distributed(tensor):
        return tensor.detach()  # type: ignore[no-any-return]
    if tensor.device.type == "cpu":  # NCCL cannot gather offloaded shards
        tensor = tensor.detach().to(tensor.device_mesh.device_type)
    return tensor.detach().full_tensor().cpu()  # type: ignore[no-any-return]


def reshard() -> None:
    """After a forward pass without a backward one, FSDP2 may keep whole parameters. They take the place of the shards in
    their modules, and would not follow a change of these. All processes must call this."""
    for module in _sharded:
        module.reshard()


def is_in_use() -> bool:
    return bool(_sharded)


def _check(name: str, tensor: Any) -> None:
    count = tensor.device_mesh.size()
    if count > 1 and replica.size == 1:
        raise Invalid(
            f"{name} is sharded over {count} ranks, but DiLoCo joins ranks that have a whole model each: submit "
            "the job with --processes gpu instead of launch: torchrun, and shard the model among these processes"
        )
    if count != replica.size:
        raise Invalid(
            f"{name} is on a mesh of {count} processes, and the rank has {replica.size}: pipelines and experts "
            "inside a rank are not supported. Shard the whole model with fully_shard"
        )
    if count > 1 and not (_sharded and is_sharded(tensor)):
        raise Invalid(
            "a rank can have no tensor parallelism: use fully_shard with its default placement, or "
            f"DistributedDataParallel. {name} is divided in another way: {tensor.placements}"
        )


def take(models: Sequence[torch.nn.Module]) -> None:
    """Takes the models of the training. Raises :class:`Invalid` if they are divided in a way that is not supported."""
    modules = [module for model in models for module in model.modules()]
    if any(
        derives_from(type(module), "torch.FullyShardedDataParallel", "fairscale.FullyShardedDataParallel")
        for module in modules
    ):
        raise Invalid(
            "the model has a FullyShardedDataParallel, which is FSDP1. Use FSDP2: fully_shard, fsdp_version 2 in "
            "Accelerate and Transformers, or ModelParallelStrategy in Lightning"
        )
    _sharded[:] = [module for module in modules if derives_from(type(module), "torch.FSDPModule")]
    reshard()
    for model in models:
        for name, tensor in model.named_parameters():
            if is_distributed(tensor):
                _check(name, tensor)
