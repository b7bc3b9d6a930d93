"""What a rank saves, field by field. Ranks of other releases read it, so a key never changes.

docs/internals/disk-format.md says in which files.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import dataclass, field, fields, replace
from typing import Any, ClassVar, NamedTuple, TypeVar, get_args, get_type_hints

import torch

from nexus.torch.core.model import ByName
from nexus.torch.core.state import generators

State = dict[str, Any]
R = TypeVar("R", bound="Record")


class _Field(NamedTuple):
    name: str
    key: str
    is_optional: bool
    kind: Any  # the class of a nested record


def _find_fields(record: Any) -> list[_Field]:
    kinds = {
        name: next((kind for kind in (hint, *get_args(hint)) if Record in getattr(kind, "__mro__", ())), None)
        for name, hint in get_type_hints(record).items()
    }
    return [
        _Field(one.name, record.KEYS.get(one.name, one.name.replace("_", " ")), one.default is None, kinds[one.name])
        for one in fields(record)
    ]


_list_fields: Callable[[Any], list[_Field]] = functools.cache(_find_fields)


class Record:
    """The key of a field is in ``KEYS``, or else its name with spaces. A field with the default None is left out while it has
    that value. Each default is what a release without that key has meant."""

    KEYS: ClassVar[dict[str, str]] = {}

    def to_dict(self) -> State:
        return {
            one.key: value.to_dict() if isinstance(value, Record) else value
            for one in _list_fields(type(self))
            if (value := getattr(self, one.name)) is not None or not one.is_optional
        }

    @classmethod
    def from_dict(cls: type[R], stored: State) -> R:
        """Ignores the keys of later releases."""
        return cls(
            **{
                one.name: one.kind.from_dict(stored[one.key]) if one.kind else stored[one.key]
                for one in _list_fields(cls)
                if (stored.get(one.key) if one.kind else one.key in stored)
            }
        )


@dataclass
class SavedUnfrozen(Record):
    names: list[str]  # of the parameters
    groups: list[list[list[str]]]  # the names in each group of each optimizer: a script may add them there


@dataclass
class SavedRates(Record):
    groups: list[State] = field(default_factory=list)  # of the optimizers; some schedulers also change the momentum
    kinds: list[str] = field(default_factory=list)  # the classes of the schedulers
    states: list[State] = field(default_factory=list)


@dataclass
class Settings(Record):
    """What a script has made before its training. A job that resumes it compares its own: see differences.py."""

    job: str = ""
    rates: SavedRates | None = None  # with all settings of the groups
    optimizers: list[tuple[str, list[int]]] = field(default_factory=list)  # the class, and the tensors in each group
    functions: list[State] = field(default_factory=list)  # the numbers that those of each scheduler use
    is_loaded: bool = False  # the script has loaded the state of an optimizer or a scheduler
    total: float = 0  # the steps and the epochs, if the loop tells them
    epochs: float = 0
    batch_size: int = 0  # of its first loader, if that tells it
    buffers: dict[str, int] = field(default_factory=dict)  # a checksum of each one of the models


@dataclass
class SavedTrainState(Record):
    """The state of the :class:`Holders`. Each kind of training saves all of it, or a part."""

    KEYS = {"untrained": "model rest", "found": "schedulers"}

    optimizers: list[Any] | None = None
    found: list[Any] | None = None  # the objects that the script has not named
    kinds: list[str] | None = None  # their classes; None: release 0.1.0 has saved them
    also: list[Any] | None = None
    named: State = field(default_factory=dict)
    untrained: State = field(default_factory=dict)
    unsaved: list[str] | None = None  # what the training changes, and no holder has
    thawed: SavedUnfrozen | None = None
    libraries: State | None = None
    settings: Settings | None = None
    averages: list[tuple[str, State]] | None = None  # those without state_dict: the class, and the attributes


@dataclass
class SavedData(Record):
    """How the ranks divide the data: see :class:`Data`."""

    division: tuple[int, bool, int] | None = None
    fingerprints: Any = ()
    by_batch: bool = False
    deals: bool | None = None
    trained: list[bool] | None = None


@dataclass
class SavedVariables(Record):
    """The variables of a script with the two lines, by scope and name."""

    numbers: State = field(default_factory=dict)
    changed: list[str] = field(default_factory=list)  # by the training
    in_place: list[str] = field(default_factory=list)  # those of them that are still the same tensor
    first: dict[str, int] = field(default_factory=dict)  # the integers before the training
    roles: dict[str, list[str]] = field(default_factory=dict)  # of numbers that may belong to the process
    opened: list[str] = field(default_factory=list)  # descriptors that the training has opened
    devices: dict[str, str] = field(default_factory=dict)
    modules: State = field(default_factory=dict)  # copies of the model
    copies: list[str] | None = None  # in a note: only their names
    rates: dict[str, float] | None = None  # learning rates before the training


@dataclass
class SavedScript(Record):
    variables: SavedVariables = field(default_factory=SavedVariables)
    idle: list[int] = field(default_factory=list)  # passes that did not train
    history: dict[int, State] = field(default_factory=dict)  # by pass; only for a rank that has moved
    spare: list[int] | None = None  # the idle passes of which the script took no batch


@dataclass
class SavedStep(Record):
    """A loop without a loader, just before the step that follows its snapshot."""

    variables: SavedVariables
    generators: State


@dataclass
class SavedSchedule(Record):
    """What a job of another size needs to continue: see schedules.py."""

    width: int  # the processes of all ranks
    total: float  # the steps of the training, if a framework has told them
    rates: SavedRates
    ends: list[int]  # of the schedulers; 0: not known
    loss: float | None = None


@dataclass
class Snapshot(SavedTrainState, SavedData):
    """A rank of a fixed job, after an exchange."""

    KEYS = {**SavedTrainState.KEYS, "has_unsent": "rest", "is_over": "over"}

    # The learner adds these.
    holders: list[Any] = field(default_factory=list)  # optimizers, found and also, which are None
    generators: State = field(default_factory=dict)
    own: ByName = field(default_factory=dict)  # the tensors that differ from the common ones
    has_unsent: bool = False  # the last exchange has left something in the model
    batches: int | None = None  # before the last exchange; None: as many as steps
    since: int = 0  # batches since it began
    total: float = 0.0  # the batches of the training, as a scheduler tells them
    pace: Any = ()
    same_rates: bool = False
    release: int = 3  # with which the training has begun. Later ones write 4, because 0.4.0 tests for equality.
    sums: dict[str, int] = field(default_factory=dict)  # these two as in Frozen
    given: list[str] = field(default_factory=list)
    # The driver and a loop over a loader add these.
    steps: int = 0
    schedule: SavedSchedule | None = None
    position: Any = ()  # the fields of a Position
    gradients: ByName | None = None  # that are accumulated
    is_over: bool | None = None  # the explicit loop has finished
    script: SavedScript | None = None
    # A loop without a loader adds these.
    early: State | None = None  # named values that change on the way to a step, as they were before
    at_step: SavedStep | None = None
    # A framework adds these. Release 0.2.0 has the last four keys of its trainers beside the others.
    ended: bool | None = None
    framework: State | None = None
    trainer: Any = None
    callbacks: Any = None
    loop: Any = None
    objects: Any = None

    def find_held(self, optimizers: int, also: int) -> SavedTrainState:
        """Takes ``holders`` apart, for a script that has so many. After its end a trainer may not make its schedulers again."""
        last = max(len(self.holders) - also, optimizers)
        return replace(
            self,
            optimizers=self.holders[:optimizers],
            found=self.holders[optimizers:last],
            also=self.holders[last:],
            kinds=[] if self.ended else self.kinds,
        )


@dataclass
class SynchronousSnapshot(SavedTrainState, SavedData):
    """A rank of ``DistributedDataParallel``, after a step."""

    KEYS = {**SavedTrainState.KEYS, "has_old_rank": "old", "is_checkpoint": "checkpoint"}

    model: ByName = field(default_factory=dict)
    frozen: dict[str, int] = field(default_factory=dict)  # a checksum of each parameter that the model lacks
    gradients: ByName = field(default_factory=dict)  # that are accumulated
    steps: int = 0
    seed: int = 0  # of the order of the data
    agreed: bool = True  # the ranks have compared their data
    position: tuple[int, int] = (0, 0)  # the pass, and its batches so far
    details: State = field(default_factory=dict)  # the other fields of a Position
    script: SavedScript = field(default_factory=SavedScript)
    epochs: dict[str, int] = field(default_factory=dict)  # some variables, as the first pass began
    has_old_rank: bool = False  # only release 0.4.0 reads it, and takes its absence for True
    is_checkpoint: bool | None = None
    schedule: SavedSchedule | None = None


def reseed(stored: State, offset: int) -> None:
    """Gives the stored snapshot of another rank generators of its own. offset: is added to the seed of the script."""
    number = torch.initial_seed() + offset * generators.STRIDE
    for follower in stored.get("followers", ()):
        follower["seed offset"] = offset  # only it knows its seed
    with generators.seeded(number):
        stored["generators"] = generators.get_with_gpu_seed(number)
        if stored.get("at step"):
            torch.rand(1, device="cpu")  # a loop without a loader draws a batch between the two
            stored["at step"]["generators"] = generators.get_with_gpu_seed(~number)
