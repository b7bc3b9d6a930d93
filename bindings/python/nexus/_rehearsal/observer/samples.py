"""Gives names to the samples of a batch, so that two jobs can be compared by what they have trained."""

from __future__ import annotations

import hashlib
import random
import sys
import threading
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
from torch.utils.data import Subset

from nexus._rehearsal.records import Batch

#: The usual names of a model's input, and of the mask for its padding.
_INPUTS = {"prompt_ids": "prompt_mask", "input_ids": "attention_mask", "input_features": "", "pixel_values": ""}
_ROWS_MAX = 1024


def _find_named_rows(inputs: Mapping[Any, Any]) -> list[torch.Tensor]:
    for name, mask_name in _INPUTS.items():
        rows, mask = inputs.get(name), inputs.get(mask_name)
        if not isinstance(rows, torch.Tensor):
            continue
        if isinstance(mask, torch.Tensor) and mask.shape == rows.shape:
            return [row[keep.bool()] for row, keep in zip(rows[:_ROWS_MAX].cpu(), mask.cpu())]
        return _find_rows(rows)
    return []


def _find_rows(value: Any) -> list[torch.Tensor]:
    """Returns the rows of the first tensor in the value, without their padding."""
    if isinstance(value, torch.Tensor):
        return list(value.detach()[:_ROWS_MAX].cpu()) if value.dim() else []
    if isinstance(value, Mapping):
        return _find_named_rows(value) or _find_rows(list(value.values()))
    if isinstance(value, (list, tuple)):
        return next(filter(None, map(_find_rows, value)), [])
    return []


def _name_row(row: torch.Tensor) -> str:
    data = row.reshape(-1).contiguous().view(torch.uint8)
    content = data.numpy().tobytes() if "numpy" in sys.modules else bytes(data.tolist())
    return hashlib.blake2b(content, digest_size=5).hexdigest()


def name_batch(arguments: Any) -> Batch:
    """Returns the names of the samples in the arguments of a module."""
    try:
        return [_name_row(row) for row in _find_rows(arguments)]
    except Exception:  # sparse, nested and traced tensors have no such rows
        return []


def is_data(arguments: Any) -> bool:
    """Returns whether no argument of a module is the output of a trained one."""
    positional, named = arguments
    return not any(isinstance(one, torch.Tensor) and one.requires_grad for one in (*positional, *named.values()))


def _seed(key: object) -> None:
    number = zlib.crc32(repr(key).encode())
    torch.default_generator.manual_seed(number)
    random.seed(number)
    if numpy := sys.modules.get("numpy"):
        numpy.random.seed(number)


@contextmanager
def _keeping_generators() -> Iterator[None]:
    numpy = sys.modules.get("numpy")
    of_torch, of_python = torch.get_rng_state(), random.getstate()
    of_numpy = numpy.random.get_state() if numpy else None
    try:
        yield
    finally:
        torch.set_rng_state(of_torch)
        random.setstate(of_python)
        if numpy:
            numpy.random.set_state(of_numpy)


def _loads_whole_batches(dataset: Any) -> bool:
    while type(dataset) is Subset:
        dataset = dataset.dataset
    return bool(getattr(dataset, "__getitems__", None))


def fetch_repeatably(fetch: Callable[[Any, Any], Any], fetcher: Any, indexes: Any) -> Any:
    """Loads a batch of a ``DataLoader`` so that the random augmentation of a sample depends only on its index."""
    if threading.current_thread() is not threading.main_thread():  # the training draws from the same generators
        return fetch(fetcher, indexes)
    with _keeping_generators():
        if not fetcher.auto_collation or _loads_whole_batches(fetcher.dataset):
            _seed(indexes)
            return fetch(fetcher, indexes)
        samples = []
        for index in indexes:
            _seed(str(index))
            samples.append(fetcher.dataset[index])
        return fetcher.collate_fn(samples)
