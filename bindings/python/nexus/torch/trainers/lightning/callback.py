"""What the callbacks for fixed and for elastic jobs have in common."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from copy import copy
from typing import Any

from nexus.torch.explicit import DiLoCo, Refusal
from nexus.torch.trainers.common import SCHEDULERS_KEY, MetricReporter, wrap_method

#: The place of ``ckpt_path`` among the positional arguments of ``Trainer.fit``.
_CKPT_PATH_INDEX = 4
#: The values of ``ckpt_path`` that are no paths.
_CKPT_KEYWORDS = ("last", "best", "hpc")
#: The module of the class ``Trainer`` is the name of its package, followed by this suffix.
_TRAINER_MODULE_SUFFIX = ".trainer.trainer"


def find_package(trainer: Any) -> Any:
    """Returns the package from which the trainer comes: ``lightning.pytorch`` or ``pytorch_lightning``."""
    modules = [cls.__module__ for cls in type(trainer).__mro__]
    trainer_module = next(module for module in modules if module.endswith(_TRAINER_MODULE_SUFFIX))
    return sys.modules[trainer_module.removesuffix(_TRAINER_MODULE_SUFFIX)]


class LightningCallback:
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
        # With manual optimization, ``max_steps`` counts the steps of each optimizer.
        per_batch = len(trainer.optimizers) if total_steps == trainer.max_steps else 1
        own_total = self._count_own_steps(total_steps // max(per_batch, 1))
        saved_position = self._run.attach(
            module, trainer.optimizers, total=total_steps, epochs=epochs, own_total=own_total
        )
        self._register_schedulers()
        self._initial_schedulers = list(self._run.state[SCHEDULERS_KEY])
        return saved_position

    def _count_own_steps(self, total_steps: int) -> int:
        """Returns how many of the training's steps the progress of this rank counts."""
        return total_steps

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


def set_all_counts(tracker: Any, count: int) -> None:
    """Sets a progress tracker of Lightning to ``count`` completed epochs or batches, with no further one begun."""
    tracker.ready = count
    tracker.started = count
    tracker.processed = count
    tracker.completed = count


class LoaderStandIn:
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


def copy_container(batch: Any) -> Any:
    """Returns a batch with the same tensors, from which a hook may remove entries without harm to the original."""
    return copy(batch) if isinstance(batch, (Mapping, list)) else batch
