"""The run that the two lines return, and its loops outside a job. These only count, so that a loop that ends at ``run.steps`` or
``run.progress`` ends there too."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast

from nexus.torch.auto.steps import call_after_step, replace_iteration
from nexus.torch.core.driver import Driver, Loop
from nexus.torch.core.start import Options
from nexus.torch.core.state import Holders
from nexus.torch.explicit import DiLoCo


class ScriptRun(DiLoCo):
    """loops: each takes this run and its driver. The first is for a run outside a job, then fixed and elastic."""

    def __init__(self, options: Options, holders: Holders, *loops: Callable[[ScriptRun, Any], Any]):
        self._join(options, holders, *(partial(make, self) for make in loops))

    @property
    def group(self) -> Any:
        return cast(Any, self._driver).group

    def step(self) -> None:
        self._driver.loop.count_step()

    def end_step(self, is_last: bool = True) -> None:
        """Counts a step without the checks of ``DiLoCo.step``: a script may make steps outside its loop, and after ``finish``."""
        self._driver.step(is_last)

    def finish(self) -> None:
        """Also merges if the rank must stop: the script saves its model itself."""
        if self._driver.is_attached:
            self._finish()


class OwnLoop(Loop):
    """The batches of an iteration count once it makes a step: the script may also test with its loader."""

    def __init__(self, loader: Any, run: ScriptRun, driver: Driver):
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
        self._run.end_step()
        self._batches, self._pending = self._batches + self._pending, 0

    def _count(self, batches: Iterator[Any]) -> Iterator[Any]:
        steps, self._pending = self._run.steps, 0
        for batch in batches:
            self._pending += 1
            yield batch
        self._batches, self._pending = self._batches + self._pending * (self._run.steps > steps), 0


class TrainerLoop(Loop):
    def __init__(self, trainer: Any, run: ScriptRun, driver: Driver):
        super().__init__(driver)
        self._trainer = trainer

    def read_progress(self) -> int:
        trainer = self._trainer
        return int(trainer.global_step if hasattr(trainer, "global_step") else trainer.state.global_step)
