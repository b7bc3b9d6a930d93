"""Follows the loop of a synchronous training, and makes and restores its snapshots."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from torch.utils.data import DataLoader

from nexus.group import Group
from nexus.torch.core import start
from nexus.torch.core.data import EpochIterator, Position
from nexus.torch.core.length import LengthEstimator
from nexus.torch.core.model.last_step import LastStepWeights
from nexus.torch.core.rank import activity, log
from nexus.torch.core.state import (
    SavedScript,
    State,
    SynchronousSnapshot,
    TrainState,
    generators,
    log_restored,
    schedules,
    write_gradients,
)
from nexus.torch.core.state.revision import Revision
from nexus.torch.ddp.catch_up import POSITION_DETAILS, CatchUp, CatchUpState, read_position
from nexus.torch.ddp.data import RankData
from nexus.torch.ddp.restart_point import RestartPoint
from nexus.torch.ddp.rng_history import RngHistory
from nexus.torch.ddp.saved_model import SavedModel
from nexus.torch.ddp.script import ScriptObserver


class Progress:
    """The ``EpochListener`` of the script's loader. It passes each event on to the parts of a snapshot."""

    _epoch_iterator: EpochIterator  # ``begin`` sets it.

    def __init__(
        self, group: Group, train_state: TrainState, script: ScriptObserver, loader: DataLoader[Any], folder: Path
    ):
        """``folder`` is on the worker, and survives a restart."""
        self._group = group
        self.train_state = train_state
        self.script = script
        self.model = SavedModel(group, train_state)
        self._data = RankData(group, loader)
        self.point = RestartPoint(train_state, script)
        self._catch_up = CatchUp(group, self.model)
        self._rng_after_steps = RngHistory(folder / "generators")
        self._rng_at_epoch_starts = RngHistory(folder / "passes")
        self._revision = Revision(train_state)
        self._revision.record_batch_size(loader)
        self._revision.record_buffers()
        self._length = LengthEstimator(train_state)
        self.last_step = LastStepWeights(self.model.trained_parameters)
        self.last_step.watch(train_state.optimizers)
        # The variables that may count epochs, as the first epoch began.
        self._first_epoch_counters: dict[str, int] = {}
        # The batches of this epoch for which the body of the loop has ended.
        self._finished_batches = 0
        self.steps = 0  # The exchanges that the state includes.
        self.can_save = True

    def agree_on_data(self) -> bool:
        """Returns whether rank 0 was restarted before this agreement."""
        return self._data.agree(self.model.omitted)

    def begin(self, saved: SynchronousSnapshot | None, on_model_restored: Callable[[], None]) -> None:
        """Divides the data, and begins to follow the script's loop. The script must catch up with ``saved``."""
        self.model.on_loaded = on_model_restored
        if saved:
            self._data.adopt(saved)
            self._first_epoch_counters = saved.epochs
            self.script.set_target(saved.script)
            self._catch_up.begin(saved)
        share, stream = self._data.divide()
        start.seed_rank(self._group.rank)
        self.model.keep_buffers()
        target = self._find_position(self._catch_up.saved) if self.is_catching_up else None
        totals = [self._catch_up.saved.steps] if target else []
        self._epoch_iterator = self.script.follow(self._data.loader, share, stream, self, target, totals)

    def _find_position(self, saved: SynchronousSnapshot) -> Position:
        """Returns the position in the snapshot, with this rank's generators from the start of that epoch if known."""
        position = read_position(saved)
        position.start_generators = self._rng_at_epoch_starts.read(position.epoch) or position.start_generators
        return position

    @property
    def is_catching_up(self) -> bool:
        return self._catch_up.state is not CatchUpState.DONE

    @property
    def is_resuming(self) -> bool:
        """Whether the script has yet to reach the position of a checkpoint that another job has written."""
        return self.is_catching_up and self._revision.is_of_former_job(self._catch_up.saved.settings)

    @property
    def skips_all_epochs(self) -> bool:
        """Whether the script has begun no epoch since it got a checkpoint. It then has a checkpoint of its own."""
        return self._catch_up.state is CatchUpState.BEFORE_LOOP and bool(self._catch_up.saved.is_checkpoint)

    # ---- for the exchange of gradients ----

    def write_rng_history(self) -> None:
        """Saves this rank's random generators to disk for a restart. Call it before the ranks accept a step."""
        self._rng_after_steps.write(self.steps + 1, generators.get_state())
        if self._data.batches_per_epoch is None:
            # A stream may shuffle. A restarted rank repeats its order with the generators from the start of the epoch.
            position = self._epoch_iterator.position
            self._rng_at_epoch_starts.write_once(position.epoch, position.start_generators)

    def keep_rng_for_checkpoint(self) -> None:
        """Keeps this rank's generators of the last step for longer, because rank 0 writes a checkpoint of that step."""
        self._rng_after_steps.keep(self.steps)
        self._rng_at_epoch_starts.keep(self.point.position.epoch)

    def count_exchange(self) -> None:
        """Counts a step whose gradients all ranks have averaged."""
        assert not self.is_catching_up
        self.steps += 1
        self.last_step.forget()
        activity.record_progress(self.steps, self._length.estimate(self.steps))
        activity.report_model_progress(self.steps * self._group.world_size, self.steps)
        self.model.keep_buffers()
        self.point.move_to_exchange(self._epoch_iterator.position)

    @contextmanager
    def tolerating_save_errors(self) -> Iterator[None]:
        """Turns an error in a block that saves the state into one warning, and clears ``can_save``.

        Saving is only a precaution. A training whose optimizer is sharded, for example, goes on without it.
        """
        try:
            yield
        except Exception as error:
            if self.can_save:
                self.can_save = False
                log.warning(
                    "the state of rank %d cannot be saved, so the training will not survive a failure: %r",
                    self._group.rank,
                    error,
                )

    def read_state(self, is_checkpoint: bool | None = None) -> State:
        """Returns a snapshot of the restart point, as a dict. Its parameters are not copied."""
        position = self.point.position
        data = self._data.divided
        model = self.model.read()
        return SynchronousSnapshot(
            **vars(self.point.read_train_state()),
            **vars(data.save()),
            model=model,
            frozen=self.model.omitted.checksums,
            gradients=self.point.gradients,
            steps=self.steps,
            seed=data.seed,
            agreed=data.is_agreed,
            position=(position.epoch, position.batches_given),
            script=self.script.describe(self.point.variables, for_others=True),
            epochs=self._first_epoch_counters,
            details={key: getattr(position, name) for key, name in POSITION_DETAILS.items()},
            is_checkpoint=is_checkpoint,
            schedule=schedules.read_schedule(self.train_state, self._group.world_size) if is_checkpoint else None,
        ).to_dict()

    # ---- the methods of EpochListener ----

    def begin_epoch(self) -> None:
        activity.begin_steps()
        # The script may have created more stateful objects.
        self.train_state.invalidate_search()
        previous_epoch = self._epoch_iterator.position
        if previous_epoch.epoch < 0:
            self._begin_loop()
        elif previous_epoch.trains:
            self._revision.stop_recording()
        else:
            self._revision.record_new_schedulers()

    def _begin_loop(self) -> None:
        self._revision.begin_loop()
        epoch_counters = self.script.find_epoch_variables()
        if self._catch_up.state is CatchUpState.BEFORE_LOOP:
            if self._catch_up.is_overtaken(epoch_counters):
                self.steps = self._catch_up.saved.steps
                self._catch_up.discard()
                self.script.set_target(SavedScript())
            else:
                self._catch_up.begin_replay(self.train_state)
        if not self.is_catching_up:
            self._first_epoch_counters = epoch_counters

    @activity.exchanging
    def after_batch(self) -> None:
        position = self._epoch_iterator.position
        self._finished_batches = position.batches_given
        if self._data.divided.is_watching:
            has_trained = self.point.has_open_batch or self._epoch_iterator.steps > 0
            self._data.divided.record_batch(has_trained, self.train_state.optimizers, can_gather=False)
        if self.point.has_open_batch:
            self.point.move_to_batch_end(position)
            self.last_step.record()

    def leave_epoch(self) -> None:
        self._finished_batches = self._epoch_iterator.position.batches_given
        self.point.keep_script_values()
        self.merge()

    @activity.exchanging
    def merge(self) -> None:
        """Moves the restart point when an epoch ends, or else when the next one begins. The models need no merge."""
        activity.end_steps()
        position = self._epoch_iterator.position
        if self.is_catching_up or self.point.is_after_epoch or position.epoch < 0:
            return
        has_seen_end = self._finished_batches == position.batches_given
        if has_seen_end:
            with self.tolerating_save_errors():
                self.point.move_to_epoch_end(position)
            # The train state has just found its schedulers, which tell the length of the training.
            self._length.estimate(self.steps)
        else:
            self.point.move_to_next_epoch(position)

    def restore_model(self) -> None:
        assert self.is_catching_up
        self.model.load(self._catch_up.saved.model)

    def restore(self) -> None:
        """Undoes what the script has done to the model, the optimizers and the generators while it was catching up."""
        if not self.is_catching_up:
            return
        saved = self._catch_up.finish()
        position = self._find_position(saved)
        self._revision.write(saved, counts=self._catch_up.scheduler_steps)
        write_gradients(self.train_state.optimizers, saved.gradients)
        self._epoch_iterator.position = replace(position)
        self._finished_batches = position.batches_given
        self.point.move_to_saved(position, saved.gradients)
        epoch_length = self._data.batches_per_epoch
        if position.ended or (epoch_length is not None and position.batches_given >= epoch_length):
            self.point.move_to_epoch_end(position)
        self.steps = saved.steps

        rng_state = self._rng_after_steps.read(self.steps)
        if rng_state:
            generators.set_state(rng_state)
        else:
            start.seed_rank(self._group.rank + self.steps)
        log.info("rank %d continues at step %d", self._group.rank, self.steps)
        log_restored(self._group.rank, saved, has_generators=bool(rng_state))
