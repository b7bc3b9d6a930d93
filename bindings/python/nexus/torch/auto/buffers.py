"""Keeps the buffers of a module, such as those of BatchNorm, right in the steps that a rank does not train.

Statistics stay as they are, because the ranks average them. Counters advance as in a computed step, so that they are
equal on all ranks.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from weakref import finalize, ref

import torch

from nexus.torch.auto.calls import SMALL_BYTES, count_bytes


def _is_counter(buffer: torch.Tensor) -> bool:
    return buffer.dtype == torch.int64 and buffer.dim() == 0


def keep_statistics(module: torch.nn.Module, compute: Callable[[], Any]) -> Any:
    """Computes a call that does not train, and sets the module's small buffers back, except its counters."""
    before = [
        (one, one.clone()) for one in module.buffers() if count_bytes(one) <= SMALL_BYTES and not _is_counter(one)
    ]
    result = compute()
    for buffer, values in before:
        if buffer.shape == values.shape:
            buffer.data.copy_(values)
    return result


class BufferCounters:
    """What the last computed call of each module has added to its counters."""

    def __init__(self) -> None:
        self._places: dict[int, list[tuple[ref[torch.nn.Module], str]]] = {}  # By the ID of the module.
        self._growths: dict[int, list[torch.Tensor]] = {}

    def _list(self, module: torch.nn.Module) -> list[torch.Tensor]:
        """A BatchNorm without momentum divides by its counter, which therefore counts only the computed calls."""
        if id(module) not in self._places:
            self._places[id(module)] = [
                (ref(owner), name)
                for owner in module.modules()
                for name, buffer in owner.named_buffers(recurse=False)
                if _is_counter(buffer) and getattr(owner, "momentum", 0) is not None
            ]
            finalize(module, self._forget, id(module))
        counters = (getattr(owner(), name, None) for owner, name in self._places[id(module)])
        return [counter for counter in counters if counter is not None]

    def _forget(self, key: int) -> None:
        del self._places[key]
        self._growths.pop(key, None)

    def measure(self, module: torch.nn.Module, compute: Callable[[], Any]) -> Any:
        before = [counter.clone() for counter in self._list(module)]
        result = compute()
        self._growths[id(module)] = [counter - former for counter, former in zip(self._list(module), before)]
        return result

    def repeat(self, module: torch.nn.Module) -> None:
        for counter, growth in zip(self._list(module), self._growths.get(id(module), ())):
            counter.data.add_(growth)
