"""Finds the ``DataLoader`` in what a loop iterates over, and its samplers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import torch
from torch.utils.data import BatchSampler, DataLoader, IterableDataset

#: The search for a ``DataLoader`` goes through at most so many nested wrappers.
_WRAPPERS_MAX = 4


def divide_rounding_up(dividend: int, divisor: int) -> int:
    return -(-dividend // divisor)


def _find_path_to_loader(loader: Any, depth: int = _WRAPPERS_MAX) -> list[str] | None:
    """Returns the names of the attributes that lead from a wrapper, such as a prefetcher, to the ``DataLoader`` in it.

    The list is empty for a ``DataLoader`` itself. Returns None unless there is exactly one loader within ``depth``.
    """
    # Accelerate's wrapper deceives isinstance.
    if issubclass(type(loader), DataLoader):
        return []
    if depth == 0 or not hasattr(type(loader), "__iter__"):
        return None
    paths = []
    for name, inner in getattr(loader, "__dict__", {}).items():
        inner_path = _find_path_to_loader(inner, depth - 1)
        if inner_path is not None:
            paths.append([name, *inner_path])
    return paths[0] if len(paths) == 1 else None


def _list_layers(loader: Any) -> list[Any]:
    """Returns the wrappers around a ``DataLoader`` from the outside in, and then the loader itself."""
    layers = [loader]
    for name in _find_path_to_loader(loader) or ():
        layers.append(vars(layers[-1])[name])
    return layers


def base_loader(loader: Any) -> Any:
    """Returns the ``DataLoader`` inside a wrapper, such as a prefetcher. Returns any other argument as it is."""
    return _list_layers(loader)[-1]


def sampler_name(loader: Any) -> str:
    """Returns the name of the loader's attribute that yields the indices for each batch.

    That is ``batch_sampler``, or ``sampler`` for a loader without automatic batching.
    """
    return "sampler" if getattr(loader, "batch_sampler", None) is None else "batch_sampler"


def samplers(loader: Any) -> Iterator[Any]:
    """Yields the outermost sampler of a loader, and then the samplers that it wraps."""
    sampler = getattr(loader, sampler_name(loader), None)
    while sampler is not None:
        yield sampler
        sampler = getattr(sampler, "batch_sampler", getattr(sampler, "sampler", None))


class ItemSampler(NamedTuple):
    """The sampler from which Nexus draws the order of an epoch."""

    sampler: Any
    #: Whether each item is the index of one sample. Otherwise an item stands for a whole batch.
    yields_samples: bool


def find_item_sampler(loader: Any) -> ItemSampler:
    """Returns the sampler of a loader whose items Nexus divides among the ranks.

    Only torch's own ``BatchSampler`` is known to cut batches anywhere, so Nexus uses the sampler inside it. The batches
    of any other sampler stay whole.
    """
    sampler = getattr(loader, sampler_name(loader))
    if type(sampler).__iter__ is BatchSampler.__iter__:
        return ItemSampler(sampler.sampler, yields_samples=True)
    return ItemSampler(sampler, yields_samples=False)


def copy_as(original: Any, copy_class: Any, **attributes: Any) -> Any:
    """Returns a shallow copy of a loader or a sampler, with the given class and some replaced attributes.

    ``copy.copy`` would not do: loaders forbid assignments, and Accelerate's loaders hide their class.
    """
    copy = object.__new__(copy_class)
    vars(copy).update(vars(original), **attributes)
    return copy


def copy_loader(loader: Any, **attributes: Any) -> Any:
    """Returns a shallow copy of a loader and its wrappers. The copy does not share the loader's running workers.

    Args:
        attributes: New values for attributes of the innermost ``DataLoader``.
    """
    path = _find_path_to_loader(loader)
    if path:
        name = path[0]
        inner_copy = copy_loader(vars(loader)[name], **attributes)
        return copy_as(loader, type(loader), **{name: inner_copy})
    return copy_as(loader, type(loader), _iterator=None, **attributes)


def load_batch(loader: Any, indices: Any, iterate: Callable[[Any], Iterator[Any]] = iter) -> Any:
    """Returns the batch for an item of the loader's sampler, and leaves the loader and its generator as they are."""
    sampler = {sampler_name(base_loader(loader)): [indices]}
    (batch,) = iterate(copy_loader(loader, num_workers=0, persistent_workers=False, generator=None, **sampler))
    return batch


def find_length(loader: Any) -> int | None:
    """Returns the length of a loader, a sampler or a dataset, or None if it has no length."""
    try:
        return len(loader)
    except (TypeError, NotImplementedError):
        return None


def _wrappers_follow_sampler(layers: list[Any]) -> bool:
    """Returns whether the wrappers of a loader would still give one batch for each of its batches with a new sampler.

    They would not if a wrapper holds an open iterator, or has stored the length of the loader.
    """
    *wrappers, loader = layers
    for wrapper in wrappers:
        if any(isinstance(value, Iterator) for value in (wrapper, *vars(wrapper).values())):
            return False
    attributes = vars(loader)
    name = sampler_name(loader)
    sampler = attributes[name]
    # Try a sampler with one more batch. A wrapper that has stored the length does not follow.
    attributes[name] = range(len(sampler) + 1)
    try:
        return find_length(layers[0]) == len(sampler) + 1
    finally:
        attributes[name] = sampler


def can_divide(loader: Any) -> bool:
    """Returns whether Nexus can divide the batches of a loader among the ranks, by replacing its sampler.

    The batches must come from a sampler with a length. A wrapper must expose the ``batch_sampler`` of its loader.
    """
    layers = _list_layers(loader)
    base = layers[-1]
    if not hasattr(loader, "batch_sampler"):
        return False
    if not hasattr(base, "dataset") or not hasattr(base, "num_workers"):
        return False
    if isinstance(base.dataset, IterableDataset):
        return False
    loader_length = find_length(loader)
    sampler_length = find_length(next(samplers(base), None))
    if loader_length is None or sampler_length is None:
        return False
    is_plain_or_of_accelerate = base is getattr(loader, "base_dataloader", loader)
    return is_plain_or_of_accelerate or _wrappers_follow_sampler(layers)


def _collate_unchanged(batch: Any) -> Any:
    """Serves as the ``collate_fn`` for data that consists of finished batches."""
    return batch


def as_loader(data: Any) -> Any:
    """Returns an equivalent of the data that Nexus can divide, or the argument if there is no better form.

    A list of batches becomes a ``DataLoader``. A wrapper of a loader becomes a copy that exposes the ``batch_sampler``.
    """
    if isinstance(data, (list, tuple, range, torch.Tensor)):
        batches: Any = data
        return DataLoader(batches, batch_size=None, collate_fn=_collate_unchanged, generator=torch.Generator())
    if _find_path_to_loader(data) and not hasattr(data, "batch_sampler"):
        with_sampler = copy_as(data, type(data), batch_sampler=base_loader(data).batch_sampler)
        return with_sampler if can_divide(with_sampler) else data
    return data
