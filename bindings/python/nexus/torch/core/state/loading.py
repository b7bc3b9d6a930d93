"""Reads the tensors of a state file so that they do not stay in memory.

They are a mapping of the file. Each page that was read would count as memory of the rank until the mapping ends.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.model import TensorsByName, optimized_tensors, shards
from nexus.torch.core.state import devices
from nexus.torch.core.state.state_file import (
    Keys,
    StoredState,
    drop_pages,
    is_mapped,
    map_leaves,
    read_state,
    restore_left_out,
)

#: Smaller tensors are copied out of the file at once.
_SMALL_BYTES = 1 << 16
#: A mapped tensor is copied in pieces of this size, and the pages of each piece are freed.
_PIECE_ELEMENTS = 1 << 18


def _mark_or_clone(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
    """Marks a large tensor as a mapping of a state file. Returns a copy of a small or sparse tensor instead."""
    if tensor.is_sparse or tensor.numel() * tensor.element_size() < _SMALL_BYTES:
        return tensor.clone()  # The script may keep the tensor, and would keep the whole file mapped with it.
    vars(tensor)["is_mapped"] = True
    return tensor


def mark_mapped(state: dict[str, Any]) -> dict[str, Any]:
    """Marks the large tensors in a result of :func:`read_state` as mapped, so that their pages can be freed after use.

    Do not change these tensors from now on: freeing their pages would undo the change.
    """
    return dict(map_leaves(state, _mark_or_clone))


def read(path: Path) -> dict[str, Any]:
    """Reads a state file, and marks its large tensors as mapped, so that their pages can be freed after use."""
    return StoredState(mark_mapped(read_state(path)), path, read)


def release_pages(state: Any) -> None:
    """Frees the memory of the mapped tensors in a state, or of a single tensor. The file still has their values."""

    def drop_pages_if_mapped(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
        if is_mapped(tensor):
            drop_pages(tensor)
        return tensor

    map_leaves(state, drop_pages_if_mapped)


def copy(target: torch.Tensor, source: torch.Tensor) -> torch.Tensor:
    """Copies a saved tensor into the target, and returns the target.

    A sharded target gets only the part of this process. A source that is mapped from a file is copied piece by piece if
    possible, so that it is never whole in memory.
    """
    local_target = shards.local(target)
    if shards.is_distributed(source):
        local_source = shards.local(source)
    else:
        local_source = shards.select(target, source)
    if is_mapped(source) and local_target.is_contiguous() and local_target.shape == local_source.shape:
        target_pieces = torch.split(local_target.view(-1), _PIECE_ELEMENTS)
        source_pieces = torch.split(local_source.view(-1), _PIECE_ELEMENTS)
        for target_piece, source_piece in zip(target_pieces, source_pieces):
            target_piece.copy_(source_piece)
            drop_pages(source_piece)
    else:
        local_target.copy_(local_source)
    release_pages(source)
    return target


def _can_take_strides(tensor: torch.Tensor, parameter: torch.Tensor) -> bool:
    """Returns whether the tensor can have the strides of the parameter: both are dense, and have the same shape."""
    return tensor.shape == parameter.shape and tensor.layout == parameter.layout == torch.strided


def copy_like_parameter(parameter: torch.Tensor, source: torch.Tensor, device: torch.device | str) -> torch.Tensor:
    """Returns a copy of a saved gradient or moment, with the strides and the sharding of its parameter.

    A state file has no strides, and a fused optimizer pairs elements by their place in memory.
    """
    if source.is_sparse:
        return source.to(device, copy=True)
    if shards.is_distributed(parameter) and source.dim():
        return copy(shards.new_like(parameter, source), source)
    template = parameter if _can_take_strides(source, parameter) else source
    return copy(torch.empty_like(template, dtype=source.dtype, device=device), source)


def load(state: Any, parameter: torch.Tensor | None = None, device: torch.device | str = "cpu") -> Any:
    """Returns a part of a saved state for ``load_state_dict``, with its mapped tensors copied into memory.

    Args:
        parameter: If the state is an optimizer's state of one parameter, that parameter. The tensors get its strides
            and its sharding.
    """

    def load_tensor(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
        """Copies a tensor if it is mapped from a file or laid out unlike its parameter. Returns others unchanged."""
        template = tensor if parameter is None else parameter
        if shards.is_distributed(template):
            has_right_layout = not tensor.dim()  # Only a scalar needs no sharding.
        else:
            has_right_layout = not _can_take_strides(tensor, template) or template.stride() == tensor.stride()
        if has_right_layout and not is_mapped(tensor):
            return tensor
        loaded = copy_like_parameter(template, tensor, device)
        # The optimizers of torch 1 make a deep copy of what they get. This alias saves that second copy.
        alias = loaded.detach()
        vars(alias)["__deepcopy__"] = lambda _: loaded
        return alias if torch.__version__ < "2" else loaded

    return map_leaves(state, load_tensor)


def _shard_like(present: Any, saved: Any) -> Any:
    """Returns a saved ``state_dict`` in which each tensor is sharded like its counterpart in the present one."""
    if isinstance(saved, dict) and isinstance(present, dict):
        return {key: _shard_like(present.get(key), item) for key, item in saved.items()}
    if isinstance(saved, (list, tuple)) and isinstance(present, (list, tuple)) and len(present) == len(saved):
        return type(saved)(map(_shard_like, present, saved))
    if shards.is_distributed(present) and isinstance(saved, torch.Tensor):
        return copy_like_parameter(present, saved, "cpu")
    return saved


def _list_copied_keys(stateful: Any) -> set[str]:
    """Returns the keys of the tensors that ``load_state_dict`` copies into place, so that they need no GPU memory."""
    if getattr(type(stateful), "load_state_dict", None) is not torch.nn.Module.load_state_dict:
        return set()
    return {name for name, _ in (*stateful.named_parameters(), *stateful.named_buffers())}


def load_into(stateful: Any, state: Any, on_gpus: Collection[Keys] = ()) -> None:
    """Restores an object from its saved state, with ``load_state_dict``.

    A file has whole tensors, while the object may have shards, as a copy of the model does. Values that could not be
    saved stay as the object has them. ``on_gpus`` is from ``devices.list_on_gpus``.
    """
    present = stateful.state_dict()
    loaded = load(_shard_like(present, state) if shards.is_in_use() else state)
    if copied := _list_copied_keys(stateful):
        kept = {key: value for key, value in loaded.items() if key not in copied}
        loaded = {**loaded, **devices.place(kept, present, on_gpus)}
    else:
        loaded = devices.place(loaded, present, on_gpus)
    stateful.load_state_dict(restore_left_out(loaded, present))


def load_optimizer(optimizer: Any, state: dict[str, Any]) -> dict[str, Any]:
    """Returns the saved state of an optimizer for ``load_state_dict``, with its tensors copied into memory.

    For an optimizer that loads as PyTorch's do, this frees the present moments first, and puts the saved moments on
    the devices of their parameters. Other optimizers get them on the CPU, because they may keep them there.
    """
    inner = getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps the optimizer.
    has_standard_loading = type(inner).load_state_dict is torch.optim.Optimizer.load_state_dict
    if has_standard_loading:
        inner.state.clear()
    elif not isinstance(state.get("state"), dict) or "param_groups" not in state:
        return dict(load(state))

    parameters: dict[Any, torch.Tensor] = {}  # By their keys in the saved state.
    for saved_group, group in zip(state["param_groups"], inner.param_groups):
        parameters.update(zip(saved_group.get("params", ()), group["params"]))
    moments = {}
    for key, parameter_state in state["state"].items():
        device: torch.device | str = "cpu"
        if has_standard_loading and key in parameters:
            device = parameters[key].device
        moments[key] = load(parameter_state, parameters.get(key), device)
    return {key: moments if key == "state" else load(value) for key, value in state.items()}


def write_gradients(optimizers: Sequence[Any], gradients: TensorsByName | None) -> None:
    """Restores the accumulated gradients from a result of :func:`read_gradients`, and zeroes all other gradients."""
    for name, parameter in optimized_tensors(optimizers).items():
        if gradients and name in gradients:
            parameter.grad = None  # Frees the memory first.
            parameter.grad = copy_like_parameter(parameter, gradients[name], parameter.device)
        elif parameter.grad is not None:
            parameter.grad.zero_()
