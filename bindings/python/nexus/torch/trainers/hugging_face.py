"""The callbacks for the ``Trainer`` of Hugging Face Transformers."""

from __future__ import annotations

import dataclasses
import json
import logging
import math
import os
import sys
import tempfile
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

import torch
from torch.utils.data import IterableDataset

from nexus.torch.explicit import DiLoCo, Refusal, Share, Stream, find_length
from nexus.torch.trainers.common import (
    SCALER_KEY,
    SCHEDULERS_KEY,
    MetricReporter,
    divide_rounding_up,
    find_next_step,
    refuse_resuming,
    wrap_method,
)

#: The fields of a ``TrainerState`` by which the trainer knows its best checkpoint.
_BEST_CHECKPOINT_FIELDS = ("best_metric", "best_model_checkpoint", "best_global_step", "log_history")
#: The trainer's method that computes the length of the training. Its first result is the number of epochs.
_TRAINING_LENGTH_METHOD = "set_initial_training_values"
log = logging.getLogger("nexus")


class _HuggingFaceCallback:
    """The base class of the ``TrainerCallback`` that lets a ``Trainer`` train with DiLoCo.

    The methods ``on_...`` are callback events. ``WRAPPED`` names the methods that replace the trainer's methods of the
    same name. Each of these gets the trainer's original method as its first argument.
    """

    WRAPPED: tuple[str, ...] = ("train", "training_step", "get_train_dataloader")

    def __init__(self, run: DiLoCo, trainer: Any):
        self._run = run
        self._trainer = trainer
        self._meter = MetricReporter(run)
        self._train_was_called = False
        self._is_step_counted = False  # The run has been told of the current step.
        self._next_epoch = 0

    def train(self, original: Any, /, resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.train``: puts the callback in place, and then trains. Refuses a second call."""
        if self._train_was_called:
            raise Refusal("trainer.train was called before: with diloco, a job trains once")
        self._train_was_called = True
        # As the last callback, this one sees what the other callbacks decide.
        self._trainer.remove_callback(self)
        self._trainer.add_callback(self)
        if self._reference_sync_steps:
            wrap_method(self._trainer.callback_handler, "on_step_end", self._merge_before_reference_sync)

        def train_from(checkpoint: Any) -> Any:
            return original(checkpoint, *arguments, **options)

        return self._train(train_from, resume_from_checkpoint)

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Calls ``train_from`` with the right ``resume_from_checkpoint``. The script has passed ``checkpoint``."""
        raise NotImplementedError

    def training_step(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.training_step``: also adds the loss of this micro-batch to the job's loss metric."""
        loss = original(*arguments, **options)
        self._meter.add_loss(loss, weight=0)
        return loss

    @property
    def _batch_repeats(self) -> int:
        """How many times in a row the loader gives each batch.

        It is above 1 only for the trainers of TRL that generate text. They use the first copy of each batch.
        """
        args = self._trainer.args
        steps_per_generation = getattr(args, "steps_per_generation", 1) or 1
        return int(steps_per_generation * getattr(args, "num_iterations", 1))

    @property
    def _total_epochs(self) -> float:
        """The epochs of the whole training, or 0 if ``max_steps`` decides its length."""
        args = self._trainer.args
        return 0 if args.max_steps > 0 else float(args.num_train_epochs)

    @property
    def _reference_sync_steps(self) -> int:
        """The steps between two updates of TRL's reference model, or 0 if that model is never updated."""
        args = self._trainer.args
        return int(args.ref_model_sync_steps) if getattr(args, "sync_ref_model", False) else 0

    def _merge_before_reference_sync(
        self, original: Any, /, args: Any, state: Any, *others: Any, **options: Any
    ) -> Any:
        """Replaces ``CallbackHandler.on_step_end``: merges the ranks' models before TRL updates its reference model.

        The reference model then follows the common model, so it is the same on all ranks.
        """
        if state.global_step % self._reference_sync_steps == 0:
            self._count_step()
            self._run.merge()
        return original(args, state, *others, **options)

    def _find_other_modules(self) -> dict[str, torch.nn.Module]:
        """Returns the modules that the trainer has beside its model, such as a reference model or a teacher."""
        return {
            f"trainer.{name}": value
            for name, value in vars(self._trainer).items()
            if isinstance(value, torch.nn.Module) and name not in ("model", "model_wrapped")
        }

    def _start_run(self, state: Any, trainer_objects: dict[str, Any]) -> None:
        """Starts the run with the model, optimizer and scheduler that ``on_train_begin`` has got, and the scaler."""
        scheduler = trainer_objects["lr_scheduler"]
        self._run.attach(
            self._trainer.model,
            trainer_objects["optimizer"],
            total=state.max_steps,
            others=self._find_other_modules(),
            epochs=self._total_epochs,
        )
        schedulers = [scheduler] if scheduler else []
        self._run.state.update({SCHEDULERS_KEY: schedulers, SCALER_KEY: self._trainer.accelerator.scaler})
        self._run.start()

    def _count_step(self) -> None:
        """Tells the run that the optimizer has stepped, and reports the loss. A second call in a step does nothing."""
        if self._is_step_counted:
            return
        self._is_step_counted = True
        self._run.step()
        self._meter.count_step()
        self._meter.report_loss()

    def _begin_step(self) -> None:
        """Tells the run that a new step begins, which ``_count_step`` has yet to count."""
        self._is_step_counted = False
        self._run.begin_step()

    def _warn_of_lost_best_checkpoint(self, args: Any) -> None:
        """Warns that this rank lacks its best checkpoint, if the trainer is to load that checkpoint at the end."""
        if args.load_best_model_at_end:
            log.warning(
                "the best checkpoint of rank %d has stayed on another worker or in a former job, so the rank "
                'may end with another model than the best one. To prevent that, set output_dir="checkpoints"',
                self._run.rank,
            )

    def _merge_before_model_is_used(self, args: Any, control: Any) -> None:
        """Merges the ranks' models if the trainer is about to evaluate, save or stop, so that it uses the common model.

        Only rank 0 saves checkpoints, unless each rank needs them to load the best model at the end.
        """
        if control.should_evaluate or control.should_save or control.should_training_stop:
            self._run.merge(may_lag=not control.should_training_stop)
        if self._run.rank != 0 and not args.load_best_model_at_end:
            control.should_save = False

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        """Reports the trainer's logged values as metrics of the job. The loss is reported with the steps instead."""
        self._meter.report({name: value for name, value in logs.items() if name != "loss"})

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Reports the last loss, and ends the run, which gives all ranks the common model."""
        self._meter.report_loss(now=True)
        self._run.finish()


class _DividedLoader(NamedTuple):
    """The training loader after its batches were divided among the ranks."""

    loader: Any
    undivided_length: int  # The batches of all ranks in an epoch.
    share: Share  # The sampler that selects the batches of this rank.


class _FixedHuggingFaceCallback(_HuggingFaceCallback):
    """The callback for a fixed job, in which each rank trains on its share of the data.

    A restarted rank lets the trainer resume in its usual way, from a temporary checkpoint folder that only says at
    which step the rank was.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        # For each loader that is in use, the object that selects the batches of this rank.
        self._dividers: WeakValueDictionary[int, Share | Stream] = WeakValueDictionary()
        self._divided_loader: _DividedLoader | None = None
        self._has_begun_first_epoch = False
        # What ``_read_position`` has returned before a restart. It is empty from the next step on.
        self._saved_position: dict[str, Any] = {}
        self._epoch_start_step = 0

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Joins the other ranks and trains: from the script's checkpoint, or after a restart from the saved step."""
        trainer = self._trainer
        if trainer.optimizer is None and not trainer.is_fsdp_enabled:
            # The optimizer may train more than the model, such as the weights of a loss.
            trainer.create_optimizer()
        self._saved_position = self._run.attach(trainer.model, trainer.optimizer, read_loop=self._read_position)
        if not self._saved_position:
            return train_from(checkpoint)

        trainer_state = self._make_trainer_state_for_restart()
        with tempfile.TemporaryDirectory(dir=Path(os.environ["NEXUS_TASK_FILE"]).parent) as folder:
            Path(folder, "trainer_state.json").write_text(json.dumps(trainer_state))

            def load_weights(original: Any, path: Any, *others: Any, **options: Any) -> Any:
                """Loads a checkpoint, except the temporary folder: the run has already restored the weights."""
                return None if path == folder else original(path, *others, **options)

            wrap_method(trainer, "_load_from_checkpoint", load_weights)
            trainer.args.ignore_data_skip = False
            return train_from(folder)

    def _make_trainer_state_for_restart(self) -> dict[str, Any]:
        """Returns the content of a ``trainer_state.json`` that makes the trainer continue at the saved position."""
        saved = self._saved_position
        trainer_state: dict[str, Any] = json.loads(saved["trainer"])
        if "resized" in saved or "resumed" in saved:
            self._convert_step_of_former_job(trainer_state)
        best_checkpoint = trainer_state.get("best_model_checkpoint")
        if best_checkpoint and not Path(best_checkpoint).is_dir():
            self._warn_of_lost_best_checkpoint(self._trainer.args)
        if saved.get("stream"):
            # The trainer assumes that each epoch of a stream without a length has max_steps steps.
            self._next_epoch, self._epoch_start_step = saved["stream"]
            trainer_state["global_step"] += self._next_epoch * self._trainer.args.max_steps - self._epoch_start_step
        if saved["ended"]:
            # The trainer makes a step even if it resumes at its last step, so it resumes far beyond its last epoch.
            trainer_state["global_step"] = sys.maxsize * (trainer_state["max_steps"] + 1)
        return trainer_state

    def _convert_step_of_former_job(self, trainer_state: dict[str, Any]) -> None:
        """Sets ``global_step`` to the step at which this job continues a former job, which may have had another size.

        The run computes that step from the length of the new training.
        """
        trainer = self._trainer
        args = trainer.args
        saved = self._saved_position
        batches_per_epoch = find_length(trainer.get_train_dataloader()) or 0
        if args.max_steps > 0:
            total_steps = args.max_steps
        else:
            steps_per_epoch = divide_rounding_up(batches_per_epoch, args.gradient_accumulation_steps)
            total_steps = math.ceil(args.num_train_epochs * steps_per_epoch)
        saved.update(self._run.attach(trainer.model, trainer.optimizer, total=total_steps, epochs=self._total_epochs))
        trainer_state["global_step"] = saved.get("steps", trainer_state["global_step"])
        if "resized" in saved and total_steps == trainer_state["max_steps"] and self._run.rank == 0:
            log.warning(
                "max_steps counts the steps of one rank, and the trainer finds its place in the data by its step. "
                "So at this size it %s samples",
                "repeats some" if saved["resized"] > 1 else "leaves out some",
            )

    def get_train_dataloader(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.get_train_dataloader``: in the training, the loader gives only this rank's batches."""
        loader = original(*arguments, **options)
        if not self._train_was_called or self._run.world == 1:
            return loader

        length = find_length(loader)
        divided = self._divided_loader
        is_resuming_in_epoch = bool(self._saved_position) and self._has_begun_first_epoch
        if is_resuming_in_epoch and divided and length is not None and length < divided.undivided_length:
            # The trainer resumes with a loader that lacks the trained batches. It has counted the batches of this rank,
            # but has removed that many from the data of all ranks. So the former loader skips them in its share.
            divided.share.skipped = divided.undivided_length - length
            return divided.loader

        stream = self._run.deal(loader, together=self._batch_repeats, always=True)
        divider = stream or self._run.divide(loader, together=self._batch_repeats)
        if divider:
            self._dividers[id(divider)] = divider
        if divider and self._has_begun_first_epoch:
            divider.begin(self._next_epoch - 1)
        elif isinstance(divider, Share) and length:
            self._divided_loader = _DividedLoader(loader, length, divider)
        return loader

    def _list_stateful_callbacks(self) -> list[Any]:
        """Returns the trainer's callbacks that have a state, such as the callback for early stopping."""
        stateful_class = sys.modules["transformers.trainer_callback"].ExportableState
        callbacks = self._trainer.callback_handler.callbacks
        return [callback for callback in callbacks if isinstance(callback, stateful_class)]

    def _read_position(self) -> dict[str, Any]:
        """Returns what the run must save so that a restarted trainer continues here: its state and its callbacks'."""
        trainer_state = json.dumps(dataclasses.asdict(self._trainer.state), default=float)
        if find_length(self._trainer.callback_handler.train_dataloader):
            stream_position = None
        else:
            # Without a length of the data, the step alone does not tell the epoch.
            current_epoch = self._next_epoch - 1
            stream_position = [current_epoch, self._epoch_start_step]
        callback_states = [callback.state().get("attributes", {}) for callback in self._list_stateful_callbacks()]
        return {"trainer": trainer_state, "stream": stream_position, "callbacks": callback_states}

    def _restore_callbacks(self) -> None:
        """Gives the stateful callbacks the attributes that they had before the restart."""
        for callback, attributes in zip(self._list_stateful_callbacks(), self._saved_position.get("callbacks", ())):
            vars(callback).update(attributes)

    def on_train_begin(self, args: Any, state: Any, control: Any, **trainer_objects: Any) -> None:
        """Starts the run, and gives the trainer and the run the same step. A restarted rank restores its callbacks."""
        self._start_run(state, trainer_objects)
        if self._saved_position:
            saved_step = self._run.steps
            state.global_step = saved_step
            self._trainer._globalstep_last_logged = saved_step
            self._trainer._initial_global_step = saved_step
            self._restore_callbacks()
            if "resumed" in self._saved_position and hasattr(state, "compute_steps"):
                # Logging, evaluating and saving follow the intervals of this script, not those of the former job.
                state.compute_steps(args, state.max_steps)
        elif self._divided_loader and self._run.rank == 0:
            divided = self._divided_loader
            self._warn_of_extra_epochs(args, all_batches=divided.undivided_length, rank_batches=len(divided.loader))
        self._run.steps = state.global_step
        if batches_per_epoch := find_length(trainer_objects["train_dataloader"]):
            steps_per_epoch = divide_rounding_up(batches_per_epoch, args.gradient_accumulation_steps)
            self._next_epoch = state.global_step // steps_per_epoch

    def _warn_of_extra_epochs(self, args: Any, all_batches: int, rank_batches: int) -> None:
        """Warns if ``max_steps`` fits the epochs on a single rank, so that several ranks would train more epochs.

        A tool may derive ``max_steps`` from the epochs in that way, as axolotl does.
        """
        epochs = args.num_train_epochs
        single_rank_steps = epochs * all_batches / args.gradient_accumulation_steps
        is_divided = rank_batches < all_batches
        if args.max_steps > 0 and is_divided and math.isclose(args.max_steps, single_rank_steps, rel_tol=0.05):
            log.warning(
                "max_steps is %d, which are %g epochs on one rank. Each rank makes so many steps, so %d ranks "
                "train %.3g epochs. For %g epochs, set max_steps to %d",
                args.max_steps,
                epochs,
                self._run.world,
                epochs * all_batches / rank_batches,
                epochs,
                math.ceil(args.max_steps * rank_batches / all_batches),
            )

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Tells the samplers and streams of this rank the new epoch, and records the step at which it starts."""
        self._has_begun_first_epoch = True
        for divider in self._dividers.values():
            divider.begin(self._next_epoch)
        # An epoch of a stream that continues after a restart keeps its saved start.
        saved_epoch, _saved_start_step = self._saved_position.get("stream") or (None, None)
        if self._next_epoch != saved_epoch:
            self._epoch_start_step = state.global_step
        self._next_epoch += 1

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Begins the run's step, where the run may save or restore its state.

        Here the trainer has done all that belongs to the last step, including its evaluation and its checkpoint.
        """
        if self._saved_position:
            # The callbacks are restored a second time: with eval_on_start they have seen one more evaluation.
            self._restore_callbacks()
            self._saved_position = {}
        self._begin_step()

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Counts the step, and merges the ranks' models if the trainer is about to evaluate, save or stop."""
        self._count_step()
        self._merge_before_model_is_used(args, control)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._merge_before_model_is_used(args, control)


class _ElasticHuggingFaceCallback(_HuggingFaceCallback):
    """The callback for an elastic job, in which the ranks come and go, and lease their steps from a coordinator.

    The trainer's ``global_step`` counts the steps of all ranks, so one step of this rank may advance it by many.
    """

    WRAPPED = (*_HuggingFaceCallback.WRAPPED, "get_batch_samples")

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        # Up to this step, the trainer has logged, evaluated and saved, or the steps were made before this rank joined.
        self._handled_step = 0
        self._step_increment = 0  # By how much the current step advances ``global_step``.
        self._means_start_step = 0  # The trainer's mean loss and speed cover the steps after this step.
        self._has_trained = False  # This rank has made a step that was not void.

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Trains without a checkpoint of the trainer, because the group knows the position of the training."""
        if checkpoint:
            refuse_resuming(self._run, "resume_from_checkpoint")
        resumes_former_job = bool(os.environ.get("NEXUS_RESUMED"))
        if resumes_former_job and not self._total_epochs and hasattr(self._trainer, _TRAINING_LENGTH_METHOD):
            wrap_method(self._trainer, _TRAINING_LENGTH_METHOD, self._remove_epoch_limit)
        return train_from(checkpoint=None)

    def _remove_epoch_limit(self, original: Any, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.set_initial_training_values``: allows any number of epochs, so only ``max_steps`` counts.

        The job that this job resumes may have ended within an epoch. Reaching ``max_steps`` may then need more epochs
        than the trainer has computed.
        """
        _epochs, *other_values = original(*arguments, **options)
        return sys.maxsize, *other_values

    def get_train_dataloader(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.get_train_dataloader``: in the training, each process gets a loader with all batches.

        So the trainer counts the same steps on all ranks, however many processes they have.
        """
        make_loader = partial(original, *arguments, **options)
        args = self._trainer.args
        if not self._train_was_called:
            return make_loader()

        repeats = self._batch_repeats
        generation_spans_steps = repeats > 1 and args.gradient_accumulation_steps % repeats != 0
        if generation_spans_steps and self._run.rank == 0:
            log.warning(
                "with gang.elastic the ranks share single steps, but one generation serves several. So an epoch "
                "repeats some prompts and misses others: set num_iterations=1, and leave steps_per_generation out"
            )
        generation_batch_size = getattr(args, "generation_batch_size", None)
        if not generation_batch_size:
            return self._make_undivided_loader(make_loader)

        size_per_process = generation_batch_size // self._run.processes
        if size_per_process % args.num_generations != 0:
            raise Refusal(
                "with gang.elastic each process must generate all answers to its prompts: make "
                "per_device_train_batch_size x gradient_accumulation_steps a multiple of num_generations"
            )
        # With the size of one process, the order of the data does not depend on how many processes the rank has.
        args.generation_batch_size = size_per_process
        try:
            return self._make_undivided_loader(make_loader)
        finally:
            args.generation_batch_size = generation_batch_size

    def _make_undivided_loader(self, make_loader: Any) -> Any:
        """Returns the loader of ``make_loader`` without Accelerate's division among the processes of this rank."""
        accelerator = self._trainer.accelerator
        if self._run.processes == 1 or not isinstance(self._trainer.train_dataset, IterableDataset):
            loader = make_loader()
            self._run.divide(loader)  # In an elastic job, this call undoes the division.
            return loader

        # Accelerate prepares the loader of a stream as if this were the only process.
        prepare = sys.modules["accelerate.data_loader"].prepare_data_loader
        accelerator.prepare_data_loader = lambda loader, **_: prepare(
            loader, accelerator.device, num_processes=1, process_index=0, put_on_device=True, dispatch_batches=False
        )
        try:
            return make_loader()
        finally:
            del accelerator.prepare_data_loader

    def get_batch_samples(self, original: Any, /, epoch_iterator: Any, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.get_batch_samples``: takes the next step's batches as the coordinator assigns them.

        The trainer's own iterator is not used. If the group has no more steps, the trainer ends its epoch.
        """
        batches = self._epoch.next_step()
        if not batches:
            self._trainer.control.should_epoch_stop = True
        return original(iter(batches), *arguments, **options)

    def training_step(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.training_step``: scales the returned loss by the steps that this step stands for.

        To log the mean loss, the trainer divides the sum of the losses by the steps of all ranks.
        """
        return super().training_step(original, *arguments, **options) * self._step_increment

    def on_train_begin(self, args: Any, state: Any, control: Any, **trainer_objects: Any) -> None:
        """Starts the run. A restarted rank also looks for its best checkpoint, and warns if it finds none."""
        self._start_run(state, trainer_objects)
        if self._run.attempt > 0:
            self._restore_best_checkpoint_fields(args, state)
            if self._run.progress and not state.best_model_checkpoint:
                self._warn_of_lost_best_checkpoint(args)

    def _restore_best_checkpoint_fields(self, args: Any, state: Any) -> None:
        """Tells a restarted trainer which checkpoint was the best, as its last checkpoint on disk records it.

        Otherwise the trainer would take its next checkpoint for the best, and delete a better checkpoint.
        """
        # These errors mean that there is no checkpoint, or no complete checkpoint.
        with suppress(OSError, TypeError, ValueError):
            last_folder = sys.modules["transformers.trainer_utils"].get_last_checkpoint(args.output_dir)
            saved_state = json.loads(Path(last_folder, "trainer_state.json").read_text())
            best_folder = saved_state.get("best_model_checkpoint") or last_folder
            if Path(best_folder).is_dir():
                vars(state).update({name: saved_state[name] for name in _BEST_CHECKPOINT_FIELDS if name in saved_state})

    def on_epoch_begin(self, args: Any, state: Any, control: Any, train_dataloader: Any, **_: Any) -> None:
        """Enters the next epoch of the group, in which the coordinator leases steps to this rank."""
        batches_per_step = args.gradient_accumulation_steps
        batch_limit = find_length(train_dataloader) or state.max_steps * batches_per_step
        self._epoch = self._run.lease(train_dataloader, self._next_epoch, per_step=batches_per_step, limit=batch_limit)
        if self._epoch.joined is not None:
            # A rank that has just joined does not log, evaluate or save for the earlier steps.
            self._handled_step = self._epoch.joined
        self._next_epoch += 1

    def _advance_handled_step(self, args: Any, state: Any, group_step: int) -> int:
        """Returns the trainer's next ``global_step`` on the way to ``group_step``, and records it as handled.

        The step stops early where the trainer must log, evaluate, save, or update TRL's reference model. It does not
        move while the rank is catching up with the group.
        """
        # Strategies other than "steps" have intervals too, but do not use them.
        intervals = [
            getattr(state, f"{action}_steps")
            for action in ("logging", "eval", "save")
            if getattr(args, f"{action}_strategy") == "steps"
        ]
        intervals.append(self._reference_sync_steps)
        if not self._run.replaying:
            next_step = find_next_step(self._handled_step, min(group_step, state.max_steps), intervals)
            self._handled_step = min(next_step, state.max_steps)
        return self._handled_step

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Begins the run's step, and moves the trainer's ``global_step`` along with the progress of the group."""
        self._begin_step()
        group_step = self._epoch.progress
        if not self._run.is_void:
            group_step += 1  # The step that begins here.
        step = self._advance_handled_step(args, state, group_step)
        self._step_increment = step - state.global_step
        state.global_step = step - 1  # The trainer adds 1 after the step.
        if not self._has_trained and not self._run.is_void:
            self._reset_means(step)

    def _reset_means(self, first_step: int) -> None:
        """Lets the trainer's mean loss and speed begin at this rank's first step, as they do after a checkpoint."""
        trainer = self._trainer
        if not hasattr(trainer, "_initial_global_step"):
            return  # Older versions of Transformers divide by all steps.
        self._step_increment = min(self._step_increment, 1)
        self._means_start_step = first_step - self._step_increment
        trainer._initial_global_step = self._means_start_step
        trainer._globalstep_last_logged = self._means_start_step
        trainer._total_loss_scalar = 0.0
        trainer._tr_loss.zero_()

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, optimizer: Any, **_: Any) -> None:
        """Drops the gradients of a batch that does not count (is void), such as one of a rank that is catching up."""
        if self._run.is_void:
            # A gradient scaler must have unscaled gradients before its step, and raises an error at a second time.
            with suppress(RuntimeError):
                self._trainer.accelerator.unscale_gradients()
            optimizer.zero_grad(set_to_none=True)

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Counts the step, and corrects the trainer's decisions to log, evaluate, save and stop."""
        if not self._has_trained:
            self._has_trained = not self._run.is_void
        self._count_step()
        self._update_fractional_epoch(state)
        if self._step_increment == 0:
            # The trainer has already handled this value of ``global_step``.
            _cancel_logging_evaluation_and_saving(control)
        self._apply_control(args, state, control)

    def _update_fractional_epoch(self, state: Any) -> None:
        """Sets ``state.epoch`` to the group's epoch, plus the fraction of that epoch which the group has trained."""
        epoch = self._epoch
        if epoch.is_over:
            state.epoch = epoch.number + 1
        else:
            steps_in_epoch = max(state.global_step - epoch.origin, 0)
            state.epoch = epoch.number + min(steps_in_epoch / len(epoch), 1)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Leaves the group's epoch, and lets the trainer log, evaluate and save for the epoch's last steps."""
        self._close_epoch(state, control)
        self._update_fractional_epoch(state)
        if not self._run.replaying and not control.should_training_stop:
            self._follow_steps_of_other_ranks(args, state, control)
        self._apply_control(args, state, control)

    def _follow_steps_of_other_ranks(self, args: Any, state: Any, control: Any) -> None:
        """Moves ``global_step`` to the end of the epoch, whose last steps other ranks have made.

        On the way, the trainer's default callback sets in ``control`` whether to log, evaluate, save or stop.
        """
        default_flow = sys.modules["transformers.trainer_callback"].DefaultFlowCallback()
        was_last_epoch = self._next_epoch >= state.num_train_epochs
        last_step = state.max_steps if was_last_epoch else self._epoch.progress
        while (step := self._advance_handled_step(args, state, last_step)) > state.global_step:
            self._skip_to_step(state, step)
            default_flow.on_step_end(args, state, control)
        default_flow.on_epoch_end(args, state, control)

    def _skip_to_step(self, state: Any, step: int) -> None:
        """Advances ``global_step`` over steps of other ranks, and keeps the trainer's mean loss as it is.

        This rank has no loss for those steps, so each of them gets the mean loss so far.
        """
        trainer = self._trainer
        skipped_steps = step - state.global_step
        logged_steps = max(trainer._globalstep_last_logged - self._means_start_step, 1)
        trainer._total_loss_scalar += skipped_steps * trainer._total_loss_scalar / logged_steps
        trainer._globalstep_last_logged += skipped_steps
        state.global_step = step

    def _close_epoch(self, state: Any, control: Any) -> None:
        """Ends the epoch for all ranks. If a rank other than rank 0 stops early, only that rank leaves the epoch."""
        stops_alone = control.should_training_stop and self._run.rank != 0 and state.global_step < state.max_steps
        self._epoch.close(for_all=not stops_alone)

    def _apply_control(self, args: Any, state: Any, control: Any) -> None:
        """Cancels the actions in ``control`` that this rank must not take, and prepares the others.

        A rank that is catching up takes no action. Before the trainer stops, the rank leaves its epoch. Before the
        trainer evaluates, saves or stops, the rank gets the common model.
        """
        if self._run.replaying:
            _cancel_logging_evaluation_and_saving(control)
            control.should_training_stop = False
        if self._run.rank != 0 and not args.load_best_model_at_end:
            # This is decided before the merge, because the ranks of an elastic job need not agree on merging.
            control.should_save = False
        if control.should_training_stop:
            self._close_epoch(state, control)
        self._merge_before_model_is_used(args, control)

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        """Reports the logged values, except the training statistics of a rank that has not trained.

        A rank that starts only to save the model knows nothing of the training, but its evaluations are valid.
        """
        is_about_training = "loss" in logs or "train_loss" in logs
        if self._has_trained or not is_about_training:
            super().on_log(args, state, control, logs)


def _cancel_logging_evaluation_and_saving(control: Any) -> None:
    control.should_log = False
    control.should_evaluate = False
    control.should_save = False


def _refuse_unsupported_trainer(run: DiLoCo, trainer: Any) -> None:
    """Raises :class:`Refusal` if the trainer's settings do not work with DiLoCo, or with this rank's processes."""
    if trainer.is_deepspeed_enabled:
        raise Refusal("DeepSpeed keeps its own copy of the weights, so it would undo each exchange: use FSDP2 instead")
    if trainer.args.world_size > run.processes:
        raise Refusal(
            "the trainer is set up for a parallel training of its own over several ranks: submit the job with "
            "--processes instead of launch: torchrun; or do not call diloco"
        )
    if trainer.args.world_size < run.processes:
        raise Refusal(
            f"the rank has {run.processes} processes, but the trainer does not join them: give the job GPUs, or the "
            "trainer use_cpu=True"
        )
    if trainer.args.auto_find_batch_size:
        raise Refusal(
            "auto_find_batch_size begins the training again when memory runs out: set per_device_train_batch_size"
        )


def connect(run: DiLoCo, trainer: Any) -> None:
    """Adds the DiLoCo callback to a trainer. Raises :class:`Refusal` if the trainer cannot train with DiLoCo."""
    _refuse_unsupported_trainer(run, trainer)
    # The class gets its base ``TrainerCallback`` here, because this module does not import Transformers.
    implementation = _ElasticHuggingFaceCallback if run.is_elastic else _FixedHuggingFaceCallback
    callback_class = type("DiLoCoCallback", (implementation, sys.modules["transformers"].TrainerCallback), {})
    callback = callback_class(run, trainer)
    trainer.add_callback(callback)
    for name in callback.WRAPPED:
        wrap_method(trainer, name, getattr(callback, name))

    # Only one process of the whole job reports to other services.
    is_first_process = run.rank == 0 and run.process == 0
    trainer.state.is_world_process_zero = is_first_process
    trainer.is_world_process_zero = lambda: is_first_process
