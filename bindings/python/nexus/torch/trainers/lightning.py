"""The callbacks for the ``Trainer`` of Lightning."""

from __future__ import annotations

import inspect
import logging
import math
import operator
import os
import sys
import warnings
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from functools import cache
from itertools import count, islice, product
from typing import Any
from weakref import WeakKeyDictionary

from nexus._classes import is_class
from nexus.torch.explicit import DiLoCo, Epoch, Refusal, Share, Stream, find_length
from nexus.torch.trainers.common import (
    SCHEDULERS_KEY,
    MetricReporter,
    Rounds,
    count_shared_batches,
    divide_rounding_up,
    is_first_start,
    is_shared,
    requiring_checkpoint,
    wrap_method,
)

#: The place of ``ckpt_path`` among the positional arguments of ``Trainer.fit``.
_CKPT_PATH_INDEX = 4
#: The values of ``ckpt_path`` that are no paths.
_CKPT_KEYWORDS = ("last", "best", "hpc")
#: The parts of a checkpoint that say how far the training is.
_POSITION_KEYS = ("epoch", "global_step", "loops", "lr_schedulers")
#: By so many steps, rounding may shift the position in an epoch when a job continues with another number of ranks.
_ROUNDING_STEPS_MAX = 2
#: The module of the class ``Trainer`` is the name of its package, followed by this suffix.
_TRAINER_MODULE_SUFFIX = ".trainer.trainer"
log = logging.getLogger("nexus")


