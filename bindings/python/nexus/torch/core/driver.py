"""The seam between a loop and a learner. docs/internals/pytorch.md follows a step through it.

A *driver* gets the calls of the class ``DiLoCo``, and is the only one that calls a learner. It calls back only its *loop*.
The classes here train alone, outside a job. ``fixed/`` and ``elastic/`` derive theirs.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Generator, Sequence
from itertools import repeat
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.data import Share, Stream, find_length
from nexus.torch.core.length import Length
from nexus.torch.core.outcome import SavedModel, ScheduleWatch
from nexus.torch.core.rank import RESUMED, activity, ending, log, own_folder, replica
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.rank.last_model import LastModel
from nexus.torch.core.state import State, TrainState
from nexus.torch.core.state.revision import Revision


class Loop:
    """What a driver asks of the loop above it.

    is_framework: the loop tells only ``begin_step`` and ``step``, so these stand for its batches too.
    is_guessed: the loop belongs to the two lines, which find the steps of a script by themselves.
    """

    is_framework = True
    is_guessed = False

    def __init__(self, driver: Driver):
        self._driver = driver

    def join(self) -> None:
        """The driver has joined the other ranks."""

    def exchange_position(self, read: Callable[[], State] | None) -> State:
        """Takes the argument ``read_loop`` of ``DiLoCo.attach``, and returns the result of that call."""
        return {}

    def start(self) -> None:
        """The training begins, or continues."""

    def finish(self) -> None:
        """The script has called ``run.finish``."""

    def count_step(self) -> None:
        """A script with the two lines has called ``run.step``."""

    def read_steps(self) -> int:
        return self._driver.steps

    def read_progress(self) -> int:
        return self._driver.progress

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        return True


class EpochLoop(Loop):
    """The loop behind ``run.epochs`` and ``run.batches``.

    epoch: the first one that has not ended. is_over: an earlier attempt of this rank has finished the training.
    """

    is_framework, is_over, epoch = False, False, 0

    def open(self, data: Any) -> tuple[Any, int | None]:
        """Returns the arguments of ``give``: the data, and the batches that a scheduler must count in an epoch."""
        return data, data if isinstance(data, int) else find_length(data)

    def expect_epochs(self) -> None:
        """The script takes the numbers of its epochs from the run."""

    def end_epoch(self, number: int) -> None:
        """The script has done all that belongs to the epochs up to this one."""
        self.epoch = number + 1

    def give(self, data: Any, length: int | None, /) -> Generator[Any, None, None]:
        """Yields the batches that this rank must train in the epoch."""
        for batch in repeat(None, data) if isinstance(data, int) else data:
            yield batch
            self._driver.begin_step()  # counts the batch


class Driver:
    """Its members mean what those of ``DiLoCo`` do. returning: until a restarted or new rank is where the training is."""

    is_elastic, epoch = False, 0
    rank, world, attempt = 0, 1, 0

    def __init__(self, holders: TrainState, make_loop: Callable[[Any], Loop]):
        self.holders, self.is_attached = holders, False
        self._steps = self._batches = 0
        self._expected = 0  # the argument of ``expect``
        self.loop = make_loop(self)

    @property
    def steps(self) -> int:
        return self._steps

    @property
    def progress(self) -> int:
        return self._batches

    @property
    def version(self) -> int:
        return 0

    @property
    def returning(self) -> bool:
        return False

    @property
    def is_void(self) -> bool:
        return self.returning

    @property
    def stopping(self) -> bool:
        return False

    def set_steps(self, steps: int) -> None:
        self._steps = steps

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        self.holders.take([start.unwrap(model) for model in models], optimizers)
        self.is_attached = True

    def divide(self, loader: Any, is_first: bool, together: int) -> Share | None:
        return None

    def deal(self, loader: Any, together: int, always: bool) -> Stream | None:
        return None

    def expect(self, batches: int) -> None:
        """The loop tells the length of the training, in batches as a scheduler counts them. Only users see it."""
        self._expected = batches

    def note_length(self, total: float, epochs: float) -> None:
        """The loop tells its steps or its epochs, for a job that resumes this one."""

    def note_start(self) -> None:
        """The script has made its run."""

    def note_loop(self) -> None:
        """The script asks where its loop must begin."""

    def begin_step(self) -> None:
        self._batches += 1

    def step(self, is_last: bool = True) -> None:
        """is_last: of several optimizers."""
        self._steps += is_last

    def merge(self, may_lag: bool = False) -> None:
        pass

    def finish(self) -> None:
        pass

    def report(self, values: dict[str, float]) -> None:
        pass

    def find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the values that the ranks have in common, or None if the tensor is not exchanged."""
        return None


