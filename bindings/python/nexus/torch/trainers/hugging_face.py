"""DiLoCo for the ``Trainer`` of Hugging Face Transformers: a callback, and a divided loader.

A restarted rank lets the trainer resume in its own way, from a folder that says at which step the rank was.
"""

from __future__ import annotations

import dataclasses
import functools
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

from torch.utils.data import IterableDataset

from nexus.errors import Invalid
from nexus.torch.core.messages import log
from nexus.torch.core.share import Share
from nexus.torch.core.task_files import task_path
from nexus.torch.fixed.learner import Learner
from nexus.torch.trainers.meter import Meter


class _Hooks:
    """The methods of the callback, and those that replace methods of the trainer."""

    def __init__(self, learner: Learner, trainer: Any):
        self._learner, self._trainer, self._meter = learner, trainer, Meter(learner)
        self._share: Share | None = None
        self._called = self._ended = False
        self._epoch = 0
        learner.defers_saving, learner.read_loop = True, self._read

    # ---- in place of the trainer's methods ----

    def train(self, train: Any, resume_from_checkpoint: Any = None, *arguments: Any, **options: Any) -> Any:
        learner, trainer = self._learner, self._trainer
        if self._called:
            raise Invalid("trainer.train was called before: with diloco, a job trains once")
        self._called = True
        trainer.remove_callback(self)
        trainer.add_callback(self)  # as the last one, it sees what the others decide
        learner.join([trainer.model])
        if not learner.returning:
            return train(resume_from_checkpoint, *arguments, **options)
        state = json.loads(learner.saved["trainer"])
        if learner.saved["ended"]:  # the trainer makes a step even if it resumes at its last one
            state["global_step"] = sys.maxsize * (state["max_steps"] + 1)
        learner.restore_model()
        with tempfile.TemporaryDirectory(dir=task_path(learner.group, "").parent) as folder:
            trainer.save_model(folder, _internal_call=True)
            Path(folder, "trainer_state.json").write_text(json.dumps(state))
            trainer.args.ignore_data_skip = False
            return train(folder, *arguments, **options)

    def get_train_dataloader(self, make: Any) -> Any:
        learner, trainer, whole = self._learner, self._trainer, self._trainer.train_dataset
        if not self._called or learner.world == 1:
            return make()
        if not isinstance(whole, IterableDataset):
            loader = make()
            self._share = learner.divide(loader)
            return loader
        shard = sys.modules["accelerate.data_loader"].IterableDatasetShard  # as in the trainer's own parallel training
        trainer.train_dataset = shard(whole, trainer.args.train_batch_size, trainer.args.dataloader_drop_last,
                                      learner.world, learner.rank)
        try:
            if not learner.rank:
                log.info("%d ranks share the stream of data: each reads all of it, and takes its part", learner.world)
            return make()
        finally:
            trainer.train_dataset = whole

    def training_step(self, step: Any, *arguments: Any, **options: Any) -> Any:
        loss = step(*arguments, **options)
        self._meter.add(loss, 0)
        return loss

    # ---- the state ----

    def _stateful(self) -> list[Any]:
        """Returns the callbacks with a state, such as the one for early stopping."""
        kind = sys.modules["transformers.trainer_callback"].ExportableState
        return [callback for callback in self._trainer.callback_handler.callbacks if isinstance(callback, kind)]

    def _read(self) -> dict[str, Any]:
        return {"trainer": json.dumps(dataclasses.asdict(self._trainer.state), default=float), "ended": self._ended,
                "callbacks": [callback.state().get("attributes", {}) for callback in self._stateful()]}

    def _restore(self) -> None:
        for callback, attributes in zip(self._stateful(), self._learner.saved["callbacks"]):
            vars(callback).update(attributes)
        self._learner.restore()

    # ---- events ----

    def on_train_begin(self, args: Any, state: Any, control: Any, **objects: Any) -> None:
        learner, loader = self._learner, objects["train_dataloader"]
        learner.follow([self._trainer.model], [objects["optimizer"]])
        learner.seed()
        learner.total = state.max_steps
        if learner.returning:
            state.global_step = self._trainer._globalstep_last_logged = learner.saved["steps"]
            if learner.saved["ended"]:
                self._restore()
        learner.steps = state.global_step
        if self._share:
            self._epoch = state.global_step // -(-len(loader) // args.gradient_accumulation_steps)

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        if self._share:
            self._share.begin(self._epoch)
        self._epoch += 1

    def on_step_begin(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Here the trainer has done all that belongs to the last step, also its tests and its checkpoint."""
        if self._learner.returning:
            self._restore()
        self._learner.save_state(first=True)

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._learner.before_step()

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._learner.after_step()
        self._learner.after_batch()
        self._meter.count()
        self._meter.report_loss()
        self.on_epoch_end(args, state, control)

    def on_epoch_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        """Tests, checkpoints and the result get the common model."""
        if control.should_evaluate or control.should_save or control.should_training_stop:
            self._learner.merge()
        if self._learner.rank and not args.load_best_model_at_end:
            control.should_save = False

    def on_evaluate(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._learner.begin_pass()  # a test is no part of a step's time

    def on_log(self, args: Any, state: Any, control: Any, logs: dict[str, Any], **_: Any) -> None:
        self._meter.report({name: value for name, value in logs.items() if name != "loss"})

    def on_train_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        self._meter.report_loss(now=True)
        self._ended = True
        self._learner.seal()


def check(trainer: Any) -> None:
    """Raises :class:`Invalid` if the trainer cannot train with diloco."""
    if trainer.args.world_size > 1 or trainer.is_deepspeed_enabled or trainer.is_fsdp_enabled:
        raise Invalid("the trainer is set up for a parallel training of its own: remove launch: torchrun from the job, "
                      "and DeepSpeed or FSDP from the arguments; or do not call diloco")
    if trainer.args.auto_find_batch_size:
        raise Invalid("with auto_find_batch_size the ranks may choose different sizes: set per_device_train_batch_size")


def connect(learner: Learner, trainer: Any) -> None:
    """Adds the callback to a trainer."""
    check(trainer)
    hooks = type("DiLoCoCallback", (_Hooks, sys.modules["transformers"].TrainerCallback), {})(learner, trainer)
    trainer.add_callback(hooks)
    for name in ("train", "get_train_dataloader", "training_step"):
        method = getattr(trainer, name)
        setattr(trainer, name, functools.update_wrapper(functools.partial(getattr(hooks, name), method), method))
    trainer.is_world_process_zero = lambda: learner.rank == 0  # only one rank reports to other services
    trainer.state.is_world_process_zero = learner.rank == 0
