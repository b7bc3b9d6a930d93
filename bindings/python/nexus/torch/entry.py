"""``diloco``: checks its arguments, and connects a learner with the script's loop or trainer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal, TypeVar

import torch
from torch.utils.data import DataLoader

from nexus.errors import Invalid
from nexus.group import CODECS, choose, in_job, join
from nexus.torch import elastic, ending, trainers
from nexus.torch.alone import LoopRun, TrainerRun
from nexus.torch.learner import Learner, Options
from nexus.torch.loops import LoaderLoop, StepLoop
from nexus.torch.messages import show_log
from nexus.torch.recipe import INTERVALS
from nexus.torch.run import Run

T = TypeVar("T")
_learners: list[Run] = []  # of this process: one at most


def _list(things: T | Sequence[T] | None) -> list[T]:
    if things is None:
        return []
    return list(things) if isinstance(things, (list, tuple)) else [things]  # type: ignore[list-item]


def _check(name: str, things: list[Any], attribute: str) -> None:
    """Names an argument that is in the wrong place: ``attribute`` is what it must have."""
    for thing in things:
        if not hasattr(thing, attribute):
            raise Invalid(f"{name}: found an object of type {type(thing).__name__}; the order is "
                          "diloco(model, optimizer, loader)")


def diloco(model: torch.nn.Module | Sequence[torch.nn.Module] | Any,
           optimizer: torch.optim.Optimizer | Sequence[torch.optim.Optimizer] | None = None,
           loader: DataLoader[Any] | None = None, *, every: int | None = None, overlap: int | None = None,
           outer_lr: float | None = None, outer_momentum: float | None = None, codec: str = "auto",
           buffers: Literal["mean", "local"] = "mean", also: Sequence[Any] = ()) -> Run:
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
    also: more objects with ``state_dict`` and ``load_state_dict`` that a restarted rank needs. Schedulers of
        the learning rate, a ``GradScaler`` and the usual moving averages are found without it.

    Raises :class:`Invalid` on all ranks if their models differ. At the end of the script the ranks compare their
    models again, and fail if these differ.
    """
    models, optimizers = _list(model), _list(optimizer)
    trainer = trainers.find(model)
    if trainer and (optimizers or loader is not None):
        raise Invalid("a trainer has its own optimizer and loader: call diloco(trainer)")
    _check("model", [] if trainer else models, "parameters")
    _check("optimizer", optimizers, "step")
    _check("loader", _list(loader), "dataset")
    if every is not None and every < 1:
        raise Invalid(f"every: expected 1 or more steps, found {every}")
    if overlap is not None and not 0 <= overlap < (every or INTERVALS[0]):
        raise Invalid(f"overlap: expected less than the {every or INTERVALS[0]} steps between two exchanges, "
                      f"found {overlap}")
    choose("codec", CODECS, codec)
    choose("buffers", ("mean", "local"), buffers)
    if not in_job():
        return TrainerRun(model) if trainer else LoopRun(models, optimizers, loader)
    if _learners:
        raise Invalid("diloco was called before: pass models and optimizers that train together as lists")
    show_log()
    ending.show_errors()
    group, options = join(), Options(every, overlap, outer_lr, outer_momentum, codec, buffers == "mean", list(also))
    if group.min_ranks:
        _learners.append(elastic.start(group, options, models, optimizers, loader))
        return _learners[0]
    learner = Learner(group, options)
    _learners.append(learner)
    if trainer:
        trainer(learner, model)
        return learner
    learner.join(models, optimizers)
    trainers.connect_accelerator(learner)
    if loader is None:
        StepLoop(learner)
    else:
        LoaderLoop(learner, loader)
    return learner
