"""The callback for an elastic job."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import cache
from itertools import product
from typing import Any

from nexus.torch.explicit import DiLoCo, Epoch, Refusal, find_length
from nexus.torch.trainers.common import divide_rounding_up, is_first_start, requiring_checkpoint, wrap_method
from nexus.torch.trainers.lightning.callback import (
    LightningCallback,
    LoaderStandIn,
    copy_container,
    find_package,
    set_all_counts,
)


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


class ElasticLightningCallback(LightningCallback):
    """The callback for an elastic job, in which the ranks come and go, and lease their steps from a coordinator.

    The *progress* of the group counts the leased steps of all ranks, and the trainer's ``global_step`` follows it.
    After a computed step, it *passes* the steps of other ranks: its hooks and loggers get the last batch again.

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
        return LoaderStandIn(loader, length, self._iterate_leased_batches)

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
            set_all_counts(tracker, self._run.epoch)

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
        loggers, calls = trainer._logger_connector, find_package(trainer).trainer.call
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
                call_hooks("on_train_batch_start", copy_container(batch), index)
                if index == indices[-1]:
                    self._count_to(self._handled_progress + 1)
                call_hooks("on_train_batch_end", copy_container(outputs), copy_container(batch), index)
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
        """Moves ``global_step`` to a progress. Reports the metrics if the trainer logs there; merges if it saves."""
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
