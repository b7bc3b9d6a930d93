"""The moments of optimizers on a slow link: they travel in 16 bits, and a rank may train before they have arrived."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch

from nexus.torch.core.state.state_file import Keys, map_leaves

#: These values are moving averages of gradients, whose noise is far above the error of bfloat16.
_MOMENTS = ("exp_avg", "exp_avg_sq", "momentum_buffer")
#: A key in the saved state of an optimizer whose float32 moments are stored as bfloat16.
_ROUNDED = "rounded moments"


def is_optimizer_state(state_dict: Any) -> bool:
    return isinstance(state_dict, dict) and isinstance(state_dict.get("state"), dict) and "param_groups" in state_dict


def _list_moments(state_dict: dict[str, Any]) -> list[Any]:
    states = [state for state in state_dict["state"].values() if isinstance(state, dict)]
    return [state[name] for state in states for name in _MOMENTS if state.get(name) is not None]


def round_moments(state_dict: Any, allocate: Callable[[int], torch.Tensor]) -> Any:
    """Returns the ``state_dict`` of an optimizer with its moments in bfloat16, if all are plain float32 tensors.

    Returns any other value unchanged. ``allocate`` returns room for so many float32 values.
    """
    moments = _list_moments(state_dict) if is_optimizer_state(state_dict) else []
    are_plain = all(type(one) is torch.Tensor and one.dtype == torch.float32 and not one.is_sparse for one in moments)
    counts = [moment.numel() for moment in moments] if are_plain else []
    if not sum(counts):
        return state_dict
    places = torch.split(allocate(sum(counts) // 2 + 1).view(torch.bfloat16)[: sum(counts)], counts)
    rounded = {id(moment): place.view(moment.shape).copy_(moment) for moment, place in zip(moments, places)}
    state = map_leaves(state_dict["state"], lambda _, tensor: rounded.get(id(tensor), tensor))
    return {**state_dict, "state": state, _ROUNDED: True}


def widen_moments(state_dict: dict[str, Any]) -> dict[str, Any]:
    """Undoes the change of type by :func:`round_moments`. Only PyTorch's own optimizers would do that as they load."""

    def widen(keys: Keys, tensor: torch.Tensor) -> torch.Tensor:
        return tensor.float() if keys[-1] in _MOMENTS else tensor

    if not state_dict.get(_ROUNDED):
        return state_dict
    rest = {key: value for key, value in state_dict.items() if key != _ROUNDED}
    return {**rest, "state": map_leaves(state_dict["state"], widen)}


def _unwrap(optimizer: Any) -> Any:
    return getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps the optimizer.


def has_linear_moments(optimizer: Any) -> bool:
    """Returns whether :func:`append_moments` knows the formula of an optimizer."""
    inner = _unwrap(optimizer)
    is_known = type(inner) in (torch.optim.Adam, torch.optim.AdamW, torch.optim.SGD)
    return is_known and not any(group.get("amsgrad") or group.get("dampening") for group in inner.param_groups)


def read_moments(optimizer: Any) -> dict[torch.Tensor, dict[str, torch.Tensor]]:
    """Returns the tensors in the state of each parameter. They are on the CPU, so a GPU has room for other ones."""
    return {
        parameter: {name: value.cpu() for name, value in state.items() if isinstance(value, torch.Tensor)}
        for parameter, state in _unwrap(optimizer).state.items()
    }


def append_moments(optimizer: Any, later: dict[torch.Tensor, dict[str, torch.Tensor]], steps: int) -> None:
    """Gives an optimizer the moments that it would have after further steps, which a new optimizer has made instead.

    Args:
        later: The result of :func:`read_moments` for that new optimizer.
        steps: Its steps. Adam counts them by itself, for each parameter.
    """
    assert has_linear_moments(optimizer)
    inner = _unwrap(optimizer)
    for group in inner.param_groups:
        first_decay, second_decay = group.get("betas") or (0, 0)
        decays = {"exp_avg": first_decay, "exp_avg_sq": second_decay, "momentum_buffer": group.get("momentum", 0)}
        for parameter in filter(later.__contains__, group["params"]):
            state = inner.state[parameter]
            count = float(later[parameter].get("step", steps))
            for name, values in later[parameter].items():
                stays_on_cpu = name == "step" and not (group.get("fused") or group.get("capturable"))
                if state.get(name) is None:
                    state[name] = values if stays_on_cpu else values.to(parameter.device)
                else:
                    state[name].mul_(float(decays.get(name, 1)) ** count).add_(values.to(state[name].device))
