"""The driver of a fixed job. It knows the steps and the data of a rank, and when its state is saved and restored."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

import torch

from nexus.errors import Invalid, Unavailable
from nexus.group import Group
from nexus.torch.core import driver, start
from nexus.torch.core.data import DividedData, Position, Share, Stream, resize_data
from nexus.torch.core.model import TensorsByName, shards
from nexus.torch.core.rank import RESUMED, activity, ending, log, replica, task_path
from nexus.torch.core.state import (
    SavedClock,
    SavedData,
    Snapshot,
    State,
    TrainState,
    generators,
    log_restored,
    schedules,
    write_gradients,
)
from nexus.torch.core.state.revision import warn_of_early_end
from nexus.torch.core.state.schedules import Resizing
from nexus.torch.core.state.snapshots import SavedSchedule, Settings
from nexus.torch.fixed.checkpoints import count_batches
from nexus.torch.fixed.exchange import Digest
from nexus.torch.fixed.interval import resize_interval_state
from nexus.torch.fixed.learner import FixedLearner
from nexus.torch.legacy import RELEASE_0_4

__all__ = ["Digest", "FixedDriver", "FixedLoop"]

_AGREEMENT_S = 10.0


class FixedLoop(driver.Loop):
    """The base class of the loops in a fixed job. Such a loop also knows its position in the data.

    Attributes:
        has_epochs: The loop runs in epochs, so the script may evaluate the model or make schedulers after each merge.
    """

    _driver: FixedDriver
    has_epochs = True

    @property
    def until_epoch_end(self) -> int:
        """The batches until the next end of an epoch, or 0 if unknown."""
        return 0

    @property
    def decides_end(self) -> bool:
        """Whether the other ranks must end too, if the script of rank 0 ends now."""
        return self.has_one_clock

    @property
    def can_rewind(self) -> bool:
        """Whether a snapshot gets the position at the end of the last epoch, wherever the script is.

        Only a job that resumes this job uses such a snapshot.
        """
        return False

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds the loop's position in the data to a snapshot. With ``for_others``, a lost rank may get it."""

    def offer_saving(self, local_tensors: TensorsByName) -> None:
        """Asks for a call of ``save_state`` after an exchange. The base lacks the values of ``local_tensors``."""

    def count_steps(self) -> int:
        """Returns the steps that the script has made."""
        return self._driver.steps

    def count_open_batches(self, has_stepped: bool) -> int:
        """Returns how many batches the learner must count before a merge, to have as many as all other ranks."""
        return int(has_stepped)

    def estimate_total(self) -> float | None:
        """Returns the batches that the learner will count in all, or 0. None if the script counts as the learner."""
        return None

    def fill_digest(self, digest: Digest) -> None:
        """Adds what the ranks compare of their loops."""

    def follow_rank_0(self, digest: Digest) -> None:
        """Gets the digest of rank 0 after each exchange."""

    def restore_early(self) -> None:
        """Tells the loop that the script needs its restored state now, although its loop has not begun."""


class _PendingResize(NamedTuple):
    """What is needed to convert the counts of a job of another size, once the script has made its schedulers."""

    schedule: SavedSchedule
    # The batches of an unfinished epoch that a rank has got, counted for the former size and for this job's.
    former_batches: int = 0
    current_batches: int = 0


def _resize_position(saved: Snapshot, schedule: SavedSchedule, ratio: float) -> _PendingResize:
    """Converts the position in the data that a job of another size has saved, and drops accumulated gradients."""
    if saved.position:
        former = Position(*saved.position)
        current = former.resize(ratio)
        saved.position = current.encode()
        saved.gradients = {}
        if not former.ended:
            return _PendingResize(schedule, former.batches_given, current.batches_given)
    return _PendingResize(schedule)


def _log_resize(resize: _PendingResize, process_count: int, former_steps: int, steps: int) -> None:
    """Tells the user how the step of a job of another size was converted, and what that does to an open epoch."""
    caveats = ""
    if resize.former_batches:
        caveats += ". A mean over this epoch may be wrong"
        if resize.schedule.width == 1 or process_count == 1:
            caveats += ". The rest of the epoch has another order"
    log.info(
        "the number of processes was %d and is %d now, so its step %d counts as step %d%s",
        resize.schedule.width,
        process_count,
        former_steps,
        steps,
        caveats,
    )


