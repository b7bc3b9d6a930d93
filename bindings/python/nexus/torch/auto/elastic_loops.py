"""Watches the loop of a script in an elastic job. A rank that comes late repeats the finished epochs."""

from __future__ import annotations

import functools
import inspect
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from types import FrameType
from typing import Any, cast

import torch

from nexus.torch.auto import frames
from nexus.torch.auto.counts import WHILE, Counts
from nexus.torch.auto.discovered_state import DiscoveredState, warn_of_schedulers
from nexus.torch.auto.replay import Replay
from nexus.torch.auto.steps import (
    CAPTURED,
    STEPS_OUTSIDE,
    STEPS_OUTSIDE_MAX,
    call_after_step,
    is_capturing,
    replace_iteration,
)
from nexus.torch.auto.variables import find_copies, shorten
from nexus.torch.core.data import division, loaders
from nexus.torch.core.model import drop_gradients, shards
from nexus.torch.core.rank import Refusal, activity, log, replica, task_path
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.driver import ElasticDriver, ElasticLoop
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.epochs import GroupEpoch
from nexus.torch.elastic.rates import Rates
from nexus.torch.explicit import DiLoCo


@functools.cache
def intercept_steps(rates: Rates, kind: Any) -> None:
    """Replaces ``step`` in the class of a scheduler: a method of the object would be part of its state."""
    written = kind.step

    @functools.wraps(written)
    def step(scheduler: Any, *arguments: Any, **options: Any) -> Any:
        if arguments or options or not rates.follows(scheduler):
            return written(scheduler, *arguments, **options)
        return rates.step(scheduler)

    kind.step = step


class ReplayLoop(ElasticLoop):
    """Keeps a script that comes late from doing harm on its way to where the group is. A trainer has this loop."""

    def join(self) -> None:
        self._replay = Replay(self._driver.holders.models, task_path(self._driver.group, "trained"))
        if self._driver.returning:
            self._replay.files.spare()

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        is_spared = self._driver.returning and self._replay.files.is_spared(path)
        return not (replica.lead("run.save", lambda: is_spared) if shards.is_in_use() else is_spared)

    def arrive(self, note: EpochRecord | None) -> None:
        self._replay.end()
        if note:
            holders = self._driver.holders
            copies = [
                one
                for average in holders.averages
                for _, one in find_copies(holders.models, vars(average))
                if not any(one is named for named in holders.given)
            ]
            self._replay.arrive(note.variables or SavedVariables(), [*holders.found, *holders.also, *copies])


class _OwnLoop(ReplayLoop):
    """A loop that the script has written itself. In a void batch, the optimizers get no gradients."""

    is_framework = False
    is_guessed = True

    def __init__(self, run: DiLoCo, driver: ElasticDriver):
        super().__init__(driver)
        self._run, self._holders = run, cast(DiscoveredState, driver.holders)

    def start(self) -> None:
        for optimizer in self._holders.optimizers:
            call_after_step(
                optimizer,
                functools.partial(self._after_step, optimizer is self._holders.optimizers[-1]),
                functools.partial(self._before_step, optimizer),
            )

    def finish(self) -> None:
        """The script cannot skip to the end of the training."""

    def note_scheduler(self, scheduler: Any) -> None:
        if hasattr(scheduler, "step"):
            intercept_steps(self._driver.rates, cast(Any, type(scheduler)))

    def read_progress(self) -> int:
        return self._driver.script_progress

    def count_step(self) -> None:
        self._before_step(None)
        self._after_step(True)

    def _repeat_pass(self, note: EpochRecord) -> None:
        self._replay.repeat_pass(note.variables, note.number)

    def _open_step(self) -> None:
        raise NotImplementedError

    def _before_step(self, optimizer: Any) -> None:
        driver = self._driver
        if driver.is_finished:
            return
        if is_capturing():
            raise Refusal(CAPTURED)
        driver.raise_postponed()
        driver.revision.complete()
        self._open_step()
        self._run.begin_step()
        if driver.tally.steps_outside > STEPS_OUTSIDE_MAX * max(len(self._holders.optimizers), 1):
            raise Refusal(STEPS_OUTSIDE)
        if driver.tally.is_void:
            if getattr(optimizer, "scaler", None):  # Accelerate's scaler steps later, and must have seen gradients
                with suppress(RuntimeError):  # it has seen them
                    optimizer.scaler.unscale_(optimizer.optimizer)
            drop_gradients(self._holders.optimizers)
        driver.rates.lower(optimizer)

    def _after_step(self, is_last: bool) -> None:
        if not self._driver.is_finished:
            self._driver.rates.raise_again(has_stepped=True)
            self._driver.step(is_last)
            if is_last and not self._run.replaying:
                self._holders.changes.step()


