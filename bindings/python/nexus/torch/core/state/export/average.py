"""Finds a moving average of the model among the objects of a script, and says which tensor belongs to which."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import torch

from nexus.torch.core.model import ByName, shards
from nexus.torch.core.model.tensors import name_tensors

_NAME = re.compile(r"(?<![a-z])(ema|swa|avg|averaged?)(?![a-z])", re.IGNORECASE)
_CLASS = re.compile(r"Average|EMA|Ema(?![a-z])")
Pairs = list[tuple[torch.Tensor, torch.Tensor]]  # a tensor of the model, and its average


def select_averages(things: Iterable[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """Returns those whose name or class says that they are one. Another copy may be a teacher or the best model."""
    return [(name, thing) for name, thing in things if _NAME.search(name) or _CLASS.search(type(thing).__name__)]


def _pair(own: Iterable[torch.Tensor], others: Iterable[Any]) -> Pairs:
    own, others = list(own), list(others)
    is_copy = [one.shape for one in own] == [getattr(one, "shape", None) for one in others]
    return list(zip(own, others)) if is_copy else []


def _match(holder: Any, models: Sequence[torch.nn.Module], named: ByName) -> Iterator[Pairs]:
    """A holder is a copy of a model or of a part of it, a list of its parameters, or a dict of them."""
    if isinstance(holder, torch.nn.Module):
        for module in (module for model in models for module in model.modules()):
            if pairs := _pair(module.parameters(), holder.parameters()):
                yield pairs + _pair(module.buffers(), holder.buffers())
    elif isinstance(holder, (list, tuple)):
        for model in models:
            yield _pair(model.parameters(), holder)
            yield _pair((one for one in model.parameters() if one.requires_grad), holder)
    elif isinstance(holder, dict) and holder.keys() <= named.keys():
        yield _pair((named[name] for name in holder), holder.values())


def read_average(thing: Any, models: Sequence[torch.nn.Module]) -> ByName:
    """Returns its tensors by the names of the model's. Empty: it is no average of these models, or has not begun."""
    if int(getattr(thing, "n_averaged", 1)) == 0:
        return {}
    named = name_tensors(models)
    names = {id(tensor): name for name, tensor in named.items()}
    inner = thing.children() if isinstance(thing, torch.nn.Module) else getattr(thing, "__dict__", {}).values()
    matches = [pairs for holder in (thing, *inner) for pairs in _match(holder, models, named)]
    for pairs in sorted(matches, key=len, reverse=True):  # a wrapper with buffers of its own matches only parameters
        is_other = any(one.requires_grad and one is not other for one, other in pairs)
        if is_other and not any(shards.is_sharded(other) for _, other in pairs):
            return {names[id(one)]: shards.local(other).to(one.dtype) for one, other in pairs if id(one) in names}
    return {}
