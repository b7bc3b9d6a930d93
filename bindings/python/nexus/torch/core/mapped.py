"""Reads the tensors of a state file so that they do not stay in memory.

They are a mapping of the file. Each page that was read would count as memory of the rank until the mapping ends.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.state_file import drop_pages, is_mapped, read_state

_SMALL_BYTES = 1 << 16
_PIECE = 1 << 18  # elements


def _convert(value: Any, function: Callable[[torch.Tensor], torch.Tensor]) -> Any:
    """Returns a state in which a function has replaced each tensor."""
    if isinstance(value, dict):
        return {key: _convert(item, function) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(_convert(item, function) for item in value)
    return function(value) if isinstance(value, torch.Tensor) else value


def _mark(tensor: torch.Tensor) -> torch.Tensor:
    if tensor.is_sparse or tensor.numel() * tensor.element_size() < _SMALL_BYTES:
        return tensor.clone()  # the script may keep it, and would keep the file with it
    vars(tensor)["is_mapped"] = True
    return tensor


def mark(state: dict[str, Any]) -> dict[str, Any]:
    """Takes a result of :func:`read_state`. Do not change its tensors from now on."""
    return dict(_convert(state, _mark))


def read(path: Path) -> dict[str, Any]:
    return mark(read_state(path))


def release(state: Any) -> None:
    """Frees the memory of the marked tensors in a state, or of one. They keep their values."""
    def drop(tensor: torch.Tensor) -> torch.Tensor:
        if is_mapped(tensor):
            drop_pages(tensor)
        return tensor

    _convert(state, drop)


def copy(target: torch.Tensor, source: torch.Tensor) -> torch.Tensor:
    """Copies a tensor that may be marked. Returns the target."""
    if is_mapped(source) and target.is_contiguous() and target.shape == source.shape:
        for into, piece in zip(torch.split(target.detach().view(-1), _PIECE), torch.split(source.view(-1), _PIECE)):
            into.copy_(piece)
            drop_pages(piece)
    else:
        target.detach().copy_(source)
    release(source)
    return target


def load(state: Any, device: torch.device | str = "cpu") -> Any:
    """Returns a part of a state with its large tensors in memory, for ``load_state_dict``."""
    def take(tensor: torch.Tensor) -> torch.Tensor:
        if not is_mapped(tensor):
            return tensor
        loaded = copy(torch.empty_like(tensor, device=device), tensor)
        alias = loaded.detach()
        vars(alias)["__deepcopy__"] = lambda _: loaded  # the optimizers of torch 1 copy what they get
        return alias if torch.__version__ < "2" else loaded

    return _convert(state, take)


def load_optimizer(optimizer: Any, state: dict[str, Any]) -> dict[str, Any]:
    """As :func:`load`. Frees the present state of the optimizer first, and puts the new one beside the parameters."""
    inner = getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps it
    if type(inner).load_state_dict is not torch.optim.Optimizer.load_state_dict:
        return dict(load(state))
    inner.state.clear()
    devices = {number: tensor.device for saved, group in zip(state["param_groups"], inner.param_groups)
               for number, tensor in zip(saved["params"], group["params"])}
    return {**state, "state": {key: load(value, devices.get(key, "cpu")) for key, value in state["state"].items()}}
