"""The callbacks for the ``Trainer`` of Lightning."""

from __future__ import annotations

import logging
import math
import os
import sys
import warnings
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from itertools import product
from typing import Any

from nexus._classes import is_class
from nexus.torch.explicit import DiLoCo, Epoch, Refusal, Share, Stream, find_length
from nexus.torch.trainers.common import SCHEDULERS, Meter, find_step, refuse_resuming, wrap

log = logging.getLogger("nexus")


class _Hooks:
    """The methods ``on_...`` are those of a callback. The other public ones run in place of the trainer's."""

    def __init__(self, run: DiLoCo, trainer: Any):
        self._run, self._trainer, self._meter = run, trainer, Meter(run)
        self._called = self._accumulates = False
        self._global_step = 0  # before the present step
        self._first_schedulers: list[Any] = []
        wrap(trainer.strategy, "process_dataloader", self.process_dataloader)
        wrap(trainer.strategy, "on_train_end", self.finish)

    def __reduce__(self) -> Any:
        return type(self).__bases__[1], ()  # a copy of the trainer gets a callback that does nothing

    def process_dataloader(self, process: Any, /, *arguments: Any, **options: Any) -> Any:
        loader = process(*arguments, **options)
        return self._take(loader) if self._trainer.training else loader

    def _take(self, loader: Any) -> Any:
        raise NotImplementedError

    def _refuse_second_fit(self) -> None:
        if self._called:
            raise Refusal("trainer.fit was called before: with diloco, a job trains once")

    def _name_schedulers(self) -> None:
        """Callbacks may replace them."""
        self._run.state[SCHEDULERS] = [config.scheduler for config in self._trainer.lr_scheduler_configs]

    def _attach(self, trainer: Any, module: Any) -> dict[str, Any]:
        total, epochs = trainer.estimated_stepping_batches, max(trainer.max_epochs or 0, 0) * (trainer.max_steps < 0)
        saved = self._run.attach(module, trainer.optimizers, total=total if 0 < total < math.inf else 0, epochs=epochs)
        self._name_schedulers()
        self._first_schedulers = self._run.state[SCHEDULERS][:]
        return saved

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        """Here the trainer has done all that belongs to the last step, also its tests and its checkpoint."""
        if not self._accumulates:
            self._name_schedulers()
            self._run.begin_step()
            self._global_step, self._accumulates = trainer.global_step, True

    def _measure(self, trainer: Any, outputs: Any) -> None:
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        if loss is not None:
            self._meter.add(loss * trainer.accumulate_grad_batches)  # the trainer has divided it

    def _step(self) -> None:
        self._accumulates = False
        self._run.step()
        self._meter.report_loss()

    def _find_intervals(self) -> list[int]:
        """Returns the steps between two checkpoints of each kind."""
        return [
            steps for one in self._trainer.checkpoint_callbacks if (steps := getattr(one, "_every_n_train_steps", 0))
        ]

    def _report(self, trainer: Any) -> None:
        self._meter.report({name: value for name, value in trainer.callback_metrics.items() if name != "loss"})

    def on_validation_start(self, trainer: Any, module: Any) -> None:
        """Tests, checkpoints and the result get the common model."""
        if not self._accumulates:
            self._run.merge(may_lag=True)

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        if not trainer.sanity_checking:
            self._report(trainer)

    on_test_end = on_validation_end

    def on_train_end(self, trainer: Any, module: Any) -> None:
        self._meter.report_loss(now=True)
        self._report(trainer)
        self._called = True
        if self._run.state[SCHEDULERS] != self._first_schedulers:  # a restarted trainer would not make them again
            self._run.state[SCHEDULERS] = []
        if self._run.replaying:  # the training was over before this rank came
            self._run.finish()
        else:
            self._run.merge()

    def finish(self, end: Any, /, *arguments: Any, **options: Any) -> None:
        """The callbacks and the module have ended the training. They may have given the model averaged weights."""
        end(*arguments, **options)
        self._run.finish()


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
        state.update(
            {name: here(state[name]) for name in ("best_model_path", "kth_best_model_path", "last_model_path")},
            dirpath=callback.dirpath,
            best_k_models=models,
        )
        return
    if callback.monitor:
        log.warning(
            "the best checkpoints of this rank have stayed on another worker, or were deleted. So the trainer "
            'chooses the best one among new checkpoints. Only the folder "checkpoints" moves with a rank: '
            'use ModelCheckpoint(dirpath="checkpoints")'
        )
    state.clear()


