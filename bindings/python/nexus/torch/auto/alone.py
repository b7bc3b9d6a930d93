"""The loops of the two lines outside a job.

They only count, so that a loop that ends at ``run.steps`` or ``run.progress`` ends there too.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from nexus.torch.auto.steps import call_after_step, replace_iteration
from nexus.torch.core.driver import Driver, Loop
from nexus.torch.explicit import DiLoCo


class StandaloneLoop(Loop):
    """The batches of an iteration count once it makes a step: the script may also test with its loader."""

    is_guessed = True

    def __init__(self, loader: Any, run: DiLoCo, driver: Driver):
        super().__init__(driver)
        self._run, self._has_loader = run, loader is not None
        self._batches = self._pending = 0
        if loader is not None:
            iterate = type(loader).__iter__
            replace_iteration(loader, lambda watched: self._count(iterate(watched)))

    def start(self) -> None:
        for optimizer in self._driver.holders.optimizers[-1:]:
            call_after_step(optimizer, self.count_step)

    def read_progress(self) -> int:
        return self._batches if self._has_loader else self._run.steps

    def count_step(self) -> None:
        self._driver.step()
        self._batches, self._pending = self._batches + self._pending, 0

    def _count(self, batches: Iterator[Any]) -> Iterator[Any]:
        steps, self._pending = self._run.steps, 0
        for batch in batches:
            self._pending += 1
            yield batch
        self._batches, self._pending = self._batches + self._pending * (self._run.steps > steps), 0


class StandaloneTrainerLoop(Loop):
    is_guessed = True

    def __init__(self, trainer: Any, run: DiLoCo, driver: Driver):
        super().__init__(driver)
        self._trainer = trainer

    def read_progress(self) -> int:
        trainer = self._trainer
        return int(trainer.global_step if hasattr(trainer, "global_step") else trainer.state.global_step)
