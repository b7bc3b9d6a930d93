"""Keeps the huge gradient of one rank out of the common model.

A rank compares what it sends with what it has sent before. If it finds a *spike*, the mean tells whether the other
ranks have a spike too. If not, the rank fails before the exchange counts. docs/internals/aggregation.md has the whole
rule.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from pathlib import Path

import torch

from nexus.errors import Invalid
from nexus.torch.core.exchange import largest_magnitude
from nexus.torch.core.rank import log

#: A spike is so many times as large as all values before it.
GROWTH = 1024.0


class SpikeDetector:
    """Detects huge values that only this rank contributes to the arrays that are averaged in each step."""

    def __init__(self, description: str, rank: int, world_size: int, path: Path):
        """``description`` names the arrays in messages. The file ``path`` tells a restarted rank about its spike."""
        self._description = description
        self._rank = rank
        self._world_size = world_size
        self._path = path
        # The largest absolute value of all earlier steps, and at least 1.
        self._highest_peak = 1.0
        # The largest absolute value of each part in the current step.
        self._peaks: dict[int, torch.Tensor] = {}
        # The bound that the previous attempt has exceeded, or 0.
        self._exceeded_bound = float(path.read_text() or 0) if path.exists() else 0.0

    def measure(self, part: int, values: torch.Tensor) -> None:
        """Records the largest absolute value of an array before the array is sent.

        A spike that comes again after a restart is caused by the data, not by the worker. The array is then zeroed.
        """
        peak = largest_magnitude(values)
        if self._exceeded_bound and self._exceeded_bound < float(peak) < math.inf:
            log.warning(
                "rank %d leaves out %s of %.2g, which has come again after a restart: check the data of this step",
                self._rank,
                self._description,
                float(peak),
            )
            peak = largest_magnitude(values.zero_())
        self._peaks[part] = peak

    def check(self, list_sent_and_mean: Callable[[int], Iterable[tuple[torch.Tensor, torch.Tensor]]]) -> None:
        """Raises :class:`Invalid` if this rank alone has sent a value far above all earlier values in this step.

        Args:
            list_sent_and_mean: Given the number of an array, as passed to ``measure``, returns pairs of the values that
                this rank has sent and their mean over all ranks.
        """
        peaks = dict(zip(self._peaks, torch.stack(list(self._peaks.values())).tolist()))
        if not math.isfinite(sum(peaks.values())):
            # A GradScaler skips this step.
            return
        part = max(peaks, key=peaks.__getitem__)
        peak = peaks[part]
        if peak > GROWTH * self._highest_peak:
            bound = self._compute_bound(list_sent_and_mean(part))
            if peak > bound:
                self._path.write_text(repr(bound))
                raise Invalid(
                    f"rank {self._rank}: {self._description} has jumped to {peak:.2g} on this rank only. Its "
                    "worker may be broken, or its data"
                )
        self._highest_peak = max(self._highest_peak, peak)
        if self._exceeded_bound:
            self._exceeded_bound = 0.0
            self._path.unlink(missing_ok=True)

    def _compute_bound(self, sent_and_mean: Iterable[tuple[torch.Tensor, torch.Tensor]]) -> float:
        """Returns the value above which this rank is an outlier, compared with the other ranks and earlier steps."""
        # The mean without this rank's share is what the other ranks have contributed.
        others = [
            largest_magnitude(torch.sub(mean, sent.to(mean), alpha=1 / self._world_size))
            for sent, mean in sent_and_mean
        ]
        peak_of_others = torch.stack(others).max().mul(self._world_size)
        return GROWTH * float(peak_of_others.clamp(min=self._highest_peak))
