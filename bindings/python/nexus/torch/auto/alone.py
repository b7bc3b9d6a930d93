"""A run outside a job. It only counts, so that a loop that ends at ``run.steps`` or ``run.progress`` ends there too."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import torch

from nexus.torch.auto.steps import call_after_step, replace_iteration
from nexus.torch.core.job.run import Run


class LoopRun(Run):
    """The batches of an iteration count once it makes a step: the script may also test with its loader."""

    def __init__(self, models: list[torch.nn.Module], optimizers: Sequence[Any], loader: Any):
        super().__init__(models)
        self._has_loader = loader is not None
        self._batches = self._pending = 0
        if optimizers:
            call_after_step(optimizers[-1], self.step)
        if loader is not None:
            iterate = type(loader).__iter__
            replace_iteration(loader, lambda watched: self._count(iterate(watched)))

    @property
    def progress(self) -> int:
        return self._batches if self._has_loader else self.steps

    def step(self) -> None:
        self.steps += 1
        self._batches, self._pending = self._batches + self._pending, 0

    def _count(self, batches: Iterator[Any]) -> Iterator[Any]:
        steps, self._pending = self.steps, 0
        for batch in batches:
            self._pending += 1
            yield batch
        self._batches, self._pending = self._batches + self._pending * (self.steps > steps), 0


class TrainerRun(Run):
    def __init__(self, trainer: Any):
        super().__init__([])
        self._trainer = trainer

    @property
    def progress(self) -> int:
        trainer = self._trainer
        return int(trainer.global_step if hasattr(trainer, "global_step") else trainer.state.global_step)
