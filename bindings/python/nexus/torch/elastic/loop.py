"""``run.epochs`` and ``run.batches`` in an elastic job."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from typing import Any

from nexus.torch.core.data import division, loaders
from nexus.torch.core.driver import EpochLoop
from nexus.torch.core.rank import Refusal
from nexus.torch.elastic.batches import LeasedBatches, StreamBatches
from nexus.torch.elastic.driver import ElasticLoop
from nexus.torch.elastic.epochs import GroupEpoch
from nexus.torch.elastic.first_step import FirstStep


class ElasticEpochLoop(ElasticLoop, EpochLoop):
    """A restarted rank finds out only in the last pass that the training is over."""

    _pass: GroupEpoch | None = None
    _first: FirstStep | None = None  # if the loop draws its batches itself

    def open(self, data: Any) -> tuple[LeasedBatches | StreamBatches, int]:
        if isinstance(data, int):
            self._first = self._first or self._driver.make_first_step()
        data = loaders.as_loader(data)
        if (batches := self._driver.prepare(division.borrow(data) if loaders.can_divide(data) else data)) is None:
            raise Refusal(
                "with gang.elastic the ranks must know where a stream ends: give its dataset a length, or read it "
                "in a loop over run.batches(count)"
            )
        return batches, len(batches)

    def start(self) -> None:
        self._driver.stop_signal.install()
        super().start()
        self.epoch = self._driver.epoch

    def end_epoch(self, number: int) -> None:
        if self._pass:
            self._pass.end()
        super().end_epoch(number)

    def give(self, batches: LeasedBatches | StreamBatches, length: int | None) -> Generator[Any, None, None]:
        driver = self._driver
        driver.rates.search()
        self._pass = driver.make_pass(batches, self.epoch)
        self._pass.open()
        with closing(self._pass.give()) as units:
            for (batch,) in units:
                if self._first:
                    self._first.before_batch()
                driver.begin_step()
                with driver.rates.following():
                    yield batch

    def note_step(self) -> None:
        if self._first and not self._driver.is_void:
            self._first.after_step()

    def finish(self) -> None:
        if self._pass:
            self._pass.end()
        super().finish()
