"""Tells weights that a script has set from weights that an optimizer has learned.

The outer optimizer of DiLoCo goes further in the direction in which the weights have changed. That would damage
weights that were loaded from a file.
"""

from __future__ import annotations

import operator
import zlib
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

import torch

jit: Any = torch.jit  # its type hints lack much of what it has
_SAMPLE = 64  # values of each tensor


def sample(tensors: Iterable[torch.Tensor]) -> torch.Tensor:
    """Returns a table with some values of each tensor in a row."""
    rows = []
    for tensor in tensors:
        values = tensor.detach().reshape(-1)
        if not len(values):
            values = values.new_zeros(1)
        places = torch.arange(_SAMPLE, device=values.device) * (len(values) - 1) // (_SAMPLE - 1)
        rows.append(values[places].float().cpu())
    return torch.stack(rows) if rows else torch.zeros(0, _SAMPLE)


def differ(one: torch.Tensor, other: torch.Tensor, tolerance: Any = 1e-4) -> torch.Tensor:
    """Returns for each row of two samples whether it differs by more than rounding explains."""
    close: torch.Tensor = torch.linalg.norm(one - other, dim=1) <= tolerance * torch.linalg.norm(one, dim=1) + 1e-7
    return ~close


def _mark(weights: torch.Tensor) -> int:
    return 1 + zlib.crc32(weights.numpy().tobytes()) % 255


class Loads:
    """Notices ``load_state_dict`` of some models or their parts."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        self._modules: dict[Any, Any] = {}
        # A model is copied and pickled with its hooks. This one needs no Nexus to be loaded again.
        hook = partial(operator.setitem, self._modules)
        for module in (module for model in models for module in model.modules()):
            if not isinstance(module, jit.ScriptModule) and any(True for _ in module.parameters(False)):
                module.register_load_state_dict_post_hook(hook)  # type: ignore[no-untyped-call]

    def __bool__(self) -> bool:
        return bool(self._modules)

    def clear(self) -> None:
        self._modules.clear()


class Watch:
    """Knows whether the script has set the weights since the ranks last had a common model.

    It has if it called ``load_state_dict``, or if the weights changed before the first step. But if they also change
    between the first two steps, that is part of the training, as with clipped weights.
    """

    def __init__(self, models: Sequence[torch.nn.Module], tensors: dict[str, torch.Tensor]):
        self.loads, self._tensors = Loads(models), tensors
        self.begin(True)

    def begin(self, common: bool) -> None:
        """The weights are as Nexus wants them. common: they are equal on all ranks."""
        self.loads.clear()
        self._common, self._steps, self._changed = common, 0, False
        self._first = self._sample = sample(self._tensors.values())
        self.mark = 0
        """If the script has set the weights of the common model: a checksum of them, from 1 to 255."""

    @property
    def is_set(self) -> bool:
        return self._changed or bool(self.loads)

    def present_mark(self) -> int:
        """Returns a checksum of the present weights, from 1 to 255."""
        return _mark(sample(self._tensors.values()))

    def learned(self) -> int:
        """Returns a checksum of the present weights, or 0 if the steps since ``begin`` have not changed them."""
        now = sample(self._tensors.values())
        return 0 if torch.equal(now, self._first) else zlib.crc32(now.numpy().tobytes())

    def before_step(self) -> None:
        if self._steps > 1:
            return
        now = sample(self._tensors.values())
        if not self._steps:
            self._first = now
        if not differ(self._sample, now).any():
            if not self._steps:
                self.loads.clear()  # the same weights were loaded
        elif not self._steps:
            self._changed = True
            self.mark = _mark(now) if self._common else 0
        elif not self.loads:
            self._changed, self.mark = False, 0

    def after_step(self) -> None:
        self._steps += 1
        if self._steps == 1:
            self._sample = sample(self._tensors.values())
