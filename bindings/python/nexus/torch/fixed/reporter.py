"""What a rank measures, and reports in its sync headers."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import Any

from nexus.group import Group
from nexus.torch.core.exchange import LinkWatch, Measurements, policy
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.exchange import Cycle, Digest
from nexus.torch.fixed.history import CycleHistory
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.sync_header import RankStatus, SyncHeader
from nexus.torch.legacy import RELEASE_0_5


class Reporter:
    """Keeps the measurements of a rank, and makes its sync headers.

    Attributes:
        link_rate: The last known rate, in bytes a second. An idle link has no rate.
        exchange_seconds: The duration of the last exchange.
    """

    def __init__(
        self,
        group: Group,
        base: BaseParameters,
        history: CycleHistory,
        journal: Journal,
        interval: SyncInterval,
    ):
        self._closed_at = time.monotonic()
        self._group = group
        self._base = base
        self._history = history
        self._journal = journal
        self._interval = interval
        self.link_rate = 0
        self.exchange_seconds = 0.0
        self.link_watch = LinkWatch(group, interval.overrides, lambda: self._reported)
        # Only on rank 0, which warns of a slow link: the measurements of its last sync header.
        self._reported: Measurements | None = None
        # The batches that this process had trained when the last exchange began.
        self._process_batches = 0

    def measure_link(self) -> None:
        self.link_rate = self._group.measure_link(self._base.size_bytes)

    def update_link_rate(self) -> None:
        self.link_rate = self._group.link_rate or self.link_rate

    def count_batches(self, batches: int) -> None:
        self._process_batches += batches

    def record_exchange(self, seconds: float) -> None:
        self.exchange_seconds = seconds

    def _count_delay(self, measurements: Measurements) -> int:
        """Returns how many batches this rank trains while its sync header and the first model travel."""
        if not policy.choose(self._interval.overrides, measurements).overlap:
            return 0
        upload_seconds = measurements.float32_seconds / measurements.ranks if self._base.owes_first_model else 0
        return min(1 + int(upload_seconds / measurements.step_seconds), policy.STEPS_MAX)

    def should_time_steps_first(self, cycle: Cycle, step_seconds: float) -> bool:
        """Returns whether the first exchange is so expensive that it needs a better estimate than the first step."""
        if cycle.is_closing or not self._interval.awaits_headers:
            return False
        if self._base.owes_first_model:
            return True
        measurements = replace(
            self._base.measure(),
            link_rate=self.link_rate,
            step_seconds=policy.estimate_step(step_seconds, self._process_batches),
        )
        return self._history.version == 0 and self._count_delay(measurements) > 0

    def _count_fine_codecs(self, cycle: Cycle, measurements: Measurements) -> int:
        """Returns ``fine_codec`` for the sync header of a cycle."""
        if not cycle.is_closing:
            return 0
        now = time.monotonic()
        seconds, self._closed_at = now - self._closed_at, now
        # The link of another rank may call for the coarsest codec.
        codec = policy.choose_closing_codec(self._interval.overrides, measurements, "int2", seconds)
        return ("int2", *policy.FINE_CODECS).index(codec)

    def _make_header(self, status: RankStatus, digest: Digest, **fields: Any) -> SyncHeader:
        return SyncHeader(
            status,
            rates=digest.rates,
            weights=digest.weights,
            rate=digest.rate,
            position=digest.position,
            block=digest.block,
            cycle=self._history.version + 1,
            seed=self._history.seed,
            level=self._base.layout.level,
            generation=self._base.generation,
            version=self._base.version,
            **fields,
        )

    def make_final_header(self, digest: Digest, checksum: int) -> SyncHeader:
        """Returns the sync header of a rank whose script has ended, with the checksum of its weights."""
        return self._make_header(RankStatus.FINISHED, digest, checksum=checksum).with_final_digest(digest)

    def make_training_header(self, cycle: Cycle, step_seconds: float, delay: int = 0) -> SyncHeader:
        """Returns the sync header for an exchange that has begun ``delay`` batches ago."""
        interval = self._interval
        self.update_link_rate()
        batches = interval.batches + cycle.batches
        measurements = replace(
            self._base.measure(),
            steps=batches,
            total=cycle.total,
            link_rate=self.link_rate,
            step_seconds=step_seconds if delay else policy.estimate_step(step_seconds, self._process_batches),
            exchange_seconds=self.exchange_seconds,
        )
        if self._group.rank == 0:
            self._reported = replace(measurements, step_seconds=step_seconds)
            self.link_watch.update()
        if interval.awaits_headers and not cycle.is_closing:
            delay += self._count_delay(measurements)
        if self._history.has_momentum:
            outer_lr, outer_momentum = interval.fit_outer_step(cycle.batches)
        else:
            outer_lr, outer_momentum = interval.choose_first_outer_step(
                replace(measurements, steps=0), cycle.batches + delay
            )
        return self._make_header(
            RankStatus.TRAINING,
            cycle.digest,
            has_time_for_snapshot=self._journal.has_time_for_snapshot,
            is_set=cycle.is_set,
            is_closing=cycle.is_closing,
            checksum=cycle.learned_checksum,
            batches=batches,
            total=cycle.total,
            delay=delay,
            epoch_end=batches + cycle.until_epoch_end if cycle.until_epoch_end else 0,
            step_seconds=measurements.step_seconds,
            exchange_seconds=self.exchange_seconds,
            is_slow=measurements.is_link_slow and interval.overrides.is_cycle_automatic,
            link_rate=self.link_rate,
            cores=measurements.cores,
            outer_lr=outer_lr,
            outer_momentum=outer_momentum,
            rate_share=cycle.rate_share,
            fragments=measurements.fragments,
            fine_codec=self._count_fine_codecs(cycle, measurements),
            period=cycle.inner.batches_per_step,
            release=RELEASE_0_5,
        )
