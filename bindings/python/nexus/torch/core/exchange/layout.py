"""Chooses what the fragment "buffers" holds if ``state_dict`` has *extra entries*.

These are entries that are neither parameters nor registered buffers. In the *lean* layout the fragment holds the
registered buffers, and a sample of the extra entries. The sample shows whether the script of a later rank has made
other values. In the *former* layout the fragment holds the extra entries themselves. A stored training of release 0.2.0
has the former layout, and so do ranks that begin with different entries. A training keeps its layout, and the size of
the fragment tells which layout that is.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import TypeVar

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange.fragments import Fragments, count_elements
from nexus.torch.core.model import ModelTensors, rows_differ, sample_weights

T = TypeVar("T")
_SAMPLE = "the sample of the extra entries"


class BufferLayout:
    """The owner of a model's fragments, which decides what tensors they hold. It begins with the lean layout.

    Attributes:
        entries: The names of the extra entries, which only the former layout holds. A model without extra entries has
            only the former layout.
        is_lean: Whether the fragment "buffers" holds only a sample of the extra entries.
        checksum: A checksum of the extra entries as the script has made them. It is never 0.
        level: Which set of frozen parameters has joined a fixed job; see ``ModelTensors.list_levels``.
    """

    def __init__(self, tensors: ModelTensors, grain: int = 0):
        self._tensors = tensors
        extra_entries = {name: tensors.extra[name] for name in tensors.averaged_by_0_2 if name in tensors.extra}
        self.entries = list(extra_entries)
        self.is_lean = bool(extra_entries)
        self._former_layout_size = count_elements(tensors.averaged) + count_elements(extra_entries)
        self._sample = sample_weights(extra_entries.values()).mean(0).nan_to_num(0.0, 0.0, 0.0)
        if len(self._sample) == count_elements(extra_entries):
            self._sample = self._sample[1:]  # The layouts must differ in size, because the size identifies them.
        self.checksum = zlib.crc32(self._sample.numpy().tobytes()) | 1
        if extra_entries:
            tensors.averaged[_SAMPLE] = self._sample.clone()
        self.fragments = Fragments(tensors.trained, tensors.averaged, grain=grain)
        self.level = 0
        self._initial_parameter_count = len(self.fragments.base)

    def set_level(self, level: int) -> None:
        """Lets the frozen parameters of a level join. After a change, the base has the model's current values."""
        if level != self.level:
            self.level = level
            self._tensors.set_level(level)
            self.fragments.set_parameters(self._tensors.trained)

    def match_stored_level(self, stored: torch.Tensor) -> None:
        """Sets the level that has the size of a stored base, or else level 0."""
        size_by_level = [
            self._initial_parameter_count + count_elements(self._tensors.select_frozen(names))
            for names in self._tensors.list_levels()
        ]
        level = size_by_level.index(len(stored)) if len(stored) in size_by_level else 0
        self.set_level(level)

    def set_lean(self, is_lean: bool) -> None:
        """Chooses the layout. After a change, the base of the buffers has the model's current values."""
        if not self.entries or is_lean == self.is_lean:
            return
        self.is_lean = is_lean
        averaged = self._tensors.averaged
        self._tensors.average_extra(not is_lean)
        if is_lean:
            averaged[_SAMPLE] = self._sample.clone()
        self.fragments.set_buffers(averaged)

    def match_stored_buffers(self, stored: torch.Tensor) -> None:
        """Chooses the layout that has the size of the stored buffers."""
        self.set_lean(is_lean=len(stored) != self._former_layout_size)

    def read_in_matching_layout(self, read_base: Callable[[], T]) -> T:
        """Calls ``read_base`` in the lean layout, and again in the former one if the aggregators refuse that size."""
        self.set_lean(is_lean=True)
        try:
            return read_base()
        except Invalid:
            if not self.is_lean:  # The model has only one layout.
                raise
        self.set_lean(is_lean=False)
        return read_base()

    @property
    def has_other_entries(self) -> bool:
        """Whether another rank's script has made other values for the extra ``state_dict`` entries than this script.

        The sample at the end of the common buffers shows that. Differences in the last bits do not count.
        """
        if not self.is_lean:
            return False
        common_sample = self.fragments.buffers.base[None, -len(self._sample) :]
        return bool(rows_differ(common_sample, self._sample[None]))
