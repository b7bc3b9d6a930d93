"""``diloco``: checks its arguments, and connects a learner with the script's loop or trainer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

import torch
from torch.utils.data import DataLoader

from nexus.errors import Invalid
from nexus.group import in_job
from nexus.torch import trainers
from nexus.torch.auto import accelerator, elastic_loops, fixed_loops
from nexus.torch.auto.alone import LoopRun, TrainerRun
from nexus.torch.auto.elastic_learner import ReplayLearner, ScriptLearner
from nexus.torch.auto.holders import FoundHolders
from nexus.torch.core.data import share
from nexus.torch.core.job.ending import refusing
from nexus.torch.core.job.run import Options, Run, as_list, join_once
from nexus.torch.explicit import DiLoCo
from nexus.torch.fixed.learner import Learner

_runs: list[Run] = []  # of this process: one at most


class _Searching(DiLoCo):
    """The run of a trainer. It also finds the state of the script's own callbacks, such as a moving average."""

    def __init__(self, options: Options, holders: FoundHolders):
        self._open_run([], [], options, holders, ReplayLearner)


@refusing()
def diloco(model: torch.nn.Module | Sequence[torch.nn.Module] | Any,
           optimizer: torch.optim.Optimizer | Sequence[torch.optim.Optimizer] | None = None,
           loader: DataLoader[Any] | None = None, *, every: int | None = None, overlap: int | None = None,
           outer_lr: float | None = None, outer_momentum: float | None = None, codec: str = "auto",
           buffers: Literal["mean", "local"] = "mean", also: Sequence[Any] = (),
           state: dict[str, Any] | None = None) -> Run:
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
        500: few at first, then as the measured times require. Then runs differ in the last bits; with a number they don't.
    overlap: how many of these batches the ranks go on to train while an exchange runs in the background. 0: they
        wait for it. None: 0 if ``every`` is given or exchanges are short; otherwise as long as an exchange takes.
    outer_lr, outer_momentum: how far a merged model follows what the ranks have learned. None: a plain mean at first,
        then with momentum. If one is given, both are constant, and the other one is 0.8 or 0.5. The paper uses 0.7 and
        0.9, which let the model overshoot in less than a hundred exchanges.
    codec: how parameters are encoded on the way to other workers: "none", "bfloat16", "float16", "int8", "int4" or
        "top_k". What that loses is added to the next exchange. "auto": as the job file says; by default, only slow
        links are encoded.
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
    models, optimizers = [] if connect else as_list("model", model, "parameters"), as_list("optimizer", optimizer, "step")
    as_list("loader", loader, "dataset")
    options, holders = Options(every, overlap, outer_lr, outer_momentum, codec, buffers), FoundHolders((), also, state)
    if not in_job():
        run = TrainerRun(model) if connect else LoopRun(models, optimizers, loader)
        run.state = holders.named.values
        return run
    if connect:
        _runs.append(searching := _Searching(options, holders))
        connect(searching, model)
        return searching
    group = join_once()
    kinds: list[type[Learner | ScriptLearner]] = [Learner, ScriptLearner]
    learner = kinds[bool(group.min_ranks)](group, options, holders)
    _runs.append(learner)
    if isinstance(learner, ScriptLearner):
        if loader is not None and share.can_divide(loader):
            elastic_loops.LoaderLoop(learner, loader, optimizers)
        else:
            elastic_loops.FreeLoop(learner, loader)
    learner.join(models, optimizers)
    accelerator.connect(learner)
    if isinstance(learner, Learner):
        if loader is None:
            fixed_loops.StepLoop(learner, holders)
        else:
            fixed_loops.LoaderLoop(learner, holders, loader)
    return learner
