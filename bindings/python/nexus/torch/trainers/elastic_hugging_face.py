"""The ``Trainer`` of Hugging Face in an elastic job. Its ``global_step`` counts the steps of all ranks."""

from __future__ import annotations

import functools
import json
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from nexus.torch.core import share
from nexus.torch.core.ending import Refusal
from nexus.torch.elastic.learner import Learner
from nexus.torch.trainers.epochs import Epoch, find_step, make_batches, refuse_resuming
from nexus.torch.trainers.hugging_face import check
from nexus.torch.trainers.meter import Meter

_BEST = ("best_metric", "best_model_checkpoint", "best_global_step", "log_history")


class _Hooks:
    """The methods of the callback, and those that replace methods of the trainer."""

    def __init__(self, learner: Learner, trainer: Any):
        self._learner, self._trainer, self._meter = learner, trainer, Meter(learner)
        self._called = False
        self._number = 0  # of the next epoch
        self._seen = 0  # the trainer has done what belongs to the steps up to here, or they were before its time
        self._advance = 0  # of global_step with the present step

    # ---- in place of the trainer's methods ----

    def train(self, train: Any, resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        if self._called:
            raise Refusal("trainer.train was called before: with diloco, a job trains once")
        if resume_from_checkpoint:
            refuse_resuming(self._learner, "resume_from_checkpoint")
        self._called = True
        self._trainer.remove_callback(self)
        self._trainer.add_callback(self)  # as the last one, it sees what the others decide
        return train(None, *arguments, **options)

    def get_batch_samples(self, get: Any, _: Any, count: int, *arguments: Any, **options: Any) -> Any:
        batches = self._epoch.next_step()
        if not batches:
            self._trainer.control.should_epoch_stop = True
        return get(iter(batches), count, *arguments, **options)

    def training_step(self, step: Any, *arguments: Any, **options: Any) -> Any:
        loss = step(*arguments, **options)
        self._meter.add(loss, 0)
        return loss * self._advance  # the trainer divides the sum by the steps of all ranks

    # ---- events ----

    def on_train_begin(self, args: Any, state: Any, control: Any, **objects: Any) -> None:
        learner, loader, size = self._learner, objects["train_dataloader"], args.gradient_accumulation_steps
        self._batches = make_batches(learner, loader, size, share.find_length(loader) or state.max_steps * size)
        learner.total = state.max_steps
        learner.join([self._trainer.model], [objects["optimizer"]])
        if learner.attempt:
            self._recall_best(args, state)

    def _recall_best(self, args: Any, state: Any) -> None:
        """Otherwise the trainer would take the next checkpoint for the best one, and delete a better one."""
        with suppress(OSError, TypeError, ValueError):  # there is no checkpoint, or no whole one
            folder = sys.modules["transformers.trainer_utils"].get_last_checkpoint(args.output_dir)
            saved = json.loads(Path(folder, "trainer_state.json").read_text())
            if Path(saved.get("best_model_checkpoint") or folder).is_dir():
                vars(state).update({name: saved[name] for name in _BEST if name in saved})

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._epoch = Epoch(self._learner, self._batches, self._number, args.gradient_accumulation_steps)
        self._seen = self._seen if self._epoch.joined is None else self._epoch.joined
        self._number += 1

    def _move(self, args: Any, state: Any, reached: int) -> int:
        """Returns the step that follows. Strategies other than "steps" have intervals too, but do not use them."""
        intervals = [getattr(state, f"{name}_steps") for name in ("logging", "eval", "save")
                     if getattr(args, f"{name}_strategy") == "steps"]
        if not self._learner.returning:
            self._seen = min(find_step(self._seen, min(reached, state.max_steps), intervals), state.max_steps)
        return self._seen

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        step = self._move(args, state, self._epoch.current.progress + (not self._learner.rates.is_void))
        self._advance, state.global_step = step - state.global_step, step - 1

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._meter.count()
        self._meter.report_loss()
        self._set_epoch(state)
        if not self._advance:
            control.should_log = control.should_evaluate = control.should_save = False
        self._prepare(args, state, control)

    def _set_epoch(self, state: Any) -> None:
        current = self._epoch.current
        part = 1 if current.is_over else max(state.global_step - current.origin, 0) / len(self._batches)
        state.epoch = current.number + min(part, 1)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        learner = self._learner
        self._end_epoch(state, control)
        self._set_epoch(state)
        if not learner.returning and not control.should_training_stop:  # other ranks have made the last steps
            flow = sys.modules["transformers.trainer_callback"].DefaultFlowCallback()
            last = state.max_steps if self._number >= state.num_train_epochs else self._epoch.current.progress
            while (step := self._move(args, state, last)) > state.global_step:
                self._skip_to(state, step)
                flow.on_step_end(args, state, control)
            flow.on_epoch_end(args, state, control)
        self._prepare(args, state, control)

    def _skip_to(self, state: Any, step: int) -> None:
        """This rank has no loss for these steps, so they must not lower the means."""
        trainer, skipped = self._trainer, step - state.global_step
        trainer._total_loss_scalar += skipped * trainer._total_loss_scalar / max(trainer._globalstep_last_logged, 1)
        trainer._globalstep_last_logged += skipped
        state.global_step = step

    def _end_epoch(self, state: Any, control: Any) -> None:
        """Early stopping on another rank than rank 0 only takes that rank out."""
        is_alone = control.should_training_stop and self._learner.rank and state.global_step < state.max_steps
        self._epoch.end(for_all=not is_alone)

    def _prepare(self, args: Any, state: Any, control: Any) -> None:
        """Tests, checkpoints and the result get the common model."""
        if self._learner.returning:
            control.should_log = control.should_evaluate = control.should_save = control.should_training_stop = False
        if self._learner.rank and not args.load_best_model_at_end:
            control.should_save = False
        if control.should_training_stop:
            self._end_epoch(state, control)
        elif control.should_evaluate or control.should_save:
            self._learner.merge()

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        """A rank that starts only to save the model knows nothing of the training, but it can test."""
        is_test = not logs.keys() & {"loss", "train_loss"}
        if is_test or self._learner.has_trained:
            self._meter.report({name: value for name, value in logs.items() if name != "loss"})

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._meter.report_loss(now=True)


def connect(learner: Learner, trainer: Any) -> None:
    """Adds the callback to a trainer."""
    learner.has_trainer = True
    check(trainer)
    hooks = type("DiLoCoCallback", (_Hooks, sys.modules["transformers"].TrainerCallback), {})(learner, trainer)
    trainer.add_callback(hooks)
    for name in ("train", "get_batch_samples", "training_step"):
        method = getattr(trainer, name)
        setattr(trainer, name, functools.update_wrapper(functools.partial(getattr(hooks, name), method), method))
    trainer.is_world_process_zero = lambda: learner.rank == 0  # only one rank reports to other services
    trainer.state.is_world_process_zero = learner.rank == 0
