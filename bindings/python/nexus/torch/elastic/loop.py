"""``run.epochs`` and ``run.batches`` in an elastic job."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from typing import Any

from nexus.torch.core.data import division, loaders
from nexus.torch.core.data.duplicates import DuplicateBatchCheck
from nexus.torch.core.driver import EpochLoop
from nexus.torch.core.rank import Refusal
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches
from nexus.torch.elastic.driver import ElasticLoop
from nexus.torch.elastic.epochs import GroupEpoch


class ElasticEpochLoop(ElasticLoop, EpochLoop):
    """The loop behind ``run.epochs`` and ``run.batches`` in an elastic job.

    A restarted rank finds out only in the last epoch that the training is over.
    """

    _group_epoch: GroupEpoch | None = None
    _duplicate_check: DuplicateBatchCheck | None = None  # only if the loop draws its batches itself

    def open(self, data: Any) -> tuple[LeasedBatches | StreamBatches, int]:
        """Prepares a loader, or a number of batches, for the coordinator to divide. Returns it and its length."""
        if isinstance(data, int) and not self._duplicate_check:
            self._duplicate_check = self._driver.make_duplicate_check()
        data = loaders.as_loader(data)
        batches = self._driver.prepare_batches(division.copy_for_division(data) if loaders.can_divide(data) else data)
        if batches is None:
            raise Refusal(
                "with gang.elastic the ranks must know where a stream ends: give its dataset a length, or read it "
                "in a loop over run.batches(count)"
            )
        return batches, len(batches)

    def start(self) -> None:
        """Takes over SIGTERM again, and lets the loop begin in the newest epoch of the group."""
        self._driver.stop_signal.install()
        super().start()
        self.epoch = self._driver.epoch

    def end_epoch(self, number: int) -> None:
        """Ends the group's epoch too, in case the script has left its loop over the batches early."""
        if self._group_epoch:
            self._group_epoch.end()
        super().end_epoch(number)

    def iterate_batches(self, batches: LeasedBatches | StreamBatches, length: int | None) -> Generator[Any, None, None]:
        """Opens the current epoch, and yields the batches that the coordinator gives this rank. Each begins a step."""
        driver = self._driver
        driver.rates.find_schedulers()
        self._group_epoch = driver.make_epoch(batches, self.epoch)
        self._group_epoch.open()
        with closing(self._group_epoch.iterate_batches()) as steps:
            for (batch,) in steps:
                if self._duplicate_check:
                    self._duplicate_check.before_batch()
                driver.begin_step()
                with driver.rates.step_with_group():
                    yield batch

    def on_optimizer_step(self) -> None:
        """Checks after the first real step that this rank does not draw the same batches as another rank."""
        if self._duplicate_check and not self._driver.is_void:
            self._duplicate_check.after_step()

    def finish(self) -> None:
        """Ends the open epoch, if any, and the training."""
        if self._group_epoch:
            self._group_epoch.end()
        super().finish()
