"""DiLoCo for the ``Trainer`` of Lightning: a callback, and a strategy that divides the loader."""

from __future__ import annotations

import math
import os
import sys
import warnings
from collections.abc import Mapping
from typing import Any

from nexus.errors import Invalid
from nexus.torch.core.messages import log
from nexus.torch.core.share import Share
from nexus.torch.fixed.learner import Learner
from nexus.torch.trainers.meter import Meter


def _follow_folder(callback: Any, state: dict[str, Any]) -> None:
    """A ``ModelCheckpoint`` forgets its best models if its folder has changed, and each start has a new default
    folder. So it continues in the former one if that is here. On another worker, it keeps what it finds."""
    former, present = str(state["dirpath"]), str(callback.dirpath)
    if os.path.abspath(former).startswith(os.getcwd() + os.sep) and os.path.isdir(former):
        callback.dirpath = present = former

    def here(path: str) -> str:
        return os.path.join(present, os.path.basename(path)) if path else ""

    models = {here(path): score for path, score in state["best_k_models"].items()}
    if "://" in present or all(map(os.path.exists, models)):
        state.update({name: here(state[name]) for name in ("best_model_path", "kth_best_model_path", "last_model_path")},
                     dirpath=callback.dirpath, best_k_models=models)
        return
    if callback.monitor:
        log.warning("the best checkpoints of this rank have stayed on another worker, so it looks for the best one "
                    "among later ones. To prevent that, use ModelCheckpoint(dirpath=\"checkpoints\")")
    state.clear()


class _Hooks:
    """The methods of the callback, and one that replaces a method of the strategy."""

    def __init__(self, learner: Learner, trainer: Any):
        self._learner, self._trainer, self._meter = learner, trainer, Meter(learner)
        self._shares: dict[int, Share | None] = {}  # of the present loaders
        self._joined = self._ended = self._accumulates = False
        self._global_step = 0  # before the present batch
        self._loaded_epoch = -1  # in which the trainer has taken these loaders
        learner.defers_saving, learner.read_loop = True, self._read

    def __reduce__(self) -> Any:
        return type(self).__mro__[2], ()  # a copy of the trainer gets a callback that does nothing

    def _join(self) -> None:
        if self._ended:
            raise Invalid("trainer.fit was called before: with diloco, a job trains once")
        if not self._joined:
            self._joined = True
            self._learner.join([self._trainer.lightning_module])

    def process_dataloader(self, loader: Any) -> Any:
        trainer = self._trainer
        if trainer.training:
            self._join()
            if self._loaded_epoch != trainer.current_epoch:
                self._shares, self._loaded_epoch = {}, trainer.current_epoch
            share = self._shares[id(loader)] = self._learner.divide(loader, not trainer.reload_dataloaders_every_n_epochs)
            if share:
                share.seeded = True
                share.begin(trainer.current_epoch)
        return loader

    # ---- the state ----

    def _stateful(self) -> list[Any]:
        trainer = self._trainer
        things = [*trainer.callbacks, trainer.precision_plugin, trainer.datamodule]
        return [thing for thing in things if thing is not None and thing is not self]

    def _read(self) -> dict[str, Any]:
        return {"loop": self._trainer.fit_loop.state_dict(), "ended": self._ended,
                "objects": [thing.state_dict() for thing in self._stateful()]}

    def _load_objects(self) -> None:
        for thing, state in zip(self._stateful(), self._learner.saved["objects"]):
            if state.get("dirpath") and "best_k_models" in state:
                _follow_folder(thing, state)
            if state:
                thing.load_state_dict(state)

    def _restore(self) -> None:
        self._load_objects()  # again: their hooks for the epoch have run a second time
        self._learner.restore()

    def _return_to_batch(self) -> None:
        """Lets the trainer begin the saved epoch with all its hooks, and continue at the saved batch."""
        trainer, loop = self._trainer, self._trainer.fit_loop
        for count in (loop.epoch_progress.total, loop.epoch_progress.current):
            count.ready = count.started = count.completed = count.processed
        batches = loop.epoch_loop.batch_progress
        for count in (batches.total, batches.current):
            count.ready = count.started = count.processed = count.completed
        batches.is_last_batch = False
        loop.restarting, loop.epoch_loop.restarting = False, True
        loop.epoch_loop._batches_that_stepped -= 1  # the trainer adds one when it resumes
        loop.setup_data()  # for reload_dataloaders_every_n_epochs
        shares, done = list(self._shares.values()), batches.current.completed
        self._begin_shares()
        if len(shares) == 1 and shares[0]:
            shares[0].skipped, done = done, 0
        fetcher = iter(loop._data_fetcher)
        for _ in range(done):
            next(fetcher)
        loop._data_fetcher.fetched -= done  # the trainer adds all batches that are done
        warnings.filterwarnings("ignore", "You're resuming from a checkpoint that ended before the epoch ended")
        trainer.should_stop = False

    def _begin_shares(self) -> None:
        for share in self._shares.values():
            if share:
                share.begin(self._trainer.current_epoch)

    # ---- events ----

    def on_fit_start(self, trainer: Any, module: Any) -> None:
        self._join()
        if self._learner.returning:
            self._load_objects()  # callbacks expect their state before this event

    def on_train_start(self, trainer: Any, module: Any) -> None:
        learner = self._learner
        learner.follow([module], trainer.optimizers)
        learner.seed()
        learner.total = max(trainer.max_steps, 0) or self._estimate_steps()
        if learner.returning:
            trainer.fit_loop.load_state_dict(learner.saved["loop"])
            if learner.saved["ended"]:
                self._restore()
                trainer.should_stop = True
            else:
                self._return_to_batch()

    def _estimate_steps(self) -> float:
        trainer = self._trainer
        steps: float = max(trainer.max_epochs or 0, 0) * trainer.num_training_batches / trainer.accumulate_grad_batches
        return steps if math.isfinite(steps) else 0.0

    def on_train_epoch_start(self, trainer: Any, module: Any) -> None:
        self._begin_shares()
        self._learner.begin_pass()

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        """Here the trainer has done all that belongs to the last step, also its tests and its checkpoint."""
        if self._learner.returning:
            self._restore()
        if not self._accumulates:
            self._learner.save_state(first=True)
            self._learner.before_step()
        self._global_step = trainer.global_step

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        if loss is not None:
            self._meter.add(loss * trainer.accumulate_grad_batches)  # the trainer has divided it
        self._accumulates = trainer.global_step == self._global_step
        if self._accumulates:
            return
        self._learner.after_step()
        self._learner.after_batch()
        self._meter.report_loss()
        if self._learner.steps % max(trainer.log_every_n_steps, 1) == 0 and trainer.log_every_n_steps:
            self._report(trainer)
        intervals = [getattr(callback, "_every_n_train_steps", 0) for callback in trainer.checkpoint_callbacks]
        if any(steps and trainer.global_step % steps == 0 for steps in intervals):
            self._merge()

    def _report(self, trainer: Any) -> None:
        self._meter.report({name: value for name, value in trainer.callback_metrics.items() if name != "loss"})

    def _merge(self) -> None:
        """Tests, checkpoints and the result get the common model."""
        if self._joined and not self._accumulates:
            self._learner.merge()

    def on_validation_start(self, trainer: Any, module: Any) -> None:
        self._merge()

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        if not trainer.sanity_checking:
            self._report(trainer)

    on_test_end = on_validation_end

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        self._accumulates = False
        self._merge()

    def on_train_end(self, trainer: Any, module: Any) -> None:
        self._meter.report_loss(now=True)
        self._report(trainer)
        self._ended = True
        self._learner.seal()


