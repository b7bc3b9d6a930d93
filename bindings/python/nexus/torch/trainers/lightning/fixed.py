"""The callback for a fixed job."""

from __future__ import annotations

import inspect
import logging
import math
import operator
import os
import warnings
from collections.abc import Iterator
from contextlib import suppress
from itertools import count, islice
from typing import Any
from weakref import WeakKeyDictionary

from nexus._classes import is_class
from nexus.torch.explicit import DiLoCo, Refusal, Share, Stream, find_length
from nexus.torch.trainers.common import (
    SCHEDULERS_KEY,
    Rounds,
    count_shared_batches,
    divide_rounding_up,
    is_shared,
    wrap_method,
)
from nexus.torch.trainers.lightning.callback import LightningCallback, LoaderStandIn, copy_container, set_all_counts

#: The parts of a checkpoint that say how far the training is.
_POSITION_KEYS = ("epoch", "global_step", "loops", "lr_schedulers")
#: By so many steps, rounding may shift the position in an epoch when a job continues with another number of ranks.
_ROUNDING_STEPS_MAX = 2
log = logging.getLogger("nexus")


def _relocate_checkpoint_state(callback: Any, state: dict[str, Any]) -> None:
    """Adapts the saved ``state`` of a ``ModelCheckpoint`` in place to the folder that has its files after a restart.

    A ``ModelCheckpoint`` forgets its best models if its folder has changed, and each start has a new default folder.
    So the callback continues in its former folder, if that is in the working directory. On another worker, it keeps
    its best models if they are in its current folder. If they are not, the state is cleared.
    """
    former_folder = str(state["dirpath"])
    folder = str(callback.dirpath)
    is_in_working_directory = os.path.abspath(former_folder).startswith(os.getcwd() + os.sep)
    if is_in_working_directory and os.path.isdir(former_folder):
        callback.dirpath = former_folder
        folder = former_folder

    def relocate(path: str) -> str:
        return os.path.join(folder, os.path.basename(path)) if path else ""

    best_models = {relocate(path): score for path, score in state["best_k_models"].items()}
    is_remote = "://" in folder
    if is_remote or all(os.path.exists(path) for path in best_models):
        paths = {name: relocate(state[name]) for name in ("best_model_path", "kth_best_model_path", "last_model_path")}
        state.update(paths, dirpath=callback.dirpath, best_k_models=best_models)
        return
    if callback.monitor:
        log.warning(
            "the best checkpoints of this rank have stayed on another worker, or were deleted. So the trainer "
            'chooses the best one among new checkpoints. Only the folder "checkpoints" moves with a rank: '
            'use ModelCheckpoint(dirpath="checkpoints")'
        )
    state.clear()


def _rescale_progress(progress: Any, total_factor: float, count_in_epoch: int) -> None:
    """Multiplies the total counts of a Lightning progress object, and sets its counts of the current epoch."""
    vars(progress.total).update({name: round(count * total_factor) for name, count in vars(progress.total).items()})
    vars(progress.current).update(dict.fromkeys(vars(progress.current), count_in_epoch))


def _is_sigterm(error: BaseException) -> bool:
    return is_class(type(error), "lightning.SIGTERMException", "pytorch_lightning.SIGTERMException")


