"""The ``Trainer`` of Lightning in an elastic job. Its ``global_step`` counts the steps of all ranks.

Lightning ends an epoch, and validates, by the number of this rank's batches. So after each step the callback takes the
next one ahead, and tells the trainer if there is none.
"""

from __future__ import annotations

import functools
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from nexus.torch.core import share
from nexus.torch.core.ending import Refusal
from nexus.torch.elastic.batches import Batches, StreamBatches
from nexus.torch.elastic.learner import Learner
from nexus.torch.trainers.epochs import Epoch, find_step, make_batches, refuse_resuming
from nexus.torch.trainers.lightning import check
from nexus.torch.trainers.meter import Meter


class _Leased:
    """Takes the place of the loader, and has its attributes."""

    def __init__(self, loader: Any, length: int, iterate: Callable[[Any], Iterator[Any]]):
        self._loader, self._length, self._iterate = loader, length, iterate

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._loader, name)

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Any]:
        return self._iterate(self._loader)


class _Hooks:
    """The methods of the callback, and those that replace methods of the trainer."""

    def __init__(self, learner: Learner, trainer: Any):
        self._learner, self._trainer, self._meter = learner, trainer, Meter(learner)
        self._called = self._validates = False
        self._epoch: Epoch | None = None
        self._data: tuple[Any, Batches | StreamBatches] | None = None  # and what it was made for
        self._next: deque[Any] = deque()  # the batches that the present step still needs
        self._seen = 0  # the progress that the trainer's step stands for
        self._position = 0  # in batches, at the last step
        self._units = self._steps = self._step_before = 0  # of this rank: manual optimization has any ratio of these

    def __reduce__(self) -> Any:
        return type(self).__mro__[2], ()  # a copy of the trainer gets a callback that does nothing

    # ---- in place of the trainer's methods ----

    def fit(self, fit: Any, *arguments: Any, **options: Any) -> Any:
        if self._called:
            raise Refusal("trainer.fit was called before: with diloco, a job trains once")
        self._called = True
        if options.pop("ckpt_path", None) or any(arguments[4:5]):
            refuse_resuming(self._learner, "ckpt_path")
        return fit(*arguments[:4], **options)

    def process_dataloader(self, process: Any, loader: Any) -> Any:
        trainer, loader = self._trainer, process(loader)
        if not trainer.training:
            return loader
        length = share.find_length(loader)
        if length is None:
            limit = trainer.limit_train_batches
            length = limit if isinstance(limit, int) else trainer.max_steps * trainer.accumulate_grad_batches
        if length < 0:
            raise Refusal("with gang.elastic the ranks must know where a stream ends: give the trainer max_steps or an "
                          "integer in limit_train_batches, or give the dataset a length")
        return _Leased(loader, length, self._iterate)

    def should_check_val_fx(self, written: Any, fetcher: Any) -> bool:
        trainer = self._trainer
        if trainer.should_stop or getattr(trainer, "_val_check_time_interval", None):
            return bool(written(fetcher))
        return self._validates and bool(trainer.fit_loop.epoch_loop._should_check_val_epoch())

    def _iterate(self, loader: Any) -> Iterator[Any]:
        trainer, learner = self._trainer, self._learner
        if len(trainer.fit_loop._combined_loader.flattened) > 1:
            raise Refusal("with gang.elastic the ranks share the batches of one loader, but the trainer has several: join "
                          "their datasets, or remove gang.elastic")
        size, length = trainer.accumulate_grad_batches, trainer.num_training_batches
        if not self._data or self._data[0] != (loader, size, length):
            self._data = (loader, size, length), make_batches(learner, loader, size, length)
        epoch = self._epoch = Epoch(learner, self._data[1], trainer.current_epoch, size)
        self._seen = self._seen if epoch.joined is None else epoch.joined
        self._next, self._position = deque(epoch.next_step()), 0
        while self._next:
            yield self._next.popleft()

    # ---- events ----

    def on_train_start(self, trainer: Any, module: Any) -> None:
        learner = self._learner
        learner.join([module], trainer.optimizers)
        learner.enter()
        epochs = trainer.fit_loop.epoch_progress
        for count in (epochs.total, epochs.current):  # a rank that comes late needs no finished epoch
            count.ready = count.started = count.processed = count.completed = max(learner.update().note_pass, 0)

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        self._step_before = trainer.global_step
        if not self._units:
            total = trainer.estimated_stepping_batches
            self._learner.total = total if 0 < total < float("inf") else None

    def on_before_optimizer_step(self, trainer: Any, module: Any, optimizer: Any) -> None:
        if self._learner.rates.is_void:  # the closure has computed them within the step
            self._learner.drop_gradients()

    def on_train_batch_end(self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int) -> None:
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        if loss is not None:
            self._meter.add(loss * trainer.accumulate_grad_batches)  # the trainer has divided it
        loop, epoch, self._validates = trainer.fit_loop.epoch_loop, self._epoch, False
        is_last = loop._num_ready_batches_reached()
        if not epoch or self._next and not is_last:
            return
        self._learner.report_trained()  # also if the step was skipped
        self._units, self._steps = self._units + 1, self._steps + trainer.global_step - self._step_before
        intervals = [getattr(callback, "_every_n_train_steps", 0) for callback in trainer.checkpoint_callbacks]
        before = self._to_steps(self._seen)
        if is_last or 0 <= trainer.max_steps <= self._to_steps(epoch.current.progress):
            epoch.end(for_all=True)
        else:
            self._next = deque(epoch.next_step())
        if not self._next and epoch.current.is_over and not is_last and self._is_whole(epoch):
            loop.batch_progress.is_last_batch = True
            loop.update_lr_schedulers("epoch", update_plateau_schedulers=False)
        self._move(trainer, epoch, before, intervals)
        self._meter.report_loss()
        if self._learner.has_trained and trainer.log_every_n_steps and trainer.global_step % trainer.log_every_n_steps == 0:
            self._report(trainer)
        if trainer.global_step > before and any(steps and trainer.global_step % steps == 0 for steps in intervals):
            self._learner.merge()

    def _is_whole(self, epoch: Epoch) -> bool:
        """Returns whether the epoch has ended with its data, and not at ``max_steps``."""
        assert self._data
        current = epoch.current
        return not 0 <= self._trainer.max_steps <= self._to_steps(current.progress) or (
            current.progress >= current.origin + len(self._data[1]))

    def _to_steps(self, progress: int) -> int:
        return progress * self._steps // self._units

    def _move(self, trainer: Any, epoch: Epoch, before: int, intervals: list[int]) -> None:
        """Gives the trainer the step of the group, and decides whether it validates."""
        loop, current = trainer.fit_loop.epoch_loop, epoch.current
        step = self._to_steps(current.progress)
        if not current.is_closed:
            step = find_step(before, step, [*intervals, trainer.log_every_n_steps])
        step = min(step, trainer.max_steps) if trainer.max_steps >= 0 else step
        self._seen = -(-step * self._units // self._steps) if self._steps else current.progress
        loop.automatic_optimization.optim_progress.optimizer.step.total.completed = step
        loop.manual_optimization.optim_step_progress.total.completed = step
        loop._batches_that_stepped = max(self._seen - 1, 0)  # the step of loggers; the trainer adds one
        length, interval = trainer.num_training_batches, trainer.val_check_batch
        position = min((current.progress - current.origin) * trainer.accumulate_grad_batches, length - 1)
        position = length if loop._num_ready_batches_reached() else max(position, self._position)
        start = current.number * length if trainer.check_val_every_n_epoch is None else 0
        self._validates = (start + position) // interval > (start + self._position) // interval
        self._position = position

    def _report(self, trainer: Any) -> None:
        self._meter.report({name: value for name, value in trainer.callback_metrics.items() if name != "loss"})

    def on_validation_start(self, trainer: Any, module: Any) -> None:
        self._learner.merge()

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        if not trainer.sanity_checking:
            self._report(trainer)

    on_test_end = on_validation_end

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        """Early stopping on another rank than rank 0 only takes that rank out."""
        if self._epoch:
            self._epoch.end(for_all=not (trainer.should_stop and self._learner.rank))
        self._epoch = None

    def on_train_end(self, trainer: Any, module: Any) -> None:
        self._meter.report_loss(now=True)
        self._report(trainer)


def connect(learner: Learner, trainer: Any) -> None:
    """Adds the callback to a trainer."""
    learner.has_trainer = True
    package = check(trainer)
    hooks = type("DiLoCoCallback", (_Hooks, package.Callback), {})(learner, trainer)
    trainer.callbacks.insert(0, hooks)  # as the first one, it lets the others see the common model
    for owner, name in ((trainer, "fit"), (trainer.strategy, "process_dataloader"),
                        (trainer.fit_loop.epoch_loop, "_should_check_val_fx")):
        setattr(owner, name, functools.partial(getattr(hooks, name.lstrip("_")), getattr(owner, name)))
    package.utilities.rank_zero_only.rank = learner.rank  # only rank 0 logs