def check(trainer: Any) -> Any:
    """Returns the package of the trainer. Raises :class:`Invalid` if it cannot train with diloco."""
    name = next(kind.__module__ for kind in type(trainer).__mro__ if kind.__module__.endswith(".trainer.trainer"))
    package, strategy = sys.modules[name.removesuffix(".trainer.trainer")], trainer.strategy
    if not isinstance(strategy, package.strategies.SingleDeviceStrategy):
        raise Invalid(f"the trainer has the strategy {type(strategy).__name__}, a parallel training of its own: give each "
                      "rank one device (devices=1) and remove launch: torchrun from the job; or do not call diloco")
    return package


def connect(learner: Learner, trainer: Any) -> None:
    """Adds the callback to a trainer."""
    package, strategy = check(trainer), trainer.strategy
    timed = [getattr(callback, "_duration", None) for callback in trainer.callbacks]
    if learner.world > 1 and (getattr(trainer, "_val_check_time_interval", None) or any(timed)):
        raise Invalid("with a time in max_time or val_check_interval the ranks would act at different steps: give a "
                      "number of steps")
    hooks = type("DiLoCoCallback", (_Hooks, package.Callback), {})(learner, trainer)
    trainer.callbacks.insert(0, hooks)  # as the first one, it lets the others see the common model
    process = strategy.process_dataloader
    strategy.process_dataloader = lambda loader: hooks.process_dataloader(process(loader))
    # As in the trainer's own parallel training: scripts divide streams by these, and only rank 0 logs.
    strategy.global_rank, strategy.world_size = learner.rank, learner.world
    package.utilities.rank_zero_only.rank = learner.rank