class _Fixed(_Hooks):
    """A restarted rank gives the trainer's loop and callbacks their saved state."""

    def __init__(self, run: DiLoCo, trainer: Any):
        timed = [getattr(callback, "_duration", None) for callback in trainer.callbacks]
        if run.world > 1 and (getattr(trainer, "_val_check_time_interval", None) or any(timed)):
            raise Refusal(
                "with a time in max_time or val_check_interval the ranks would act at different steps: give a "
                "number of steps"
            )
        super().__init__(run, trainer)
        self._shares: dict[int, Share | Stream | None] = {}  # of the present loaders
        self._loaded_epoch = -1  # in which the trainer has taken these loaders
        self._saved: dict[str, Any] = {}
        if not hasattr(
            trainer.strategy, "parallel_devices"
        ):  # as in a parallel training: scripts divide streams by these
            trainer.strategy.global_rank, trainer.strategy.world_size = run.rank, run.world

    def _join(self) -> None:
        self._refuse_second_fit()
        self._saved = self._run.attach(self._trainer.lightning_module, self._trainer.optimizers, read_loop=self._read)

    def _take(self, loader: Any) -> Any:
        trainer = self._trainer
        self._join()
        if self._loaded_epoch != trainer.current_epoch:
            self._shares, self._loaded_epoch = {}, trainer.current_epoch
        self._shares[id(loader)] = self._run.deal(loader) or self._run.divide(
            loader, may_change=bool(trainer.reload_dataloaders_every_n_epochs)
        )
        self._begin_shares()
        return loader

    def _begin_shares(self) -> None:
        for share in self._shares.values():
            if share:
                share.begin(self._trainer.current_epoch)

    def _stateful(self) -> list[Any]:
        trainer = self._trainer
        things = [*trainer.callbacks, trainer.precision_plugin, trainer.datamodule]
        return [thing for thing in things if thing is not None and thing is not self]

    def _read(self) -> dict[str, Any]:
        return {
            "loop": self._trainer.fit_loop.state_dict(),
            "objects": [thing.state_dict() for thing in self._stateful()],
            "epoch": self._trainer.current_epoch,
        }

    def _resize(self, ratio: float) -> None:
        """Converts the counts of a job of another size."""
        loop, size = self._trainer.fit_loop.epoch_loop, self._trainer.accumulate_grad_batches
        scale = self._run.steps / max(loop._batches_that_stepped, 1)
        steps = loop.automatic_optimization.optim_progress.optimizer.step, loop.manual_optimization.optim_step_progress
        done = int(loop.batch_progress.current.completed * ratio) // size  # steps of this epoch
        fitting = self._run.steps - self._trainer.current_epoch * -(-self._trainer.num_training_batches // size)
        done = (
            fitting if 0 <= fitting and abs(fitting - done) <= 2 else done
        )  # a scheduler may refuse a step beyond its end
        for progress, unit in ((loop.batch_progress, size), *((one, 1) for one in steps)):
            vars(progress.total).update({name: round(count * scale) for name, count in vars(progress.total).items()})
            vars(progress.current).update(dict.fromkeys(vars(progress.current), done * unit))
        loop._batches_that_stepped = self._run.steps

    def _load_objects(self) -> None:
        for thing, state in zip(self._stateful(), self._saved.get("objects", ())):
            if state.get("dirpath") and "best_k_models" in state:
                _follow_folder(thing, state)
            if "patience" in state and hasattr(thing, "patience"):  # a resumed script may have changed it
                state = {**state, "patience": thing.patience}
            if state:
                thing.load_state_dict(state)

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
        if len(shares) == 1 and isinstance(shares[0], Share):
            shares[0].skipped, done = done, 0
        fetcher = iter(loop._data_fetcher)
        for _ in range(done):
            next(fetcher)
        loop._data_fetcher.fetched -= done  # the trainer adds all batches that are done
        warnings.filterwarnings("ignore", "You're resuming from a checkpoint that ended before the epoch ended")
        trainer.should_stop = False

    def on_fit_start(self, trainer: Any, module: Any) -> None:
        self._join()
        self._load_objects()  # callbacks expect their state before this event

    def on_train_start(self, trainer: Any, module: Any) -> None:
        self._saved.update(self._attach(trainer, module))
        self._run.start()
        if self._saved:
            trainer.fit_loop.load_state_dict(self._saved["loop"])
            if self._saved.get("reopened"):  # the trainer has counted its last epoch
                trainer.fit_loop.epoch_loop.batch_progress.reset_on_run()
            if "resized" in self._saved:
                self._resize(self._saved["resized"])
            if self._saved["ended"]:
                self._load_objects()
                trainer.should_stop = True
            else:
                self._return_to_batch()

    def on_train_epoch_start(self, trainer: Any, module: Any) -> None:
        self._begin_shares()

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        if self._saved:
            self._load_objects()  # again: their hooks for the epoch have run a second time
            self._saved = {}
        super().on_train_batch_start(trainer, module, batch, index)

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        self._measure(trainer, outputs)
        if trainer.global_step == self._global_step:
            return
        self._step()
        if trainer.log_every_n_steps and self._run.steps % trainer.log_every_n_steps == 0:
            self._report(trainer)
        if any(trainer.global_step % steps == 0 for steps in self._find_intervals()):
            self._run.merge(may_lag=True)

    def on_exception(self, trainer: Any, module: Any, error: BaseException) -> None:
        """After the stop signal the trainer ends between two batches. The run saves its state there."""
        is_stop = is_class(type(error), "lightning.SIGTERMException", "pytorch_lightning.SIGTERMException")
        if is_stop and not self._accumulates and not self._called:
            self._run.begin_step()

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        self._accumulates = False
        self._run.merge(may_lag=True)


class _Leased:
    """Takes the place of the loader, and has its type and attributes."""

    def __init__(self, loader: Any, length: int, iterate: Callable[[Any], Iterator[Any]]):
        self._loader, self._length, self._iterate = loader, length, iterate

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return type(self._loader)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._loader, name)

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Any]:
        return self._iterate(self._loader)


