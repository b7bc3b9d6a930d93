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
from typing import Any
from weakref import WeakValueDictionary

import torch
from torch.utils.data import IterableDataset

from nexus.torch.explicit import DiLoCo, Refusal, Share, Stream, find_length
from nexus.torch.trainers.common import SCALER, SCHEDULERS, Meter, find_step, refuse_resuming, wrap

_BEST = ("best_metric", "best_model_checkpoint", "best_global_step", "log_history")
_VALUES = "set_initial_training_values"
log = logging.getLogger("nexus")


class _Hooks:
    """The methods ``on_...`` are those of a callback. ``WRAPPED`` names those that run in place of the trainer's."""

    WRAPPED: tuple[str, ...] = ("train", "training_step", "get_train_dataloader")

    def __init__(self, run: DiLoCo, trainer: Any):
        self._run, self._trainer, self._meter = run, trainer, Meter(run)
        self._called = self._has_stepped = False
        self._number = 0  # of the next epoch

    def train(self, train: Any, /, resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        if self._called:
            raise Refusal("trainer.train was called before: with diloco, a job trains once")
        self._called = True
        self._trainer.remove_callback(self)
        self._trainer.add_callback(self)  # as the last one, it sees what the others decide
        if self._sync_steps:
            wrap(self._trainer.callback_handler, "on_step_end", self._end_step)
        return self._train(lambda checkpoint: train(checkpoint, *arguments, **options), resume_from_checkpoint)

    def _train(self, train: Any, checkpoint: Any) -> Any:
        raise NotImplementedError

    def training_step(self, step: Any, /, *arguments: Any, **options: Any) -> Any:
        loss = step(*arguments, **options)
        self._meter.add(loss, 0)
        return loss

    @property
    def _repeats(self) -> int:
        """The trainers of TRL that generate get each batch so many times in a row, and use the first."""
        args = self._trainer.args
        return int((getattr(args, "steps_per_generation", 1) or 1) * getattr(args, "num_iterations", 1))

    @property
    def _epochs(self) -> float:
        args = self._trainer.args
        return 0 if args.max_steps > 0 else float(args.num_train_epochs)

    @property
    def _sync_steps(self) -> int:
        """Between two updates of TRL's reference model; 0: there are none."""
        args = self._trainer.args
        return int(args.ref_model_sync_steps) if getattr(args, "sync_ref_model", False) else 0

    def _end_step(self, call_all: Any, /, args: Any, state: Any, *others: Any, **options: Any) -> Any:
        """The reference follows the common model, so it is the same on all ranks."""
        if state.global_step % self._sync_steps == 0:
            self._step()
            self._run.merge()
        return call_all(args, state, *others, **options)

    def _find_others(self) -> dict[str, torch.nn.Module]:
        """Returns the modules of the trainer beside the model, such as a reference or a teacher."""
        return {
            f"trainer.{name}": value
            for name, value in vars(self._trainer).items()
            if isinstance(value, torch.nn.Module) and name not in ("model", "model_wrapped")
        }

    def _start(self, state: Any, objects: dict[str, Any]) -> None:
        run, scheduler = self._run, objects["lr_scheduler"]
        run.attach(
            self._trainer.model,
            objects["optimizer"],
            total=state.max_steps,
            others=self._find_others(),
            epochs=self._epochs,
        )
        run.state.update({SCHEDULERS: [scheduler] if scheduler else [], SCALER: self._trainer.accelerator.scaler})
        run.start()

    def _step(self) -> None:
        if not self._has_stepped:
            self._has_stepped = True
            self._run.step()
            self._meter.count()
            self._meter.report_loss()

    def _begin_step(self) -> None:
        self._has_stepped = False
        self._run.begin_step()

    def _warn_of_best(self, args: Any) -> None:
        if args.load_best_model_at_end:
            log.warning(
                "the best checkpoint of rank %d has stayed on another worker or in a former job, so the rank "
                'may end with another model than the best one. To prevent that, set output_dir="checkpoints"',
                self._run.rank,
            )

    def _prepare(self, args: Any, control: Any) -> None:
        """Tests, checkpoints and the result get the common model."""
        if control.should_evaluate or control.should_save or control.should_training_stop:
            self._run.merge(may_lag=not control.should_training_stop)
        if self._run.rank and not args.load_best_model_at_end:
            control.should_save = False

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        self._meter.report({name: value for name, value in logs.items() if name != "loss"})

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._meter.report_loss(now=True)
        self._run.finish()


class _Fixed(_Hooks):
    """A restarted rank lets the trainer resume in its own way, from a folder that says at which step the rank was."""

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        self._dividers: WeakValueDictionary[int, Share | Stream] = WeakValueDictionary()  # of the loaders in use
        self._whole: tuple[Any, int, Share] | None = None  # the loader of the training, its former length, its share
        self._is_in_epoch = False
        self._saved: dict[str, Any] = {}
        self._began = 0  # the step at which the epoch has begun

    def _train(self, train: Any, checkpoint: Any) -> Any:
        trainer = self._trainer
        if trainer.optimizer is None and not trainer.is_fsdp_enabled:
            trainer.create_optimizer()  # it may train more than the model, such as the weights of a loss
        saved = self._saved = self._run.attach(trainer.model, trainer.optimizer, read_loop=self._read)
        if not saved:
            return train(checkpoint)
        state = json.loads(saved["trainer"])
        if "resized" in saved or "resumed" in saved:
            args, length = trainer.args, find_length(trainer.get_train_dataloader()) or 0
            total = (
                args.max_steps
                if args.max_steps > 0
                else math.ceil(args.num_train_epochs * -(-length // args.gradient_accumulation_steps))
            )
            saved.update(self._run.attach(trainer.model, trainer.optimizer, total=total, epochs=self._epochs))
            state["global_step"] = saved.get("steps", state["global_step"])
            if "resized" in saved and total == state["max_steps"] and not self._run.rank:
                log.warning(
                    "max_steps counts the steps of one rank, and the trainer finds its place in the data by its step. So at "
                    "this size it %s samples",
                    "repeats some" if saved["resized"] > 1 else "leaves out some",
                )
        if state.get("best_model_checkpoint") and not Path(state["best_model_checkpoint"]).is_dir():
            self._warn_of_best(trainer.args)
        if saved.get("stream"):  # the trainer takes each epoch of a stream without a length for max_steps long
            self._number, self._began = saved["stream"]
            state["global_step"] += self._number * trainer.args.max_steps - self._began
        if saved["ended"]:  # the trainer makes a step even if it resumes at its last one
            state["global_step"] = sys.maxsize * (state["max_steps"] + 1)
        with tempfile.TemporaryDirectory(dir=Path(os.environ["NEXUS_TASK_FILE"]).parent) as folder:
            Path(folder, "trainer_state.json").write_text(json.dumps(state))
            wrap(
                trainer,
                "_load_from_checkpoint",  # the model has its weights
                lambda load, path, *others, **options: None if path == folder else load(path, *others, **options),
            )
            trainer.args.ignore_data_skip = False
            return train(folder)

    def get_train_dataloader(self, make: Any, /, *arguments: Any, **options: Any) -> Any:
        run, loader = self._run, make(*arguments, **options)
        if not self._called or run.world == 1:
            return loader
        length = find_length(loader)
        if self._saved and self._is_in_epoch and self._whole and length is not None and length < self._whole[1]:
            # The trainer resumes with a loader that lacks the trained batches. It has counted those of this rank, but
            # has left them out of the data of all ranks.
            loader, whole_length, share = self._whole
            share.skipped = whole_length - length
            return loader
        divider = run.deal(loader, together=self._repeats, always=True) or run.divide(loader, together=self._repeats)
        if divider:
            self._dividers[id(divider)] = divider
        if divider and self._is_in_epoch:
            divider.begin(self._number - 1)
        elif isinstance(divider, Share) and length:
            self._whole = loader, length, divider
        return loader

    def _stateful(self) -> list[Any]:
        """Returns the callbacks with a state, such as the one for early stopping."""
        kind = sys.modules["transformers.trainer_callback"].ExportableState
        return [callback for callback in self._trainer.callback_handler.callbacks if isinstance(callback, kind)]

    def _read(self) -> dict[str, Any]:
        return {
            "trainer": json.dumps(dataclasses.asdict(self._trainer.state), default=float),
            "stream": None
            if find_length(self._trainer.callback_handler.train_dataloader)
            else [self._number - 1, self._began],
            "callbacks": [callback.state().get("attributes", {}) for callback in self._stateful()],
        }

    def _load_callbacks(self) -> None:
        for callback, attributes in zip(self._stateful(), self._saved.get("callbacks", ())):
            vars(callback).update(attributes)

    def on_train_begin(self, args: Any, state: Any, control: Any, **objects: Any) -> None:
        self._start(state, objects)
        if self._saved:
            state.global_step = self._trainer._globalstep_last_logged = self._trainer._initial_global_step = (
                self._run.steps
            )
            self._load_callbacks()
            if "resumed" in self._saved and hasattr(state, "compute_steps"):  # the intervals of the script count
                state.compute_steps(args, state.max_steps)
        elif self._whole and not self._run.rank:
            self._warn_of_more_epochs(args, self._whole[1], len(self._whole[0]))
        self._run.steps = state.global_step
        if length := find_length(objects["train_dataloader"]):
            self._number = state.global_step // -(-length // args.gradient_accumulation_steps)

    def _warn_of_more_epochs(self, args: Any, whole: int, own: int) -> None:
        """A tool may derive ``max_steps`` from the epochs, as axolotl does. whole, own: the batches of an epoch."""
        epochs = args.num_train_epochs
        alone = epochs * whole / args.gradient_accumulation_steps
        if args.max_steps > 0 and own < whole and math.isclose(args.max_steps, alone, rel_tol=0.05):
            log.warning(
                "max_steps is %d, which are %g epochs on one rank. Each rank makes so many steps, so %d ranks "
                "train %.3g epochs. For %g epochs, set max_steps to %d",
                args.max_steps,
                epochs,
                self._run.world,
                epochs * whole / own,
                epochs,
                math.ceil(args.max_steps * own / whole),
            )

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._is_in_epoch = True
        for divider in self._dividers.values():
            divider.begin(self._number)
        if self._number != (self._saved.get("stream") or [None])[0]:
            self._began = state.global_step
        self._number += 1

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Here the trainer has done all that belongs to the last step, also its tests and its checkpoint."""
        if self._saved:
            self._load_callbacks()  # again: with eval_on_start they have seen one more test
            self._saved = {}
        self._begin_step()

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._step()
        self._prepare(args, control)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._prepare(args, control)


class _Elastic(_Hooks):
    """The trainer's ``global_step`` counts the steps of all ranks."""

    WRAPPED = (*_Hooks.WRAPPED, "get_batch_samples")

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        self._seen = 0  # the trainer has done what belongs to the steps up to here, or they were before its time
        self._advance = 0  # of global_step with the present step
        self._first = 0  # the trainer's means begin after this step
        self._has_trained = False

    def _train(self, train: Any, checkpoint: Any) -> Any:
        if checkpoint:
            refuse_resuming(self._run, "resume_from_checkpoint")
        if os.environ.get("NEXUS_RESUMED") and not self._epochs and hasattr(self._trainer, _VALUES):
            wrap(self._trainer, _VALUES, self._allow_epochs)
        return train(None)

    def _allow_epochs(self, find: Any, *arguments: Any, **options: Any) -> Any:
        """The former job may have ended within an epoch, so ``max_steps`` may need more of them."""
        _, *others = find(*arguments, **options)
        return sys.maxsize, *others

    def get_train_dataloader(self, method: Any, /, *arguments: Any, **options: Any) -> Any:
        """Each process gets all batches, so the trainer counts the same steps on ranks of any size."""
        make = partial(method, *arguments, **options)
        args, processes = self._trainer.args, self._run.processes
        if not self._called:
            return make()
        if self._repeats > 1 and args.gradient_accumulation_steps % self._repeats and not self._run.rank:
            log.warning(
                "with gang.elastic the ranks share single steps, but one generation serves several. So an epoch repeats "
                "some prompts and misses others: set num_iterations=1, and leave steps_per_generation out"
            )
        generated = getattr(args, "generation_batch_size", None)
        if not generated:
            return self._make_whole(make)
        if generated // processes % args.num_generations:
            raise Refusal(
                "with gang.elastic each process must generate all answers to its prompts: make "
                "per_device_train_batch_size x gradient_accumulation_steps a multiple of num_generations"
            )
        args.generation_batch_size = (
            generated // processes
        )  # the order of one process does not depend on the rank's size
        try:
            return self._make_whole(make)
        finally:
            args.generation_batch_size = generated

    def _make_whole(self, make: Any) -> Any:
        accelerator = self._trainer.accelerator
        if self._run.processes == 1 or not isinstance(self._trainer.train_dataset, IterableDataset):
            self._run.divide(loader := make())
            return loader
        prepare = sys.modules["accelerate.data_loader"].prepare_data_loader
        accelerator.prepare_data_loader = lambda loader, **_: prepare(
            loader, accelerator.device, 1, 0, put_on_device=True, dispatch_batches=False
        )
        try:
            return make()
        finally:
            del accelerator.prepare_data_loader

    def get_batch_samples(self, get: Any, /, epoch_iterator: Any, *arguments: Any, **options: Any) -> Any:
        batches = self._epoch.next_step()
        if not batches:
            self._trainer.control.should_epoch_stop = True
        return get(iter(batches), *arguments, **options)

    def training_step(self, step: Any, /, *arguments: Any, **options: Any) -> Any:
        return (
            super().training_step(step, *arguments, **options) * self._advance
        )  # the trainer divides by all ranks' steps

    def on_train_begin(self, args: Any, state: Any, control: Any, **objects: Any) -> None:
        self._start(state, objects)
        if self._run.attempt:
            self._recall_best(args, state)
            if self._run.progress and not state.best_model_checkpoint:
                self._warn_of_best(args)

    def _recall_best(self, args: Any, state: Any) -> None:
        """Otherwise the trainer would take the next checkpoint for the best one, and delete a better one."""
        with suppress(OSError, TypeError, ValueError):  # there is no checkpoint, or no whole one
            folder = sys.modules["transformers.trainer_utils"].get_last_checkpoint(args.output_dir)
            saved = json.loads(Path(folder, "trainer_state.json").read_text())
            if Path(saved.get("best_model_checkpoint") or folder).is_dir():
                vars(state).update({name: saved[name] for name in _BEST if name in saved})

    def on_epoch_begin(self, args: Any, state: Any, control: Any, train_dataloader: Any, **_: Any) -> None:
        size = args.gradient_accumulation_steps
        self._epoch = self._run.lease(
            train_dataloader, self._number, per_step=size, limit=find_length(train_dataloader) or state.max_steps * size
        )
        self._seen = self._seen if self._epoch.joined is None else self._epoch.joined
        self._number += 1

    def _move(self, args: Any, state: Any, reached: int) -> int:
        """Returns the step that follows. Strategies other than "steps" have intervals too, but do not use them."""
        intervals = [
            getattr(state, f"{name}_steps")
            for name in ("logging", "eval", "save")
            if getattr(args, f"{name}_strategy") == "steps"
        ] + [self._sync_steps]
        if not self._run.replaying:
            self._seen = min(find_step(self._seen, min(reached, state.max_steps), intervals), state.max_steps)
        return self._seen

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._begin_step()
        step = self._move(args, state, self._epoch.progress + (not self._run.is_void))
        self._advance, state.global_step = step - state.global_step, step - 1
        if not self._has_trained and not self._run.is_void:
            self._begin_means(step)

    def _begin_means(self, step: int) -> None:
        """The trainer's loss and speed leave out the steps before this rank's first one, as after a checkpoint."""
        trainer = self._trainer
        if hasattr(trainer, "_initial_global_step"):  # older ones divide by all steps
            self._advance = min(self._advance, 1)
            self._first = trainer._initial_global_step = trainer._globalstep_last_logged = step - self._advance
            trainer._total_loss_scalar = 0.0
            trainer._tr_loss.zero_()

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, optimizer: Any, **_: Any) -> None:
        if self._run.is_void:
            with suppress(RuntimeError):  # a scaler must have seen gradients before its step, and only once
                self._trainer.accelerator.unscale_gradients()
            optimizer.zero_grad(set_to_none=True)

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._has_trained = self._has_trained or not self._run.is_void
        self._step()
        self._set_epoch(state)
        if not self._advance:
            control.should_log = control.should_evaluate = control.should_save = False
        self._decide(args, state, control)

    def _set_epoch(self, state: Any) -> None:
        epoch = self._epoch
        state.epoch = epoch.number + (
            1 if epoch.is_over else min(max(state.global_step - epoch.origin, 0) / len(epoch), 1)
        )

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._end_epoch(state, control)
        self._set_epoch(state)
        if not self._run.replaying and not control.should_training_stop:  # other ranks have made the last steps
            flow = sys.modules["transformers.trainer_callback"].DefaultFlowCallback()
            last = state.max_steps if self._number >= state.num_train_epochs else self._epoch.progress
            while (step := self._move(args, state, last)) > state.global_step:
                self._skip_to(state, step)
                flow.on_step_end(args, state, control)
            flow.on_epoch_end(args, state, control)
        self._decide(args, state, control)

    def _skip_to(self, state: Any, step: int) -> None:
        """This rank has no loss for these steps, so they must not lower the means."""
        trainer, skipped = self._trainer, step - state.global_step
        trainer._total_loss_scalar += (
            skipped * trainer._total_loss_scalar / max(trainer._globalstep_last_logged - self._first, 1)
        )
        trainer._globalstep_last_logged += skipped
        state.global_step = step

    def _end_epoch(self, state: Any, control: Any) -> None:
        """Early stopping on another rank than rank 0 only takes that rank out."""
        is_alone = control.should_training_stop and self._run.rank and state.global_step < state.max_steps
        self._epoch.close(for_all=not is_alone)

    def _decide(self, args: Any, state: Any, control: Any) -> None:
        if self._run.replaying:
            control.should_log = control.should_evaluate = control.should_save = control.should_training_stop = False
        if self._run.rank and not args.load_best_model_at_end:
            control.should_save = False  # before the merge: the ranks need not agree on it
        if control.should_training_stop:
            self._end_epoch(state, control)
        self._prepare(args, control)

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        """A rank that starts only to save the model knows nothing of the training, but it can test."""
        if self._has_trained or not logs.keys() & {"loss", "train_loss"}:
            super().on_log(args, state, control, logs)


def connect(run: DiLoCo, trainer: Any) -> None:
    """Adds the callback to a trainer. Raises :class:`Refusal` if it cannot train with DiLoCo."""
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
        raise Refusal("with auto_find_batch_size the ranks may choose different sizes: set per_device_train_batch_size")
    bases = _Elastic if run.is_elastic else _Fixed, sys.modules["transformers"].TrainerCallback
    hooks = type("DiLoCoCallback", bases, {})(run, trainer)
    trainer.add_callback(hooks)
    for name in hooks.WRAPPED:
        wrap(trainer, name, getattr(hooks, name))
    is_first = trainer.state.is_world_process_zero = run.rank == run.process == 0
    trainer.is_world_process_zero = lambda: is_first  # only one process reports to other services
