"""What a training script sees of its job."""

from __future__ import annotations

import logging
import os
import signal
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, cast

import torch
import torch.distributed

from nexus import _durable_file, _tools
from nexus.errors import Invalid
from nexus.group import CODECS, Group, choose, in_job, join
from nexus.torch.core.exchange.recipe import INTERVALS, Wishes
from nexus.torch.core.job import ending, versions
from nexus.torch.core.job.messages import log, show_log
from nexus.torch.core.job.replica import replica
from nexus.torch.core.job.saved_model import SavedModel
from nexus.torch.core.job.schedule import ScheduleWatch
from nexus.torch.core.model import same_model, shards
from nexus.torch.core.state.group_checkpoint import own_folder
from nexus.torch.core.state.holders import Holders

_joined: list[Group] = []  # a process has one run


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
        if self.overlap is not None and not 0 <= self.overlap < (self.every or INTERVALS[0]):
            raise Invalid(f"overlap: expected less than the {self.every or INTERVALS[0]} steps between two exchanges, "
                          f"found {self.overlap}")
        choose("codec", CODECS, self.codec)
        choose("buffers", ("mean", "local"), self.buffers)

    @property
    def wishes(self) -> Wishes:
        return Wishes(self.every, self.overlap, self.outer_lr, self.outer_momentum)


def as_list(name: str, things: Any, attribute: str) -> list[Any]:
    """Takes an argument that may be one object, several or None. ``attribute`` is what each must have."""
    found = [] if things is None else list(things) if isinstance(things, (list, tuple)) else [things]
    for thing in found:
        if not hasattr(thing, attribute):
            raise Invalid(f"{name}: found an object of type {type(thing).__name__}; pass the model, then the optimizer"
                          + (", then the DataLoader (not a wrapper that has no dataset)" if name == "loader" else ""))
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

    def report(self, step: int, **values: float) -> None:
        pass


def _join() -> _Member:
    _joined.append(group := join())
    replica.is_stopping = lambda: group.stopping
    return _Member(group.rank, group.world_size, group.attempt, group.min_ranks, group.quorum, group.job)


def join_once() -> Group:
    """Joins the job for the one run of this process."""
    if _joined:
        raise Invalid("diloco was called before: pass models and optimizers that train together as lists")
    _tools.note_join()
    show_log()
    ending.show_errors()
    if replica.size > 1:
        replica.connect(os.path.dirname(os.environ["NEXUS_TASK_FILE"]), os.environ.get("NEXUS_ATTEMPT", "0"))
    member = replica.lead("join", _join)
    if replica.process:
        log.setLevel(logging.ERROR)  # the leader says the same
        _joined.append(cast(Group, member))
    versions.warn_if_untested(member.rank)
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


