"""All that a restarted rank needs beside the trained weights and the position in the data.

Fixed, elastic and synchronous training save and restore it in this one way.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import torch

from nexus._classes import derives_from
from nexus.errors import Invalid
from nexus.torch.core.rank import log
from nexus.torch.core.state import differences, export, loading
from nexus.torch.core.state.averages import read_averages, write_averages
from nexus.torch.core.state.named_state import NamedState, flatten, holds_objects, is_stateful
from nexus.torch.core.state.snapshots import SavedTrainState, SavedUnfrozen, Settings
from nexus.torch.core.state.state_file import complete, convert, plain
from nexus.torch.core.state.untrained import UntrainedState

#: What schedulers call their length. LinearLR and ConstantLR have total_iters, but mostly only warm up.
_ENDS = ("total_steps", "T_max", "num_training_steps")
REMEDY = 'name it, as in state={"name": value}'


def is_scheduler(thing: Any) -> bool:
    attributes = getattr(thing, "__dict__", ())
    return (
        ("optimizer" in attributes or "optimizers" in attributes and "scheduler" in attributes)  # Accelerate's
        and not isinstance(thing, (torch.optim.Optimizer, torch.nn.Module))
    )


def has_only_schedulers(value: Any) -> bool:
    return bool(things := flatten(value)) and all(map(is_scheduler, things))


def last_step(scheduler: Any) -> int | None:
    """Returns the step at which the curve of a scheduler ends, if the scheduler tells it."""
    values = dict(vars(scheduler))
    for function in getattr(scheduler, "lr_lambdas", ()):
        values.update(getattr(function, "keywords", {}))
    return next((values[name] for name in _ENDS if isinstance(values.get(name), int)), None)


def _find_local(optimizer: Any) -> Any:
    """Returns the part of a ``ZeroRedundancyOptimizer`` that this process has, or None. Its own state is collective."""
    inner = getattr(optimizer, "optimizer", optimizer)
    return inner.optim if derives_from(type(inner), "torch.ZeroRedundancyOptimizer") else None


def _copy_settings(sources: Any, targets: Any) -> None:
    for source, target in zip(sources.param_groups, targets.param_groups):
        target.update({name: value for name, value in source.items() if name not in ("params", "param_names")})


def _read_optimizer(optimizer: Any) -> Any:
    if local := _find_local(optimizer):
        _copy_settings(optimizer, local)
    return (local or optimizer).state_dict()


def _make_first_moments(optimizer: Any) -> Any:
    """The present ones may come from replayed batches, which differ between ranks.
    Only Adagrad does not make missing ones."""
    if not isinstance(getattr(optimizer, "optimizer", optimizer), torch.optim.Adagrad):
        return {}
    return convert(optimizer.state_dict()["state"], lambda _, tensor: tensor.zero_())


def _write_optimizer(optimizer: Any, state: dict[str, Any]) -> None:
    local = _find_local(optimizer)
    target = local or optimizer
    if state.get("state", {}) is None:  # see lean.py
        loaded = {**loading.load(state), "state": _make_first_moments(target)}
    else:
        loaded = loading.load_optimizer(target, state)
    target.load_state_dict(complete(loaded, target.state_dict()))
    if local:
        _copy_settings(local, optimizer)


class TrainState:
    """The objects that have the state.

    also: objects without a name. libraries: those of libraries that the script uses, by the name of the library.
    settings: with which the script has begun; a :class:`Revision` notes them.
    """

    def __init__(self, optimizers: Sequence[Any] = (), also: Sequence[Any] = (), state: dict[str, Any] | None = None):
        self._peak_rate = 0.0
        for thing in also:
            if not is_stateful(thing):
                raise Invalid(
                    f"also: expected objects with state_dict and load_state_dict, found a "
                    f"{type(thing).__name__}; for other values, {REMEDY}"
                )
        self.optimizers, self.also = list(optimizers), list(also)
        self.named, self.untrained = NamedState({} if state is None else state), UntrainedState([])
        self.libraries: dict[str, Any] = {}
        self.processors: list[Any] = []  # tokenizers and the like, for the model's folder
        self.settings: Settings | None = None
        self._loss: Any = None

    def take(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        self.untrained.models, self.optimizers = list(models), list(optimizers)
        export.follow(self)

    @property
    def models(self) -> Sequence[torch.nn.Module]:
        return self.untrained.models

    @property
    def found(self) -> list[Any]:
        """Objects that the script has not given to Nexus."""
        return []

    @property
    def averages(self) -> list[Any]:
        """Moving averages that it has not given either, and that have no ``state_dict``."""
        return []

    @property
    def batch(self) -> int:
        """A checksum of an early batch, as far as the variables of the script show it; 0: not known."""
        return 0

    def note_loss(self, loss: Any) -> None:
        """Copies a tensor: the next run of a CUDA graph overwrites its outputs."""
        self._loss = loss.detach().clone() if isinstance(loss, torch.Tensor) else loss

    def read_loss(self) -> float | None:
        """Returns the last one that the script has reported."""
        return None if self._loss is None else float(self._loss)

    @property
    def has_searched(self) -> bool:
        """Whether ``found`` answers without a search."""
        return True

    def forget(self) -> None:
        """The script may have made more of them."""

    @property
    def kinds(self) -> list[str]:
        return [type(thing).__name__ for thing in self.found]

    @property
    def given(self) -> list[Any]:
        """The objects that the script has given to Nexus, without the optimizers."""
        return [*self.also, *filter(is_stateful, flatten(self.named.values))]

    def list_objects(self) -> list[tuple[str, Any]]:
        """Returns what may be a moving average of the model, each with its name or that of its class."""
        unnamed = [(type(thing).__name__, thing) for thing in (*self.given, *self.found, *self.averages)]
        return [*((str(name), thing) for name, thing in self.named.values.items()), *unnamed]

    @property
    def schedulers(self) -> list[Any]:
        things = (
            getattr(thing, "scheduler", thing) if "optimizer" not in vars(thing) else thing
            for thing in [*self.found, *self.given]
            if is_scheduler(thing)
        )
        return list({id(thing): thing for thing in things}.values())

    @property
    def checksum_of_rates(self) -> int:
        rates = [f"{float(group.get('lr') or 0):.5g}" for one in self.optimizers for group in one.param_groups]
        return zlib.crc32(" ".join(rates).encode())

    def read_rate_share(self) -> float:
        """Returns the learning rate, as a share of the highest one that this method has seen."""
        rate = sum(float(group.get("lr") or 0) for one in self.optimizers for group in one.param_groups)
        self._peak_rate = max(self._peak_rate, rate)
        return rate / self._peak_rate if self._peak_rate else 1.0

    @property
    def momentum(self) -> float:
        """The highest one that the script has given an optimizer. A scheduler does not change it."""
        settings = [getattr(one, "defaults", {}) for one in self.optimizers]
        return max((float(one.get("momentum") or (one.get("betas") or [0])[0] or 0) for one in settings), default=0.0)

    @property
    def follow_metrics(self) -> bool:
        """Whether a scheduler follows a measured value, which may differ between the ranks."""
        return any(hasattr(thing, "patience") for thing in [*self.found, *self.given])

    def find_unsaved(self) -> list[str]:
        """Returns what the training changes, and ``read`` leaves out."""
        scheduled = any("initial_lr" in group for one in self.optimizers for group in one.param_groups)
        return ["the scheduler of the optimizer"] if scheduled and not self.schedulers else []

    # ---- saving and restoring ----

    def read_thawed(self) -> SavedUnfrozen | None:
        if not (thawed := self.untrained.list_thawed()):
            return None
        names = {id(tensor): name for name, tensor in self.untrained.name_parameters().items()}
        return SavedUnfrozen(
            thawed,
            [
                [[names.get(id(tensor), "") for tensor in group["params"]] for group in one.param_groups]
                for one in self.optimizers
            ],
        )

    def write_thawed(self, thawed: SavedUnfrozen | None) -> None:
        if not thawed:
            return
        self.untrained.thaw(thawed.names)
        tensors = self.untrained.name_parameters()
        for optimizer, groups in zip(self.optimizers, thawed.groups):
            for names in groups[len(optimizer.param_groups) :]:
                optimizer.add_param_group({"params": [tensors[name] for name in names if name]})

    def _list_saved(self) -> list[Any]:
        parameters = [one for model in self.models for one in model.parameters()]
        return [*parameters, *self.optimizers, *self.found, *self.given]

    def read_objects(self) -> SavedTrainState:
        """Returns what a script can see between two passes: not the optimizers."""
        averages = read_averages(self.averages, self._list_saved()) if self.averages else None
        return SavedTrainState(
            [],
            [plain(thing.state_dict()) for thing in self.found],
            self.kinds,
            [one.state_dict() for one in self.also],
            self.named.read(),
            self.untrained.read(),
            settings=self.settings,
            averages=averages,
        )

    def read(self) -> SavedTrainState:
        """Returns plain values and the tensors themselves."""
        return replace(
            self.read_objects(),
            optimizers=list(map(_read_optimizer, self.optimizers)),
            unsaved=self.find_unsaved(),
            thawed=self.read_thawed(),
            libraries={name: one.state_dict() for name, one in self.libraries.items()},
        )

    def read_common_optimizers(self) -> list[Any] | None:
        """Returns their states if a rank of any size can take them."""
        return None if any(map(_find_local, self.optimizers)) else list(map(_read_optimizer, self.optimizers))

    def write_optimizers(self, states: Sequence[Any], has_thawed: bool) -> None:
        for optimizer, state in zip(self.optimizers, states):
            if not has_thawed or len(state["param_groups"]) == len(optimizer.param_groups):  # or it gets them later
                _write_optimizer(optimizer, state)

    def match_found(self, count: int, kinds: list[str] | None) -> list[Any]:
        """Returns the objects for so many saved states of ``found``."""
        return []

    def leave_out_replaced(self, held: SavedTrainState) -> SavedTrainState:
        """The script of a resumed job may have other optimizers and schedulers than the one that has saved a state."""
        if held.optimizers and differences.has_other_optimizers(held.settings, self.settings):
            held = replace(held, optimizers=[{**_read_optimizer(one), "state": None} for one in self.optimizers])
        rates = held.settings.rates if held.settings else None
        if not (rates and differences.has_other_schedulers(held.settings, self.settings)):
            return held
        former, values = rates.kinds, self.named.values
        found = [(kind, state) for kind, state in zip(held.kinds or (), held.found or ()) if kind not in former]
        also = [one.state_dict() if is_scheduler(one) else state for one, state in zip(self.also, held.also or ())]
        others = {
            name for name in values if any(one is not None and not is_scheduler(one) for one in flatten(values[name]))
        }
        named = {
            name: saved
            for name, saved in held.named.items()
            if name in others or not (holds_objects(saved) or has_only_schedulers(values.get(name)))
        }
        return replace(
            held,
            kinds=[kind for kind, _ in found],
            found=[state for _, state in found],
            named=named,
            also=also if len(also) == len(held.also or ()) else held.also,
        )

    def write(self, held: SavedTrainState) -> None:
        """Takes a result of ``read``, also one of an earlier release."""
        held = self.leave_out_replaced(held)
        found, also = held.found or [], held.also or []
        if len(also) != len(self.also):
            raise Invalid(
                f"also: the saved state has {len(also)} objects, but the restarted script has {len(self.also)}"
            )
        things = self.match_found(len(found), held.kinds)
        self.write_optimizers(held.optimizers or (), bool(held.thawed))
        libraries = [(self.libraries[name], state) for name, state in (held.libraries or {}).items()]
        for thing, state in [*zip(things, found), *zip(self.also, also), *libraries]:
            loading.load_into(thing, state)
        if held.averages:
            write_averages(self.averages, self._list_saved(), held.averages)
        self.named.write(held.named)
        self.untrained.write(held.untrained)


def tell_restored(rank: int, held: SavedTrainState, has_generators: bool) -> None:
    """Logs what a restarted rank has got back, and what it has lost."""
    has_moments = not any(isinstance(one, dict) and one.get("state", {}) is None for one in held.optimizers or ())
    parts = {
        "the optimizer" if has_moments else "the settings of the optimizer": held.optimizers,
        "the objects of also": held.also,
        "what the model has beside its trained weights": held.untrained,
    }
    names = [
        "the model",
        *filter(parts.get, parts),
        *(held.kinds or ()),
        *(kind for kind, _ in held.averages or ()),
        *(f"state[{name!r}]" for name in held.named),
        *["the random generators"] * has_generators,
        "the position in the data",
    ]
    log.info("rank %d has restored: %s", rank, ", ".join(names))
    if held.unsaved:
        log.warning(
            "the training has changed what rank %d has not restored: %s. If the training needs it, %s",
            rank,
            ", ".join(held.unsaved),
            REMEDY,
        )
