"""Returns the tensors of a saved ``state_dict`` to their devices, as ``torch.load`` would.

A state file has no devices, and many objects keep the tensors that ``load_state_dict`` gives them.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import torch

from nexus.torch.core.model import shards
from nexus.torch.core.state.state_file import Keys, map_leaves


def _index(state: Any) -> dict[Keys, torch.Tensor]:
    tensors: dict[Keys, torch.Tensor] = {}
    map_leaves(state, tensors.setdefault)
    return tensors


def list_on_gpus(state: Any) -> list[Keys]:
    """Returns the paths of the tensors that are on a GPU. An object may make them only in its first step."""
    return [path for path, tensor in _index(state).items() if tensor.is_cuda]


def place(loaded: Any, present: Any, on_gpus: Collection[Keys] = ()) -> Any:
    """Returns a loaded state with a tensor on a GPU where the ``present`` state has one, or the saved state had one."""
    counterparts = _index(present)
    were_on_gpus = set(on_gpus) if on_gpus and torch.cuda.is_available() else set()

    def move(path: Keys, tensor: torch.Tensor) -> torch.Tensor:
        if tensor.is_cuda or shards.is_distributed(tensor):
            return tensor
        if path in counterparts and counterparts[path].is_cuda:
            return tensor.to(counterparts[path].device)
        return tensor.to("cuda") if path in were_on_gpus else tensor

    return map_leaves(loaded, move)
