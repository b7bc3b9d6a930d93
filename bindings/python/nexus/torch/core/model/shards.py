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

#: The modules of FSDP2 in the models of this process.
_fsdp_modules: list[Any] = []


class Shard(NamedTuple):
    """The part of a tensor that this process holds."""

    #: The values, detached from autograd.
    values: torch.Tensor
    #: The index of the shard's first element in the flattened whole tensor.
    offset: int
    #: Whether this process is responsible for the values. Other processes may hold them too, but only one owns them.
    is_owner: bool


def is_distributed(tensor: Any) -> bool:
    """Returns whether a value is a ``DTensor``. It does not import that class, which would take a second."""
    return type(tensor) is not torch.Tensor and isinstance(tensor, torch.Tensor) and hasattr(tensor, "placements")


def local(tensor: Any) -> torch.Tensor:
    """Returns the detached values that this process holds: its shard of a ``DTensor``, or all of another tensor."""
    if is_distributed(tensor):
        with torch.no_grad():
            tensor = tensor.to_local()
    return tensor.detach()  # type: ignore[no-any-return]


def _find_row_mesh_dimension(tensor: Any) -> int | None:
    """Returns the dimension of the device mesh along which the rows of a ``DTensor`` are sharded, as FSDP2 does it.

    Returns None if the tensor is only replicated, or is divided in any other way.
    """
    dividing = [
        (mesh_dimension, placement)
        for mesh_dimension, placement in enumerate(tensor.placements)
        if not placement.is_replicate()
    ]
    if len(dividing) != 1:
        return None
    mesh_dimension, placement = dividing[0]
    shards_rows = is_class(type(placement), "torch.Shard") and placement.dim == 0
    return mesh_dimension if shards_rows else None


def is_sharded(tensor: Any) -> bool:
    """Returns whether a tensor is sharded by rows, so that each of several processes holds a range of its elements."""
    return is_distributed(tensor) and tensor.device_mesh.size() > 1 and _find_row_mesh_dimension(tensor) is not None


def locate(tensor: Any) -> Shard:
    """Returns the values of a tensor that this process holds, their offset in the whole, and whether it owns them."""
    if not is_sharded(tensor):
        return Shard(local(tensor), offset=0, is_owner=replica.process == 0)
    mesh = tensor.device_mesh
    mesh_dimension = _find_row_mesh_dimension(tensor)
    assert mesh_dimension is not None
    rows, *row_shape = tensor.shape
    coordinates = list(mesh.get_coordinate())
    shard_index = coordinates.pop(mesh_dimension)
    rows_per_shard = -(-rows // mesh.size(mesh_dimension))  # Rounded up, so the last shards may be short or empty.
    first_row = min(shard_index * rows_per_shard, rows)
    # The other dimensions of the mesh replicate the shard. The first copy is the owner.
    is_owner = all(coordinate == 0 for coordinate in coordinates)
    return Shard(local(tensor), first_row * math.prod(row_shape), is_owner)


def select(target: Any, whole: torch.Tensor) -> torch.Tensor:
    """Returns the part of the whole saved values that belongs into this process's shard of ``target``."""
    if not is_sharded(target):
        return whole
    shard = locate(target)
    stop = shard.offset + shard.values.numel()
    return whole.reshape(-1)[shard.offset : stop].view(shard.values.shape)


def new_like(like: Any, saved: torch.Tensor) -> torch.Tensor:
    """Returns an uninitialized ``DTensor`` for saved values that belong to a sharded parameter, such as its moments.

    The result has the shape and type of ``saved``. It is sharded like the parameter ``like`` if both have the same
    number of rows, and is replicated otherwise. It lies on the device of the parameter's shard, which with FSDP2's
    offload is not the device of the mesh.
    """
    dtensor_module = sys.modules["torch.distributed.tensor"]
    parameter_shard = local(like)
    has_same_rows = saved.shape[:1] == like.shape[:1]
    if has_same_rows:
        placements = like.placements
        local_shape = (len(parameter_shard), *saved.shape[1:])
    else:
        placements = [dtensor_module.Replicate()] * like.device_mesh.ndim
        local_shape = tuple(saved.shape)
    # from_local moves a tensor to the device of the mesh, unless it is a meta tensor.
    meta_shard = torch.empty(local_shape, dtype=saved.dtype, device="meta")
    stride = torch.empty(saved.shape, device="meta").stride()
    template = dtensor_module.DTensor.from_local(
        meta_shard, like.device_mesh, placements, shape=saved.shape, stride=stride
    )
    return torch.empty_like(template, device=parameter_shard.device)


def whole(tensor: Any) -> torch.Tensor:
    """Returns all values of a tensor, detached. A ``DTensor`` is gathered on the CPU: all processes must call this."""
    if not is_distributed(tensor):
        return tensor.detach()  # type: ignore[no-any-return]
    if tensor.device.type == "cpu":
        # NCCL cannot gather offloaded shards.
        tensor = tensor.detach().to(tensor.device_mesh.device_type)
    return tensor.detach().full_tensor().cpu()  # type: ignore[no-any-return]


def reshard() -> None:
    """Lets each module of FSDP2 hold its shards again, instead of whole parameters. All processes must call this.

    After a forward pass without a backward pass, FSDP2 may keep the whole parameters. They take the place of the shards
    in their modules, and would not follow a change of the shards.
    """
    for module in _fsdp_modules:
        module.reshard()


def is_in_use() -> bool:
    """Returns whether a model of the training is sharded with FSDP2."""
    return bool(_fsdp_modules)


def _check_placement(name: str, tensor: Any) -> None:
    """Raises :class:`Invalid` unless a ``DTensor`` spans exactly the processes of this rank, in the way of FSDP2."""
    mesh_size = tensor.device_mesh.size()
    if mesh_size > 1 and replica.size == 1:
        raise Invalid(
            f"{name} is sharded over {mesh_size} ranks, but DiLoCo joins ranks that have a whole model each: submit "
            "the job with --processes gpu instead of launch: torchrun, and shard the model among these processes"
        )
    if mesh_size != replica.size:
        raise Invalid(
            f"{name} is on a mesh of {mesh_size} processes, and the rank has {replica.size}: pipelines and experts "
            "inside a rank are not supported. Shard the whole model with fully_shard"
        )
    if mesh_size > 1 and not (_fsdp_modules and is_sharded(tensor)):
        raise Invalid(
            "a rank can have no tensor parallelism: use fully_shard with its default placement, or "
            f"DistributedDataParallel. {name} is divided in another way: {tensor.placements}"
        )


def register_models(models: Sequence[torch.nn.Module]) -> None:
    """Registers the FSDP2 modules in the models of the training, for :func:`reshard` and :func:`is_in_use`.

    Raises :class:`Invalid` if the models are divided among processes in a way that is not supported.
    """
    modules: list[torch.nn.Module] = []
    for model in models:
        modules.extend(model.modules())
    fsdp1_classes = ("torch.FullyShardedDataParallel", "fairscale.FullyShardedDataParallel")
    if any(derives_from(type(module), *fsdp1_classes) for module in modules):
        raise Invalid(
            "the model has a FullyShardedDataParallel, which is FSDP1. Use FSDP2: fully_shard, fsdp_version 2 in "
            "Accelerate and Transformers, or ModelParallelStrategy in Lightning"
        )
    _fsdp_modules[:] = [module for module in modules if derives_from(type(module), "torch.FSDPModule")]
    reshard()
    for model in models:
        for name, tensor in model.named_parameters():
            if is_distributed(tensor):
                _check_placement(name, tensor)
