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

_joined: list[Group] = []  # a process has one run
_OTHER_OPTIMIZER = (
    "If it is no optimizer of PyTorch, pass None instead, and name its tensors for a restart. With "
    "Keras, call optimizer.build(model.trainable_variables), and pass "
    'state={"optimizer": [one.value for one in optimizer.variables]}'
)


@dataclass
class Options:
    """The options of DiLoCo. Raises :class:`Invalid` for wrong ones."""

    every: int | None
    overlap: int | None
    outer_lr: float | None
    outer_momentum: float | None
    codec: str
    buffers: str

    def __post_init__(self) -> None:
        if self.every is not None and self.every < 1:
            raise Invalid(f"every: expected 1 or more steps, found {self.every}")
        if self.overlap is not None and not 0 <= self.overlap < (self.every or STEADY_STEPS):
            raise Invalid(
                f"overlap: expected less than the {self.every or STEADY_STEPS} steps between two exchanges, "
                f"found {self.overlap}"
            )
        choose("codec", MERGE_CODECS, self.codec)
        choose("buffers", ("mean", "local"), self.buffers)

    def find_wishes(self, group: Group) -> Overrides:
        return Overrides(self.every, self.overlap, self.outer_lr, self.outer_momentum, self.codec, group.codec)


def as_list(name: str, things: Any, attribute: str) -> list[Any]:
    """Takes an argument that may be one object, several or None. ``attribute`` is what each must have."""
    found = [] if things is None else list(things) if isinstance(things, (list, tuple)) else [things]
    for thing in found:
        is_misplaced = hasattr(thing, "parameters") or hasattr(thing, "dataset")
        if name == "optimizer" and not hasattr(thing, attribute) and not is_misplaced:
            raise Invalid(
                f"optimizer: found an object of type {type(thing).__name__}, which has no method step. "
                + _OTHER_OPTIMIZER
            )
        if not hasattr(thing, attribute):
            raise Invalid(
                f"{name}: found an object of type {type(thing).__name__}; pass the model, then the optimizer"
                + (", then the DataLoader (not a wrapper that has no dataset)" if name == "loader" else "")
            )
    return found


@dataclass
class _Member:
    """What a follower knows of its group."""

    rank: int
    world_size: int
    attempt: int
    min_ranks: int
    quorum: int
    job: str
    codec: str

    def report(self, step: int, **values: float) -> None:
        pass


def _join() -> _Member:
    _joined.append(group := join())
    replica.is_stopping = lambda: group.stopping
    activity.start(group, replica.size)
    return _Member(group.rank, group.world_size, group.attempt, group.min_ranks, group.quorum, group.job, group.codec)


def greet(rank: int) -> None:
    """Each kind of training begins its log so."""
    show_log()
    versions.warn_if_untested(rank)


def join_once() -> Group:
    """Joins the job for the one run of this process."""
    if _joined:
        raise Invalid("diloco was called before: pass models and optimizers that train together as lists")
    _tools.note_join()
    ending.show_errors()
    if replica.size > 1:
        replica.connect(os.path.dirname(os.environ["NEXUS_TASK_FILE"]), os.environ.get("NEXUS_ATTEMPT", "0"))
    member = replica.lead("join", _join)
    if replica.process:
        log.setLevel(logging.ERROR)  # the leader says the same
        _joined.append(cast(Group, member))
    greet(member.rank)
    return _joined[0]


def unwrap(model: torch.nn.Module) -> torch.nn.Module:
    """Returns the model that the user has written: without torch.compile and DataParallel, which change
    the names of the parameters."""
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
    """Raises :class:`Invalid` if the processes of this rank do not train one model."""
    require_initialized(models)
    shards.take(models)
    if len(set(replica.gather("the model", tuple(map(same_model.checksum, models))))) > 1:
        raise Invalid(
            "the processes of this rank have different models, and a pipeline inside a rank is not supported: "
            "give all the same one, with DistributedDataParallel or fully_shard"
        )


def draw_order_seed() -> int:
    """Returns the seed for the order of the data that this rank proposes. That of the first rank counts."""
    return torch.initial_seed() & 0xFFFFFF


def seed_rank(rank: int) -> None:
    """Gives the ranks different random numbers, for dropout and augmentation. Rank 0 keeps those of the script."""
    if rank:
        generators.seed(torch.initial_seed() + rank * generators.STRIDE)


def seed_attempt(seed: int, rank: int, attempt: int) -> None:
    """The same in an elastic job, where a restarted rank repeats nothing. seed: that of the script."""
    if rank or attempt:
        generators.seed(hash((seed + zlib.crc32(RESUMED.encode()), rank, attempt)) % 2**63)
