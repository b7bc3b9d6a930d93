"""``DiLoCo``: a training that is told its model, optimizer, data and state."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Any, Literal, cast

import torch

from nexus.group import Group, in_job
from nexus.torch.core.data import Share, Stream, find_length
from nexus.torch.core.driver import Driver, EpochLoop, JobDriver, Loop
from nexus.torch.core.model import sample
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

#: So many batches may pass without a call of ``step``.
_BATCHES_WITHOUT_STEP_MAX = 4096
_NO_STEP = (
    "the loop over run.batches does not call run.step(): call it after each step of the optimizer. To test the "
    "model, iterate over the loader itself"
)


#: Makes a loop from its run and its driver.
MakeLoop = Callable[["DiLoCo", Any], Any]


@dataclass(frozen=True)
class Frontend:
    """The objects whose state a run saves, and the loop that its driver calls back in each kind of job."""

    holders: TrainState
    alone: MakeLoop = lambda _, driver: Loop(driver)
    fixed: MakeLoop = lambda _, driver: fixed_loop.FrameworkLoop(driver)
    elastic: MakeLoop = lambda _, driver: elastic_driver.ElasticLoop(driver)


def _make_frontend(holders: TrainState, has_model: bool) -> Frontend:
    """Returns the frontend of an explicit loop. A run without a model belongs to a framework."""
    if not has_model:
        return Frontend(holders)
    return Frontend(
        holders,
        alone=lambda _, driver: EpochLoop(driver),
        fixed=lambda _, driver: fixed_loop.FixedEpochLoop(driver),
        elastic=lambda _, driver: elastic_loop.ElasticEpochLoop(driver),
    )


class Batches:
    """The batches of one rank. Each iteration is an epoch. ``len`` is what a scheduler must count in it."""

    def __init__(self, run: DiLoCo, data: Any, length: int | None):
        self._run, self._data, self._length = run, data, length

    def __len__(self) -> int:
        if self._length is None:
            raise TypeError("the data has no length")
        return self._length

    def __iter__(self) -> Iterator[Any]:
        return self._run._give(self._data, self._length)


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
    block, each rank has the common model. The class does not look into the script, and replaces no method of any object.

    model, optimizer: one, or lists of them that train together, as in a GAN. A framework that runs the loop itself
        leaves them out, and calls ``attach``.
    state: all else that the training changes, by name: objects with ``state_dict`` and ``load_state_dict``, tensors,
        random generators, plain values, and dicts and lists of these. They are restored in place; read and set numbers
        in ``run.state``, which is this dict. Objects must be in it before the ``with`` statement.
    every, overlap, outer_lr, outer_momentum, codec, buffers: as for :func:`diloco`.

    The constructor waits for the other ranks of a fixed job, gives the model the weights of rank 0, and gives the random
    generators of the ranks different seeds. Raises :class:`nexus.Invalid` if the models of the ranks differ.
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
        # _frontend is for diloco, which finds the state and the loop of a script by itself.
        models, optimizers = as_list("model", model, "parameters"), as_list("optimizer", optimizer, "step")
        options = Options(every, overlap, outer_lr, outer_momentum, codec, buffers)
        frontend = _frontend or _make_frontend(TrainState((), (), state), has_model=bool(models or optimizers))
        self._take(self._make_driver(options, frontend))
        self.is_elastic = self._driver.is_elastic
        self._epochs = self._driver.loop if isinstance(self._driver.loop, EpochLoop) else None
        self._last: tuple[Any, Batches] | None = None  # the data of the last call of ``batches``, and its result
        self._epoch: int | None = None  # that ``epochs`` has given
        self._epoch_count = 0  # its argument
        self._passed = -1  # the last epoch in which the script has taken batches
        self._open: Generator[Any, None, None] | None = None  # its batches
        self._unstepped = 0  # batches since the last step
        self._first: torch.Tensor | None = None  # a sample of the weights before the training
        self._has_started = self._has_stepped = self._has_finished = self._is_in_step = False
        if models or optimizers:
            self._driver.attach(models, optimizers)

    def _make_driver(self, options: Options, frontend: Frontend) -> Driver:
        if not in_job():
            return Driver(frontend.holders, partial(frontend.alone, self))
        group = join_once()
        if group.min_ranks:
            return elastic_driver.ElasticDriver(group, options, frontend.holders, partial(frontend.elastic, self))
        return fixed_driver.FixedDriver(group, options, frontend.holders, partial(frontend.fixed, self))

    @property
    def group(self) -> Group:
        """The ranks of the job. Outside a job, the run lacks this attribute."""
        return cast(JobDriver, self._driver).group

    @property
    def _loop(self) -> EpochLoop:
        if not self._epochs:
            raise Refusal("run.epochs and run.batches need a run that has got its model: call DiLoCo(model, optimizer)")
        return self._epochs

    def _require_framework(self, call: str, needs_model: bool = True) -> None:
        if self._epochs:
            raise Refusal(f"run.{call} is for a framework that runs the loop itself, and makes DiLoCo without a model")
        if needs_model and not self._driver.is_attached:
            raise Refusal(f"run.{call} needs a model: call DiLoCo(model, optimizer), or run.attach in a framework")

    # ---- the life cycle ----

    def __enter__(self) -> DiLoCo:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if kind is None:
            self.finish()

    @refusing()
    def start(self) -> None:
        """Restores the state, if the training has begun before. The ``with`` statement calls it."""
        if self._has_started:
            return
        if self._epochs:
            self._driver.holders.named.complete()
        else:
            self._require_framework("start")
        self._has_started = True
        if in_job() and not self.rank and (unsaved := self._driver.holders.find_unsaved()):
            log.warning("a restarted rank would lose %s: %s", ", ".join(unsaved), REMEDY)
        self._driver.note_start()
        self._driver.loop.start()
        self._first = self._sample() if self._epochs and not self.attempt else None

    def finish(self) -> None:
        """Ends the training: gives all ranks the common model. The end of the ``with`` statement calls it."""
        if self._driver.loop.is_guessed:  # such a script saves its model itself, also if the rank must stop
            if self._driver.is_attached:
                self._finish()
            return
        self.start()
        if not self._has_finished and not replica.has_to_stop():
            self._finish()

    def _finish(self) -> None:
        self._close_batches()
        if self._unstepped and not self.steps:
            raise Refusal(_NO_STEP)
        self._has_finished = True
        self._driver.finish()
        if self._first is not None and self.steps and not self.rank and torch.equal(self._first, self._sample()):
            log.warning(
                "no weight has changed in %d steps: does the loop call backward and optimizer.step?", self.steps
            )

    def _sample(self) -> torch.Tensor:
        return sample(one for model in self._driver.holders.models for one in model.parameters())

    # ---- the loop ----

    def epochs(self, count: int) -> Iterator[int]:
        """Yields the numbers below ``count`` of the epochs that have not ended. Each has one loop over ``batches``."""
        self.start()
        self._epoch_count = count
        self._driver.note_length(0, count)
        self._loop.expect_epochs()
        try:
            while not self._loop.is_over and (number := self._end_epoch()) < count:
                self._epoch = number
                yield number
                if self._passed != number:
                    raise Refusal(
                        f"epoch {number} has no loop over run.batches, so a restarted rank could not continue in it"
                    )
        finally:
            self._epoch = None

    def _end_epoch(self) -> int:
        """Returns the next one."""
        self._close_batches()
        number = max(self._loop.epoch, self._passed + 1)
        self._loop.end_epoch(number - 1)
        return number

    @refusing()
    def batches(self, data: Iterable[Any] | int) -> Batches:
        """Returns this rank's batches of a ``DataLoader``, which itself stays unchanged. After a loop over them, the
        model is the common one; after ``break``, call ``merge`` for that.

        data: or the number of batches of all ranks together, for a loop that draws them itself; it gets None for each.
        """
        if isinstance(data, bool) or not (data > 0 if isinstance(data, int) else hasattr(data, "__iter__")):
            raise Refusal(f"run.batches: expected a DataLoader or a number of batches above 0, found {data!r:.60}")
        if not self._last or self._last[0] is not data:
            self._last = data, Batches(self, *self._loop.open(data))
        return self._last[1]

    def _give(self, data: Any, length: int | None) -> Iterator[Any]:
        self.start()
        if self._has_finished:
            raise Refusal("the run has finished: to test the model, iterate over the loader itself")
        if self._epoch == self._passed:
            raise Refusal(
                f"epoch {self._epoch} has a second loop over run.batches, but a restarted rank can continue only "
                "in one: join the data, or iterate over the loader itself to test the model"
            )
        if self._loop.is_over:
            return iter(())
        self._passed = self._end_epoch() if self._epoch is None else self._epoch
        self._driver.expect(0 if self._epoch is None else self._epoch_count * (length or 0))
        self._open = self._count(self._loop.give(data, length))
        return self._open

    def _count(self, batches: Generator[Any, None, None]) -> Generator[Any, None, None]:
        is_empty = self._has_stepped  # the first loop of a restarted rank may begin at the end of a stream
        try:
            with closing(batches):
                for batch in batches:
                    self._unstepped, is_empty = self._unstepped + 1, False
                    yield batch
                    if self._unstepped > _BATCHES_WITHOUT_STEP_MAX:
                        raise Refusal(_NO_STEP)
        except DifferentWeights as error:  # an exchange takes weights that change without a step for loaded ones
            if self._has_stepped or not self._unstepped:
                raise
            raise Refusal(_NO_STEP) from error
        if is_empty:
            raise Refusal(
                f"the data has no batch for epoch {self._passed}: give run.batches a DataLoader, not an iterator"
            )

    def _close_batches(self) -> None:
        batches, self._open = self._open, None
        if batches:
            batches.close()

    def step(self) -> None:
        """Says that the optimizers have made a step, or that a ``GradScaler`` has skipped one."""
        if self._driver.loop.is_guessed:  # such a script may make steps outside its loop, and after the end
            self._driver.loop.count_step()
            return
        if not (self._open or self._is_in_step) or self._has_finished:
            raise Refusal(
                "call run.begin_step() before each step, and run.step() after it"
                if not self._epochs
                else "call run.step() inside a loop over run.batches(loader). A loop that draws its batches itself "
                "runs over run.batches(count)"
            )
        if not self._has_stepped:
            self._driver.holders.named.read()  # raises an error now, not at the first save
        self._unstepped, self._has_stepped, self._is_in_step = 0, True, False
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
    ) -> dict[str, Any]:
        """Does what the constructor does with a model. Call it again with an optimizer that is made later.

        total: the steps of the whole training, if they are known. They help to choose ``every``.
        read_loop: returns a dict of plain values and tensors that say where the loop is, at a call of ``begin_step``.
        others: modules that no optimizer trains, such as a reference model, by name. They are saved if they change.
        epochs: of the whole training, if they decide about ``total``.

        Returns nothing but to a restarted rank of a fixed job: that dict, and under "ended" whether ``finish`` was called.
        In a job that resumes one of another size, "resized" says how many times its former batches a rank has in an epoch, and
        "steps" at which step it continues. That follows from ``total``.
        In any job that resumes another, "resumed" is true. There "ended" says whether nothing is left of ``total``, and
        "reopened" that a finished training goes on.
        """
        models, optimizers = as_list("model", model, "parameters"), as_list("optimizer", optimizer, "step")
        if not models and not optimizers:
            raise Refusal("run.attach: expected a model, found none")
        self._require_framework("attach", needs_model=False)
        self._driver.holders.untrained.others.update(others or {})
        self._driver.note_length(total, epochs)
        self._driver.attach(models, optimizers, total)
        return self._driver.loop.exchange_position(read_loop)

    @refusing()
    def divide(self, loader: Any, *, may_change: bool = False, together: int = 1) -> Share | None:
        """Lets a loader of a fixed job give this rank's batches. Returns its new sampler, or None if it gives all batches.
        Call ``begin(epoch)`` of that before each epoch; its attribute ``skipped`` leaves out the first batches once.

        may_change: later epochs may have other data, so a restarted rank need not find that of the first one.
        together: so many consecutive batches of a process belong together, and go to one rank.

        In an elastic job the ranks have no shares, and ``lease`` gives the batches. There this call only undoes a division
        among the processes of a rank, so that the loader has the same length on all ranks.
        """
        self._require_framework("divide", needs_model=not self.is_elastic)
        return self._driver.divide(loader, not may_change, together)

    @refusing()
    def deal(self, loader: Any, *, together: int = 1, always: bool = False) -> Stream | None:
        """The same for a loader over a stream, unless the script has divided that. Call ``begin(epoch)`` of the result
        before each epoch. Returns None for other data, and in an elastic job.

        always: the script does not divide streams, so different ones on the ranks are a fault.
        """
        self._require_framework("deal", needs_model=not self.is_elastic)
        return self._driver.deal(loader, together, always)

    def lease(self, loader: Any, epoch: int, *, per_step: int = 1, limit: int | None = None) -> Epoch:
        """Enters an epoch of an elastic job. One that the group has finished gives a void step.

        per_step: the batches of a step. limit: of the batches of all ranks in the epoch; a stream needs it.
        """
        self._require_framework("lease")
        if not isinstance(self._driver, elastic_driver.ElasticDriver):
            raise Refusal("only the ranks of an elastic job lease their batches: call run.divide unless run.is_elastic")
        self.start()
        return self._driver.lease(loader, epoch, per_step, limit)

    def begin_step(self) -> None:
        """Precedes the forward passes of a step, and follows all that belongs to the last one, such as a test. The state
        is saved here, and restored here. ``step`` follows the step's optimizers and schedulers."""
        self._require_framework("begin_step")
        if not self._has_started:
            self.start()
        self._is_in_step = True
        self._driver.begin_step()

    @property
    def epoch(self) -> int:
        """After ``start``: the first epoch that has not ended. A framework in a fixed job knows that itself."""
        return (self._epochs or self._driver).epoch
