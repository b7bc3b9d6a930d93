"""How a rank starts: it checks its arguments, joins its job, and gets random numbers of its own."""

from __future__ import annotations

import logging
import os
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, cast

import torch
import torch.distributed

from nexus import _tools
from nexus.errors import Invalid
from nexus.group import MERGE_CODECS, Group, choose, join
from nexus.torch.core.exchange import STEADY_STEPS, Overrides
from nexus.torch.core.model import same_model, shards
from nexus.torch.core.model.tensors import name_tensors
from nexus.torch.core.rank import RESUMED, activity, ending, log, replica, show_log, versions
from nexus.torch.core.state import generators

#: The group that this process has joined, if any. A process has only one run.
_joined: list[Group] = []
#: The seed for the order of the data has 24 bits.
_ORDER_SEED_MASK = 0xFFFFFF
_OTHER_OPTIMIZER = (
    "If it is no optimizer of PyTorch, pass None instead, and name its tensors for a restart. With "
    "Keras, call optimizer.build(model.trainable_variables), and pass "
    'state={"optimizer": [one.value for one in optimizer.variables]}'
)


@dataclass
class Options:
    """The options that a script has passed to DiLoCo. The constructor raises :class:`Invalid` for a wrong value."""

    every: int | None
    overlap: int | None
    outer_lr: float | None
    outer_momentum: float | None
    codec: str
    buffers: str

    def __post_init__(self) -> None:
        if self.every is not None and self.every < 1:
            raise Invalid(f"every: expected 1 or more steps, found {self.every}")
        interval = self.every or STEADY_STEPS
        if self.overlap is not None and not 0 <= self.overlap < interval:
            raise Invalid(
                f"overlap: expected less than the {interval} steps between two exchanges, found {self.overlap}"
            )
        choose("codec", MERGE_CODECS, self.codec)
        choose("buffers", ("mean", "local"), self.buffers)

    def make_overrides(self, group: Group) -> Overrides:
        """Returns the settings for merging the weights that the script and the job file fix. Nexus chooses the rest."""
        return Overrides(self.every, self.overlap, self.outer_lr, self.outer_momentum, self.codec, group.codec)


def as_list(name: str, argument: Any, required_attribute: str) -> list[Any]:
    """Converts None, one object, or a list or tuple into a list. Raises :class:`Invalid` if one lacks the attribute."""
    if argument is None:
        items = []
    elif isinstance(argument, (list, tuple)):
        items = list(argument)
    else:
        items = [argument]
    for item in items:
        # A model or a loader in the wrong place suggests that the script has swapped its arguments.
        is_model_or_loader = hasattr(item, "parameters") or hasattr(item, "dataset")
        if hasattr(item, required_attribute):
            continue
        type_name = type(item).__name__
        if name == "optimizer" and not is_model_or_loader:
            raise Invalid(
                f"optimizer: found an object of type {type_name}, which has no method step. " + _OTHER_OPTIMIZER
            )
        message = f"{name}: found an object of type {type_name}; pass the model, then the optimizer"
        if name == "loader":
            message += ", then the DataLoader (not a wrapper that has no dataset)"
        raise Invalid(message)
    return items


@dataclass
class _FollowerGroup:
    """A stand-in for the ``Group`` in a follower process. Only the leader of a replica is connected to the job."""

    rank: int
    world_size: int
    attempt: int
    min_ranks: int
    quorum: int
    job: str
    codec: str

    def report(self, step: int, **values: float) -> None:
        """Discards the metrics, because only the leader reports to the job."""


def _join_as_leader() -> _FollowerGroup:
    """Connects process 0 of this rank to the job, and returns what its other processes must know, such as the rank."""
    group = join()
    _joined.append(group)
    replica.is_stopping = lambda: group.stopping
    activity.start(group, replica.size)
    return _FollowerGroup(
        group.rank, group.world_size, group.attempt, group.min_ranks, group.quorum, group.job, group.codec
    )


