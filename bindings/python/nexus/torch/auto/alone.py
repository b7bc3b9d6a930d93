"""The loops of ``nexus.torch.diloco()`` outside a job.

They only count, so that a script whose loop ends at ``run.steps`` or ``run.progress`` also ends outside a job.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from nexus.torch.auto.steps import call_after_step, replace_iteration
from nexus.torch.core.driver import Driver, Loop
from nexus.torch.explicit import DiLoCo


class StandaloneLoop(Loop):
    """The loop of a script that runs outside a job. It counts the steps and the trained batches.

    The batches of an iteration count only once the iteration makes a step: the script may also test with its loader.
    """

    is_inferred = True

    def __init__(self, loader: Any, run: DiLoCo, driver: Driver):
        super().__init__(driver)
        self._run = run
        self._has_loader = loader is not None
        self._trained_batches = 0
        self._batches_since_step = 0
        if loader is not None:
            original_iter = type(loader).__iter__
            replace_iteration(loader, lambda watched: self._count_batches(original_iter(watched)))

    def start(self) -> None:
        """Begins to count the steps of the last optimizer, if there is an optimizer."""
        optimizers = self._driver.train_state.optimizers
        if optimizers:
            call_after_step(optimizers[-1], self.count_step)

    def read_progress(self) -> int:
        """Returns ``run.progress``: the trained batches, or the steps if there is no loader."""
        return self._trained_batches if self._has_loader else self._run.steps

    def skip_epochs(self, count: int) -> int | None:
        return 0 if self._has_loader else None

    def count_step(self) -> None:
        """Counts a step of the optimizer, and counts the batches since the last step as trained."""
        self._driver.step()
        self._trained_batches += self._batches_since_step
        self._batches_since_step = 0

    def _count_batches(self, batches: Iterator[Any]) -> Iterator[Any]:
        """Yields and counts the batches of an epoch. Those after the last step count only if the epoch has trained."""
        steps_before_epoch = self._run.steps
        self._batches_since_step = 0
        for batch in batches:
            self._batches_since_step += 1
            yield batch
        if self._run.steps > steps_before_epoch:
            self._trained_batches += self._batches_since_step
        self._batches_since_step = 0


class StandaloneTrainerLoop(Loop):
    """The loop of a trainer of Hugging Face or Lightning that runs outside a job. The trainer counts its own steps."""

    is_inferred = True

    def __init__(self, trainer: Any, run: DiLoCo, driver: Driver):
        super().__init__(driver)
        self._trainer = trainer

    def read_progress(self) -> int:
        """Returns the trainer's count of steps."""
        if hasattr(self._trainer, "global_step"):  # Lightning
            return int(self._trainer.global_step)
        return int(self._trainer.state.global_step)  # Hugging Face