class ElasticLoaderLoop(_OwnLoop):
    """A loop over a loader with a sampler.

    A script may also test with that loader, or look at a batch. So an iteration gives all batches, until the loop makes
    a step: only then it becomes a pass of the group. A line of the script that has trained before begins its pass at once.
    """

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        super().__init__(run, driver)
        before, batches = len(loader), driver.prepare(loader)
        assert batches is not None
        warn_of_schedulers(driver.holders.optimizers, before, len(loader))
        self._batches, self._has_warned = batches, False
        self._lines: set[Any] = set()  # that have trained
        self._pass: GroupEpoch | None = None
        self._on_step: Callable[[], None] | None = None  # of an iteration that is no pass yet
        self._counts: Counts | None = None
        replace_iteration(loader, lambda _: self._iterate())

    def arrive(self, note: EpochRecord | None) -> None:
        if note and note.variables:
            looks = len(self._holders.optimizers) + 2
            self._counts = Counts(self._replay.variables.read(), note.variables, [note.steps], looks, WHILE)
        super().arrive(note)

    def _open_step(self) -> None:
        if self._counts:
            self._counts.check(self._replay.variables.read)
        on_step, self._on_step = self._on_step, None
        if on_step:
            on_step()

    def _find_line(self) -> Any:
        frame: FrameType | None = sys._getframe(1)
        while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
            frame = frame.f_back
        modes = torch.is_grad_enabled(), *(model.training for model in self._holders.models)
        return frame and (frame.f_code, frame.f_lineno, modes)

    def _begin_pass(self, variables: SavedVariables) -> tuple[GroupEpoch, bool]:
        if self._pass:
            self._pass.end()  # the script has kept its iterator
        self._driver.stop_signal.install()
        changed, note, newest = self._driver.enter()
        number = self._pass.number + 1 if self._pass else self._find_first_pass(note, newest)
        self._pass = self._driver.make_pass(self._batches, number, variables, self._repeat_pass)
        return self._pass, self._pass.open() or changed

    def _find_first_pass(self, note: EpochRecord | None, newest: int) -> int:
        """A restarted script may have loaded a checkpoint of its own, and skip the epochs before it."""
        skipped = self._replay.variables.count_skipped(note.variables, note.number) if note and note.variables else 0
        if newest < skipped:
            log.warning(
                "the script of rank %d skips %d epochs, but the group has trained only %d, so the model lacks the others: "
                "remove the code that resumes",
                self._run.rank,
                skipped,
                newest,
            )
        return min(skipped, newest)

    def _warn_of_counter(self, before: dict[str, int], batches: int, steps: int, progress: int) -> None:
        """A pass has ended. The arguments are from its beginning."""
        driver, now = self._driver, self._replay.variables.read_counts()
        batches, steps, progress = driver.tally.batches - batches, driver.steps - steps, driver.progress - progress
        names = shorten(name for name, first in before.items() if now.get(name, first) - first in (batches, steps))
        if names and not self._has_warned and 2 < steps and batches * replica.size < 0.9 * progress:
            self._has_warned = True
            log.warning(
                "the script counts only the steps of rank %d in %s, but len(loader) counts those of all ranks. If a schedule or "
                "a limit depends on that count, use run.progress",
                driver.rank,
                ", ".join(names),
            )

    def _iterate(self) -> Iterator[Any]:
        driver, line = self._driver, self._find_line()
        driver.raise_postponed()
        driver.note_loop()
        if not self._pass:
            self._replay.begin()
        self._replay.begin_pass()
        variables, given = self._replay.read(), 0
        counts = self._replay.variables.read_counts(), driver.tally.batches, driver.steps, driver.progress
        own: GroupEpoch | None = None
        is_finalizing = sys.is_finalizing  # a script may keep its iterator until the modules are gone

        def on_step() -> None:
            nonlocal own
            self._lines.add(line)
            own, changed = self._begin_pass(variables)
            own.keep(given, not changed)

        try:
            if line in self._lines and not driver.is_finished:
                own, _ = self._begin_pass(variables)
            else:
                with closing(driver.preview(self._batches, self._pass.number + 1 if self._pass else 0)) as units:
                    for _, (batch,) in units:
                        self._on_step, given = on_step, given + 1
                        yield batch
                        if own:
                            driver.end_batch()
                            break
            if not own:
                return
            with closing(own.give()) as leased:
                for (batch,) in leased:
                    self._on_step = None
                    yield batch
                    if own.is_closed:
                        raise Refusal(
                            "the script trains with two iterators of the loader at the same time, but with "
                            "gang.elastic each one is an epoch of the group: make a second loader for one of them"
                        )
            self._warn_of_counter(*counts)
        except GeneratorExit:
            if own and not is_finalizing() and frames.left_on_purpose():
                driver.leave_pass(own.end)
            raise
        finally:
            if self._on_step is on_step:
                self._on_step = None
            if not is_finalizing() and (not self._pass or self._pass.is_closed):
                self._batches.end_pass()