def start_logging(rank: int) -> None:
    """Turns on the log of Nexus, and warns of an untested PyTorch. Each kind of training calls this at its start."""
    show_log()
    versions.warn_if_untested(rank)


def join_once() -> Group:
    """Joins the job, and returns its group. Raises :class:`Invalid` at a second call, because a process has one run.

    In a rank with several processes, only the leader connects to the job. A follower gets a stand-in for the group.
    """
    if _joined:
        raise Invalid(
            "diloco was called before, and a job has one training. Pass models and optimizers that train together as "
            "lists. For trainings after each other, such as the folds of a cross-validation, submit a job for each: "
            "with --array 0-4, a script finds its number in NEXUS_ARRAY_INDEX"
        )
    _tools.note_join()
    ending.report_errors_at_exit()
    if replica.size > 1:
        socket_folder = os.path.dirname(os.environ["NEXUS_TASK_FILE"])
        replica.connect(socket_folder, os.environ.get("NEXUS_ATTEMPT", "0"))
    follower_group = replica.lead("join", _join_as_leader)
    if replica.process != 0:
        log.setLevel(logging.ERROR)  # The leader logs the same messages.
        _joined.append(cast(Group, follower_group))
    start_logging(follower_group.rank)
    return _joined[0]


def unwrap(model: torch.nn.Module) -> torch.nn.Module:
    """Returns the model that the user has written, without the wrappers of torch.compile, DataParallel and DDP.

    These wrappers change the names of the parameters.
    """
    wrappers = (torch.nn.DataParallel, torch.nn.parallel.DistributedDataParallel)
    while True:
        if hasattr(model, "_orig_mod"):
            model = model._orig_mod  # type: ignore[assignment]
        elif isinstance(model, wrappers):
            model = model.module
        else:
            return model


def require_initialized(models: Sequence[torch.nn.Module]) -> None:
    """Raises :class:`Invalid` for a lazy module. The ranks cannot compare or exchange a tensor without a shape."""
    for name, tensor in name_tensors(models).items():
        if torch.nn.parameter.is_lazy(tensor):
            raise Invalid(
                f"{name} has no shape yet, because its module is lazy: call the model once with a batch, "
                "before you give it to Nexus"
            )


def check_models(models: Sequence[torch.nn.Module]) -> None:
    """Raises :class:`Invalid` if a model is still lazy, or if the processes of this rank have different models."""
    require_initialized(models)
    shards.register_models(models)
    own_checksums = tuple(map(same_model.checksum_layout, models))
    checksums_by_process = replica.gather("the model", own_checksums)
    if len(set(checksums_by_process)) > 1:
        raise Invalid(
            "the processes of this rank have different models, and a pipeline inside a rank is not supported: "
            "give all the same one, with DistributedDataParallel or fully_shard"
        )


def propose_order_seed() -> int:
    """Returns the seed that this rank proposes for shuffling the data. All ranks use the seed of the first rank."""
    return torch.initial_seed() & _ORDER_SEED_MASK


def seed_rank(rank: int) -> None:
    """Gives the ranks different random numbers, for dropout and augmentation. Rank 0 keeps the script's seed."""
    if rank != 0:
        generators.seed(torch.initial_seed() + rank * generators.SEED_STRIDE)


def seed_attempt(seed: int, rank: int, attempt: int) -> None:
    """Gives each rank of an elastic job, and each attempt of that rank, different random numbers.

    A restarted rank of an elastic job repeats no steps, so it must not repeat its random numbers. The first attempt of
    rank 0 keeps the script's seed.
    """
    if rank != 0 or attempt != 0:
        job_seed = seed + zlib.crc32(RESUMED.encode())
        generators.seed(hash((job_seed, rank, attempt)) % 2**63)


def seed_place(*key: int) -> None:
    """Seeds the default generators for a place in the training. Equal keys give equal numbers on all machines."""
    number = hash(key) % 2**63
    generators.seed_cpu(number)
    if cast(Any, torch.cuda).is_initialized():
        torch.cuda.manual_seed_all(number)