class _InheritedState(NamedTuple):
    """The unchanged state of the former job that this job resumes, and the number of its exchanges."""

    version: int
    snapshot: Snapshot


class FixedDriver(driver.JobDriver):
    """The driver of a fixed job: it passes the loop's steps and batches to the learner, and saves and restores state.

    Attributes:
        saved: The state with which a restarted rank is catching up. None as soon as the rank has that state.
    """

    loop: FixedLoop
    # These two exist after ``attach``.
    _learner: FixedLearner
    _data: DividedData

    def __init__(
        self,
        group: Group,
        options: start.Options,
        train_state: TrainState,
        make_loop: Callable[[FixedDriver], FixedLoop],
    ):
        ending.check_group(group)
        self.saved: Snapshot | None = None
        # The optimizer has stepped in the current batch.
        self._has_stepped = False
        # The last batch had no step, so its gradients are accumulated.
        self._is_accumulating = False
        # The script may have done other work than steps since the last merge.
        self._has_paused = True
        self._has_saved = False
        # The processes of all ranks.
        self._process_count = group.world_size * replica.size
        # This is kept until the first step of this job.
        self._inherited: _InheritedState | None = None

        # ---- resuming a job of another size ----
        self._pending_resize: _PendingResize | None = None
        # The steps of the schedulers, converted to this job.
        self._scheduler_steps: list[int] | None = None
        # The steps of this job for each step of the former job.
        self._step_scale = 1.0
        # The same for the batches that the script gets in an epoch.
        self._script_ratio = 1.0
        super().__init__(group, options, train_state, make_loop)

    def _join(self) -> None:
        """Makes the learner, joins the other ranks, and finds the saved state from which this rank continues."""
        learner = FixedLearner(self.group, self._options, self.train_state, self)
        self._learner = learner
        saved = learner.join()
        saved_data: SavedData | None = saved
        if saved and learner.exchange.version and self.revision.is_of_former_job(saved.settings):
            self._inherited = _InheritedState(learner.exchange.version, Snapshot.from_dict(saved.to_dict()))
        if saved and saved.schedule and saved.schedule.width != self._process_count:
            saved_data = resize_data(saved)
            self._pending_resize = _PendingResize(saved.schedule)
            if not saved.clock:
                self.resize_script(saved.schedule.width / self._process_count, saved)
        if saved and saved.schedule and saved.clock and saved.clock.processes:
            self._script_ratio = saved.clock.processes / replica.size
            if self._script_ratio != 1:
                self._pending_resize = _PendingResize(saved.schedule)
        seed = saved.division[0] if saved and saved.division else learner.exchange.seed
        self._data = DividedData(self.group, seed, saved_data, by_batch=not saved or saved.release >= RELEASE_0_4)
        # The script reaches a state from before the first exchange by itself.
        self.saved = saved if learner.exchange.version else None
        if self.attempt and not saved:
            log.warning("rank %d was restarted, but finds no saved state: it begins anew", self.rank)
        elif self.attempt and not self.saved:
            log.info("rank %d continues at step 0", self.rank)
        if RESUMED:
            self.load_model()
        ending.call_at_exit(
            self.group,
            lambda: self._end_script(self._finish_at_exit),
            lambda: learner.batches_since_exchange > 0 or self._has_stepped,
        )

    @property
    def saved_clock(self) -> SavedClock | None:
        return (self.saved.clock or SavedClock()) if self.saved else None

    @activity.exchanging
    def agree(self, name: str, offer: torch.Tensor) -> None:
        """If the aggregators have lost the values, a restarted rank may be alone in this call. Its offer then stays."""
        values = offer.clone()
        with suppress(TimeoutError):
            self.group.parameters(values, name=name, async_op=True).wait(_AGREEMENT_S if self.group.attempt else None)
            offer.copy_(values)

    def resize_script(self, ratio: float, saved: Snapshot) -> None:
        """Converts the position of a job of another size, whose script has got ``1 / ratio`` times the batches."""
        if self._pending_resize and ratio != 1:
            self._script_ratio = ratio
            self._pending_resize = _resize_position(saved, self._pending_resize.schedule, ratio)

    def attach(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any], total: float = 0) -> None:
        super().attach(models, optimizers, total)
        self._learner.refresh()
        if total:
            self._resize_counts()

    @property
    def former_process_count(self) -> int | None:
        """The number of processes of all ranks in the saved state, or None unless it differs from this job's number."""
        schedule = self.saved.schedule if self.saved else None
        if schedule and schedule.width != self._process_count:
            return schedule.width
        return None

    @property
    def is_resuming(self) -> bool:
        """Whether this rank is catching up with the state of a former job, and not with its own earlier state."""
        return self.saved is not None and self._inherited is not None

    def has_more_to_do(self, has_ended: bool) -> bool:
        """Returns whether a resuming framework has steps left. If the former job ``has_ended``, it must be longer."""
        assert self.saved
        former_total = self.saved.schedule.total if self.saved.schedule else 0
        former_settings = self.saved.settings or Settings(total=former_total)
        has_steps_left = not self._total_steps or (self.saved.clock or self.saved).steps < self._total_steps
        return has_steps_left and (not has_ended or self.revision.is_longer(former_settings, self._step_scale))

    def _resize_counts(self) -> None:
        """Converts the saved counts of steps and batches, once, if they come from a job of another size.

        The script must have made its schedulers.
        """
        saved = self.saved
        resize = self._pending_resize
        self._pending_resize = None
        if not saved or not resize:
            return
        former = resize.schedule
        ratio = former.width / self._process_count
        former_steps = saved.steps
        former_batches = count_batches(saved)
        if saved.clock:
            self._resize_learner(saved, ratio)
            ratio, former_steps, former_batches = self._script_ratio, saved.clock.steps, saved.clock.batches
            if ratio == 1:
                return
        has_data_position = bool(saved.position) or saved.framework is not None
        default_scale = ratio if has_data_position else 1
        # The first field of a stored position is the number of its epoch.
        epoch = saved.position[0] if saved.position else 0
        stretch = self.revision.find_epoch_ratio(saved.settings)
        resizing = Resizing(self.train_state, former, epoch, default_scale, self._total_steps, ratio, stretch)
        if saved.position:
            resizing.align(former_batches, resize.former_batches, resize.current_batches)
        self._scheduler_steps = resizing.convert_scheduler_steps()
        self._step_scale = resizing.scale
        steps = round(former_steps * resizing.scale)
        if saved.clock:
            saved.clock.steps, saved.clock.batches = steps, round(former_batches * resizing.scale)
        else:
            self._resize_learner(saved, ratio, steps)
        for script_state in (saved.script, saved.at_step):
            if script_state:
                resizing.convert_script_counters(script_state.variables, former_steps, former_batches)
        if self.rank == 0:
            _log_resize(resize, self._process_count, former_steps, steps)

    def _resize_learner(self, saved: Snapshot, ratio: float, steps: int | None = None) -> None:
        former_batches = count_batches(saved)
        saved.steps = round(saved.steps * ratio) if steps is None else steps
        saved.same_rates = False
        saved.total = 0.0
        saved.batches = saved.steps if saved.framework is not None else round(former_batches * ratio) - saved.since
        saved.interval = resize_interval_state(saved.interval, saved.batches)

    @property
    def version(self) -> int:
        return self._learner.exchange.version if self.is_attached else 0

    @property
    def progress(self) -> int:
        """The batches that all ranks and processes have trained together. While catching up: the saved number."""
        if self.saved and self._pending_resize:
            return count_batches(self.saved) * self._pending_resize.schedule.width
        if self.saved:
            # A loop without a loader begins at the saved step.
            batches = (self.saved.batches or self.steps) + self.saved.since
        elif self.is_attached:
            batches = self._learner.batches + self._learner.batches_since_exchange
        else:
            batches = 0
        return batches * self.world * replica.size

    @property
    def is_catching_up(self) -> bool:
        return bool(self.saved)

    @property
    def total(self) -> float:
        """The steps of this rank from its first exchange to the end if a framework has told them, and otherwise 0."""
        return self._total_steps and (self._expected_batches or self._total_steps) - self._earlier_steps

    @property
    def _earlier_steps(self) -> int:
        """The steps in the trainer's checkpoint from which this job began. The learner does not count them."""
        lead = self._steps - self._learner.batches - self._learner.batches_since_exchange
        return lead if self._total_steps and lead > 1 and not self.saved else 0  # The present step makes a lead of 1.

    def estimate_total(self) -> float | None:
        return self.loop.estimate_total()

    def fill_digest(self, digest: Digest) -> None:
        self.loop.fill_digest(digest)

    @property
    def until_epoch_end(self) -> int:
        return self.loop.until_epoch_end

    @property
    def can_rewind(self) -> bool:
        return self.loop.can_rewind

    def report(self, values: dict[str, float]) -> None:
        """Reports the script's metrics for the current step to the job, unless the rank is catching up."""
        if not self.saved:
            self.group.report(self.loop.count_steps(), **values)

    def find_common_values(self, tensor: torch.Tensor) -> torch.Tensor | None:
        return self._learner.exchange.find_common(tensor)

    # ---- the data ----

    @property
    def divides_data(self) -> bool:
        return self._data.has_distinct_batches

    def divide(self, loader: Any, is_first: bool, together: int) -> Share | None:
        self.revision.record_batch_size(loader)
        return self._data.divide(loader, is_first, together, is_seeded=self.loop.is_framework)

    def deal(self, loader: Any, together: int, always: bool) -> Stream | None:
        self.revision.record_batch_size(loader)
        stream = self._data.deal(loader, together, always)
        if not self.loop.is_framework:
            self._data.watch_stream(stream)
        elif stream:
            stream.decide_dealing()
        return stream

    @property
    def has_different_streams(self) -> bool:
        return replica.lead("the streams", lambda: self._data.has_different_streams)

    def give_whole_stream(self, stream: Stream) -> None:
        """Lets the loop take its turns in a stream itself."""
        stream.give_all()
        self._data.stop_watching()

    # ---- steps ----

    @activity.exchanging
    def begin_epoch(self) -> None:
        """Prepares for the steps of an epoch, after the script may have evaluated the model or made schedulers."""
        activity.begin_steps()
        self.raise_postponed_error()
        self.train_state.invalidate_search()
        self.on_loop_start()
        self._resize_counts()
        self._learner.exchange.resume()
        self._has_paused = False

    @activity.exchanging
    def begin_step(self) -> None:
        """Prepares for an optimizer step. In a framework's loop, the state is also restored or saved here."""
        activity.begin_steps()
        if self.loop.is_framework:
            # The saved state needs the updates that were set aside for an evaluation.
            self._learner.end_lag()
            self.restore_or_save()
        self.raise_postponed_error()
        self.revision.complete_recording(searches=not self.loop.has_epochs)
        if not self.saved:
            self._learner.before_step()

    @activity.exchanging
    def step(self, is_last: bool = True) -> None:
        """Records that an optimizer has stepped. In a framework's loop, the last one also ends the batch."""
        self._has_stepped = True
        self._saved_model_check.record_model_change()
        if not self.saved:
            self._inherited = None
            self._schedule_watch.step()
            self._learner.after_step()
        if is_last and self.loop.is_framework:
            self.end_batch()

    @activity.exchanging
    def end_batch(self) -> None:
        """Records that the loop has finished a batch, with its steps and schedulers. An exchange may begin or end."""
        activity.begin_steps()  # The script may have merged in this batch.
        # The followers of this rank wait for their leader here, and learn whether the rank must stop.
        replica.lead("the next batch", lambda: None)
        if self._data.is_watching:
            self._data.record_batch(self._has_stepped, self.train_state.optimizers)
        version_before = self.version
        self._count_batch()
        self._handle_ended_exchange(version_before)

    def _count_batch(self) -> None:
        """Counts a finished batch and its step. Unless the rank is catching up, also passes it to the learner."""
        if self._has_stepped:
            self._steps += 1
        self._is_accumulating = not self._has_stepped
        self._has_stepped = False
        if self.saved:
            return
        if not self._is_accumulating:
            self._report_step(self._learner.batches + self._learner.batches_since_exchange + (self._earlier_steps or 1))
        self._learner.count_batch()

    @activity.exchanging
    def merge(self, may_lag: bool = False) -> None:
        if not self.is_attached:
            return
        if self.loop.has_epochs:
            activity.end_steps()
        self.raise_postponed_error()
        self.loop.restore_early()
        version_before = self.version
        self._has_paused = True
        for _ in range(self.loop.count_open_batches(self._has_stepped)):
            self._count_batch()
        if not self.saved:
            self._learner.merge(may_lag)
        self._handle_ended_exchange(version_before)

    def _handle_ended_exchange(self, version_before: int) -> None:
        """Records that the weights have changed and lets the loop save the state, if an exchange has just ended."""
        if self.version <= version_before:
            return
        if self.world > 1:
            self._saved_model_check.record_model_change()
        if self.rank and (digest := self._learner.take_digest_of_rank_0()):
            self.loop.follow_rank_0(digest)
        if self._learner.is_unsaved:
            self.loop.offer_saving(self._learner.find_local_tensors())

    # ---- saving and restoring ----

    def restore_or_save(self) -> None:
        """Restores the state, or saves it if that is due. The loop calls this where a restarted loop could continue."""
        if self._has_paused and self.loop.has_epochs:
            self.begin_epoch()
        self.restore()
        self.save_state()

    @activity.exchanging
    def save_state(self) -> None:
        """Saves the state if that is due. The loop must be at a place where a restarted loop could continue."""
        if self._is_accumulating and shards.is_in_use():
            return  # FSDP2 may keep accumulated gradients where nobody can read them.
        is_first = not (self._has_saved or self.version or self.steps > self._earlier_steps or self._learner.batches)
        self._learner.save(can_continue=True, is_first=is_first)
        self._has_saved = True

    def read_state(self, for_others: bool = False) -> State:
        """Collects a stored snapshot from the train state, the data, the learner and the loop's position."""
        if self._inherited and self._inherited.version == self.version:
            # This job has not trained yet, so the next script continues where the former script was.
            return self._inherited.snapshot.to_dict()
        train_state = self.train_state.read()
        # A snapshot keeps the states of these three kinds of objects in one list.
        snapshot = Snapshot(
            **vars(replace(train_state, optimizers=None, found=None, also=None)),
            **vars(self._data.save()),
            steps=self.steps,
            object_states=[*(train_state.optimizers or ()), *(train_state.found or ()), *(train_state.also or ())],
            generators=generators.get_state(),
            schedule=schedules.read_schedule(self.train_state, self._process_count, self._total_steps),
        )
        self._learner.fill_snapshot(snapshot)
        self.loop.fill_snapshot(snapshot, for_others)
        return snapshot.to_dict()

    def load_model(self) -> None:
        """Gives the model the weights and buffers of the saved state, if there is a saved state."""
        if self.saved:
            self._learner.load_model(self.saved)

    def load(self, saved: Snapshot) -> None:
        """Loads a snapshot into the script's model, stateful objects, gradients and random generators.

        This unfreezes no parameters, because the script may still do that itself. Only ``restore`` unfreezes them.
        """
        self._resize_counts()
        self._learner.load_model(saved)
        train_state = saved.extract_train_state(len(self.train_state.optimizers), len(self.train_state.also))
        rates = saved.schedule.rates if saved.schedule else None
        self.revision.write(train_state, rates, self._scheduler_steps)
        if self._inherited:
            # The script may have another schedule than the former job had.
            saved = replace(saved, total=0.0, same_rates=False)
        if saved.gradients is not None or not self.loop.is_framework:
            write_gradients(self.train_state.optimizers, saved.gradients)
        self._learner.load_counts(saved)
        self._steps = saved.steps
        self._has_stepped = False
        generators.set_state(saved.generators)

    def restore(self, **changes: Any) -> None:
        """Ends the catching up of a restarted script: loads the saved state, which undoes what it did on its way.

        ``changes`` replace fields of the snapshot. Does nothing if the rank is not catching up.
        """
        if not self.saved:
            return
        self._resize_counts()
        saved = replace(self.saved, **changes)
        self.train_state.write_unfrozen(saved.unfrozen)
        self.load(saved)
        self.saved = None
        log.info("rank %d continues at step %d", self.rank, self.steps)
        train_state = saved.extract_train_state(len(self.train_state.optimizers), len(self.train_state.also))
        log_restored(self.rank, train_state, has_generators=True)

    def drop_saved(self) -> None:
        """Discards the saved state, because the restarted script has loaded a newer checkpoint of its own.

        Only a single rank can continue like that. One of several ranks deletes its journal and raises an error, so
        that it is restarted and gets the state of another rank.
        """
        assert self.saved
        if self.world > 1:
            shutil.rmtree(task_path(self.group, "state"), ignore_errors=True)
            raise Unavailable(
                f"the script of rank {self.rank} skips epochs that this rank would have to repeat. It starts again, "
                "and takes the state of another rank. To prevent that, remove the code that resumes"
            )
        log.info("the script resumes by itself, so the state that Nexus has saved is not used")
        self._learner.load_counts(self.saved)
        self._steps = self.saved.steps
        self.saved = None
        self._inherited = None

    # ---- the end ----

    def finish(self) -> None:
        """Ends the training for ``run.finish``: merges the last batches, and waits for the other ranks."""
        self.loop.finish()
        self.merge()
        self._end_training()

    @property
    def _has_script_loaded_weights(self) -> bool:
        return self._learner.has_loaded

    def _finish_at_exit(self) -> int:
        """Ends the training when the script exits. Returns the number of trained parameters."""
        if not self._learner.has_loaded:
            self.loop.restore_early()
            self.loop.end_script()
        self._end_training()
        return self._learner.count_parameters()

    def _end_before_former_job(self, saved: Snapshot) -> None:
        """Takes the model and the counts of the former job, because this script ends after fewer epochs than that job.

        The script's other objects may be gone, and are not needed.
        """
        self.loop.refuse_early_end()
        self._learner.load_model(replace(saved, since=0, has_unsent=False))
        self._learner.load_counts(saved)
        self._steps = saved.steps
        self._has_stepped = False
        self.saved = None
        warn_of_early_end(self.rank)

    @activity.exchanging
    def _end_training(self) -> None:
        """Stops the exchanges, saves the state, and waits for the other ranks. Reports steps that were not merged."""
        learner = self._learner
        if learner.is_over:
            return
        if self.saved and self._inherited:
            self._end_before_former_job(self.saved)
        has_unmerged_batches = learner.stop()
        has_unmerged = (has_unmerged_batches or self._has_stepped) and self.world > 1
        if self.saved:
            raise ending.explain_unfinished_catch_up(self.rank)
        self._has_saved = True
        self.save_state()
        exchanges = self.version
        learner.wait_for_other_ranks(
            is_in_batch=self._has_stepped,
            may_differ=self.loop.is_framework and self.loop.has_epochs,
            ends_all=self.rank == 0 and self.loop.decides_end,
        )
        self._schedule_watch.end()
        if has_unmerged and exchanges == 0:
            raise Invalid(
                f"the script has ended after {self.steps} steps, before the first exchange, so each rank "
                "has trained alone: call run.merge() before the model is saved"
            )
        if self.rank != 0:
            return
        if has_unmerged:
            log.warning(
                "the script has ended between two exchanges, so the last steps of the ranks were not merged: "
                "call run.merge() before the model is saved"
            )
        log.info(
            "%d steps and %d exchanges, for which rank 0 waited %.1f s",
            self.steps,
            exchanges,
            learner.exchange.waited_seconds,
        )
