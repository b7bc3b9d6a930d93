"""The function ``diloco``, which checks its arguments and connects a run with the script's loop or trainer."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Literal

import torch
from torch.utils.data import DataLoader

from nexus.errors import Invalid
from nexus.group import in_job
from nexus.torch import trainers
from nexus.torch.auto import accelerator, elastic_loops, elastic_steps, fixed_loops, fixed_steps, iterators
from nexus.torch.auto.alone import StandaloneLoop, StandaloneTrainerLoop
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.first_step import FirstStep
from nexus.torch.core.data import can_divide, loaders
from nexus.torch.core.driver import JobDriver
from nexus.torch.core.rank import refusing
from nexus.torch.core.start import as_list
from nexus.torch.explicit import DiLoCo, Frontend


@refusing()
def diloco(
    model: torch.nn.Module | Sequence[torch.nn.Module] | Any,
    optimizer: torch.optim.Optimizer | Sequence[torch.optim.Optimizer] | None = None,
    loader: DataLoader[Any] | None = None,
    *,
    every: int | None = None,
    overlap: int | None = None,
    outer_lr: float | None = None,
    outer_momentum: float | None = None,
    codec: str = "auto",
    buffers: Literal["mean", "local"] = "mean",
    also: Sequence[Any] = (),
    state: dict[str, Any] | None = None,
) -> DiLoCo:
    """Lets a training loop run on all ranks of a job.

        nexus.torch.diloco(model, optimizer, loader)

    Call it after the optimizer is made. With Accelerate, call it after ``accelerator.prepare``.
    A ``Trainer`` of Hugging Face or Lightning is the only argument:

        nexus.torch.diloco(trainer)

    A job trains the steps and the samples that the script trains on one machine. Each rank runs every step of the loop.
    One rank computes a step, and the others skip it: they get a recent batch and its results again.

    After some steps, and at the end of each epoch, the ranks exchange what they have learned: DiLoCo (Douillard et al.
    2023). So slow networks suffice. A rank that fails is restarted, and continues where it was, without code for it.
    Outside a job nothing changes.

    Args:
        model: The model, a list of models that train together, as in a GAN, or a trainer.
        optimizer: The optimizer, or a list of optimizers.
        loader: The loader whose batches are divided among the ranks. Without a loader, the ranks share the steps
            of the loop, unless it begins at ``run.steps`` or uses ``run.world``: then each rank computes them all.
        every: The number of batches that a rank computes between two exchanges; without a loader or with a trainer, the
            number of optimizer steps. With None, Nexus chooses from 1 to 500: few at first, then as the measured times
            require. Then runs differ from each other; with a number and a codec they don't.
        overlap: How many of these batches the ranks go on to train while an exchange runs in the background. With 0,
            they wait for the exchange. None means 0 if ``every`` is given or exchanges are short, and otherwise as
            long as an exchange takes.
        outer_lr: How far a merged model follows what the ranks have learned. By default, the merge is a plain mean at
            first, and later has momentum. If ``outer_lr`` or ``outer_momentum`` is given, both are constant, and the
            missing value is 0.8 for the rate or 0.5 for the momentum.
        outer_momentum: The momentum of the merges. The paper uses a rate of 0.7 and a momentum of 0.9, which let the
            model overshoot in less than a hundred exchanges.
        codec: How parameters are encoded on the way to other workers: "none", "bfloat16", "float16", "int8", "int4",
            "int2" or "top_k". What the codec loses is added to the next exchange. "auto" follows the job file; by
            default it means "int2" on a slow link, "none" for a small model, and otherwise "int4".
        buffers: "mean" averages floating-point buffers, such as those of BatchNorm, in each exchange. "local" lets
            each rank keep its buffers.
        also: A list of objects with ``state_dict`` and ``load_state_dict`` that a restarted rank needs, without names.
        state: What a restarted rank needs, by name, as for :class:`DiLoCo`. Schedulers of the learning rate, a
            ``GradScaler``, and the variables that the training changes are found without this argument.

    Returns:
        The run, which most scripts do not need. It has the members of :class:`Run`, such as ``rank``, ``report`` and
        ``save``. Of the further members of :class:`DiLoCo`, a script may use ``epochs``, ``group`` and ``is_elastic``.

    Raises:
        nexus.Invalid: On all ranks, if their models differ. At the end of the script the ranks compare their models
            again, and fail if these differ.
    """
    connect_trainer = trainers.find_connect_function(model)
    if connect_trainer and (optimizer or loader is not None):
        raise Invalid("a trainer has its own optimizer and loader: call diloco(trainer)")
    models = [] if connect_trainer else as_list("model", model, "parameters")
    optimizers = as_list("optimizer", optimizer, "step")
    as_list("loader", loader, "dataset")  # Only checks the argument.

    # A trainer gets a DiscoveredState too, which finds the state of the trainer's callbacks.
    train_state = DiscoveredState((), also, state)
    make_run = partial(
        DiLoCo,
        every=every,
        overlap=overlap,
        outer_lr=outer_lr,
        outer_momentum=outer_momentum,
        codec=codec,
        buffers=buffers,
    )
    if connect_trainer:
        frontend = Frontend(
            train_state,
            alone=partial(StandaloneTrainerLoop, model),
            elastic=lambda _, driver: elastic_loops.ReplayLoop(driver),
        )
        run = make_run(_frontend=frontend)
        if in_job():
            connect_trainer(run, model)
        return run

    make_fixed_loop: Any = fixed_steps.FixedStepLoop if loader is None else partial(fixed_loops.FixedLoaderLoop, loader)
    make_elastic_loop: Any = elastic_steps.StepLoop
    if loader is not None:
        make_elastic_loop = partial(
            elastic_loops.ElasticLoaderLoop if can_divide(loader) else elastic_steps.StreamLoop, loader
        )
    train_state.set_models_and_optimizers((), optimizers)
    spare, open_iterators = None, []
    if in_job() and loader is not None:
        train_state.loop_length.set_loader(loader)
        spare = loaders.copy_loader(loader, num_workers=0, persistent_workers=False)
        open_iterators = iterators.find_open(loader)
        iterators.replace_cycle(loader)
    made: list[tuple[Any, JobDriver]] = []

    def make_loop(make: Any, run: DiLoCo, driver: JobDriver) -> Any:
        made.append((make(run, driver), driver))
        return made[0][0]

    frontend = Frontend(
        train_state,
        alone=partial(StandaloneLoop, loader),
        fixed=partial(make_loop, make_fixed_loop),
        elastic=partial(make_loop, make_elastic_loop),
    )
    run = make_run(_frontend=frontend)
    run.attach(models, optimizers)
    if in_job():
        accelerator.connect(run, train_state)
    run.start()
    for loop, driver in made:
        if loop.has_one_clock and run.world > 1:
            loop.clock.skipper.loop_end.watch(loop.end_loop, run.is_elastic)
            FirstStep(driver, loop, train_state.variables, loader, spare)
    for iterator in open_iterators:
        if iterator is not getattr(loader, "_iterator", None):  # With persistent workers, the loader uses it again.
            iterators.redirect(iterator, loader)
    return run
