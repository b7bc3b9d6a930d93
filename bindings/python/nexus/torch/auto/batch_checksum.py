"""Finds the batch of a loop without a loader among the script's variables, so that ranks can compare their batches."""

from __future__ import annotations

import zlib
from collections.abc import Callable

from nexus.torch.auto.objects import ScriptObjects
from nexus.torch.auto.probe import remember
from nexus.torch.core.rank import activity


class BatchChecksum:
    """Compares the variables in the first two steps of this process.

    Attributes:
        value: A checksum of the tensors that the second step has made anew, or 0 if there are none.
        first_value: The same of what these variables had in the first step.
    """

    def __init__(self, objects: ScriptObjects):
        self._objects = objects
        self._first: dict[str, tuple[Callable[[object], bool], bytes]] = {}
        self._steps = 0
        self.value = 0
        self.first_value = 0

    def step(self) -> None:
        """Counts a batch. Call it always at the same place in the loop."""
        self._steps += 1
        if self._steps <= 2:
            self._compare()

    @activity.exchanging
    def _compare(self) -> None:
        first, self._first = self._first, {}
        for key, value, probe in self._objects.probe_all():
            if self._steps == 1:
                self._first[key] = remember(value), probe.samples
            elif key in first and probe.samples:
                is_former, former_samples = first[key]
                if not is_former(value) and probe.samples != former_samples:
                    self.value = zlib.crc32(probe.samples, self.value)
                    self.first_value = zlib.crc32(former_samples, self.first_value)
