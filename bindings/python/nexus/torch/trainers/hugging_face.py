"""The callbacks for the ``Trainer`` of Hugging Face Transformers.

The trainer of each rank counts the steps of one machine. After a step that it has computed, it *passes* the steps of
the other ranks: it calls its callbacks, logs, evaluates and saves for each of them, but loads and computes nothing.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import math
import os
import sys
import tempfile
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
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
    Rounds,
    count_shared_batches,
    divide_rounding_up,
    is_first_start,
    is_shared,
    requiring_checkpoint,
    wrap_method,
)

#: The fields of a ``TrainerState`` by which the trainer knows its best checkpoint.
_BEST_CHECKPOINT_FIELDS = ("best_metric", "best_model_checkpoint", "best_global_step", "log_history")
#: The trainer's method that computes the length of the training. Its results begin with epochs, and end with steps.
_TRAINING_LENGTH_METHOD = "set_initial_training_values"
#: The trainer's method that adds the tokens of a batch to ``num_input_tokens_seen``. Older versions lack it.
_COUNT_TOKENS_METHOD = "_track_num_input_tokens"
#: A rank that joins an elastic training gets so many of the last entries of ``log_history``.
_SHARED_LOGS = 40
#: The files of a checkpoint that say how far the training is. The trainer writes the first one last.
_STATE_FILE, _SCHEDULER_FILE = "trainer_state.json", "scheduler.pt"
log = logging.getLogger("nexus")


def _find_checkpoint(trainer: Any, argument: Any) -> str | None:
    """Returns the folder that ``resume_from_checkpoint`` means, or None unless this machine has all of it."""
    with suppress(OSError, TypeError):
        if argument is True:
            argument = sys.modules["transformers.trainer_utils"].get_last_checkpoint(trainer.args.output_dir)
        if Path(argument, _STATE_FILE).is_file():
            return str(argument)
    return None


def _read_position_files(folder: str | None) -> dict[str, bytes]:
    paths = [Path(folder, name) for name in (_STATE_FILE, _SCHEDULER_FILE)] if folder else []
    return {path.name: path.read_bytes() for path in paths if path.is_file()}


@dataclasses.dataclass
class _TokenEstimate:
    """The tokens of all ranks, if each step has as many as the mean step of this rank. For one rank, that is exact."""

    first_step: int = 0
    first_tokens: int = 0
    own_steps: int = 0
    own_tokens: int = 0
    total: int = 0

    def update(self, state: Any, is_own: bool) -> None:
        """Corrects ``num_input_tokens_seen`` after a step. With ``is_own``, the trainer has added its tokens."""
        if is_own:
            self.own_steps += 1
            self.own_tokens += state.num_input_tokens_seen - self.total
        if self.own_steps:
            since_first = self.own_tokens * (state.global_step - self.first_step) // self.own_steps
            self.total = max(self.total, self.first_tokens + since_first)
        state.num_input_tokens_seen = self.total


class _HuggingFaceCallback:
    """The base class of the ``TrainerCallback`` that lets a ``Trainer`` train with DiLoCo.

    The methods ``on_...`` are callback events. ``WRAPPED`` names the methods that replace the trainer's methods of the
    same name. Each of these gets the trainer's original method as its first argument.
    """

    WRAPPED: tuple[str, ...] = (
        "train",
        "training_step",
        "get_train_dataloader",
        "get_batch_samples",
        "_maybe_log_save_evaluate",
    )

    def __init__(self, run: DiLoCo, trainer: Any):
        self._run = run
        self._trainer = trainer
        self._meter = MetricReporter(run)
        self._train_was_called = False
        self._has_begun = False  # The trainer has loaded its checkpoint, if it has one.
        self._is_step_counted = False  # The run has been told of the current step.
        self._first_step = 0  # The ``global_step`` of the checkpoint from which the trainer resumes.
        self._next_epoch = 0
        self._tokens = _TokenEstimate()
        self._step_loss: Any = 0.0  # Of the last computed step.
        self._is_computing = False  # From the beginning of a computed step until the trainer has logged for it.
        # The trainer's last call of ``_maybe_log_save_evaluate`` after a computed step.
        self._log_call: partial[Any] | None = None
        self._last_passed_step = 0  # Where the steps end that the trainer is passing.

    def train(self, original: Any, /, resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.train``: puts the callback in place, and then trains. Refuses a second call."""
        if self._train_was_called:
            raise Refusal("trainer.train was called before: with diloco, a job trains once")
        self._train_was_called = True
        # As the last callback, this one sees what the other callbacks decide.
        self._trainer.remove_callback(self)
        self._trainer.add_callback(self)
        for event, hook in self._list_event_hooks().items():
            wrap_method(self._trainer.callback_handler, event, hook)

        def train_from(checkpoint: Any) -> Any:
            return original(checkpoint, *arguments, **options)

        return self._train(train_from, resume_from_checkpoint)

    def _list_event_hooks(self) -> dict[str, Callable[..., Any]]:
        """Returns what replaces methods of the ``CallbackHandler``, to act before all callbacks get an event."""
        return {"on_step_end": self._announce_step_end}

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Calls ``train_from`` with the right ``resume_from_checkpoint``. The script has passed ``checkpoint``."""
        raise NotImplementedError

    def training_step(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.training_step``: also adds the loss of this micro-batch to the job's loss metric."""
        loss = original(*arguments, **options)
        self._meter.add_loss(loss, weight=0)
        self._step_loss = self._step_loss + loss.detach()
        return loss

    def _maybe_log_save_evaluate(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces the trainer's last call in a step or an epoch: after a step, passes those of the other ranks."""
        original(*arguments, **options)
        if self._is_computing:
            self._is_computing = False
            self._log_call = partial(original, *arguments, **options)
            if not self._trainer.control.should_epoch_stop:
                self._pass_steps(self._find_reached_step())

    def _find_reached_step(self) -> int:
        """Returns the steps that all ranks together have made, after this rank has computed a step."""
        raise NotImplementedError

    def _pass_steps(self, last_step: int) -> None:
        """Makes the steps of other ranks up to ``last_step``, or until a callback stops. They have the last loss."""
        trainer = self._trainer
        args, state, handler = trainer.args, trainer.state, trainer.callback_handler
        self._last_passed_step = last_step
        was_epoch_over = trainer.control.should_epoch_stop
        while self._log_call and state.global_step < last_step and not trainer.control.should_training_stop:
            trainer.control = handler.on_step_begin(args, state, trainer.control)
            loss_sum = self._log_call.args[0]
            loss_sum += self._step_loss.nan_to_num(0, 0, 0) if args.logging_nan_inf_filter else self._step_loss
            if "learning_rate" in self._log_call.keywords:
                self._log_call.keywords["learning_rate"] = trainer._get_learning_rate()
            self._pass_scheduler_step()
            state.global_step += 1
            trainer.control = handler.on_step_end(args, state, trainer.control)
            self._log_call()
            if trainer.control.should_epoch_stop and not was_epoch_over:
                break

    def _pass_scheduler_step(self) -> None:
        """Moves the learning rate on for a step of another rank, unless the run does that."""

    def _update_counts(self, state: Any) -> None:
        """Lets the trainer's state count the tokens and the epochs of all ranks, after a step."""
        raise NotImplementedError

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

    def _announce_step_end(self, original: Any, /, args: Any, state: Any, *others: Any, **options: Any) -> Any:
        """Replaces ``CallbackHandler.on_step_end``: gives the callbacks the counts of all ranks.

        It also merges the ranks' models before TRL updates its reference model, so that is the same on all ranks.
        """
        self._update_counts(state)
        if self._reference_sync_steps and state.global_step % self._reference_sync_steps == 0:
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

    def _attach(self, state: Any, trainer_objects: dict[str, Any], own_total: int = 0) -> None:
        """Gives the run the model, optimizer and scheduler that ``on_train_begin`` has got, and the scaler."""
        self._has_begun = True
        scheduler = trainer_objects["lr_scheduler"]
        self._run.attach(
            self._trainer.model,
            trainer_objects["optimizer"],
            total=state.max_steps,
            others=self._find_other_modules(),
            epochs=self._total_epochs,
            own_total=own_total,
        )
        tokens = state.num_input_tokens_seen
        self._tokens = _TokenEstimate(state.global_step, tokens, total=tokens)
        schedulers = [scheduler] if scheduler else []
        self._run.state.update({SCHEDULERS_KEY: schedulers, SCALER_KEY: self._trainer.accelerator.scaler})

    def _count_step(self) -> None:
        """Tells the run that the optimizer has stepped, and reports the loss. A second call in a step does nothing."""
        if self._is_step_counted:
            return
        self._is_step_counted = True
        self._run.step()
        self._meter.count_step()
        self._meter.report_loss()

    def get_batch_samples(self, original: Any, /, epoch_iterator: Any, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.get_batch_samples``: takes the batches of the next step that this rank computes."""
        own_batches = self._take_batches(epoch_iterator)
        if own_batches == []:
            self._trainer.control.should_epoch_stop = True
        result = original(epoch_iterator if own_batches is None else iter(own_batches), *arguments, **options)
        self._is_computing = bool(result[0])
        return result

    def _take_batches(self, epoch_iterator: Any) -> list[Any] | None:
        """Returns the batches of this rank's next step, or None if they are the next ones of the trainer's iterator."""
        raise NotImplementedError

    def _begin_step(self) -> None:
        """Tells the run that a new step begins, which ``_count_step`` has yet to count."""
        self._step_loss = 0.0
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
    which step the rank was. So does a rank that lacks the checkpoint from which rank 0 resumes.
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
        # False if the script divides its data itself, or if the training has begun with release 0.6.0 or earlier.
        self._counts_all_ranks = hasattr(trainer, _TRAINING_LENGTH_METHOD)
        self._rounds = Rounds()
        self._epoch_batches = 0  # On one machine, or 0 if the data has no length.
        self._round = 0  # The rounds that have begun in this epoch.
        self._has_checkpoint = False
        # If the trainer counts tokens, each rank loads all batches, so that all stop at the same count.
        self._loads_all_batches = False
        self._uncounted_batches: deque[Any] = deque()  # Those of the present round.
        self._count_tokens = getattr(trainer, _COUNT_TOKENS_METHOD, None)

    def _list_event_hooks(self) -> dict[str, Callable[..., Any]]:
        return {**super()._list_event_hooks(), "on_train_begin": self._announce_train_begin}

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Joins the other ranks and trains: from rank 0's checkpoint, or after a restart from the saved step."""
        trainer = self._trainer
        folder = _find_checkpoint(trainer, checkpoint)
        has_weights = folder and not os.environ.get("NEXUS_RESUMED") and not trainer.is_fsdp_enabled
        if has_weights:  # All ranks get the weights that rank 0 has when it joins them.
            trainer._load_from_checkpoint(folder)
        if trainer.optimizer is None and not trainer.is_fsdp_enabled:
            # The optimizer may train more than the model, such as the weights of a loss.
            trainer.create_optimizer()
        self._saved_position = self._run.attach(trainer.model, trainer.optimizer, read_loop=self._read_position)
        if self._saved_position and "global_step" not in self._saved_position:
            self._counts_all_ranks = False
        if self._counts_all_ranks:
            wrap_method(trainer, _TRAINING_LENGTH_METHOD, self._plan_training)
        wrap_method(trainer, "_load_callback_state", self._locate_checkpoint)
        if self._saved_position:
            trainer.args.ignore_data_skip = False
            return self._train_from_files(train_from, {_STATE_FILE: json.dumps(self._make_restart_state()).encode()})
        if checkpoint and not folder and self._run.rank == 0:
            return train_from(checkpoint)  # The trainer says what is missing.
        own_files = _read_position_files(folder)
        files = self._run.agree(own_files)
        if files and files != own_files:
            log.info("rank 0 resumes from a checkpoint, so rank %d begins at its step", self._run.rank)
            return self._train_from_files(train_from, files)
        if has_weights:
            self._keep_weights(folder)
        return train_from(folder if files else None)

    def _keep_weights(self, folder: str | None) -> None:
        """Keeps the trainer from loading weights from this folder before it trains. The model has them already."""

        def load_weights(original: Any, path: Any, *others: Any, **options: Any) -> Any:
            return None if path == folder and not self._has_begun else original(path, *others, **options)

        wrap_method(self._trainer, "_load_from_checkpoint", load_weights)

    def _train_from_files(self, train_from: Any, files: dict[str, bytes]) -> Any:
        """Trains from a checkpoint that has only these files, and neither weights nor an optimizer."""
        trainer = self._trainer

        def load_scheduler(_original: Any, folder: str) -> None:
            state = torch.load(Path(folder, _SCHEDULER_FILE), weights_only=True)
            trainer.lr_scheduler.load_state_dict(state)
            for group, rate in zip(trainer.optimizer.param_groups, state.get("_last_lr", ()), strict=False):
                group["lr"] = rate

        with tempfile.TemporaryDirectory(dir=Path(os.environ["NEXUS_TASK_FILE"]).parent) as folder:
            for name in files.keys() & {_STATE_FILE, _SCHEDULER_FILE}:
                Path(folder, name).write_bytes(files[name])
            self._keep_weights(folder)
            if _SCHEDULER_FILE in files:
                wrap_method(trainer, "_load_optimizer_and_scheduler", load_scheduler)
            return train_from(folder)

    def _make_restart_state(self) -> dict[str, Any]:
        """Returns the content of a ``trainer_state.json`` that makes the trainer continue at the saved position."""
        saved = self._saved_position
        trainer_state: dict[str, Any] = json.loads(saved["trainer"])
        if "resized" in saved or "resumed" in saved:
            self._convert_step_of_former_job(trainer_state)
        best_checkpoint = trainer_state.get("best_model_checkpoint")
        if best_checkpoint and not Path(best_checkpoint).is_dir():
            self._warn_of_lost_best_checkpoint(self._trainer.args)
        return trainer_state

    def _count_total_steps(self) -> int:
        """Returns the steps of the whole training. The trainer must have made its loader."""
        args = self._trainer.args
        return int(args.max_steps if args.max_steps > 0 else math.ceil(args.num_train_epochs * self._rounds.steps))

    def _plan_training(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.set_initial_training_values``: the epochs and the steps are those of one machine."""
        values = original(*arguments, **options)
        if self._rounds.turns == 1 or not self._rounds.steps:
            return values
        total_steps = self._count_total_steps()
        return divide_rounding_up(total_steps, self._rounds.steps), *values[1:-1], total_steps

    def _locate_checkpoint(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces the call after which a resuming trainer finds its place in its loader by ``global_step``.

        Until the training begins, that number counts only the steps in the loader of this rank.
        """
        original(*arguments, **options)
        state, rounds = self._trainer.state, self._rounds
        self._has_checkpoint, self._first_step = True, state.global_step
        # The trainer assumes that each epoch of a stream without a length has max_steps steps.
        steps_per_epoch = rounds.steps or self._trainer.args.max_steps
        self._next_epoch = state.global_step // steps_per_epoch
        self._epoch_start_step = self._next_epoch * steps_per_epoch
        if stream_position := self._saved_position.get("stream"):
            self._next_epoch, self._epoch_start_step = stream_position
        steps_in_epoch = state.global_step - self._epoch_start_step
        self._round = rounds.count_rounds(steps_in_epoch)
        if self._saved_position.get("ended"):
            # The trainer makes a step even if it resumes at its last step, so it resumes far beyond its last epoch.
            state.global_step = sys.maxsize * (self._count_total_steps() + steps_per_epoch)
        elif self._loads_all_batches:
            state.global_step = self._next_epoch * steps_per_epoch + steps_in_epoch
        else:
            state.global_step = self._next_epoch * (rounds.rounds or steps_per_epoch) + self._round

    def _announce_train_begin(self, original: Any, /, args: Any, state: Any, *others: Any, **options: Any) -> Any:
        """Replaces ``CallbackHandler.on_train_begin``: a trainer that has found its place gets its true step back."""
        if self._has_checkpoint:
            state.global_step = self._first_step
            self._trainer._globalstep_last_logged = self._first_step
            self._trainer._initial_global_step = self._first_step
        return original(args, state, *others, **options)

    def _convert_step_of_former_job(self, trainer_state: dict[str, Any]) -> None:
        """Sets ``global_step`` to the step at which this job continues a former job, which may have had another size.

        The run computes that step from the length of the new training.
        """
        trainer = self._trainer
        saved = self._saved_position
        trainer.get_train_dataloader()
        total_steps = self._count_total_steps()
        saved.update(self._run.attach(trainer.model, trainer.optimizer, total=total_steps, epochs=self._total_epochs))
        trainer_state["global_step"] = saved.get("steps", trainer_state["global_step"])
        if "resized" in saved and total_steps == trainer_state["max_steps"] and self._run.rank == 0:
            log.warning(
                "a step has another number of samples at this size, and the trainer finds its place in the data by its "
                "step. So with max_steps it %s samples",
                "repeats some" if saved["resized"] > 1 else "leaves out some",
            )

    def get_train_dataloader(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.get_train_dataloader``: in the training, the loader gives only this rank's batches."""
        loader = original(*arguments, **options)
        if not self._train_was_called:
            return loader
        length = find_length(loader)
        if self._run.world == 1:
            self._plan_rounds(loader, length, divider=None)
            return loader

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
        if not self._has_begun_first_epoch:
            self._plan_rounds(loader, length, divider)
        if divider and self._loads_all_batches:
            divider.give_all()
        if divider and self._has_begun_first_epoch:
            divider.begin(self._next_epoch - 1)
        elif isinstance(divider, Share) and length:
            self._divided_loader = _DividedLoader(loader, length, divider)
        return loader

    def _plan_rounds(self, loader: Any, undivided_length: int | None, divider: Share | Stream | None) -> None:
        """Decides how the trainer counts, after the division of its loader."""
        trainer = self._trainer
        if self._loads_all_batches:
            return  # The trainer has asked for its loader a second time.
        self._counts_all_ranks &= self._run.world == 1 or is_shared(divider)
        turns = self._run.world if self._counts_all_ranks else 1
        own = find_length(loader) or 0
        batches = count_shared_batches(undivided_length or 0, own, turns, self._batch_repeats) if turns > 1 else own
        per_step = trainer.args.gradient_accumulation_steps
        own, self._epoch_batches = min(own, batches), batches
        self._rounds = Rounds(turns, divide_rounding_up(batches, per_step), divide_rounding_up(own, per_step))
        counts_tokens = self._count_tokens and trainer.args.include_num_input_tokens_seen not in ("no", False)
        if counts_tokens and turns > 1 and self._batch_repeats == 1:
            self._loads_all_batches = True
            wrap_method(trainer, _COUNT_TOKENS_METHOD, lambda *_: None)

    def _take_batches(self, epoch_iterator: Any) -> list[Any] | None:
        """Begins a round. If the rank loads all batches, it picks its own. In a short round, it repeats some."""
        self._round += 1
        if not self._loads_all_batches:
            return None
        turns = self._rounds.turns
        size = turns * self._trainer.args.gradient_accumulation_steps
        self._uncounted_batches = deque(islice(epoch_iterator, size))
        return list(islice(cycle(self._uncounted_batches), self._run.rank, size, turns))

    def _find_reached_step(self) -> int:
        if not self._loads_all_batches:
            return self._epoch_start_step + self._rounds.count_steps(self._round)
        steps_left = divide_rounding_up(len(self._uncounted_batches), self._trainer.args.gradient_accumulation_steps)
        return int(self._trainer.state.global_step + steps_left)

    def _pass_scheduler_step(self) -> None:
        scheduler = self._trainer.lr_scheduler
        if scheduler and not hasattr(scheduler, "patience"):  # Such a scheduler steps after an evaluation.
            scheduler.step()

    def _update_counts(self, state: Any) -> None:
        if self._rounds.turns == 1:
            return
        per_step = self._trainer.args.gradient_accumulation_steps
        batches = (state.global_step - self._epoch_start_step) * per_step
        state.epoch = self._next_epoch - 1 + min(batches / (self._epoch_batches or state.max_steps * per_step), 1)
        if self._count_tokens and self._loads_all_batches:
            for _ in range(min(per_step, len(self._uncounted_batches))):
                self._count_tokens(self._uncounted_batches.popleft())
        else:
            self._tokens.update(state, self._is_computing)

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
        position = {"trainer": trainer_state, "stream": stream_position, "callbacks": callback_states}
        return {**position, "global_step": self._trainer.state.global_step} if self._counts_all_ranks else position

    def _restore_callbacks(self) -> None:
        """Gives the stateful callbacks the attributes that they had before the restart."""
        for callback, attributes in zip(self._list_stateful_callbacks(), self._saved_position.get("callbacks", ())):
            vars(callback).update(attributes)

    def on_train_begin(self, args: Any, state: Any, control: Any, **trainer_objects: Any) -> None:
        """Starts the run. A restarted rank restores its callbacks."""
        self._attach(state, trainer_objects, self._rounds.count_all_rounds(state.max_steps))
        self._run.start()
        if self._saved_position:
            self._restore_callbacks()
            if "resumed" in self._saved_position and hasattr(state, "compute_steps"):
                # Logging, evaluating and saving follow the intervals of this script, not those of the former job.
                state.compute_steps(args, state.max_steps)
        else:
            self._run.steps = self._rounds.count_all_rounds(state.global_step)

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Tells the samplers and streams of this rank the new epoch, and records the step at which it starts."""
        # The epoch in which the trainer resumes has begun earlier.
        if self._has_begun_first_epoch or not self._has_checkpoint:
            self._epoch_start_step, self._round = state.global_step, 0
        self._has_begun_first_epoch = True
        for divider in self._dividers.values():
            divider.begin(self._next_epoch)
        self._next_epoch += 1

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Begins the run's step, where the run may save or restore its state.

        Here the trainer has done all that belongs to the last step, including its evaluation and its checkpoint.
        """
        if not self._is_computing:
            return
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

    The trainer's ``global_step`` follows the progress of the group, from the step at which this rank has joined.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        self._joined_step = 0  # The steps up to here were made before this rank joined.
        self._step_increment = 0  # By how much the current step advances ``global_step``.
        self._has_trained = False  # This rank has made a step that was not void.
        self._shared_logs: list[dict[str, Any]] = []

    def _list_event_hooks(self) -> dict[str, Callable[..., Any]]:
        return {**super()._list_event_hooks(), "on_epoch_end": self._announce_epoch_end}

    def _train(self, train_from: Any, checkpoint: Any) -> Any:
        """Trains. A checkpoint of the trainer counts only at the first start; later the group knows the position."""
        is_required = bool(checkpoint) and self._run.rank == 0 and is_first_start(self._run)
        if not is_required:
            checkpoint = _find_checkpoint(self._trainer, checkpoint) if is_first_start(self._run) else None
        if checkpoint:
            wrap_method(self._trainer, "_load_callback_state", self._take_first_step)
        resumes_former_job = bool(os.environ.get("NEXUS_RESUMED"))
        if resumes_former_job and not self._total_epochs and hasattr(self._trainer, _TRAINING_LENGTH_METHOD):
            wrap_method(self._trainer, _TRAINING_LENGTH_METHOD, self._remove_epoch_limit)
        with requiring_checkpoint(lambda: is_required and not self._has_begun):
            return train_from(checkpoint)

    def _take_first_step(self, original: Any, /, *arguments: Any, **options: Any) -> None:
        """Replaces the call after which a resuming trainer finds its place: it catches up instead, as a late rank."""
        original(*arguments, **options)
        state = self._trainer.state
        self._first_step, state.global_step, state.num_input_tokens_seen = state.global_step, 0, 0

    def _describe_steps(self, state: Any) -> dict[str, Any]:
        """Returns the arguments that tell the run what the steps of an epoch consist of."""
        loader = self._trainer.callback_handler.train_dataloader
        per_step = self._trainer.args.gradient_accumulation_steps
        return {"loader": loader, "per_step": per_step, "limit": find_length(loader) or state.max_steps * per_step}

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

    def _take_batches(self, epoch_iterator: Any) -> list[Any]:
        """Takes the next step's batches as the coordinator assigns them. The trainer's own iterator is not used."""
        return self._epoch.next_step()

    def training_step(self, original: Any, /, *arguments: Any, **options: Any) -> Any:
        """Replaces ``Trainer.training_step``: scales the returned loss by the steps that this step stands for.

        To log the mean loss, the trainer divides the sum of the losses by the steps of all ranks.
        """
        return super().training_step(original, *arguments, **options) * self._step_increment

    def on_train_begin(self, args: Any, state: Any, control: Any, **trainer_objects: Any) -> None:
        """Starts the run. A restarted rank also looks for its best checkpoint, and warns if it finds none."""
        self._run.state["trainer.log_history"] = self._shared_logs
        self._attach(state, trainer_objects)
        self._run.begin_at(self._first_step, **self._describe_steps(state))
        self._run.start()
        if self._run.attempt > 0:
            self._restore_best_checkpoint_fields(args, state)
            if self._run.progress and not state.best_model_checkpoint:
                self._warn_of_lost_best_checkpoint(args)
        last_step = max((entry.get("step", 0) for entry in state.log_history), default=0)
        state.log_history += [entry for entry in self._shared_logs if entry.get("step", 0) > last_step]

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

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Enters the next epoch of the group, in which the coordinator leases steps to this rank."""
        self._epoch = self._run.lease(epoch=self._next_epoch, **self._describe_steps(state))
        if self._epoch.joined is not None:
            # A rank that has just joined does not log, evaluate or save for the earlier steps.
            self._joined_step = min(self._epoch.joined, state.max_steps)
        self._next_epoch += 1

    def _find_reached_step(self) -> int:
        """Returns the progress of the group, or 0 while this rank is catching up with it."""
        return 0 if self._run.replaying else int(min(self._epoch.progress, self._trainer.state.max_steps))

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Begins the run's step. It advances ``global_step``, unless that would run ahead of the group."""
        if not self._is_computing:
            return
        self._begin_step()
        step = max(state.global_step, self._joined_step)
        group_step = self._find_reached_step() + (0 if self._run.is_void else 1)
        if step < min(group_step, state.max_steps):
            step += 1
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
        trainer._initial_global_step = first_step - self._step_increment
        trainer._globalstep_last_logged = trainer._initial_global_step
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
        if self._is_computing:
            self._has_trained |= not self._run.is_void
            self._count_step()
            if self._step_increment == 0:
                # The trainer has already handled this value of ``global_step``.
                _cancel_logging_evaluation_and_saving(control)
        else:
            # A slow rank would never catch up if it evaluated and saved the same model for several steps.
            steps_left = self._last_passed_step - state.global_step
            if args.eval_strategy == "steps" and steps_left >= state.eval_steps:
                control.should_evaluate = False
            if args.save_strategy == "steps" and steps_left >= state.save_steps:
                control.should_save = False
        self._apply_control(args, state, control)

    def _update_counts(self, state: Any) -> None:
        # A void step does not count, but a rank that has no other steps needs it for its estimate.
        is_sample = not self._run.is_void or not self._tokens.own_steps
        self._tokens.update(state, self._is_computing and is_sample)
        self._update_fractional_epoch(state)

    def _update_fractional_epoch(self, state: Any) -> None:
        """Sets ``state.epoch`` to the group's epoch, plus the fraction of that epoch which ``global_step`` has made."""
        epoch = self._epoch
        state.epoch = epoch.number + min(max(state.global_step - epoch.origin, 0) / len(epoch), 1)

    def _announce_epoch_end(self, original: Any, /, args: Any, state: Any, control: Any, **options: Any) -> Any:
        """Replaces ``CallbackHandler.on_epoch_end``: first leaves the group's epoch, and passes its last steps."""
        self._close_epoch(state, control)
        if not self._run.replaying:
            was_last_epoch = self._next_epoch >= state.num_train_epochs
            self._pass_steps(state.max_steps if was_last_epoch else self._find_reached_step())
        if self._epoch.is_over and not self._trainer.control.should_training_stop:
            state.epoch = self._epoch.number + 1
        return original(args, state, self._trainer.control, **options)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._apply_control(args, state, control)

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
        self._shared_logs[:] = [
            {name: value for name, value in entry.items() if type(value) in (int, float)}
            for entry in state.log_history[-_SHARED_LOGS:]
            if "train_runtime" not in entry
        ]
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
