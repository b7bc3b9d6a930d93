"""Finds the ``DataLoader`` in what a loop iterates over, and its samplers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import torch
from torch.utils.data import BatchSampler, DataLoader, IterableDataset

_WRAPPERS_MAX = 4


def _find_path(loader: Any, depth: int = _WRAPPERS_MAX) -> list[str] | None:
    """Returns the attributes that lead from a wrapper, such as a prefetcher, to its only ``DataLoader``."""
    if issubclass(type(loader), DataLoader):  # Accelerate's wrapper deceives isinstance
        return []
    if not depth or not hasattr(type(loader), "__iter__"):
        return None
    paths = [
        [name, *path]
        for name, inner in getattr(loader, "__dict__", {}).items()
        if (path := _find_path(inner, depth - 1)) is not None
    ]
    return paths[0] if len(paths) == 1 else None


def _unwrap(loader: Any) -> list[Any]:
    """Returns the wrappers from the outside in, and then the loader."""
    layers = [loader]
    for name in _find_path(loader) or ():
        layers.append(vars(layers[-1])[name])
    return layers


def base_loader(loader: Any) -> Any:
    """Returns the ``DataLoader`` in a wrapper; otherwise the argument."""
    return _unwrap(loader)[-1]


def sampler_name(loader: Any) -> str:
    """Returns the attribute of a loader that gives what one batch is loaded with."""
    return "sampler" if getattr(loader, "batch_sampler", None) is None else "batch_sampler"


def samplers(loader: Any) -> Iterator[Any]:
    """Yields the sampler of a loader, and those that it wraps."""
    sampler = getattr(loader, sampler_name(loader), None)
    while sampler is not None:
        yield sampler
        sampler = getattr(sampler, "batch_sampler", getattr(sampler, "sampler", None))


def find_items(loader: Any) -> tuple[Any, bool]:
    """Returns the sampler whose items are divided, and whether they are samples. Only torch's own batches are known to
    be cut anywhere. Others are divided whole."""
    sampler = getattr(loader, sampler_name(loader))
    by_sample = type(sampler).__iter__ is BatchSampler.__iter__
    return sampler.sampler if by_sample else sampler, by_sample


def copy_as(thing: Any, kind: Any, **attributes: Any) -> Any:
    """Returns a shallow copy. Loaders forbid assignments, and Accelerate's hide their class."""
    copy = object.__new__(kind)
    vars(copy).update(vars(thing), **attributes)
    return copy


def copy_loader(loader: Any, **attributes: Any) -> Any:
    """Returns a shallow copy without running workers. attributes: of the ``DataLoader`` in it."""
    path = _find_path(loader)
    if path:
        return copy_as(loader, type(loader), **{path[0]: copy_loader(vars(loader)[path[0]], **attributes)})
    return copy_as(loader, type(loader), _iterator=None, **attributes)


def find_length(loader: Any) -> int | None:
    try:
        return len(loader)
    except (TypeError, NotImplementedError):
        return None


def _passes_batches_on(layers: list[Any]) -> bool:
    """Returns whether wrappers give one batch for each that their loader has when a loop begins."""
    if any(isinstance(value, Iterator) for wrapper in layers[:-1] for value in (wrapper, *vars(wrapper).values())):
        return False
    fields, name = vars(layers[-1]), sampler_name(layers[-1])
    sampler = fields[name]
    fields[name] = range(len(sampler) + 1)  # a wrapper that has kept the length does not follow
    try:
        return find_length(layers[0]) == len(sampler) + 1
    finally:
        fields[name] = sampler


def can_divide(loader: Any) -> bool:
    """Returns whether the batches come from a sampler with a length. A wrapper must show its ``batch_sampler``."""
    layers = _unwrap(loader)
    base = layers[-1]
    if not hasattr(loader, "batch_sampler") or not all(hasattr(base, name) for name in ("dataset", "num_workers")):
        return False
    if isinstance(base.dataset, IterableDataset) or None in (
        find_length(loader),
        find_length(next(samplers(base), None)),
    ):
        return False
    return base is getattr(loader, "base_dataloader", loader) or _passes_batches_on(layers)


def _keep(batch: Any) -> Any:
    return batch


def as_loader(data: Any) -> Any:
    """Returns an equivalent of a list of batches, or of a wrapper, that can be divided; otherwise the argument."""
    if isinstance(data, (list, tuple, range, torch.Tensor)):
        return DataLoader(data, None, collate_fn=_keep, generator=torch.Generator())  # type: ignore[arg-type]
    if _find_path(data) and not hasattr(data, "batch_sampler"):
        shown = copy_as(data, type(data), batch_sampler=base_loader(data).batch_sampler)
        return shown if can_divide(shown) else data
    return data