class _LightningCallback:
    """The base class of the ``Callback`` that lets a ``Trainer`` train with DiLoCo.

    The methods ``on_...`` are callback events. The other public methods replace methods of the trainer or of its parts.
    Each of these gets the original method as its first argument.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        """Hooks into the trainer's strategy, to divide the training data and to end the run."""
        self._run = run
        self._trainer = trainer
        self._meter = MetricReporter(run)
        # An elastic job sets this when ``fit`` begins, and a fixed job when the training ends.
        self._refuses_fit = False
        self._is_in_step = False  # A step has begun. With gradient accumulation, it lasts several batches.
        self._global_step_before = 0  # The trainer's ``global_step`` before the current step.
        self._initial_schedulers: list[Any] = []
        wrap_method(trainer, "fit", self.fit)
        wrap_method(trainer.strategy, "process_dataloader", self.process_dataloader)
        wrap_method(trainer.strategy, "on_train_end", self.finish)

    def __reduce__(self) -> Any:
        """Gives a copied or pickled trainer a plain ``Callback``, which does nothing, in place of this callback."""
        _implementation, plain_callback_class = type(self).__bases__
        return plain_callback_class, ()

    def fit(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.fit``: only rank 0 needs the file of ``ckpt_path``."""
        is_positional = len(arguments) > _CKPT_PATH_INDEX
        path = arguments[_CKPT_PATH_INDEX] if is_positional else options.pop("ckpt_path", None)
        if self._run.rank and path and not (path in _CKPT_KEYWORDS or "://" in str(path) or os.path.exists(path)):
            path = None

        def fit_from(path: Any) -> Any:
            if is_positional:
                return original(*arguments[:_CKPT_PATH_INDEX], path, *arguments[_CKPT_PATH_INDEX + 1 :], **options)
            return original(*arguments, **options, **({"ckpt_path": path} if path else {}))

        return self._fit(fit_from, path)

    def _fit(self, fit_from: Any, path: Any) -> Any:
        return fit_from(path)

    def process_dataloader(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Strategy.process_dataloader``: lets a training loader give only the batches of this rank."""
        loader = original(*arguments, **options)
        if self._trainer.training:
            return self._prepare_train_loader(loader)
        return loader

    def _prepare_train_loader(self, loader: Any) -> Any:
        """Returns the loader from which the trainer gets the batches of this rank."""
        raise NotImplementedError

    def _refuse_second_fit(self) -> None:
        if self._refuses_fit:
            raise Refusal("trainer.fit was called before: with diloco, a job trains once")

    def _register_schedulers(self) -> None:
        """Puts the trainer's current schedulers into the run's state. Other callbacks may replace them at any step."""
        self._run.state[SCHEDULERS_KEY] = [config.scheduler for config in self._trainer.lr_scheduler_configs]

    def _attach(self, trainer: Any, module: Any) -> dict[str, Any]:
        """Gives the run the model, the optimizers, the schedulers and the length of the training.

        Returns the saved position of a restarted rank of a fixed job, and otherwise an empty dict.
        """
        estimated_steps = trainer.estimated_stepping_batches
        total_steps = estimated_steps if 0 < estimated_steps < math.inf else 0
        # The epochs decide the length only without ``max_steps``. For Lightning, -1 means that there is no limit.
        epochs = max(trainer.max_epochs or 0, 0) if trainer.max_steps < 0 else 0
        saved_position = self._run.attach(
            module, trainer.optimizers, total=total_steps, epochs=epochs, own_total=self._count_own_steps(total_steps)
        )
        self._register_schedulers()
        self._initial_schedulers = list(self._run.state[SCHEDULERS_KEY])
        return saved_position

    def _count_own_steps(self, total_steps: int) -> int:
        """Returns how many of the training's steps this rank computes, or 0 if that is not known."""
        return 0

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        """Begins the run's step at the first batch of a step. There the run may save or restore its state.

        Here the trainer has done all that belongs to the last step, including its validation and its checkpoint.
        """
        if self._is_in_step:
            return
        self._register_schedulers()
        self._run.begin_step()
        self._global_step_before = trainer.global_step
        self._is_in_step = True

    def _record_loss(self, trainer: Any, outputs: Any) -> None:
        """Adds the loss in the outputs of ``training_step`` to the job's loss metric."""
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        if loss is not None:
            # The trainer has divided the loss by the number of accumulated batches.
            self._meter.add_loss(loss * trainer.accumulate_grad_batches)

    def _end_step(self) -> None:
        """Tells the run that the optimizers have stepped, and reports the loss if a report is due."""
        self._is_in_step = False
        self._run.step()
        self._meter.report_loss()

    def _list_checkpoint_intervals(self) -> list[int]:
        """Returns the ``every_n_train_steps`` of each checkpoint callback that saves by steps."""
        intervals = [getattr(callback, "_every_n_train_steps", 0) for callback in self._trainer.checkpoint_callbacks]
        return [interval for interval in intervals if interval]

    def _report_metrics(self, trainer: Any) -> None:
        """Reports the trainer's logged values as metrics of the job. The loss is reported with the steps instead."""
        self._meter.report({name: value for name, value in trainer.callback_metrics.items() if name != "loss"})

    def on_validation_start(self, trainer: Any, module: Any) -> None:
        """Merges the ranks' models, so that the validation and its checkpoints get the common model.

        There is no merge in the middle of a step, while gradients accumulate.
        """
        if not self._is_in_step:
            self._run.merge(may_lag=True)

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        """Reports the results as metrics of the job, except those of the sanity check before the training."""
        if not trainer.sanity_checking:
            self._report_metrics(trainer)

    on_test_end = on_validation_end

    def on_train_end(self, trainer: Any, module: Any) -> None:
        """Reports the last metrics, and gives the rank the common model before other callbacks end the training."""
        self._meter.report_loss(now=True)
        self._report_metrics(trainer)
        self._refuses_fit = True
        if self._run.state[SCHEDULERS_KEY] != self._initial_schedulers:
            # A callback has replaced the schedulers. A restarted trainer would not make those again to restore them.
            self._run.state[SCHEDULERS_KEY] = []
        if self._run.replaying:
            # The training was over before this rank started.
            self._run.finish()
        else:
            self._run.merge()

    def finish(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces ``Strategy.on_train_end``: ends the run after all callbacks and the module have ended the training.

        The run must not end earlier, because they may give the model averaged weights.
        """
        original(*arguments, **options)
        self._run.finish()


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


def _set_all_counts(tracker: Any, count: int) -> None:
    """Sets a progress tracker of Lightning to ``count`` completed epochs or batches, with no further one begun."""
    tracker.ready = count
    tracker.started = count
    tracker.processed = count
    tracker.completed = count


def _rescale_progress(progress: Any, total_factor: float, count_in_epoch: int) -> None:
    """Multiplies the total counts of a Lightning progress object, and sets its counts of the current epoch."""
    vars(progress.total).update({name: round(count * total_factor) for name, count in vars(progress.total).items()})
    vars(progress.current).update(dict.fromkeys(vars(progress.current), count_in_epoch))


class _LoaderStandIn:
    """A stand-in for the training loader that has the length of all ranks' batches, but loads only those of this rank.

    It has the type and the public attributes of the real loader.
    """

    def __init__(self, loader: Any, length: int | None, iterate: Callable[[Any], Iterator[Any]]):
        """``length`` counts the batches of all ranks in an epoch. ``iterate`` yields those that the trainer gets."""
        self._loader = loader
        self._length = length
        self._iterate = iterate

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """The class of the real loader, so that ``isinstance`` takes this stand-in for a loader."""
        return type(self._loader)

    def __getattr__(self, name: str) -> Any:
        """Returns a public attribute of the real loader."""
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._loader, name)

    def __len__(self) -> int:
        if self._length is None:
            raise TypeError("the data has no length")
        return self._length

    def __iter__(self) -> Iterator[Any]:
        return self._iterate(self._loader)


def _copy_container(batch: Any) -> Any:
    """Returns a batch with the same tensors, from which a hook may remove entries without harm to the original."""
    return copy(batch) if isinstance(batch, (Mapping, list)) else batch


def _is_sigterm(error: BaseException) -> bool:
    return is_class(type(error), "lightning.SIGTERMException", "pytorch_lightning.SIGTERMException")


class _FixedLightningCallback(_LightningCallback):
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
        return _copy_container(self._last_batch)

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
        return _copy_container(self._last_outputs)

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
            return _copy_container(self._last_outputs)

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
        return _copy_container(self._last_outputs)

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
            yield _copy_container(step_batches[offset % len(step_batches)])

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
        return _LoaderStandIn(loader, length, lambda divided: self._iterate_rounds(divided, length))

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
            _set_all_counts(tracker, tracker.processed)
        batch_progress = loop.epoch_loop.batch_progress
        for tracker in (batch_progress.total, batch_progress.current):
            _set_all_counts(tracker, tracker.completed)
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


def _drop_gradients_if_void(run: DiLoCo, optimizer: Any) -> None:
    """Drops the optimizer's gradients if the current batch is void, which means that it must not change the weights."""
    if not run.is_void:
        return
    for group in optimizer.param_groups:
        for parameter in group["params"]:
            parameter.grad = None


@cache
def _drop_void_gradients_after_scaler(run: DiLoCo, optimizer: Any) -> None:
    """Registers, only once, a hook in ``optimizer.step`` that drops the gradients of a batch that does not count.

    A gradient scaler fails unless it has seen gradients, and it sees those of a fused optimizer only right before the
    step. So they cannot be dropped earlier.
    """
    optimizer.register_step_pre_hook(lambda *_: _drop_gradients_if_void(run, optimizer))


def _replace_batch_index(loop: Any, convert: Callable[[int], int]) -> None:
    """Converts the ``batch_idx`` of a loop, which its hooks get. That is a property, so the loop gets a subclass."""
    index = property(lambda self: convert(self.batch_progress.current.ready - 1))
    loop.__class__ = type(type(loop).__name__, (type(loop),), {"batch_idx": index})


class _ElasticLightningCallback(_LightningCallback):
    """The callback for an elastic job, in which the ranks come and go, and lease their steps from a coordinator.

    The *progress* of the group counts the leased steps of all ranks, and the trainer's ``global_step`` follows it.
    After a computed step, the trainer *passes* the steps of other ranks: its hooks and loggers get the last batch again.

    Lightning ends an epoch, and validates, by the number of this rank's batches. So after each step the callback
    fetches the batches of the next step, and tells the trainer if there are none.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        """Hooks into the trainer's loop, and into its decision when to validate."""
        super().__init__(run, trainer)
        self._loader: Any = None
        self._epoch: Epoch | None = None
        self._pending_batches: deque[Any] = deque()  # The batches that the current step still needs.
        self._handled_progress = 0  # The progress of the group that the trainer's ``global_step`` stands for.
        self._batch_position = 0  # The batches of all ranks in this epoch, as of the last step.
        # Both count for this rank only. With manual optimization, a leased step has any number of optimizer steps.
        self._leased_steps = 0
        self._optimizer_steps = 0
        self._is_validation_due = False
        self._has_trained = False  # This rank has made a step that was not void.
        self._first_step = 0  # The progress of the checkpoint from which the trainer resumes.
        self._last_step: tuple[Any, Any] | None = None  # Its outputs and its batch, until the trainer has passed on.
        self._is_passing = False
        self._has_begun = False
        wrap_method(trainer.fit_loop.epoch_loop, "_should_check_val_fx", self.should_validate)
        wrap_method(trainer.fit_loop.epoch_loop, "on_advance_end", self.end_batch)
        wrap_method(trainer._checkpoint_connector, "restore_loops", self.restore_loops)
        _replace_batch_index(trainer.fit_loop.epoch_loop, self._find_batch_index)

    def _fit(self, fit_from: Any, path: Any) -> Any:
        """Trains. A checkpoint of the trainer counts only at the first start; later the group knows the position."""
        self._refuse_second_fit()
        self._refuses_fit = True
        path = path if is_first_start(self._run) else None
        with requiring_checkpoint(lambda: bool(path) and self._run.rank == 0 and not self._has_begun):
            return fit_from(path)

    def restore_loops(self, original: Any, /) -> None:
        """Replaces Lightning's return to the place of a checkpoint: the trainer catches up instead, as a late rank."""
        trainer = self._trainer
        checkpoint = trainer._checkpoint_connector._loaded_checkpoint
        if trainer.state.fn != "fit":
            original()
        elif trainer.lightning_module.automatic_optimization:
            self._first_step = checkpoint.get("global_step", 0)
        elif "loops" in checkpoint:
            self._first_step = checkpoint["loops"]["fit_loop"]["epoch_loop.batch_progress"]["total"]["processed"]

    def should_validate(self, original: Any, /, *arguments: Any, **options: Any) -> bool:
        """Replaces Lightning's check whether to validate after a batch: it counts the batches of all ranks.

        Lightning still decides if the trainer is stopping, or validates by time.
        """
        trainer = self._trainer
        if trainer.should_stop or getattr(trainer, "_val_check_time_interval", None):
            return bool(original(*arguments, **options))
        return self._is_validation_due and bool(trainer.fit_loop.epoch_loop._should_check_val_epoch())

    def _prepare_train_loader(self, loader: Any) -> Any:
        """Returns a stand-in for the loader that yields this rank's batches. Refuses a stream without a known end."""
        self._run.divide(loader)  # In an elastic job, this call undoes a division among the processes of the rank.
        trainer = self._trainer
        length = find_length(loader)
        if length is None:
            limit = trainer.limit_train_batches
            length = limit if isinstance(limit, int) else trainer.max_steps * trainer.accumulate_grad_batches
        if length < 0:
            raise Refusal(
                "with gang.elastic the ranks must know where a stream ends: give the trainer max_steps or an "
                "integer in limit_train_batches, or give the dataset a length"
            )
        self._loader = loader
        return _LoaderStandIn(loader, length, self._iterate_leased_batches)

    def _describe_steps(self) -> dict[str, Any]:
        """Returns the arguments that tell the run what the steps of an epoch consist of."""
        trainer = self._trainer
        limit = trainer.num_training_batches
        return {"loader": self._loader, "per_step": trainer.accumulate_grad_batches, "limit": limit}

    def _iterate_leased_batches(self, loader: Any) -> Iterator[Any]:
        """Enters the trainer's current epoch, and yields the batches that the coordinator assigns to this rank."""
        trainer = self._trainer
        if len(trainer.fit_loop._combined_loader.flattened) > 1:
            raise Refusal(
                "with gang.elastic the ranks share the batches of one loader, but the trainer has several: join "
                "their datasets, or remove gang.elastic"
            )
        self._register_schedulers()
        epoch = self._run.lease(epoch=trainer.current_epoch, **self._describe_steps())
        self._epoch = epoch
        if epoch.joined is not None:
            # A rank that has just joined does not log or save for the earlier steps.
            self._handled_progress = epoch.joined
        self._pending_batches = deque(epoch.next_step())
        self._batch_position = 0
        # After each step, ``on_train_batch_end`` puts the batches of the next step here.
        while self._pending_batches:
            yield self._pending_batches.popleft()

    def _find_batch_index(self, own_index: int) -> int:
        """Returns the index of the last begun batch among those of all ranks. Lightning counts those of this rank."""
        if self._epoch is None or not self._trainer.lightning_module.automatic_optimization:
            return own_index  # A script that runs its optimizers itself may accumulate by this index.
        per_step = self._trainer.accumulate_grad_batches
        begun = max(self._handled_progress - self._epoch.origin, 0) * per_step + (own_index + 1) % per_step
        return int(min(begun, self._trainer.num_training_batches)) - 1

    def on_train_start(self, trainer: Any, module: Any) -> None:
        """Starts the run, and moves the trainer to the epoch of the group. A rank that joins late skips the others."""
        self._has_begun = True
        self._attach(trainer, module)
        self._run.begin_at(self._first_step, **self._describe_steps())
        self._run.start()
        for callback in trainer.callbacks:
            if hasattr(callback, "finetune_function"):
                # A fine-tuning callback unfreezes layers in certain epochs, so it must see the skipped epochs.
                for skipped_epoch, optimizer in product(range(self._run.epoch), trainer.optimizers):
                    callback.finetune_function(module, skipped_epoch, optimizer)
        epoch_progress = trainer.fit_loop.epoch_progress
        for tracker in (epoch_progress.total, epoch_progress.current):
            _set_all_counts(tracker, self._run.epoch)

    def on_before_optimizer_step(self, trainer: Any, module: Any, optimizer: Any) -> None:
        """Drops the gradients of a batch that does not count (is void), such as one of a rank that is catching up.

        This is the event for it, because Lightning's closure computes the gradients within the optimizer's step.
        """
        has_scaler = getattr(trainer.precision_plugin, "scaler", None) is not None
        if has_scaler and getattr(optimizer, "_step_supports_amp_scaling", False):
            _drop_void_gradients_after_scaler(self._run, optimizer)
        else:
            _drop_gradients_if_void(self._run, optimizer)

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        if not self._is_passing:
            super().on_train_batch_start(trainer, module, batch, index)

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        """After the last batch of a step: ends the run's step, and fetches the next one."""
        if self._is_passing:
            return
        self._record_loss(trainer, outputs)
        epoch = self._epoch
        self._is_validation_due = False
        is_last_batch = trainer.fit_loop.epoch_loop._num_ready_batches_reached()
        still_accumulates = bool(self._pending_batches) and not is_last_batch
        if epoch is None or still_accumulates:
            return

        if not self._has_trained:
            self._has_trained = not self._run.is_void
        self._end_step()  # The step counts even if the trainer has skipped the optimizers.
        self._leased_steps += 1
        self._optimizer_steps += trainer.global_step - self._global_step_before

        self._fetch_next_step(trainer, epoch, is_last_batch)
        self._last_step = outputs, batch
        self._count_to(min(self._handled_progress + 1, self._find_reached_progress(epoch)))

    def end_batch(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces Lightning's last call for a batch, in which it validates: first passes the steps of other ranks."""
        last_step, self._last_step = self._last_step, None
        if last_step and self._epoch is not None:
            self._pass_steps(self._epoch, *last_step)
            self._decide_on_validation(self._trainer, self._epoch)
        original(*arguments, **options)

    def _find_reached_progress(self, epoch: Epoch) -> int:
        """Returns the progress of the group, up to ``max_steps``."""
        if self._has_reached_max_steps(epoch) and self._optimizer_steps:
            return divide_rounding_up(self._trainer.max_steps * self._leased_steps, self._optimizer_steps)
        return epoch.progress

    def _pass_steps(self, epoch: Epoch, outputs: Any, batch: Any) -> None:
        """Calls the hooks and loggers for each step that other ranks have made, or until a hook stops the trainer."""
        trainer = self._trainer
        loggers, calls = trainer._logger_connector, _find_package(trainer).trainer.call
        per_step = trainer.accumulate_grad_batches
        reached = self._find_reached_progress(epoch)
        if self._run.replaying:
            self._count_to(reached)

        def call_hooks(name: str, *arguments: Any) -> None:
            calls._call_callback_hooks(trainer, name, *arguments)
            calls._call_lightning_module_hook(trainer, name, *arguments)

        self._is_passing = True
        while self._handled_progress < reached and not (trainer.should_stop and trainer.fit_loop._can_stop_early):
            first = (self._handled_progress - epoch.origin) * per_step
            indices = range(first, min(first + per_step, max(trainer.num_training_batches, first + 1)))
            for index in indices:
                loggers.on_batch_start(batch)
                call_hooks("on_train_batch_start", _copy_container(batch), index)
                if index == indices[-1]:
                    self._count_to(self._handled_progress + 1)
                call_hooks("on_train_batch_end", _copy_container(outputs), _copy_container(batch), index)
                loggers.on_batch_end()
            loggers.update_train_step_metrics()
        self._is_passing = False

    def _fetch_next_step(self, trainer: Any, epoch: Epoch, is_last_batch: bool) -> None:
        """Fetches the batches of this rank's next step, or ends the epoch if no step follows."""
        if is_last_batch or self._has_reached_max_steps(epoch):
            epoch.close()
        else:
            self._pending_batches = deque(epoch.next_step())
        is_cut_short = self._has_reached_max_steps(epoch) and epoch.progress < epoch.origin + len(epoch)
        has_group_ended_epoch = not self._pending_batches and epoch.is_over
        if has_group_ended_epoch and not is_last_batch and not is_cut_short:
            # Lightning expects more batches, so it has not done what it does at the last batch of an epoch.
            loop = trainer.fit_loop.epoch_loop
            loop.batch_progress.is_last_batch = True
            loop.update_lr_schedulers("epoch", update_plateau_schedulers=False)

    def _to_global_step(self, progress: int) -> int:
        """Converts the steps that all ranks have trained (``progress``) to Lightning's count of optimizer steps.

        With manual optimization a step may have any number of optimizer steps, so this rank's ratio is used.
        """
        return progress * self._optimizer_steps // self._leased_steps

    def _has_reached_max_steps(self, epoch: Epoch) -> bool:
        """Returns whether the trainer has a ``max_steps``, and all ranks together have made that many steps."""
        max_steps = self._trainer.max_steps
        return bool(max_steps >= 0 and self._to_global_step(epoch.progress) >= max_steps)

    def _count_to(self, progress: int) -> None:
        """Moves ``global_step`` to a progress. Reports the metrics if the trainer logs there, and merges if it saves."""
        trainer = self._trainer
        has_advanced = progress > self._handled_progress
        self._handled_progress = max(self._handled_progress, progress)
        step = self._to_global_step(self._handled_progress)
        if trainer.max_steps >= 0:
            step = min(step, trainer.max_steps)

        # Lightning reads ``global_step`` from one of these two counts.
        loop = trainer.fit_loop.epoch_loop
        loop.automatic_optimization.optim_progress.optimizer.step.total.completed = step
        loop.manual_optimization.optim_step_progress.total.completed = step
        # This count is the step that loggers see. The trainer adds 1 after this batch.
        loop._batches_that_stepped = max(self._handled_progress - 1, 0)

        if self._has_trained and trainer.log_every_n_steps and step % trainer.log_every_n_steps == 0:
            self._report_metrics(trainer)
        if has_advanced and any(step % interval == 0 for interval in self._list_checkpoint_intervals()):
            self._run.merge(may_lag=True)

    def _decide_on_validation(self, trainer: Any, epoch: Epoch) -> None:
        """Marks a validation as due if the batches of all ranks have passed a multiple of the validation interval."""
        epoch_length = trainer.num_training_batches
        if trainer.fit_loop.epoch_loop._num_ready_batches_reached():
            position = epoch_length
        else:
            # Only the last batch of this rank may reach the end of the epoch, and the position never goes back.
            group_batches = (epoch.progress - epoch.origin) * trainer.accumulate_grad_batches
            position = max(min(group_batches, epoch_length - 1), self._batch_position)

        counts_across_epochs = trainer.check_val_every_n_epoch is None
        offset = epoch.number * epoch_length if counts_across_epochs else 0
        interval = trainer.val_check_batch
        self._is_validation_due = (offset + position) // interval > (offset + self._batch_position) // interval
        self._batch_position = position

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        """Ends the epoch for all ranks. If a rank other than rank 0 stops early, only that rank leaves the epoch."""
        if self._epoch is not None:
            stops_alone = trainer.should_stop and self._run.rank != 0
            self._epoch.close(for_all=not stops_alone)
        self._epoch = None
        self._is_in_step = False


def _find_package(trainer: Any) -> Any:
    """Returns the package from which the trainer comes: ``lightning.pytorch`` or ``pytorch_lightning``."""
    modules = [cls.__module__ for cls in type(trainer).__mro__]
    trainer_module = next(module for module in modules if module.endswith(_TRAINER_MODULE_SUFFIX))
    return sys.modules[trainer_module.removesuffix(_TRAINER_MODULE_SUFFIX)]


def connect(run: DiLoCo, trainer: Any) -> None:
    """Adds the DiLoCo callback to a trainer. Raises :class:`Refusal` if the trainer cannot train with DiLoCo."""
    package = _find_package(trainer)
    strategy = trainer.strategy
    device_count = max(trainer.num_devices * trainer.num_nodes, strategy.world_size)
    if isinstance(strategy, (package.strategies.DeepSpeedStrategy, package.strategies.FSDPStrategy)):
        raise Refusal(
            f"Nexus cannot reach the weights in a {type(strategy).__name__}: use ModelParallelStrategy with "
            "fully_shard, which is FSDP2"
        )
    if device_count != run.processes:
        raise Refusal(
            f"the trainer has the strategy {type(strategy).__name__} with {device_count} devices, and the rank has "
            f"{run.processes} processes. For a parallel training of its own, submit the job with --processes instead "
            "of launch: torchrun, and give the trainer as many devices; otherwise give it devices=1"
        )

    # The class gets its base ``Callback`` here, because this module does not import Lightning.
    implementation = _ElasticLightningCallback if run.is_elastic else _FixedLightningCallback
    callback_class = type("DiLoCoCallback", (implementation, package.Callback), {})
    callback = callback_class(run, trainer)
    # As the first callback, it lets the other callbacks see the common model.
    trainer.callbacks.insert(0, callback)
    # Only the first process of rank 0 logs.
    package.utilities.rank_zero_only.rank = run.rank * run.processes + run.process
