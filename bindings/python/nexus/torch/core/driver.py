"""The base classes of drivers and loops. docs/internals/pytorch.md follows a step through them.

A *driver* gets the calls of the class ``DiLoCo``, and is the only object that calls a learner. It calls back only its
*loop*, which knows where the script is in its data. ``Driver``, ``Loop`` and ``EpochLoop`` train alone, outside a job.
``fixed/`` and ``elastic/`` derive the classes for the two kinds of job.
"""

from __future__ import annotations

import os
import time
import zlib
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.data import Share, Stream, find_length
from nexus.torch.core.length import LengthEstimator
from nexus.torch.core.outcome import SavedModelCheck, ScheduleWatch
from nexus.torch.core.rank import RESUMED, activity, ending, log, own_folder, replica
from nexus.torch.core.rank.stop_signal import ignore_stop_signal
from nexus.torch.core.state import SavedClock, State, TrainState, pack, unpack
from nexus.torch.core.state.revision import Revision

_LOOK_INTERVAL_S = 0.1  # A look at the script's loop takes too long for each step of a small model.


class Loop:
    """The interface through which a driver calls back the training loop. By default the hooks do nothing.

    Attributes:
        is_framework: The loop calls only ``begin_step`` and ``step``, so these calls also stand for its batches.
        is_inferred: The loop belongs to ``nexus.torch.diloco()``, which finds the steps of a script by itself.
        has_one_clock: The script makes the steps of all ranks, and its loop seeds the generators.
    """

    is_framework = True
    is_inferred = False
    has_one_clock = False

    def __init__(self, driver: Driver):
        self._driver = driver

    @property
    def is_skipping(self) -> bool:
        """Whether another rank computes the script's present batch."""
        return False

    def join(self) -> None:
        """Is called when the driver has joined the other ranks. A subclass may load the saved model here."""

    def connect_position(self, read: Callable[[], State] | None) -> State:
        """Registers the ``read_loop`` of ``DiLoCo.attach``, and returns the saved position, if there is one."""
        return {}

    def start(self) -> None:
        """Is called when the training begins, or continues after a restart."""

    def finish(self) -> None:
        """Is called when the script has called ``run.finish``."""

    def end_script(self) -> None:
        """Is called when the script exits without an error, and has not called ``run.finish``."""

    def count_step(self) -> None:
        """Is called when a script that uses ``nexus.torch.diloco()`` calls ``run.step`` to count a step itself."""

    def read_steps(self) -> int:
        """Returns the value that the script sees as ``run.steps``."""
        return self._driver.steps

    def read_progress(self) -> int:
        """Returns the value that the script sees as ``run.progress``."""
        return self._driver.progress

    def skip_epochs(self, count: int) -> int | None:
        """Returns how many of ``run.epochs(count)`` had ended before this rank started, or None without epochs."""
        return None

    def count_epochs(self) -> int:
        """Returns the epochs that the loop has trained or skipped, if a restart depends on that number."""
        return 0

    def refuse_early_end(self) -> None:
        """Is called if a resumed script ends before its saved place. Raises an error unless that may be on purpose."""

    def may_save(self, path: str | os.PathLike[str]) -> bool:
        """Returns whether ``run.save`` may write the model to this path. A subclass can suppress the save."""
        return True


class EpochLoop(Loop):
    """The loop behind ``run.epochs`` and ``run.batches``. This base class serves a training outside a job.

    Attributes:
        is_over: An earlier attempt of this rank has finished the training.
        epoch: The number of the first epoch that has not ended.
    """

    is_framework = False
    is_over = False
    epoch = 0

    def open(self, data: Any) -> tuple[Any, int | None]:
        """Prepares the argument of ``run.batches``, which is a loader or a number of batches.

        Returns:
            The arguments of ``iterate_batches``: the data, and the number of batches that a scheduler must count in an
            epoch, or None if the data has no length.
        """
        length = data if isinstance(data, int) else find_length(data)
        return data, length

    def on_epochs_requested(self) -> None:
        """Is called when the script loops over ``run.epochs``, so that Nexus chooses the numbers of its epochs."""

    def end_epoch(self, number: int) -> None:
        """Records that the script has done all the work of the epochs up to and including ``number``."""
        self.epoch = number + 1

    def iterate_batches(self, data: Any, length: int | None, /) -> Generator[Any, None, None]:
        """Yields the batches that this rank must train in the epoch. If ``data`` is a number, each batch is None."""
        batches = repeat(None, data) if isinstance(data, int) else data
        for batch in batches:
            yield batch
            self._driver.begin_step()  # This counts the batch.