class JobDriver(Driver):
    """The start and the end of a training in a job. ``_join`` of a subclass lets ``_end_script`` run at the exit."""

    def __init__(self, group: Group, options: start.Options, holders: TrainState, make_loop: Callable[[Any], Loop]):
        self.group, self._options = group, options
        self.rank, self.world, self.attempt = group.rank, group.world_size, group.attempt + bool(RESUMED)
        self._saved_model, self._schedule = SavedModel(own_folder() / "began"), ScheduleWatch(holders, not self.rank)
        self._total = 0.0  # the steps of the whole training, if a framework tells them
        self._length = Length(holders)
        self._error: BaseException | None = None  # that the script has not got yet
        self._is_watched = False
        is_new = not RESUMED or replica.lead("the release", lambda: group.oldest_release >= RELEASE_0_5)
        self.revision = Revision(holders, is_new)
        if RESUMED:
            ending.call_at_any_exit(self._warn_if_unused)
        super().__init__(holders, make_loop)

    def _warn_if_unused(self) -> None:
        if not self.is_attached and not self.rank and getattr(sys, "last_value", None) is None:
            log.warning(
                "the trainer gets the model of %s when it begins to train, and the script has not let it "
                "train. So it has worked with the model that it has made: call train or fit first",
                RESUMED,
            )

    def note_length(self, total: float, epochs: float) -> None:
        self.revision.note_length(total, epochs)

    def note_start(self) -> None:
        if not self.loop.is_guessed:  # the two lines note the settings when their loop begins
            self.revision.complete()

    def note_loop(self) -> None:
        if self.is_attached and self.loop.is_guessed:
            self.revision.begin_loop()

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        self._total = total or self._total
        self.holders.take([start.unwrap(model) for model in models], optimizers)
        start.check_models(self.holders.models)
        if not self.is_attached:
            self.revision.note_buffers()
            self._join()
            self.is_attached = True
            self.loop.join()

    def _join(self) -> None:
        raise NotImplementedError

    def _report_step(self, done: int) -> None:
        """done: the batches so far, in the unit of the length."""
        activity.note_progress(done, self._total or self._expected or self._length.find(done))
        is_alone = self.world == 1 and not self.is_elastic  # then each step gives a common model
        activity.note_model(self.progress, done if is_alone else self.version)
        activity.count_step()

    @property
    def stopping(self) -> bool:
        if not self._is_watched:
            self._is_watched = True
            self._outlive_signal()
        return replica.has_to_stop()

    def _outlive_signal(self) -> None:
        """A script that asks whether it must stop ends by itself, so the signal must not end it first."""
        present = signal.getsignal(signal.SIGTERM)
        if (
            present == signal.SIG_DFL or isinstance(present, LastModel)
        ) and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, lambda *_: None)

    def leave_pass(self, end: Callable[[], None]) -> None:
        """The loop has dropped its iterator. Python ignores exceptions there, so the script gets those of ``end`` later."""
        try:
            if not replica.has_to_stop():
                end()
        except BaseException as error:
            self._error = error

    def raise_postponed(self) -> None:
        error, self._error = self._error, None
        if error:
            raise error

    @property
    def _has_loaded(self) -> bool:
        """Whether the script has loaded weights since the last exchange."""
        raise NotImplementedError

    def _end_script(self, finish: Callable[[], int]) -> None:
        """finish: returns the number of trained parameters."""
        if self._error:
            raise Invalid(f"the last exchange has failed: {self._error!r}")
        parameters = finish()
        if not (self.rank or replica.process or self._has_loaded):  # loaded weights come from an earlier file
            self._saved_model.tell(parameters, self.is_elastic and self.group.attempt > 0)