class Run:
    """A training on the ranks of a job. Outside a job, there is one rank, and nothing is exchanged.

    rank, world: this rank, and how many there are. attempt: how often this rank was started before.
    steps: how many steps this rank has done, also before a restart.
    state: the dict of named state, which a restarted rank gets back.
    process, processes: in a job with ``processes``, this one among those of its rank, and how many there are.
    """

    process, processes = replica.process, replica.size

    def __init__(self, models: list[torch.nn.Module]):
        self.rank, self.world, self.attempt = 0, 1, 0
        self.steps = 0
        self.state: dict[str, Any] = {}
        self._models = [unwrap(model) for model in models]

    def __repr__(self) -> str:
        return f"<{type(self).__name__} rank {self.rank} of {self.world}, step {self.steps}>"

    @property
    def progress(self) -> int:
        """How many batches all ranks have trained together; without a loader or with a trainer, how many steps."""
        return self.steps * self.world * self.processes

    @property
    def version(self) -> int:
        """How many exchanges the parameters include."""
        return 0

    @property
    def stopping(self) -> bool:
        """Whether the job is being stopped: save what you need, and exit. After a script has read this, the stop signal no
        longer ends it."""
        return False

    @property
    def replaying(self) -> bool:
        """Whether this rank was restarted, and its script is still on the way to where it was."""
        return False

    @property
    def is_void(self) -> bool:
        """Whether the present batch does not train, so that its loss says nothing."""
        return self.replaying

    def report(self, **values: float) -> None:
        """Reports measured values of this step, for example ``report(loss=0.3)``. ``nexus job
        metrics`` shows them."""

    def step(self) -> None:
        """Counts a step. Call it after each update in a loop without an optimizer object."""

    def merge(self) -> None:
        """Exchanges now what the ranks have learned since the last exchange. Every rank must call it at
        the same step. It happens by itself at the end of each pass over the data; call it after a
        loop without a loader."""

    def finish(self) -> None:
        """Ends the training: merges, and compares the models of all ranks. Raises :class:`Invalid` if they differ.
        Without this call, that happens at the end of the script. Call it on all ranks if the script then changes
        the model on some of them."""

    def _find_common(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the values that the ranks have in common, or None if the tensor is not exchanged."""
        return None

    def _state_dict(self, model: torch.nn.Module) -> dict[str, Any]:
        """Of a follower, it lacks the large tensors."""
        state = model.state_dict(keep_vars=True)
        for name, tensor in state.items():
            if isinstance(tensor, torch.Tensor):
                common = None if replica.process else self._find_common(tensor)
                if shards.is_distributed(tensor) and replica.gather("run.save", common is None)[0]:
                    common = shards.whole(tensor)
                state[name] = tensor.detach() if common is None or replica.process else common.to(tensor.dtype)
        return state

    def save(self, path: str | os.PathLike[str]) -> None:
        """Writes the ``state_dict`` of the model, as the ranks have agreed on it in the last exchange.
        ``load_state_dict(torch.load(path))`` reads it, with or without Nexus. For several models it
        is a list. The file is replaced when the new one is complete. Of a rank's processes, the first one
        writes it, with whole tensors; with FSDP2 all must call this."""
        if not self._models:
            raise Invalid("this run belongs to a trainer: let the trainer save the model")
        states = [self._state_dict(model) for model in self._models]
        is_under_torchrun = not in_job() and torch.distributed.is_available() and torch.distributed.is_initialized()
        if not (int(os.environ.get("LOCAL_RANK", "0")) if is_under_torchrun else replica.process):
            torch.save(states[0] if len(states) == 1 else states, f"{path}.new")
            _durable_file.replace(f"{path}.new", path)


class JobRun(Run):
    """What the learners of fixed and of elastic jobs have in common.

    returning: until the script of a restarted or new rank is where the training is.
    """

    def __init__(self, group: Group, holders: Holders):
        super().__init__([])
        self.group = group
        self.rank, self.world, self.attempt = group.rank, group.world_size, group.attempt
        self.holders, self.state = holders, holders.named.values
        self.returning = self._is_watched = False
        self._saved_model, self._schedule = SavedModel(own_folder() / "began"), ScheduleWatch(holders, not self.rank)
        self._error: BaseException | None = None  # that the script has not got yet

    @property
    def stopping(self) -> bool:
        if not self._is_watched:
            self._is_watched = True
            self._outlive_signal()
        return replica.has_to_stop()

    def _outlive_signal(self) -> None:
        """A script that asks whether it must stop ends by itself, so the signal must not end it first."""
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, lambda *_: None)

    @property
    def replaying(self) -> bool:
        return self.returning

    @property
    def models(self) -> list[torch.nn.Module]:
        return self._models

    def report(self, **values: float) -> None:
        if not self.returning:
            self.group.report(self.steps, **values)

    def take(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Takes the objects that train."""
        self._models = [unwrap(model) for model in models]
        self.holders.untrained.models, self.holders.optimizers = self._models, list(optimizers)
        shards.take(self._models)
        if len(set(replica.gather("the model", tuple(map(same_model.checksum, self._models))))) > 1:
            raise Invalid("the processes of this rank have different models, and a pipeline inside a rank is not supported: "
                          "give all the same one, with DistributedDataParallel or fully_shard")

    def postpone(self, action: Callable[[], None]) -> None:
        """Does something where Python ignores exceptions. The script gets them later."""
        try:
            action()
        except BaseException as error:
            self._error = error

    def raise_postponed(self) -> None:
        error, self._error = self._error, None
        if error:
            raise error