class Driver:
    """The object that carries out the calls of ``DiLoCo``. This base class trains alone, and only counts steps.

    Its members mean the same as the members of ``DiLoCo`` with the same names.
    """

    is_elastic = False
    epoch = 0
    rank = 0
    world = 1
    attempt = 0

    def __init__(self, train_state: TrainState, make_loop: Callable[[Any], Loop]):
        self.train_state = train_state
        self.is_attached = False
        self._steps = 0
        self._batches = 0
        self._expected_batches = 0  # The length of the training, if the loop has announced it.
        self.loop = make_loop(self)

    @property
    def steps(self) -> int:
        """The number of optimizer steps that this rank has made."""
        return self._steps

    @property
    def progress(self) -> int:
        """The number of batches that all ranks have trained together."""
        return self._batches

    @property
    def version(self) -> int:
        """How many merges of the ranks' weights the parameters include. Outside a job there are no merges."""
        return 0

    @property
    def is_catching_up(self) -> bool:
        """Whether a restarted or new rank is still catching up with the training. That happens only in a job."""
        return False

    @property
    def is_replaying(self) -> bool:
        return self.is_catching_up

    @property
    def is_void(self) -> bool:
        """Whether the current batch does not train the model, as while the rank catches up with the training."""
        return self.is_catching_up

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped. Outside a job, that is never the case."""
        return False

    def set_steps(self, steps: int) -> None:
        """Sets the step counter, as when the script assigns to ``run.steps``."""
        self._steps = steps

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        """Registers the models and optimizers to train. Only a driver in a job uses ``total``, the number of steps."""
        self.train_state.set_models_and_optimizers([start.unwrap(model) for model in models], optimizers)
        self.is_attached = True

    def divide(self, loader: Any, is_first: bool, together: int) -> Share | None:
        """Divides a loader among the ranks, and returns this rank's sampler. A single rank has nothing to divide."""
        return None

    def deal(self, loader: Any, together: int, always: bool) -> Stream | None:
        """Divides an ``IterableDataset`` among the ranks, and returns this rank's part. A single rank keeps it all."""
        return None

    def set_expected_batches(self, batches: int) -> None:
        """Records the length of the training, in batches as a scheduler counts them. It is only shown to users."""
        self._expected_batches = batches

    def record_length(self, total: float, epochs: float) -> None:
        """Records the planned steps or epochs, for a job that resumes this job. Does nothing outside a job."""

    def on_run_start(self) -> None:
        """Is called when the script starts its run. Does nothing outside a job."""

    def on_loop_start(self) -> None:
        """Is called when the script asks where its loop must begin. Does nothing outside a job."""

    def begin_step(self) -> None:
        """Marks the boundary between two batches. Outside a job, it only counts a batch."""
        self._batches += 1

    def step(self, is_last: bool = True) -> None:
        """Counts an optimizer step. Of several optimizers that step together, only the last one counts."""
        if is_last:
            self._steps += 1

    def merge(self, may_lag: bool = False) -> None:
        """Merges the models of all ranks. Does nothing outside a job."""

    def finish(self) -> None:
        """Ends the training with a last merge. Does nothing outside a job."""

    def report(self, values: dict[str, float]) -> None:
        """Reports metrics of the current step to the job. Does nothing outside a job."""

    def find_common_values(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the values of a model's tensor in the base, or None if it is not merged."""
        return None


class JobDriver(Driver):
    """The base class of the drivers of fixed and elastic jobs. It handles the start and the end of a training.

    A subclass implements ``_join``, and arranges there that ``_end_script`` runs when the process exits.
    """

    def __init__(self, group: Group, options: start.Options, train_state: TrainState, make_loop: Callable[[Any], Loop]):
        self.group = group
        self._options = options
        self.rank = group.rank
        self.world = group.world_size
        # The job that this job resumes counts as one earlier attempt.
        self.attempt = group.attempt + 1 if RESUMED else group.attempt
        self._saved_model_check = SavedModelCheck(own_folder() / "began")
        self._schedule_watch = ScheduleWatch(train_state, is_enabled=self.rank == 0)
        self._total_steps = 0.0  # The steps of the whole training, if a framework announces them.
        self._length_estimator = LengthEstimator(train_state)
        self._loop_end = 0.0
        self._next_look_time = 0.0
        self._postponed_error: BaseException | None = None  # The script has not received this error yet.
        self._has_script_read_stopping = False
        self.revision = Revision(train_state)
        if RESUMED:
            ending.call_at_any_exit(self._warn_if_resumed_model_unused)
        super().__init__(train_state, make_loop)

    def _warn_if_resumed_model_unused(self) -> None:
        """Warns at the exit if the script's trainer has never trained, and so never got the resumed job's model."""
        if not self.is_attached and self.rank == 0 and not ending.has_failed():
            log.warning(
                "the trainer gets the model of %s when it begins to train, and the script has not let it "
                "train. So it has worked with the model that it has made: call train or fit first",
                RESUMED,
            )

    def record_length(self, total: float, epochs: float) -> None:
        """Records the planned steps and epochs (0 if unknown), so that a job that resumes this job can compare them."""
        self.revision.record_length(total, epochs)

    def on_run_start(self) -> None:
        """Records the script's initial settings, such as its learning rates, when the script starts its run.

        A job that resumes this job compares its own settings with them.
        """
        # nexus.torch.diloco() records the settings later, when the script's loop begins.
        if not self.loop.is_inferred:
            self.revision.complete_recording()

    def on_loop_start(self) -> None:
        """Records the initial settings of a script that uses ``nexus.torch.diloco()``, because its loop begins.

        A job that resumes this job compares its own settings, such as its learning rates, with them.
        """
        if self.is_attached and self.loop.is_inferred:
            self.revision.begin_loop()

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        """Registers and checks the models and optimizers to train. The first call also joins the other ranks."""
        self._total_steps = total or self._total_steps
        self.train_state.set_models_and_optimizers([start.unwrap(model) for model in models], optimizers)
        start.check_models(self.train_state.models)
        if not self.is_attached:
            self.revision.record_buffers()
            self._join()
            self.is_attached = True
            self.loop.join()

    def _join(self) -> None:
        """Joins the training of the other ranks. Each kind of job implements this; the first ``attach`` calls it."""
        raise NotImplementedError

    @property
    def saved_clock(self) -> SavedClock | None:
        """The script's counts in the state with which this rank catches up, or None if the training begins."""
        raise NotImplementedError

    def agree(self, name: str, offer: torch.Tensor) -> None:
        """Replaces ``offer`` by that of the rank with the first model. The leader of each rank calls it once."""
        raise NotImplementedError

    def agree_on_state(self, own: State) -> State:
        """Returns the state that the rank with the first model gives. All processes of each rank call it once."""

        def agree_on_bytes(name: str, offer: bytes) -> bytes:
            values = torch.tensor(list(offer), dtype=torch.float32, device="cpu")
            self.agree(name, values)
            return bytes(values.int().tolist())

        def ask() -> State:
            offer = zlib.compress(pack(own)) if own else b""
            size = int.from_bytes(agree_on_bytes("first state size", len(offer).to_bytes(4, "little")), "little")
            if not size:
                return {}
            with suppress(zlib.error):  # The aggregators have lost the state between the two calls.
                return unpack(zlib.decompress(agree_on_bytes("first state", offer[:size].ljust(size, b"\0"))))
            return own

        return replica.lead("the first state", ask) if self.world > 1 else own

    def _follow_loop(self, progress: int) -> float:
        """Reports the position of the script's loop, and returns the progress at which it will end, or 0."""
        if time.monotonic() >= self._next_look_time:
            epoch = self.loop.epoch + 1 if isinstance(self.loop, EpochLoop) else self.loop.count_epochs()
            activity.report_position(epoch, progress)
            self._loop_end = self.train_state.estimate_loop_length(progress, epoch)
            self._next_look_time = time.monotonic() + _LOOK_INTERVAL_S
        return max(self._loop_end, progress) if self._loop_end else 0

    def _estimate_length(self, done: int, scheduled: float = 0) -> float:
        """Returns the batches of the whole training, or 0 if they are not known. ``done`` of them are trained.

        The result is only shown to users. ``scheduled`` is the length of the schedulers, if the caller knows it.
        """
        if announced := self._expected_batches or self._total_steps:
            return announced
        scheduled = scheduled or self._length_estimator.estimate(done)
        progress = self.progress
        looped = self._follow_loop(progress) * done / progress if progress else 0
        # A script may break out of a huge range where its schedule ends, and may train on after a short schedule.
        return min((total for total in (scheduled, looped) if round(total) >= max(done, 1)), default=0)

    def _report_step(self, done: int) -> None:
        """Reports a step for ``nexus job show``. ``done`` counts batches, in the unit of the training's length."""
        activity.record_progress(done, self._estimate_length(done))
        # With a single rank, each step gives a new common model.
        activity.report_model_progress(self.progress, done if self.world == 1 else self.version)
        activity.count_step()

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped. After the first read, the stop signal no longer ends the script."""
        if not self._has_script_read_stopping:
            self._has_script_read_stopping = True
            self._ignore_stop_signal()
        return replica.has_to_stop()

    def _ignore_stop_signal(self) -> None:
        """Makes the process ignore SIGTERM, unless the script has installed its own handler.

        A script that asks whether it must stop ends by itself, so the signal must not end it first.
        """
        ignore_stop_signal()

    def leave_epoch(self, end: Callable[[], None]) -> None:
        """Ends an epoch whose iterator the script has dropped, as with ``break``, unless the rank must stop.

        Python ignores exceptions while it finalizes an iterator. So an exception of ``end`` is kept, and
        ``raise_postponed_error`` raises it later.
        """
        try:
            if not replica.has_to_stop():
                end()
        except BaseException as error:
            self._postponed_error = error

    def raise_postponed_error(self) -> None:
        """Raises, once, the error that ``leave_epoch`` could not raise while Python finalized a dropped iterator."""
        error = self._postponed_error
        self._postponed_error = None
        if error:
            raise error

    @property
    def _has_script_loaded_weights(self) -> bool:
        """Whether the script has loaded weights into the model since the last exchange."""
        raise NotImplementedError

    def _end_script(self, finish: Callable[[], int]) -> None:
        """Calls ``finish``, which returns the number of trained parameters, and warns of an unsaved final model."""
        if isinstance(self._postponed_error, SystemExit):  # Rank 0 has ended the training.
            return
        if self._postponed_error:
            raise Invalid(f"the last exchange has failed: {self._postponed_error!r}")
        try:
            parameter_count = finish()
        except SystemExit:
            return
        is_first_process_of_job = self.rank == 0 and replica.process == 0
        # Weights that the script has loaded come from a file that it has saved earlier on purpose.
        if is_first_process_of_job and not self._has_script_loaded_weights:
            has_rejoined = self.is_elastic and self.group.attempt > 0
            self._saved_model_check.log_if_outdated(parameter_count, has_rejoined)
