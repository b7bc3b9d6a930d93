"""Reads the tensors of a state file so that they do not stay in memory.

They are a mapping of the file. Each page that was read would count as memory of the rank until the mapping ends.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.model import ByName, optimized, shards
from nexus.torch.core.state.state_file import Keys, StoredState, complete, convert, drop_pages, is_mapped, read_state

_SMALL_BYTES = 1 << 16
_PIECE = 1 << 18  # elements


def _mark(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
    if tensor.is_sparse or tensor.numel() * tensor.element_size() < _SMALL_BYTES:
        return tensor.clone()  # the script may keep it, and would keep the file with it
    vars(tensor)["is_mapped"] = True
    return tensor


def mark(state: dict[str, Any]) -> dict[str, Any]:
    """Takes a result of :func:`read_state`. Do not change its tensors from now on."""
    return dict(convert(state, _mark))


def read(path: Path) -> dict[str, Any]:
    return StoredState(mark(read_state(path)), path, read)


def release(state: Any) -> None:
    """Frees the memory of the marked tensors in a state, or of one. They keep their values."""

    def drop(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
        if is_mapped(tensor):
            drop_pages(tensor)
        return tensor

    convert(state, drop)


def copy(target: torch.Tensor, source: torch.Tensor) -> torch.Tensor:
    """Copies a tensor that may be marked. Returns the target, which may be sharded."""
    own, part = (
        shards.local(target),
        shards.local(source) if shards.is_distributed(source) else shards.select(target, source),
    )
    if is_mapped(source) and own.is_contiguous() and own.shape == part.shape:
        for into, piece in zip(torch.split(own.view(-1), _PIECE), torch.split(part.view(-1), _PIECE)):
            into.copy_(piece)
            drop_pages(piece)
    else:
        own.copy_(part)
    release(source)
    return target


def _fits(tensor: torch.Tensor, parameter: torch.Tensor) -> bool:
    return tensor.shape == parameter.shape and tensor.layout == parameter.layout == torch.strided


def copy_beside(parameter: torch.Tensor, source: torch.Tensor, device: torch.device | str) -> torch.Tensor:
    """Returns a copy of a gradient or a moment, with the strides of its parameter. A state file has no strides, and a
    fused optimizer pairs elements by their place in memory."""
    if source.is_sparse:
        return source.to(device, copy=True)
    if shards.is_distributed(parameter) and source.dim():
        return copy(shards.new_like(parameter, source), source)
    like = parameter if _fits(source, parameter) else source
    return copy(torch.empty_like(like, dtype=source.dtype, device=device), source)


def load(state: Any, parameter: torch.Tensor | None = None, device: torch.device | str = "cpu") -> Any:
    """Returns a part of a state with its large tensors in memory, for ``load_state_dict``. parameter: whose state it is."""

    def take(_: Keys, tensor: torch.Tensor) -> torch.Tensor:
        like = tensor if parameter is None else parameter
        is_ready = not _fits(tensor, like) or like.stride() == tensor.stride()
        if not is_mapped(tensor) and (not tensor.dim() if shards.is_distributed(like) else is_ready):
            return tensor
        loaded = copy_beside(like, tensor, device)
        alias = loaded.detach()
        vars(alias)["__deepcopy__"] = lambda _: loaded  # the optimizers of torch 1 copy what they get
        return alias if torch.__version__ < "2" else loaded

    return convert(state, take)


def _shard_like(present: Any, saved: Any) -> Any:
    if isinstance(saved, dict) and isinstance(present, dict):
        return {key: _shard_like(present.get(key), item) for key, item in saved.items()}
    if isinstance(saved, (list, tuple)) and isinstance(present, (list, tuple)) and len(present) == len(saved):
        return type(saved)(map(_shard_like, present, saved))
    return (
        copy_beside(present, saved, "cpu")
        if shards.is_distributed(present) and isinstance(saved, torch.Tensor)
        else saved
    )


def load_into(thing: Any, state: Any) -> None:
    """Calls ``load_state_dict``. A file has whole tensors, and the object may have shards, as a copy of the model does."""
    present = thing.state_dict()
    thing.load_state_dict(complete(load(_shard_like(present, state) if shards.is_in_use() else state), present))


def load_optimizer(optimizer: Any, state: dict[str, Any]) -> dict[str, Any]:
    """As :func:`load`. Frees the present state of the optimizer first, and puts the new one beside the parameters."""
    inner = getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps it
    is_plain = type(inner).load_state_dict is torch.optim.Optimizer.load_state_dict  # others may keep it in main memory
    if is_plain:
        inner.state.clear()
    elif not isinstance(state.get("state"), dict) or "param_groups" not in state:
        return dict(load(state))
    parameters = {
        number: tensor
        for saved, group in zip(state["param_groups"], inner.param_groups)
        for number, tensor in zip(saved.get("params", ()), group["params"])
    }
    moments = {
        key: load(value, parameters.get(key), parameters[key].device if is_plain and key in parameters else "cpu")
        for key, value in state["state"].items()
    }
    return {key: moments if key == "state" else load(value) for key, value in state.items()}


def write_gradients(optimizers: Sequence[Any], gradients: ByName | None) -> None:
    """Replaces the accumulated gradients by those of :func:`read_gradients`, or by zeros."""
    for name, tensor in optimized(optimizers).items():
        if gradients and name in gradients:
            tensor.grad = None  # frees the memory first
            tensor.grad = copy_beside(tensor, gradients[name], tensor.device)
        elif tensor.grad is not None:
            tensor.grad.zero_()
