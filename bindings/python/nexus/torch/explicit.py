"""``DiLoCo``: a training to which the script explicitly gives its model, optimizer, data and state."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import chain
from types import TracebackType
from typing import Any, Literal, NamedTuple, cast

import torch

from nexus.group import Group, in_job
from nexus.torch.core.data import Share, Stream, find_length
from nexus.torch.core.driver import Driver, EpochLoop, JobDriver, Loop
from nexus.torch.core.model import sample_weights
from nexus.torch.core.rank import DifferentWeights, Refusal, log, refusing, replica
from nexus.torch.core.run import Run
from nexus.torch.core.start import Options, as_list, join_once
from nexus.torch.core.state import REMEDY, TrainState
from nexus.torch.elastic import driver as elastic_driver
from nexus.torch.elastic import loop as elastic_loop
from nexus.torch.elastic.epochs import Epoch
from nexus.torch.fixed import driver as fixed_driver
from nexus.torch.fixed import loop as fixed_loop

__all__ = ["Batches", "DiLoCo", "Epoch", "Frontend", "Refusal", "Run", "Share", "Stream", "find_length"]

#: After so many batches without a call of ``step``, the run assumes that the script has forgotten that call.
_BATCHES_WITHOUT_STEP_MAX = 4096
_MISSING_STEP_MESSAGE = (
    "the loop over run.batches does not call run.step(): call it after each step of the optimizer. To test the "
    "model, iterate over the loader itself"
)


#: A function that makes a loop from its run and its driver.
MakeLoop = Callable[["DiLoCo", Any], Any]


@dataclass(frozen=True)
class Frontend:
    """The parts of a run that depend on how the script uses it. The default loops are those for a framework."""

    train_state: TrainState
    alone: MakeLoop = lambda _, driver: Loop(driver)
    fixed: MakeLoop = lambda _, driver: fixed_loop.FrameworkLoop(driver)
    elastic: MakeLoop = lambda _, driver: elastic_driver.ElasticLoop(driver)


def _make_frontend(train_state: TrainState, has_model: bool) -> Frontend:
    """Chooses the loop classes: for a script that iterates ``run.batches``, or, without a model, for a framework."""
    if not has_model:
        return Frontend(train_state)
    return Frontend(
        train_state,
        alone=lambda _, driver: EpochLoop(driver),
        fixed=lambda _, driver: fixed_loop.FixedEpochLoop(driver),
        elastic=lambda _, driver: elastic_loop.ElasticEpochLoop(driver),
    )


class Batches:
    """The batches of one rank, as ``run.batches`` returns them.

    Each iteration over this object is an epoch. ``len`` is the number of batches that a scheduler must count in it.
    """

    def __init__(self, run: DiLoCo, data: Any, length: int | None):
        self._run = run
        self._data = data
        self._length = length

    def __len__(self) -> int:
        if self._length is None:
            raise TypeError("the data has no length")
        return self._length

    def __iter__(self) -> Iterator[Any]:
        """Begins an epoch, and returns an iterator over the batches of this rank in it."""
        return self._run._begin_batch_loop(self._data, self._length)


class _CachedBatches(NamedTuple):
    """The argument and the result of a call of ``run.batches``."""

    data: Any
    batches: Batches


class DiLoCo(Run):
    """Trains a model on all ranks of a job, fixed or elastic. Outside a job, the loop trains alone.

        with nexus.torch.DiLoCo(model, optimizer, state={"scheduler": scheduler}) as run:
            for epoch in run.epochs(10):
                for x, y in run.batches(loader):
                    ...
                    optimizer.step()
                    scheduler.step()
                    run.step()

    A restarted rank gets its state back at the ``with`` statement, and begins at the saved epoch and batch. After the
    block, each rank has the common model. The class does not look into the script, and replaces no method of any
    object.

    The constructor waits for the other ranks of a fixed job, gives the model the weights of rank 0, and gives the
    random generators of the ranks different seeds. It raises :class:`nexus.Invalid` if the models of the ranks differ.

    ``attach``, ``agree``, ``begin_at``, ``divide``, ``deal``, ``lease`` and ``begin_step`` are only for a framework
    that runs the loop itself.

    Args:
        model: A model, or a list of models that train together, as in a GAN. A framework that runs the loop itself
            leaves out the model and the optimizer, and calls ``attach``.
        optimizer: An optimizer, or a list of optimizers.
        state: Everything else that the training changes, by name: objects with ``state_dict`` and ``load_state_dict``,
            tensors, random generators, plain values, and dicts and lists of these. They are restored in place. Read and
            set numbers in ``run.state``, which is this dict. Objects must be in the dict before the ``with`` statement.
        every, overlap, outer_lr, outer_momentum, codec, buffers: The same as for :func:`diloco`.

    Attributes:
        is_elastic: Whether the job is elastic, so that ranks may join and leave.
    """

    @refusing()
    def __init__(
        self,
        model: torch.nn.Module | Sequence[torch.nn.Module] | None = None,
        optimizer: torch.optim.Optimizer | Sequence[torch.optim.Optimizer] | None = None,
        *,
        state: dict[str, Any] | None = None,
        every: int | None = None,
        overlap: int | None = None,
        outer_lr: float | None = None,
        outer_momentum: float | None = None,
        codec: str = "auto",
        buffers: Literal["mean", "local"] = "mean",
        _frontend: Frontend | None = None,
    ):
        models = as_list("model", model, "parameters")
        optimizers = as_list("optimizer", optimizer, "step")
        has_model = bool(models or optimizers)
        options = Options(every, overlap, outer_lr, outer_momentum, codec, buffers)
        # Only nexus.torch.diloco() passes a frontend, because it finds the state and the loop of a script by itself.
        frontend = _frontend or _make_frontend(TrainState((), (), state), has_model)
        self._use_driver(self._make_driver(options, frontend))
        self.is_elastic = self._driver.is_elastic

        # The loop behind ``epochs`` and ``batches``. It is None if a framework or nexus.torch.diloco() runs the loop.
        self._epoch_loop = self._driver.loop if isinstance(self._driver.loop, EpochLoop) else None
        self._cached_batches: _CachedBatches | None = None
        self._yielded_epoch: int | None = None  # The epoch that ``epochs`` has yielded, while the script loops over it.
        self._epoch_count = 0  # The argument of ``epochs``.
        self._last_epoch_with_batches = -1  # The last epoch in which the script has begun a loop over ``batches``.
        self._batch_iterator: Generator[Any, None, None] | None = None  # The iterator of that loop.
        self._batches_since_step = 0
        self._initial_weights: torch.Tensor | None = None  # A sample of the weights before the training.
        self._has_started = False
        self._has_stepped = False
        self._has_finished = False
        self._is_in_step = False  # A framework has called ``begin_step``, and not yet ``step``.
        if has_model:
            self._driver.attach(models, optimizers)

    def _make_driver(self, options: Options, frontend: Frontend) -> Driver:
        if not in_job():
            return Driver(frontend.train_state, partial(frontend.alone, self))
        group = join_once()
        if group.min_ranks:  # Only an elastic job has a minimum.
            return elastic_driver.ElasticDriver(group, options, frontend.train_state, partial(frontend.elastic, self))
        return fixed_driver.FixedDriver(group, options, frontend.train_state, partial(frontend.fixed, self))

    @property
    def group(self) -> Group:
        """The ranks of the job. Outside a job, the run lacks this attribute."""
        return cast(JobDriver, self._driver).group

    def _require_epoch_loop(self) -> EpochLoop:
        """Returns the loop behind ``epochs`` and ``batches``. Refuses a run that was made without a model."""
        if not self._epoch_loop:
            raise Refusal(
                "run.epochs and run.batches need a run that has got its model: call DiLoCo(model, optimizer). "
                "run.epochs also works after diloco(model, optimizer, loader)"
            )
        return self._epoch_loop

    def _require_framework(self, method: str, needs_model: bool = True) -> None:
        """Refuses a call of ``method`` unless a framework runs the loop and, if needed, has attached its model."""
        if self._epoch_loop:
            raise Refusal(
                f"run.{method} is for a framework that runs the loop itself, and makes DiLoCo without a model"
            )
        if needs_model and not self._driver.is_attached:
            raise Refusal(f"run.{method} needs a model: call DiLoCo(model, optimizer), or run.attach in a framework")

    # ---- the life cycle ----

    def __enter__(self) -> DiLoCo:
        self.start()
        return self

    def __exit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Finishes the training, unless the block has raised an exception."""
        if error_type is None:
            self.finish()

    @refusing()
    def start(self) -> None:
        """Begins the training, and restores its state if it has begun before. The ``with`` statement calls this.

        Further calls do nothing.
        """
        if self._has_started:
            return
        if self._epoch_loop:
            self._driver.train_state.named.refuse_new_objects()
        else:
            self._require_framework("start")
        self._has_started = True
        if in_job() and self.rank == 0:
            unsaved = self._driver.train_state.find_unsaved()
            if unsaved:
                log.warning("a restarted rank would lose %s: %s", ", ".join(unsaved), REMEDY)
        self._driver.on_run_start()
        self._driver.loop.start()
        if self._epoch_loop and self.attempt == 0:
            # With this sample, ``finish`` can warn of a loop that has changed no weight.
            self._initial_weights = self._sample_weights()

    def finish(self) -> None:
        """Ends the training, and gives all ranks the common model. The end of the ``with`` statement calls this."""
        if self._driver.loop.is_inferred:
            # A script that uses nexus.torch.diloco() saves its model itself, even if the rank must stop.
            if self._driver.is_attached:
                self._finish_training()
            return
        self.start()
        if not self._has_finished and not replica.has_to_stop():
            self._finish_training()

    def _finish_training(self) -> None:
        """Merges the weights a last time. Refuses a loop that never called ``step``, and warns if nothing trained."""
        self._close_batch_iterator()
        if self._batches_since_step > 0 and not self.steps:
            raise Refusal(_MISSING_STEP_MESSAGE)
        self._has_finished = True
        self._driver.finish()
        if self._initial_weights is None or not self.steps or self.rank != 0:
            return
        if torch.equal(self._initial_weights, self._sample_weights()):
            log.warning(
                "no weight has changed in %d steps: does the loop call backward and optimizer.step?", self.steps
            )

    def _sample_weights(self) -> torch.Tensor:
        """Returns a few values of the parameters of all models, which show whether the training has changed them."""
        return sample_weights(chain.from_iterable(model.parameters() for model in self._driver.train_state.models))

    # ---- the loop ----

    def epochs(self, count: int) -> Iterator[int]:
        """Yields the numbers of the epochs below ``count``, except those that have ended before this rank started.

        Each epoch must have exactly one loop over ``batches``; with the function ``diloco``, over its loader.
        """
        self.start()
        if (first := self._driver.loop.skip_epochs(count)) is not None:
            yield from self._yield_inferred_epochs(first, count)
            return
        self._epoch_count = count
        self._driver.record_length(0, count)  # Only the epochs are known, not the steps.
        loop = self._require_epoch_loop()
        loop.on_epochs_requested()
        try:
            while not loop.is_over:
                number = self._advance_epoch()
                if number >= count:
                    break
                self._yielded_epoch = number
                yield number
                if self._last_epoch_with_batches != number:
                    raise Refusal(
                        f"epoch {number} has no loop over run.batches, so a restarted rank could not continue in it"
                    )
        finally:
            self._yielded_epoch = None

    def _yield_inferred_epochs(self, first: int, count: int) -> Iterator[int]:
        for number in range(first, count):
            before = self._driver.loop.count_epochs()
            self._driver.train_state.set_epochs_left(range(number, count))
            try:
                yield number
            finally:
                self._driver.train_state.set_epochs_left(range(0))
            if self._driver.loop.count_epochs() > before + 1:
                raise Refusal(
                    f"epoch {number} of run.epochs has trained in two loops over the loader, so a restarted rank could "
                    "not continue in it: join the data, or write a loop over range"
                )

    def _advance_epoch(self) -> int:
        """Ends the epoch that the script has trained last, if any, and returns the number of the next epoch."""
        self._close_batch_iterator()
        loop = self._require_epoch_loop()
        next_epoch = max(loop.epoch, self._last_epoch_with_batches + 1)
        loop.end_epoch(next_epoch - 1)
        return next_epoch

    @refusing()
    def batches(self, data: Iterable[Any] | int) -> Batches:
        """Returns this rank's batches of a ``DataLoader``. The loader itself stays unchanged.

        Each loop over the result is an epoch, and its ``len`` is the number of batches that a scheduler must count in
        it. After such a loop, the rank has the common model. After ``break``, call ``merge`` to get it.

        Args:
            data: The loader. A loop that draws its batches itself passes the number of batches of all ranks together,
                and gets None for each of its batches.
        """
        if isinstance(data, int):
            is_valid = not isinstance(data, bool) and data > 0
        else:
            is_valid = hasattr(data, "__iter__")
        if not is_valid:
            raise Refusal(f"run.batches: expected a DataLoader or a number of batches above 0, found {data!r:.60}")
        if self._cached_batches is None or self._cached_batches.data is not data:
            rank_data, length = self._require_epoch_loop().open(data)
            self._cached_batches = _CachedBatches(data, Batches(self, rank_data, length))
        return self._cached_batches.batches

    def _begin_batch_loop(self, data: Any, length: int | None) -> Iterator[Any]:
        """Returns the iterator for the script's loop over ``run.batches``. Refuses a second such loop in an epoch.

        In a script that does not use ``run.epochs``, each such loop begins a new epoch.
        """
        self.start()
        if self._has_finished:
            raise Refusal("the run has finished: to test the model, iterate over the loader itself")
        if self._yielded_epoch == self._last_epoch_with_batches:
            raise Refusal(
                f"epoch {self._yielded_epoch} has a second loop over run.batches, but a restarted rank can continue "
                "only in one: join the data, or iterate over the loader itself to test the model"
            )
        loop = self._require_epoch_loop()
        if loop.is_over:  # An earlier attempt of this rank has finished the training.
            return iter(())
        if self._yielded_epoch is None:
            self._last_epoch_with_batches = self._advance_epoch()
            total_batches = 0  # The length of the training is not known.
        else:
            self._last_epoch_with_batches = self._yielded_epoch
            total_batches = self._epoch_count * (length or 0)
        self._driver.set_expected_batches(total_batches)
        self._batch_iterator = self._yield_and_check(loop.iterate_batches(data, length))
        return self._batch_iterator

    def _yield_and_check(self, batches: Generator[Any, None, None]) -> Generator[Any, None, None]:
        """Yields the batches of an epoch. Refuses a loop that does not call ``step``, and an epoch without a batch."""
        # The first loop of a restarted rank may begin at the end of a stream, so that loop may be empty.
        may_be_empty = not self._has_stepped
        is_empty = True
        try:
            with closing(batches):
                for batch in batches:
                    self._batches_since_step += 1
                    is_empty = False
                    yield batch
                    if self._batches_since_step > _BATCHES_WITHOUT_STEP_MAX:
                        raise Refusal(_MISSING_STEP_MESSAGE)
        except DifferentWeights as error:
            # If the weights change without a call of ``step``, an exchange assumes that the script has loaded them.
            if not self._has_stepped and self._batches_since_step > 0:
                raise Refusal(_MISSING_STEP_MESSAGE) from error
            raise
        if is_empty and not may_be_empty:
            raise Refusal(
                f"the data has no batch for epoch {self._last_epoch_with_batches}: give run.batches a DataLoader, "
                "not an iterator"
            )

    def _close_batch_iterator(self) -> None:
        """Closes the iterator of the last loop over ``run.batches``, which the script may have left with ``break``."""
        iterator = self._batch_iterator
        self._batch_iterator = None
        if iterator:
            iterator.close()

    def step(self) -> None:
        """Tells the run that the optimizers have made a step, or that a ``GradScaler`` has skipped a step."""
        if self._driver.loop.is_inferred:
            # A script that uses nexus.torch.diloco() may make steps outside its loop, and after the end.
            self._driver.loop.count_step()
            return
        is_step_expected = self._batch_iterator is not None or self._is_in_step
        if not is_step_expected or self._has_finished:
            if self._epoch_loop:
                raise Refusal(
                    "call run.step() inside a loop over run.batches(loader). A loop that draws its batches itself "
                    "runs over run.batches(count)"
                )
            raise Refusal("call run.begin_step() before each step, and run.step() after it")
        if not self._has_stepped:
            # State that cannot be saved raises its error here, and not only at the first save.
            self._driver.train_state.named.read()
        self._batches_since_step = 0
        self._has_stepped = True
        self._is_in_step = False
        self._driver.step()

    # ---- for a framework that runs the loop itself ----

    @refusing()
    def attach(
        self,
        model: torch.nn.Module | Sequence[torch.nn.Module],
        optimizer: torch.optim.Optimizer | Sequence[torch.optim.Optimizer] | None = None,
        *,
        total: float = 0,
        read_loop: Callable[[], dict[str, Any]] | None = None,
        others: dict[str, torch.nn.Module] | None = None,
        epochs: float = 0,
        own_total: int = 0,
    ) -> dict[str, Any]:
        """Gives the run of a framework its model and optimizer, and does what the constructor does with a model.

        Call it again with an optimizer that is made later.

        Args:
            model, optimizer: The same as for the constructor.
            total: The steps of the whole training, if they are known. They help to choose ``every``.
            read_loop: Returns a dict of plain values and tensors that say where the loop is at a call of
                ``begin_step``.
            others: Modules that no optimizer trains, such as a reference model, by name. They are saved if they change.
            epochs: The epochs of the whole training, if ``total`` follows from them.
            own_total: The steps that this rank makes, if the framework and its schedulers count those of all ranks in
                ``total``. ``read_loop`` must then give that count as "global_step".

        Returns:
            An empty dict, except on a restarted rank of a fixed job. That rank gets the saved dict of ``read_loop``,
            with these further keys:

            - "ended": whether ``finish`` was called. In a job that resumes another, whether nothing is left of
              ``total``.
            - "resumed": true in any job that resumes another.
            - "reopened": in such a job, whether a finished training goes on.
            - "resized": in a job that resumes a job of another size, how many times its former batches a rank has in an
              epoch.
            - "steps": in such a job, the step at which the rank continues. It follows from ``total``.
        """
        models = as_list("model", model, "parameters")
        optimizers = as_list("optimizer", optimizer, "step")
        if not models and not optimizers:
            raise Refusal("run.attach: expected a model, found none")
        self._require_framework("attach", needs_model=False)
        self._driver.train_state.untrained.other_modules.update(others or {})
        self._driver.record_length(total, epochs)
        if own_total:
            self._driver.set_expected_batches(own_total)
        self._driver.attach(models, optimizers, total)
        return self._driver.loop.connect_position(read_loop)

    def agree(self, own: dict[str, Any]) -> dict[str, Any]:
        """Returns the dict that rank 0 of a fixed job gives, such as the position in a checkpoint that only it has.

        Each rank calls it once, unless ``attach`` has returned a position. The dict has small plain values and tensors.
        """
        self._require_framework("agree")
        return self._driver.agree_on_state(own) if isinstance(self._driver, fixed_driver.FixedDriver) else own

    def begin_at(self, step: int, loader: Any, *, per_step: int = 1, limit: int | None = None) -> None:
        """Lets an elastic job begin after ``step`` steps, if its first model comes from this rank.

        Call it before ``start``, when the framework has loaded the model, the optimizer and the schedulers from a
        checkpoint of its own. The other arguments are as for ``lease``.
        """
        self._require_framework("begin_at")
        if step and isinstance(self._driver, elastic_driver.ElasticDriver):
            self._driver.begin_at(step, loader, per_step, limit)

    @refusing()
    def divide(self, loader: Any, *, may_change: bool = False, together: int = 1) -> Share | None:
        """Changes a loader of a fixed job so that it gives only this rank's batches.

        In an elastic job the ranks have no shares, and ``lease`` gives the batches. There this call only undoes a
        division among the processes of a rank, so that the loader has the same length on all ranks.

        Args:
            loader: The ``DataLoader`` to change.
            may_change: Whether later epochs may have other data. A restarted rank then need not find the data of the
                first epoch.
            together: So many consecutive batches of a process belong together, and go to the same rank.

        Returns:
            The loader's new sampler, or None if the loader gives all batches. Call the sampler's ``begin(epoch)``
            before each epoch. Its attribute ``skipped`` leaves out that many first batches, once.
        """
        self._require_framework("divide", needs_model=not self.is_elastic)
        return self._driver.divide(loader, not may_change, together)

    @refusing()
    def deal(self, loader: Any, *, together: int = 1, always: bool = False) -> Stream | None:
        """Changes a loader over a stream so that it gives only this rank's batches, unless the script has divided it.

        Args:
            loader: The ``DataLoader`` to change.
            together: So many consecutive batches of a process belong together, and go to the same rank.
            always: Whether the script never divides streams itself. Different streams on the ranks are then an error.

        Returns:
            The stream of this rank. Call its ``begin(epoch)`` before each epoch. The result is None for data that is no
            stream, and in an elastic job.
        """
        self._require_framework("deal", needs_model=not self.is_elastic)
        return self._driver.deal(loader, together, always)

    def lease(self, loader: Any, epoch: int, *, per_step: int = 1, limit: int | None = None) -> Epoch:
        """Enters an epoch of an elastic job, and returns the object that gives this rank the batches of its steps.

        An epoch that the group has already finished gives one void step, which does not train.

        Args:
            loader: The ``DataLoader`` with the batches of all ranks.
            epoch: The number of the epoch, from 0.
            per_step: The batches in a step.
            limit: The most batches that all ranks together train in the epoch. A stream needs this limit.

        Returns:
            The epoch. Its ``next_step()`` returns the list of batches for the next step, which is empty at the end.
            ``close()`` ends the epoch early for all ranks. ``len`` counts the steps of all ranks.
        """
        self._require_framework("lease")
        if not isinstance(self._driver, elastic_driver.ElasticDriver):
            raise Refusal("only the ranks of an elastic job lease their batches: call run.divide unless run.is_elastic")
        self.start()
        return self._driver.lease(loader, epoch, per_step, limit)

    def begin_step(self) -> None:
        """Tells the run that a framework begins a step. The run saves its state here, and restores it here.

        Call it before the forward passes of the step, and after all that belongs to the last step, such as an
        evaluation. Call ``step`` after the step's optimizers and schedulers.
        """
        self._require_framework("begin_step")
        if not self._has_started:
            self.start()
        self._is_in_step = True
        self._driver.begin_step()

    @property
    def epoch(self) -> int:
        """The first epoch that has not ended. It is valid after ``start``.

        A framework in a fixed job does not need it, because it knows its epoch itself.
        """
        if self._epoch_loop:
            return self._epoch_loop.epoch
        return self._driver.epoch