class FixedLightningCallback(LightningCallback):
    """The callback for a fixed job, in which each rank trains on its share of the data.

    The trainer makes all steps of one machine. In each round the rank computes the first step, and *skips* the others:
    the trainer gets the same batches and outputs again, and runs its schedulers, callbacks and loggers as usual.

    A restarted rank gives the trainer's loop and callbacks their saved state.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        """Refuses limits by time, which would make the ranks act at different steps, and tells the trainer its rank."""
        time_limits = [getattr(callback, "_duration", None) for callback in trainer.callbacks]
        if run.world > 1 and (getattr(trainer, "_val_check_time_interval", None) or any(time_limits)):
            raise Refusal(
                "with a time in max_time or val_check_interval the ranks would act at different steps: give a "
                "number of steps"
            )
        super().__init__(run, trainer)
        # By the ``id`` of each current loader, the object that selects the batches of this rank.
        self._dividers: dict[int, Share | Stream | None] = {}
        self._loaders_epoch = -1  # The epoch in which the trainer has loaded the current loaders.
        # What ``_read_position`` has returned before a restart. It is empty from the next batch on.
        self._saved_position: dict[str, Any] = {}
        # False if the script divides its data or takes its batches itself, or if the training has begun with release
        # 0.6.0 or earlier. The trainer then makes only the steps of this rank.
        self._counts_all_ranks = True
        self._undivided_lengths: WeakKeyDictionary[Any, int | None] = WeakKeyDictionary()  # By loader.
        self._first_position = 0  # The batch of the epoch with which the next iteration begins. It begins a round.
        self._last_batch: Any = None  # Of the last computed step, on its device.
        self._last_outputs: Any = None
        # With manual optimization: how often a batch steps the optimizers, and each scheduler.
        self._manual_steps = 0
        self._manual_scheduler_steps: list[int] = []
        loop = trainer.fit_loop.epoch_loop
        wrap_method(trainer.strategy, "batch_to_device", self.batch_to_device)
        wrap_method(loop.automatic_optimization, "run", self.optimize)
        wrap_method(loop.manual_optimization, "run", self.optimize_manually)
        wrap_method(loop, "on_advance_end", self.end_batch)
        if not hasattr(trainer.strategy, "parallel_devices"):
            # Scripts divide their streams by these two values, as in a parallel training.
            trainer.strategy.global_rank = run.rank
            trainer.strategy.world_size = run.world

    def _join_ranks(self) -> None:
        """Gives the run the model, which joins the other ranks at the first call. Fetches the saved position."""
        self._refuse_second_fit()
        trainer = self._trainer
        self._saved_position = self._run.attach(
            trainer.lightning_module, trainer.optimizers, read_loop=self._read_position
        )
        module = trainer.lightning_module
        is_former_rule = bool(self._saved_position) and "global_step" not in self._saved_position
        takes_batches_itself = "dataloader_iter" in inspect.signature(module.training_step).parameters
        if is_former_rule or takes_batches_itself:
            self._counts_all_ranks = False

    @property
    def _turns(self) -> int:
        """The steps in a round."""
        return self._run.world if self._counts_all_ranks else 1

    @property
    def _is_skipping(self) -> bool:
        """Whether the present batch, or else the next one, belongs to a step of another rank."""
        accumulates = self._is_in_step and self._trainer.lightning_module.automatic_optimization
        if self._turns == 1 or accumulates or self._last_outputs is None:
            return False
        position = self._trainer.fit_loop.epoch_loop.batch_progress.current.completed
        return bool(position % (self._turns * self._trainer.accumulate_grad_batches))

    @property
    def _is_within_round(self) -> bool:
        """Whether the trainer must still skip batches before it is at a place where all ranks can continue."""
        return self._is_skipping and not self._trainer.fit_loop.epoch_loop._num_ready_batches_reached()

    def _count_own_steps(self, total_steps: int) -> int:
        batches = self._trainer.num_training_batches
        steps = divide_rounding_up(batches, self._trainer.accumulate_grad_batches) if batches < math.inf else 0
        return Rounds(self._turns, steps, divide_rounding_up(steps, self._turns)).count_all_rounds(total_steps)

    def batch_to_device(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Strategy.batch_to_device``: a skipped batch is not moved."""
        if self._turns == 1 or not self._trainer.training:
            return original(*arguments, **options)
        if not self._is_skipping:
            self._last_batch = original(*arguments, **options)
        return copy_container(self._last_batch)

    def optimize(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces Lightning's call of ``training_step``, ``backward`` and the optimizer: a skipped step counts."""
        loop = self._trainer.fit_loop.epoch_loop
        if self._turns == 1:
            return original(*arguments, **options)
        if not self._is_skipping:
            self._last_outputs = original(*arguments, **options)
        elif not loop._should_accumulate():
            steps = loop.automatic_optimization.optim_progress.optimizer.step
            steps.increment_ready()
            steps.increment_completed()
        return copy_container(self._last_outputs)

    def optimize_manually(self, original: Any, /, step_arguments: dict[str, Any]) -> Any:
        """Replaces Lightning's call of a ``training_step`` that runs its optimizers and schedulers itself.

        That method may accumulate by its ``batch_idx``, so it gets the number of the round. A skipped batch makes as
        many steps as the computed one, except those that a scheduler makes at the end of an epoch.
        """
        if self._turns == 1:
            return original(step_arguments)
        trainer = self._trainer
        loop = trainer.fit_loop.epoch_loop
        schedulers = [one for one in self._run.state[SCHEDULERS_KEY] if not hasattr(one, "patience")]
        if self._is_skipping:
            for _ in range(self._manual_steps):
                loop.manual_optimization.optim_step_progress.increment_ready()
                loop.manual_optimization.optim_step_progress.increment_completed()
            for scheduler, steps in zip(schedulers, self._manual_scheduler_steps, strict=False):
                for _ in range(steps):
                    scheduler.step()
            return copy_container(self._last_outputs)

        if "batch_idx" in step_arguments:
            step_arguments["batch_idx"] //= self._turns
        was_last, step_before = loop.batch_progress.is_last_batch, trainer.global_step
        counts_before = [getattr(scheduler, "last_epoch", 0) for scheduler in schedulers]
        is_last_round = was_last or loop.batch_idx + self._turns >= trainer.num_training_batches
        loop.batch_progress.is_last_batch = is_last_round
        self._last_outputs = original(step_arguments)
        loop.batch_progress.is_last_batch = was_last
        self._manual_steps = trainer.global_step - step_before
        if not is_last_round:
            counts = (getattr(scheduler, "last_epoch", 0) for scheduler in schedulers)
            self._manual_scheduler_steps = list(map(operator.sub, counts, counts_before))
        return copy_container(self._last_outputs)

    def end_batch(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces Lightning's last call for a batch: SIGTERM ends the trainer only after its round."""
        try:
            original(*arguments, **options)
        except BaseException as error:
            if not (_is_sigterm(error) and self._is_within_round):
                raise

    def _iterate_rounds(self, loader: Any, length: int | None) -> Iterator[Any]:
        """Yields a batch for each batch of one machine. A round repeats the batches of this rank's step."""
        first, self._first_position = self._first_position, 0
        own_batches = iter(loader)
        step_batches: list[Any] = []
        for position in count(first) if length is None else range(first, length):
            per_step = self._trainer.accumulate_grad_batches
            offset = position % (per_step * self._turns)
            if offset == 0:
                step_batches = []
            if offset < per_step:
                step_batches.extend(islice(own_batches, 1))
            if not step_batches:
                return
            yield copy_container(step_batches[offset % len(step_batches)])

    def _prepare_train_loader(self, loader: Any) -> Any:
        """Changes the loader in place so that it gives only the batches of this rank. Returns it, or a stand-in."""
        trainer = self._trainer
        self._join_ranks()
        if self._loaders_epoch != trainer.current_epoch:
            # The trainer has reloaded its loaders, so the former loaders are no longer in use.
            self._dividers = {}
            self._loaders_epoch = trainer.current_epoch
        may_change = bool(trainer.reload_dataloaders_every_n_epochs)
        undivided = find_length(loader)
        with suppress(TypeError):  # A list of batches cannot be a key, and is not divided.
            undivided = self._undivided_lengths.setdefault(loader, undivided)
        divider = self._run.deal(loader) or self._run.divide(loader, may_change=may_change)
        if not self._dividers and self._run.world > 1 and not is_shared(divider):
            self._counts_all_ranks = False
        self._dividers[id(loader)] = divider
        self._set_epoch_of_dividers()
        if self._turns == 1:
            return loader
        own = find_length(loader)
        length = None if own is None else count_shared_batches(undivided or 0, own, self._turns)
        return LoaderStandIn(loader, length, lambda divided: self._iterate_rounds(divided, length))

    def _set_epoch_of_dividers(self) -> None:
        """Tells the current epoch to the samplers and streams that select the batches of this rank."""
        for divider in self._dividers.values():
            if divider:
                divider.begin(self._trainer.current_epoch)

    def _list_stateful_objects(self) -> list[Any]:
        """Returns the trainer's parts whose state is saved: other callbacks, precision plugin and data module."""
        trainer = self._trainer
        parts = [*trainer.callbacks, trainer.precision_plugin, trainer.datamodule]
        return [part for part in parts if part is not None and part is not self]

    def _read_position(self) -> dict[str, Any]:
        """Returns what the run must save so that a restarted trainer continues here."""
        position = {
            "loop": self._trainer.fit_loop.state_dict(),
            "objects": [stateful.state_dict() for stateful in self._list_stateful_objects()],
            "epoch": self._trainer.current_epoch,
        }
        return {**position, "global_step": self._trainer.global_step} if self._counts_all_ranks else position

    def _rescale_loop_counts(self, batch_ratio: float, steps: int) -> None:
        """Converts the loop's counts from a former job. The trainer now has ``batch_ratio`` times the batches."""
        trainer = self._trainer
        loop = trainer.fit_loop.epoch_loop
        batches_per_step = trainer.accumulate_grad_batches
        total_factor = steps / max(loop._batches_that_stepped, 1)

        steps_in_epoch = int(loop.batch_progress.current.completed * batch_ratio) // batches_per_step
        steps_per_epoch = divide_rounding_up(trainer.num_training_batches, batches_per_step)
        steps_in_epoch_by_run = steps - trainer.current_epoch * steps_per_epoch
        if steps_in_epoch_by_run >= 0 and abs(steps_in_epoch_by_run - steps_in_epoch) <= _ROUNDING_STEPS_MAX:
            # The position must fit the run's step exactly, because a scheduler may refuse a step beyond its end.
            steps_in_epoch = steps_in_epoch_by_run

        _rescale_progress(loop.batch_progress, total_factor, steps_in_epoch * batches_per_step)
        _rescale_progress(loop.automatic_optimization.optim_progress.optimizer.step, total_factor, steps_in_epoch)
        _rescale_progress(loop.manual_optimization.optim_step_progress, total_factor, steps_in_epoch)
        loop._batches_that_stepped = steps

    def _restore_stateful_objects(self) -> None:
        """Gives the other callbacks, the precision plugin and the data module their state from before the restart."""
        for stateful, state in zip(self._list_stateful_objects(), self._saved_position.get("objects", ())):
            is_model_checkpoint = state.get("dirpath") and "best_k_models" in state
            if is_model_checkpoint:
                _relocate_checkpoint_state(stateful, state)
            if "patience" in state and hasattr(stateful, "patience"):
                # The script of a job that resumes another may have changed the patience of early stopping.
                state = {**state, "patience": stateful.patience}
            if state:
                stateful.load_state_dict(state)

    def _resume_at_saved_batch(self) -> None:
        """Lets the trainer begin the saved epoch with all its hooks, and continue at the saved batch."""
        loop = self._trainer.fit_loop
        for tracker in (loop.epoch_progress.total, loop.epoch_progress.current):
            set_all_counts(tracker, tracker.processed)
        batch_progress = loop.epoch_loop.batch_progress
        for tracker in (batch_progress.total, batch_progress.current):
            set_all_counts(tracker, tracker.completed)
        batch_progress.is_last_batch = False
        loop.restarting = False
        loop.epoch_loop.restarting = True
        loop.epoch_loop._batches_that_stepped -= 1  # The trainer adds 1 when it resumes.
        loop.setup_data()  # This reloads the loaders if reload_dataloaders_every_n_epochs asks for it.
        self._skip_trained_batches(batch_progress.current.completed)
        warnings.filterwarnings("ignore", "You're resuming from a checkpoint that ended before the epoch ended")
        self._trainer.should_stop = False

    def _skip_trained_batches(self, trained_batches: int) -> None:
        """Moves the trainer's data past the batches of this epoch that the rank has trained before its restart."""
        loop = self._trainer.fit_loop
        dividers = list(self._dividers.values())
        self._set_epoch_of_dividers()
        if len(dividers) == 1 and isinstance(dividers[0], Share):
            # The sampler of a single loader skips the batches without loading them.
            per_round = self._turns * self._trainer.accumulate_grad_batches if self._turns > 1 else 1
            batches_to_discard = trained_batches % per_round
            self._first_position = trained_batches - batches_to_discard
            dividers[0].skipped = self._first_position // self._turns
        else:
            batches_to_discard = trained_batches
        fetcher = iter(loop._data_fetcher)
        for _ in range(batches_to_discard):
            next(fetcher)
        loop._data_fetcher.fetched -= batches_to_discard  # The trainer adds all trained batches itself.

    def on_fit_start(self, trainer: Any, module: Any) -> None:
        """Joins the other ranks. A restarted rank restores the other callbacks, which expect that before this event."""
        self._join_ranks()
        self._restore_stateful_objects()
        if not (self._saved_position or trainer.strategy.restore_checkpoint_after_setup):
            self._take_position_of_rank_0(trainer._checkpoint_connector)

    def _take_position_of_rank_0(self, connector: Any) -> None:
        """Lets the trainer resume where that of rank 0 does. It has those weights, and is about to load the rest."""
        checkpoint = connector._loaded_checkpoint
        own = {key: checkpoint[key] for key in _POSITION_KEYS if key in checkpoint}
        if "optimizer_states" in checkpoint:
            own["optimizer_states"] = [{**state, "state": {}} for state in checkpoint["optimizer_states"]]
        first = self._run.agree(own)
        if first.get("global_step") != own.get("global_step"):
            log.info("rank %d begins at step %d, as rank 0 does", self._run.rank, first.get("global_step", 0))
            connector._loaded_checkpoint = first

    def on_train_start(self, trainer: Any, module: Any) -> None:
        """Starts the run. A restarted rank moves the trainer to its saved batch, or stops it if it had finished."""
        self._saved_position.update(self._attach(trainer, module))
        self._run.start()
        if not self._saved_position:
            self._run.steps = self._count_own_steps(trainer.fit_loop.epoch_loop._batches_that_stepped)
            return
        trainer.fit_loop.load_state_dict(self._saved_position["loop"])
        if self._saved_position.get("reopened"):
            # A finished training goes on. The trainer has counted its last epoch, so it begins with a new epoch.
            trainer.fit_loop.epoch_loop.batch_progress.reset_on_run()
        if "resized" in self._saved_position:
            self._rescale_loop_counts(self._saved_position["resized"], self._saved_position["steps"])
        if self._saved_position["ended"]:
            self._restore_stateful_objects()
            trainer.should_stop = True
        else:
            self._resume_at_saved_batch()

    def on_train_epoch_start(self, trainer: Any, module: Any) -> None:
        self._set_epoch_of_dividers()

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        """Begins the run's step. At the first batch after a restart, it first restores the other callbacks again."""
        if self._saved_position:
            # Their hooks for the start of the epoch have run a second time, and may have changed their state.
            self._restore_stateful_objects()
            self._saved_position = {}
        if not self._is_skipping:
            super().on_train_batch_start(trainer, module, batch, index)

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        """Ends the run's step if the optimizers have stepped. Merges the ranks' models if a checkpoint is due."""
        if not self._is_skipping:
            self._record_loss(trainer, outputs)
        if trainer.global_step == self._global_step_before:
            return  # The gradients still accumulate.
        self._global_step_before = trainer.global_step
        if self._is_in_step:
            self._end_step()
        steps = trainer.global_step if self._counts_all_ranks else self._run.steps
        if trainer.log_every_n_steps and steps % trainer.log_every_n_steps == 0:
            self._report_metrics(trainer)
        if any(trainer.global_step % interval == 0 for interval in self._list_checkpoint_intervals()):
            self._run.merge(may_lag=True)

    def on_exception(self, trainer: Any, module: Any, error: BaseException) -> None:
        """Lets the run save its state when SIGTERM ends the trainer between two steps. ``begin_step`` does that."""
        has_training_ended = self._refuses_fit
        if _is_sigterm(error) and not (self._is_in_step or self._is_within_round or has_training_ended):
            self._run.begin_step()

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        """Merges the ranks' models, so that the callbacks at the end of the epoch get the common model."""
        self._is_in_step = False
        self._run.merge(may_lag=True)