def _drop_if_void(run: DiLoCo, optimizer: Any) -> None:
    for group in optimizer.param_groups if run.is_void else ():
        for parameter in group["params"]:
            parameter.grad = None


@cache
def _drop_after_scaler(run: DiLoCo, optimizer: Any) -> None:
    """A scaler fails unless it has seen gradients. It sees those of a fused optimizer only right before its step."""
    optimizer.register_step_pre_hook(lambda *_: _drop_if_void(run, optimizer))


class _Elastic(_Hooks):
    """The trainer's ``global_step`` counts the steps of all ranks.

    Lightning ends an epoch, and validates, by the number of this rank's batches. So after each step the callback takes
    the next one ahead, and tells the trainer if there is none.
    """

    def __init__(self, run: DiLoCo, trainer: Any):
        super().__init__(run, trainer)
        self._epoch: Epoch | None = None
        self._next: deque[Any] = deque()  # the batches that the present step still needs
        self._seen = 0  # the progress that the trainer's step stands for
        self._position = 0  # in batches, at the last step
        self._units = self._steps = 0  # of this rank: manual optimization has any ratio of these
        self._validates = self._has_trained = False
        wrap(trainer, "fit", self.fit)
        wrap(trainer.fit_loop.epoch_loop, "_should_check_val_fx", self.should_validate)

    def fit(self, fit: Any, /, *arguments: Any, **options: Any) -> Any:
        self._refuse_second_fit()
        self._called = True
        if options.pop("ckpt_path", None) or any(arguments[4:5]):
            refuse_resuming(self._run, "ckpt_path")
        return fit(*(None if place == 4 else one for place, one in enumerate(arguments)), **options)

    def should_validate(self, written: Any, /, *arguments: Any, **options: Any) -> bool:
        trainer = self._trainer
        if trainer.should_stop or getattr(trainer, "_val_check_time_interval", None):
            return bool(written(*arguments, **options))
        return self._validates and bool(trainer.fit_loop.epoch_loop._should_check_val_epoch())

    def _take(self, loader: Any) -> Any:
        self._run.divide(loader)
        trainer, length = self._trainer, find_length(loader)
        if length is None:
            limit = trainer.limit_train_batches
            length = limit if isinstance(limit, int) else trainer.max_steps * trainer.accumulate_grad_batches
        if length < 0:
            raise Refusal(
                "with gang.elastic the ranks must know where a stream ends: give the trainer max_steps or an "
                "integer in limit_train_batches, or give the dataset a length"
            )
        return _Leased(loader, length, self._iterate)

    def _iterate(self, loader: Any) -> Iterator[Any]:
        trainer = self._trainer
        if len(trainer.fit_loop._combined_loader.flattened) > 1:
            raise Refusal(
                "with gang.elastic the ranks share the batches of one loader, but the trainer has several: join "
                "their datasets, or remove gang.elastic"
            )
        self._name_schedulers()
        epoch = self._epoch = self._run.lease(
            loader, trainer.current_epoch, per_step=trainer.accumulate_grad_batches, limit=trainer.num_training_batches
        )
        self._seen = self._seen if epoch.joined is None else epoch.joined
        self._next, self._position = deque(epoch.next_step()), 0
        while self._next:
            yield self._next.popleft()

    def on_train_start(self, trainer: Any, module: Any) -> None:
        self._attach(trainer, module)
        self._run.start()
        for callback in (
            one for one in trainer.callbacks if hasattr(one, "finetune_function")
        ):  # it thaws in certain epochs
            for number, optimizer in product(range(self._run.epoch), trainer.optimizers):
                callback.finetune_function(module, number, optimizer)
        epochs = trainer.fit_loop.epoch_progress
        for count in (epochs.total, epochs.current):  # a rank that comes late needs no finished epoch
            count.ready = count.started = count.processed = count.completed = self._run.epoch

    def on_before_optimizer_step(self, trainer: Any, module: Any, optimizer: Any) -> None:
        """The closure has computed the gradients within the step."""
        has_scaler = getattr(trainer.precision_plugin, "scaler", None) is not None
        if has_scaler and getattr(optimizer, "_step_supports_amp_scaling", False):
            _drop_after_scaler(self._run, optimizer)
        else:
            _drop_if_void(self._run, optimizer)

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        self._measure(trainer, outputs)
        loop, epoch, self._validates = trainer.fit_loop.epoch_loop, self._epoch, False
        is_last = loop._num_ready_batches_reached()
        if epoch is None or self._next and not is_last:
            return
        self._has_trained = self._has_trained or not self._run.is_void
        self._step()  # also if the trainer has skipped it
        self._units, self._steps = self._units + 1, self._steps + trainer.global_step - self._global_step
        intervals, before = self._find_intervals(), self._to_steps(self._seen)
        if is_last or self._is_at_max_steps(epoch):
            epoch.close()
        else:
            self._next = deque(epoch.next_step())
        is_whole = not self._is_at_max_steps(epoch) or epoch.progress >= epoch.origin + len(epoch)
        if not self._next and epoch.is_over and not is_last and is_whole:
            loop.batch_progress.is_last_batch = True
            loop.update_lr_schedulers("epoch", update_plateau_schedulers=False)
        self._move(trainer, epoch, before, intervals)
        if self._has_trained and trainer.log_every_n_steps and trainer.global_step % trainer.log_every_n_steps == 0:
            self._report(trainer)
        if trainer.global_step > before and any(trainer.global_step % steps == 0 for steps in intervals):
            self._run.merge(may_lag=True)

    def _to_steps(self, progress: int) -> int:
        return progress * self._steps // self._units

    def _is_at_max_steps(self, epoch: Epoch) -> bool:
        return bool(0 <= self._trainer.max_steps <= self._to_steps(epoch.progress))

    def _move(self, trainer: Any, epoch: Epoch, before: int, intervals: list[int]) -> None:
        """Gives the trainer the step of the group, and decides whether it validates."""
        loop, step = trainer.fit_loop.epoch_loop, self._to_steps(epoch.progress)
        if not epoch.is_closed:
            step = find_step(before, step, [*intervals, trainer.log_every_n_steps])
        step = min(step, trainer.max_steps) if trainer.max_steps >= 0 else step
        self._seen = -(-step * self._units // self._steps) if self._steps else epoch.progress
        loop.automatic_optimization.optim_progress.optimizer.step.total.completed = step
        loop.manual_optimization.optim_step_progress.total.completed = step
        loop._batches_that_stepped = max(self._seen - 1, 0)  # the step of loggers; the trainer adds one
        length, interval = trainer.num_training_batches, trainer.val_check_batch
        position = min((epoch.progress - epoch.origin) * trainer.accumulate_grad_batches, length - 1)
        position = length if loop._num_ready_batches_reached() else max(position, self._position)
        start = epoch.number * length if trainer.check_val_every_n_epoch is None else 0
        self._validates = (start + position) // interval > (start + self._position) // interval
        self._position = position

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        """Early stopping on another rank than rank 0 only takes that rank out."""
        if self._epoch is not None:
            self._epoch.close(for_all=not (trainer.should_stop and self._run.rank))
        self._epoch, self._accumulates = None, False


def connect(run: DiLoCo, trainer: Any) -> None:
    """Adds the callback to a trainer. Raises :class:`Refusal` if it cannot train with DiLoCo."""
    name = next(kind.__module__ for kind in type(trainer).__mro__ if kind.__module__.endswith(".trainer.trainer"))
    package, strategy = sys.modules[name.removesuffix(".trainer.trainer")], trainer.strategy
    kinds, count = package.strategies, max(trainer.num_devices * trainer.num_nodes, strategy.world_size)
    if isinstance(strategy, (kinds.DeepSpeedStrategy, kinds.FSDPStrategy)):
        raise Refusal(
            f"Nexus cannot reach the weights in a {type(strategy).__name__}: use ModelParallelStrategy with "
            "fully_shard, which is FSDP2"
        )
    if count != run.processes:
        raise Refusal(
            f"the trainer has the strategy {type(strategy).__name__} with {count} devices, and the rank has "
            f"{run.processes} processes. For a parallel training of its own, submit the job with --processes instead "
            "of launch: torchrun, and give the trainer as many devices; otherwise give it devices=1"
        )
    hooks = type("DiLoCoCallback", (_Elastic if run.is_elastic else _Fixed, package.Callback), {})(run, trainer)
    trainer.callbacks.insert(0, hooks)  # as the first one, it lets the others see the common model
    package.utilities.rank_zero_only.rank = run.rank * run.processes + run.process  # only rank 0 logs
