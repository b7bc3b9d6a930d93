"""What a rank saves, field by field. Ranks of other releases read it, so a key never changes.

docs/internals/disk-format.md says in which files.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import dataclass, field, fields, replace
from typing import Any, ClassVar, NamedTuple, TypeVar, get_args, get_type_hints

import torch

from nexus.torch.core.model import TensorsByName
from nexus.torch.core.state import generators

State = dict[str, Any]
R = TypeVar("R", bound="Record")


class _StoredField(NamedTuple):
    """How one field of a :class:`Record` is stored.

    Attributes:
        is_optional: The default is None, and the key is left out while the field has that value.
        record_class: The class of the value if it is a nested record, or else None.
    """

    name: str
    key: str
    is_optional: bool
    record_class: Any


def _find_record_class(type_hint: Any) -> Any:
    """Returns the subclass of :class:`Record` in a type hint such as ``Settings | None``, or None if it has none."""
    for candidate in (type_hint, *get_args(type_hint)):
        if Record in getattr(candidate, "__mro__", ()):
            return candidate
    return None


def _find_fields(record_class: Any) -> list[_StoredField]:
    """Returns how each field of a subclass of :class:`Record` is stored."""
    type_hints = get_type_hints(record_class)
    return [
        _StoredField(
            name=declared.name,
            key=record_class.KEYS.get(declared.name, declared.name.replace("_", " ")),
            is_optional=declared.default is None,
            record_class=_find_record_class(type_hints[declared.name]),
        )
        for declared in fields(record_class)
    ]


_list_fields: Callable[[Any], list[_StoredField]] = functools.cache(_find_fields)


class Record:
    """The base class of dataclasses that are saved as dicts with stable keys.

    The key of a field is in ``KEYS``, or else it is the field's name with spaces for underscores. A field with the
    default None is left out while it has that value. Each default is what a release without that key has meant.
    """

    KEYS: ClassVar[dict[str, str]] = {}

    def to_dict(self) -> State:
        """Returns the record as a dict with its stored keys. Nested records become dicts, and no value is copied."""
        stored = {}
        for stored_field in _list_fields(type(self)):
            value = getattr(self, stored_field.name)
            if value is None and stored_field.is_optional:
                continue
            stored[stored_field.key] = value.to_dict() if isinstance(value, Record) else value
        return stored

    @classmethod
    def from_dict(cls: type[R], stored: State) -> R:
        """Makes a record from a result of :meth:`to_dict`.

        A missing key gives the field its default. Unknown keys, such as those of later releases, are ignored.
        """
        values = {}
        for name, key, _, record_class in _list_fields(cls):
            if record_class:
                if stored.get(key):
                    values[name] = record_class.from_dict(stored[key])
            elif key in stored:
                values[name] = stored[key]
        return cls(**values)


@dataclass
class SavedUnfrozen(Record):
    """The parameters that the script has unfrozen during the training.

    Attributes:
        groups: The parameter names in each group of each optimizer. A script may add groups for what it unfreezes.
    """

    names: list[str]
    groups: list[list[list[str]]]


@dataclass
class SavedRates(Record):
    """The learning rates of the optimizers, and the states of their schedulers.

    Attributes:
        groups: The settings of each parameter group of all optimizers. Some schedulers also change the momentum.
    """

    KEYS = {"scheduler_classes": "kinds"}

    groups: list[State] = field(default_factory=list)
    scheduler_classes: list[str] = field(default_factory=list)
    states: list[State] = field(default_factory=list)


@dataclass
class Settings(Record):
    """The settings with which a script has begun its training.

    A job that resumes the training compares its own settings with them: see differences.py.

    Attributes:
        job: The ID of the job that has run the script.
        rates: The schedulers, and all settings of the parameter groups.
        optimizers: For each optimizer, its class name and the number of tensors in each of its groups.
        functions: For each scheduler, the numbers that its ``lr_lambdas`` use.
        is_loaded: The script has loaded the state of an optimizer or a scheduler.
        total: The steps of the training, if the loop tells them.
        epochs: The epochs of the training, if the loop tells them.
        batch_size: The batch size of the script's first loader, if that loader tells it.
        buffers: A checksum of each buffer of the models.
    """

    job: str = ""
    rates: SavedRates | None = None
    optimizers: list[tuple[str, list[int]]] = field(default_factory=list)
    functions: list[State] = field(default_factory=list)
    is_loaded: bool = False
    total: float = 0
    epochs: float = 0
    batch_size: int = 0
    buffers: dict[str, int] = field(default_factory=dict)


@dataclass
class SavedTrainState(Record):
    """The saved form of a :class:`TrainState`. Each kind of training saves all of it, or a part.

    Attributes:
        found: The ``state_dict`` of each object that Nexus has found, and the script has not named.
        found_classes: The class names of these objects, or None if release 0.1.0 has saved them.
        also: The ``state_dict`` of each object that the script has passed as ``also=``.
        named: A result of ``NamedState.read``.
        untrained: A result of ``UntrainedState.read``.
        unsaved: Descriptions of what the training changes, and no saved object has.
        libraries: The state of each library that the script uses, by the name of the library.
        averages: For each moving average without ``state_dict``, its class name and its attributes.
        large_variables: In an elastic job, the variables of the script that an epoch record has no room for.
        on_gpus: For the classes of ``found`` and ``also``, by name: the paths of the tensors that were on a GPU.
    """

    KEYS = {"untrained": "model rest", "found": "schedulers", "found_classes": "kinds", "unfrozen": "thawed"}

    optimizers: list[Any] | None = None
    found: list[Any] | None = None
    found_classes: list[str] | None = None
    also: list[Any] | None = None
    named: State = field(default_factory=dict)
    untrained: State = field(default_factory=dict)
    unsaved: list[str] | None = None
    unfrozen: SavedUnfrozen | None = None
    libraries: State | None = None
    settings: Settings | None = None
    averages: list[tuple[str, State]] | None = None
    large_variables: SavedVariables | None = None
    on_gpus: State | None = None


@dataclass
class SavedData(Record):
    """How the ranks divide the data: see :class:`DividedData`.

    Attributes:
        division: The first three fields of a ``Division``.
        by_batch: The ranks get whole batches. Otherwise each rank gets every n-th sample.
        deals: Whether the batches of streams are dealt out, or None if the ranks have not compared a stream yet.
        trained: For each of the first batches of a stream, whether the loop has trained on it.
    """

    division: tuple[int, bool, int] | None = None
    fingerprints: Any = ()
    by_batch: bool = False
    deals: bool | None = None
    trained: list[bool] | None = None


@dataclass
class SavedObjects(Record):
    """The variables of a script that hold more than a number, and that the training has changed.

    Attributes:
        rank: Whose they are.
        values: In the form of auto/encoding.py.
        copies: The values that contain a copy of the model.
        origins: A checksum of each other value before the training, if there was one.
        files: The model files that the script has saved, and whether it has replaced each.
    """

    rank: int = 0
    values: State = field(default_factory=dict)
    copies: list[str] = field(default_factory=list)
    origins: dict[str, int] = field(default_factory=dict)
    files: dict[str, bool] | None = None


@dataclass
class SavedVariables(Record):
    """The variables of a script that uses ``nexus.torch.diloco()``, by scope and name.

    Attributes:
        numbers: The values of the variables.
        changed: The variables that the training has changed.
        in_place: The changed variables that are still the same tensor.
        first: The values of the integer variables before the training.
        roles: The roles of numbers that may belong to the process.
        opened: The file descriptors that the training has opened.
        modules: The copies of the model.
        copies: Only the names of these copies, in an epoch record.
        rates: The learning rates before the training.
        sums: In an elastic job, a checksum of each module and value that only the checkpoints have.
        program: A checksum of the script's file, and the small numbers in its arguments and its environment.
        epoch: In the checkpoint of an elastic job, the epoch that has begun with these variables.
    """

    numbers: State = field(default_factory=dict)
    changed: list[str] = field(default_factory=list)
    in_place: list[str] = field(default_factory=list)
    first: dict[str, int] = field(default_factory=dict)
    roles: dict[str, list[str]] = field(default_factory=dict)
    opened: list[str] = field(default_factory=list)
    devices: dict[str, str] = field(default_factory=dict)
    modules: State = field(default_factory=dict)
    copies: list[str] | None = None
    rates: dict[str, float] | None = None
    objects: SavedObjects | None = None
    sums: dict[str, int] | None = None
    program: tuple[int, list[int]] | None = None
    epoch: int | None = None


@dataclass
class SavedScript(Record):
    """What a restarted rank needs to run its script again up to the saved position.

    Attributes:
        idle: The epochs that did not train.
        history: The state after each epoch. Only a rank that has moved gets it.
        unread: The idle epochs of which the script took no batch.
    """

    KEYS = {"unread": "spare"}

    variables: SavedVariables = field(default_factory=SavedVariables)
    idle: list[int] = field(default_factory=list)
    history: dict[int, State] = field(default_factory=dict)
    unread: list[int] | None = None


@dataclass
class SavedStep(Record):
    """The state of a loop without a loader, just before the step that follows its snapshot."""

    variables: SavedVariables
    generators: State


@dataclass
class SavedClock(Record):
    """Where a script is that makes the steps of all ranks. A state without it counts only the steps of its rank.

    Attributes:
        steps, batches: Of the whole training so far.
        position: The batches that the loop has got in its epoch, or the steps of a loop without a loader.
        length: The batches of an epoch as the script counts them, or 0 if unknown.
        updates: The batches in which an optimizer has stepped.
        is_after_loop: The script was not in a step, and its variables were not saved.
        rota: In a fixed job, the stored form of a ``Rota``.
        processes: For a framework, those of a rank, which make each step together. Otherwise 0.
        first_place: The counts of the script's loops at the first step of the training, unless all were 0.
    """

    steps: int = 0
    batches: int = 0
    position: int = 0
    length: int = 0
    updates: int = 0
    is_after_loop: bool = False
    rota: State | None = None
    processes: int = 0
    first_place: bytes | None = None


@dataclass
class SavedSchedule(Record):
    """What a job of another size needs to continue the learning rate schedule: see schedules.py.

    Attributes:
        width: The processes of all ranks together.
        total: The steps of the training, if a framework has told them.
        ends: The last step of each scheduler, or 0 if it is unknown.
        loss: The last loss that the script has reported.
    """

    width: int
    total: float
    rates: SavedRates
    ends: list[int]
    loss: float | None = None


@dataclass
class Snapshot(SavedTrainState, SavedData):
    """The state of a rank of a fixed job, after an exchange.

    Attributes:
        object_states: The states of ``optimizers``, ``found`` and ``also`` in one list. Those three fields are None.
        own: The tensors that differ from the common ones.
        has_unsent: The last exchange has left a part of the rank's update in the model.
        batches: The batches before the last exchange. None means as many as ``steps``.
        since: The batches since that exchange began.
        total: The batches of the training, as a scheduler tells them.
        interval: The state of the sync interval.
        release: The release with which the training has begun. Releases after 0.4.0 also write 4.
        sums: A checksum of each frozen parameter, as the script has made it.
        given: The frozen parameters that have got the values of rank 0.
        position: The fields of a ``Position``.
        gradients: The accumulated gradients.
        is_over: The explicit loop has finished.
        early: The named values that change on the way to a step, as they were before.
    """

    KEYS = {
        **SavedTrainState.KEYS,
        "has_unsent": "rest",
        "is_over": "over",
        "object_states": "holders",
        "interval": "pace",
    }

    # The learner adds these.
    object_states: list[Any] = field(default_factory=list)
    generators: State = field(default_factory=dict)
    own: TensorsByName = field(default_factory=dict)
    has_unsent: bool = False
    batches: int | None = None
    since: int = 0
    total: float = 0.0
    interval: Any = ()
    same_rates: bool = False
    release: int = 3
    sums: dict[str, int] = field(default_factory=dict)
    given: list[str] = field(default_factory=list)
    # The driver and a loop over a loader add these.
    steps: int = 0
    schedule: SavedSchedule | None = None
    position: Any = ()
    gradients: TensorsByName | None = None
    is_over: bool | None = None
    script: SavedScript | None = None
    clock: SavedClock | None = None
    # A loop without a loader adds these.
    early: State | None = None
    at_step: SavedStep | None = None
    # A framework adds these. Release 0.2.0 has the last four keys of its trainers beside the others.
    ended: bool | None = None
    framework: State | None = None
    trainer: Any = None
    callbacks: Any = None
    loop: Any = None
    objects: Any = None

    def find_variables(self) -> SavedVariables:
        holder = self.script or self.at_step
        return holder.variables if holder else SavedVariables()

    def extract_train_state(self, optimizers: int, also: int) -> SavedTrainState:
        """Splits ``object_states`` into so many optimizers, then the found objects, and last so many of ``also``."""
        also_start = max(len(self.object_states) - also, optimizers)
        return replace(
            self,
            optimizers=self.object_states[:optimizers],
            found=self.object_states[optimizers:also_start],
            also=self.object_states[also_start:],
            # A trainer that has ended may not make its schedulers again, so none is restored.
            found_classes=[] if self.ended else self.found_classes,
        )


@dataclass
class SynchronousSnapshot(SavedTrainState, SavedData):
    """The state of a rank of ``DistributedDataParallel``, after a step.

    Attributes:
        frozen: A checksum of each parameter that ``model`` lacks.
        seed: The seed of the order of the data.
        agreed: The ranks have compared their data.
        position: The epoch, and its batches so far.
        details: The other fields of a ``Position``.
        epochs: Some variables of the script, as they were when the first epoch began.
    """

    KEYS = {**SavedTrainState.KEYS, "is_checkpoint": "checkpoint"}

    model: TensorsByName = field(default_factory=dict)
    frozen: dict[str, int] = field(default_factory=dict)
    gradients: TensorsByName = field(default_factory=dict)
    steps: int = 0
    seed: int = 0
    agreed: bool = True
    position: tuple[int, int] = (0, 0)
    details: State = field(default_factory=dict)
    script: SavedScript = field(default_factory=SavedScript)
    epochs: dict[str, int] = field(default_factory=dict)
    is_checkpoint: bool | None = None
    schedule: SavedSchedule | None = None


def reseed(stored: State, offset: int) -> None:
    """Gives another rank's stored snapshot new generators, whose seed is ``offset`` strides after the script's."""
    seed = torch.initial_seed() + offset * generators.SEED_STRIDE
    for follower in stored.get("followers", ()):
        follower["seed offset"] = offset  # Only the follower knows its seed, so it reseeds its state itself.
    with generators.seeded(seed):
        stored["generators"] = generators.get_with_gpu_seed(seed)
        if stored.get("at step"):
            # A loop without a loader draws a batch between the two saved states, so they must differ.
            torch.rand(1, device="cpu")
            stored["at step"]["generators"] = generators.get_with_gpu_seed(~seed)
