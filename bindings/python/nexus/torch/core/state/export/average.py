"""Finds a moving average of the model among the objects of a script, and says which tensor belongs to which."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import torch

from nexus.torch.core.model import TensorsByName, shards
from nexus.torch.core.model.tensors import name_tensors

_AVERAGE_VARIABLE_NAME = re.compile(r"(?<![a-z])(ema|swa|avg|averaged?)(?![a-z])", re.IGNORECASE)
_AVERAGE_CLASS_NAME = re.compile(r"Average|EMA|Ema(?![a-z])")
#: In each pair, a tensor of the model and its average.
Pairs = list[tuple[torch.Tensor, torch.Tensor]]


def select_averages(named_objects: Iterable[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """Returns the objects whose name or class says that they are a moving average, such as ``ema``, with their names.

    Being a copy of the model is not enough, because a copy may also be a teacher or the best model so far.
    """
    return [
        (name, candidate)
        for name, candidate in named_objects
        if _AVERAGE_VARIABLE_NAME.search(name) or _AVERAGE_CLASS_NAME.search(type(candidate).__name__)
    ]


def _pair_by_shape(model_tensors: Iterable[torch.Tensor], candidates: Iterable[Any]) -> Pairs:
    """Pairs the model's tensors with the candidates, in order. Returns no pairs unless all shapes agree."""
    model_tensors = list(model_tensors)
    candidates = list(candidates)
    model_shapes = [tensor.shape for tensor in model_tensors]
    candidate_shapes = [getattr(candidate, "shape", None) for candidate in candidates]
    if model_shapes != candidate_shapes:
        return []
    return list(zip(model_tensors, candidates))


def _find_pairings(container: Any, models: Sequence[torch.nn.Module], model_tensors: TensorsByName) -> Iterator[Pairs]:
    """Yields each way to pair the tensors of the models with those in ``container``. Some results may be empty.

    The container may be a copy of a model or of a submodule, a list of a model's parameters, or a dict of its tensors.
    """
    if isinstance(container, torch.nn.Module):
        for model in models:
            for module in model.modules():
                if parameter_pairs := _pair_by_shape(module.parameters(), container.parameters()):
                    yield parameter_pairs + _pair_by_shape(module.buffers(), container.buffers())
    elif isinstance(container, (list, tuple)):
        for model in models:
            yield _pair_by_shape(model.parameters(), container)
            trainable = [parameter for parameter in model.parameters() if parameter.requires_grad]
            yield _pair_by_shape(trainable, container)
    elif isinstance(container, dict) and container.keys() <= model_tensors.keys():
        yield _pair_by_shape((model_tensors[name] for name in container), container.values())


def read_average(averager: Any, models: Sequence[torch.nn.Module]) -> TensorsByName:
    """Returns the averaged tensors of an object such as an EMA, by the names of the models' tensors.

    The result is empty if the object is no average of these models, is sharded, or has not begun to average.
    """
    if int(getattr(averager, "n_averaged", 1)) == 0:
        return {}
    model_tensors = name_tensors(models)
    name_by_id = {id(tensor): name for name, tensor in model_tensors.items()}

    # The averaged tensors are in the object itself, or in one of its children or attributes.
    members = (
        averager.children() if isinstance(averager, torch.nn.Module) else getattr(averager, "__dict__", {}).values()
    )
    pairings: list[Pairs] = []
    for container in (averager, *members):
        pairings.extend(_find_pairings(container, models, model_tensors))

    # The longest pairing comes first, because a wrapper with buffers of its own matches only the parameters.
    for pairs in sorted(pairings, key=len, reverse=True):
        # An averager may also refer to the model itself.
        is_copy = any(tensor.requires_grad and tensor is not average for tensor, average in pairs)
        if is_copy and not any(shards.is_sharded(average) for _, average in pairs):
            return {
                name_by_id[id(tensor)]: shards.local(average).to(tensor.dtype)
                for tensor, average in pairs
                if id(tensor) in name_by_id
            }
    return {}
