"""What the fragment "buffers" has if ``state_dict`` has entries that are neither parameters nor registered buffers.

In the *lean* layout it has the registered buffers, and a sample of those entries. The sample shows whether the script
of a later rank has made other values. In the *former* layout it has the entries themselves. A stored training of
release 0.2.0 has that layout, and so do ranks that begin with different entries. A training keeps its layout, and the
size tells which one that is.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import TypeVar

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange.fragments import Fragments, count_elements
from nexus.torch.core.model import Tensors, differ, sample

T = TypeVar("T")
_SAMPLE = "the sample of the extra entries"


class BufferLayout:
    """Makes the fragments of a model, at first in the lean layout.

    entries: the names of those that only the former layout has. Without any, there is only that one.
    checksum: of their values as the script has made them; never 0.
    level: which frozen parameters have joined a fixed job; see ``Tensors.list_levels``. grain: as in Fragments.
    """

    def __init__(self, tensors: Tensors, grain: int = 0):
        self._tensors = tensors
        entries = {name: tensors.extra[name] for name in tensors.former if name in tensors.extra}
        self.entries, self.is_lean = list(entries), bool(entries)
        self._former_size = count_elements(tensors.averaged) + count_elements(entries)
        self._sample = sample(entries.values()).mean(0).nan_to_num(0.0, 0.0, 0.0)
        if len(self._sample) == count_elements(entries):
            self._sample = self._sample[1:]
        self.checksum = zlib.crc32(self._sample.numpy().tobytes()) | 1
        if entries:
            tensors.averaged[_SAMPLE] = self._sample.clone()
        self.fragments, self.level = Fragments(tensors.trained, tensors.averaged, grain=grain), 0
        self._first_size = len(self.fragments.base)

    def set_level(self, level: int) -> None:
        """After a change, the base of the parameters has the model's values."""
        if level != self.level:
            self.level = level
            self._tensors.set_level(level)
            self.fragments.set_parameters(self._tensors.trained)

    def fit_level(self, stored: torch.Tensor) -> None:
        """Takes the level of the parameters in a file."""
        sizes = [
            self._first_size + count_elements(self._tensors.select_frozen(names))
            for names in self._tensors.list_levels()
        ]
        self.set_level(sizes.index(len(stored)) if len(stored) in sizes else 0)

    def choose(self, is_lean: bool) -> None:
        """Changes the layout. Then the base of the buffers has the model's values."""
        if self.entries and is_lean != self.is_lean:
            self.is_lean, averaged = is_lean, self._tensors.averaged
            self._tensors.average_extra(not is_lean)
            if is_lean:
                averaged[_SAMPLE] = self._sample.clone()
            self.fragments.set_buffers(averaged)

    def fit(self, stored: torch.Tensor) -> None:
        """Takes the layout of the buffers in a file."""
        self.choose(len(stored) != self._former_size)

    def read(self, read: Callable[[], T]) -> T:
        """Calls a function that reads the base from the aggregators, in their layout. They refuse another size."""
        self.choose(True)
        try:
            return read()
        except Invalid:
            if not self.is_lean:
                raise
        self.choose(False)
        return read()

    @property
    def has_other_entries(self) -> bool:
        """Whether the base has the sample of a script that has made other values. The last bits don't count."""
        return self.is_lean and bool(
            differ(self.fragments.buffers.base[None, -len(self._sample) :], self._sample[None])
        )
