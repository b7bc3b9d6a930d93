"""``diloco``: checks its arguments, and connects a learner with the script's loop or trainer."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Literal

import torch
from torch.utils.data import DataLoader

from nexus.errors import Invalid
from nexus.group import in_job
from nexus.torch import trainers
from nexus.torch.auto import accelerator, elastic_loops, fixed_loops
from nexus.torch.auto.alone import StandaloneLoop, StandaloneTrainerLoop
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.core.data import can_divide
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

    Call it after the optimizer is made, and before a scheduler that needs ``len(loader)``. With Accelerate, call it
    after ``accelerator.prepare``. A ``Trainer`` of Hugging Face or Lightning is the only argument:

        nexus.torch.diloco(trainer)

    Each rank trains on its share of the loader's data. After some steps, and at the end of each pass, the
    ranks exchange what they have learned: DiLoCo (Douillard et al. 2023). So slow networks suffice. A rank
    that fails is restarted, and continues where it was, without code for it. Outside a job nothing changes.

    model, optimizer: one, or lists of them that train together, as in a GAN.
    loader: its batches are divided among the ranks. Without one, the random generators of the ranks get
        different seeds, and the script divides its data itself.
    every: batches between two exchanges; without a loader or with a trainer, steps of the optimizer. None: from 1 to
        500: few at first, then as the measured times require. Then runs differ; with a number and a codec they don't.
    overlap: how many of these batches the ranks go on to train while an exchange runs in the background. 0: they
        wait for it. None: 0 if ``every`` is given or exchanges are short; otherwise as long as an exchange takes.
    outer_lr, outer_momentum: how far a merged model follows what the ranks have learned. None: a plain mean at first,
        then with momentum. If one is given, both are constant, and the other one is 0.8 or 0.5. The paper uses 0.7 and
        0.9, which let the model overshoot in less than a hundred exchanges.
    codec: how parameters are encoded on the way to other workers: "none", "bfloat16", "float16", "int8", "int4", "int2" or
        "top_k". What that loses is added to the next exchange. "auto": as the job file says; by default "int2" on a
        slow link, "none" for a small model, and otherwise "int4".
    buffers: "mean" averages floating-point buffers, such as those of BatchNorm, in each exchange. "local"
        keeps those of each rank.
    state: what a restarted rank needs, by name, as for :class:`DiLoCo`. Schedulers of the learning rate, a ``GradScaler``,
        the usual moving averages and the numbers in the variables of the loop are found without it.
    also: objects with ``state_dict`` and ``load_state_dict``, without names.

    Raises :class:`Invalid` on all ranks if their models differ. At the end of the script the ranks compare their
    models again, and fail if these differ.
    """
    connect = trainers.find(model)
    if connect and (optimizer or loader is not None):
        raise Invalid("a trainer has its own optimizer and loader: call diloco(trainer)")
    models, optimizers = (
        [] if connect else as_list("model", model, "parameters"),
        as_list("optimizer", optimizer, "step"),
    )
    as_list("loader", loader, "dataset")
    holders = DiscoveredState((), also, state)  # they also find the state of a trainer's callbacks
    make_run = partial(
        DiLoCo,
        every=every,
        overlap=overlap,
        outer_lr=outer_lr,
        outer_momentum=outer_momentum,
        codec=codec,
        buffers=buffers,
    )
    if connect:
        run = make_run(
            _frontend=Frontend(
                holders,
                alone=partial(StandaloneTrainerLoop, model),
                elastic=lambda _, driver: elastic_loops.ReplayLoop(driver),
            )
        )
        if in_job():
            connect(run, model)
        return run
    fixed: Any = fixed_loops.StepLoop if loader is None else partial(fixed_loops.FixedLoaderLoop, loader)
    elastic = (
        elastic_loops.ElasticLoaderLoop if loader is not None and can_divide(loader) else elastic_loops.UnleasedLoop
    )
    holders.take((), optimizers)
    script = make_run(_frontend=Frontend(holders, partial(StandaloneLoop, loader), fixed, partial(elastic, loader)))
    script.attach(models, optimizers)
    if in_job():
        accelerator.connect(script, holders)
    script.start()
    return script