class UnleasedLoop(_OwnLoop):
    """A loop over a stream, or without a loader: see elastic/unleased.py."""

    def __init__(self, loader: Any, run: DiLoCo, driver: ElasticDriver):
        super().__init__(run, driver)
        self._has_loader = loader is not None
        self._watches_counts = loader is None  # until the script has got its position, by asking or by its first step
        self._counts: dict[str, tuple[int, int]] = {}  # integers that joining has raised: before and after
        self._joined_at = 0  # the step
        if loader is not None:
            division.require_whole(loader, driver.rank, driver.world)
            replace_iteration(loader, functools.partial(self._iterate, type(loader).__iter__))

    def join(self) -> None:
        super().join()
        self._driver.revision.look()
        self._passes = self._driver.make_free_passes(self._replay.read, self._repeat_pass)

    def read_progress(self) -> int:
        self._passes.follow_progress()
        self.read_steps()
        return super().read_progress()

    def read_steps(self) -> int:
        """A loop without a loader begins there."""
        if not (self._has_loader or self._driver.has_entered):
            self._replay.begin()
            self._watches_counts = False
            self._passes.enter()
            self._watches_counts = not self._joined_at
        return self._driver.steps

    def arrive(self, note: EpochRecord | None) -> None:
        before = self._replay.variables.read() if self._watches_counts else {}
        super().arrive(note)
        self._joined_at = note.steps if note else self._joined_at
        if note and note.steps and self._watches_counts:
            numbers = note.variables.numbers if note.variables else {}
            self._counts = {
                name: (before[name], value)
                for name, value in numbers.items()
                if type(value) is type(before.get(name)) is int and value > before[name]
            }
            if not numbers:
                self._warn_of_beginning()

    def note_merge(self) -> None:
        if not self._has_loader:
            self._passes.note_position()

    def _check_counts(self) -> None:
        """A for loop gives its variable the next value, whatever that was set to. The loop has begun anew if it will
        take about as long as the whole training so far to reach the saved value. An inner loop is there soon."""
        steps, present = self._driver.steps - self._joined_at, self._replay.variables.read()
        for name, (first, saved) in list(self._counts.items()):
            now = present.get(name)
            if now != saved or steps > self._joined_at:
                del self._counts[name]
                if (
                    type(now) is int
                    and first < now < saved
                    and 2 * (steps + 1) * (saved - first) >= self._joined_at * (now - first)
                ):
                    return self._warn_of_beginning()

    def _warn_of_beginning(self) -> None:
        self._counts = {}
        log.warning(
            "rank %d joins at step %d, but its loop begins anew: begin it at run.steps", self._run.rank, self._joined_at
        )

    def _open_step(self) -> None:
        if not (self._has_loader or self._driver.has_entered):
            self._replay.begin()
        if not self._passes.is_in_pass:
            self._driver.stop_signal.install()
        elif self._counts:
            self._check_counts()
        self._passes.before_step(self._has_loader)

    def _after_step(self, is_last: bool) -> None:
        super()._after_step(is_last)
        if is_last and not self._has_loader and not self._driver.is_finished:
            self._driver.end_batch()

    def _iterate(self, iterate: Callable[[Any], Iterator[Any]], stream: Any) -> Iterator[Any]:
        driver, passes = self._driver, self._passes
        driver.raise_postponed()
        driver.note_loop()
        if (
            driver.is_finished or passes.is_in_pass and not torch.is_grad_enabled()
        ):  # the second: a test within the pass
            yield from iterate(stream)
            return
        passes.end_pass()
        if not passes.has_begun:
            self._replay.begin()
        self._replay.begin_pass()
        if hasattr(stream, "iteration"):  # Accelerate passes it on to data that shuffles itself
            stream.set_epoch(hash((passes.number, driver.rank, driver.attempt)) % 2**31)
        activity.begin_steps()
        is_finalizing = sys.is_finalizing  # as above
        try:
            yield from passes.give(iterate(stream), loaders.find_length(stream))
        except GeneratorExit:
            if not is_finalizing() and frames.left_on_purpose():
                driver.leave_pass(passes.end_pass)
            raise
        activity.end_steps()
        passes.end_pass()
