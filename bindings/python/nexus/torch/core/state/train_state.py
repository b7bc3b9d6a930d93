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
from nexus.torch.core.state import devices, differences, export, loading
from nexus.torch.core.state.averages import read_averages, write_averages
from nexus.torch.core.state.moments import widen_moments
from nexus.torch.core.state.named_state import NamedState, flatten, has_only_object_states, is_stateful
from nexus.torch.core.state.snapshots import SavedTrainState, SavedUnfrozen, SavedVariables, Settings
from nexus.torch.core.state.state_file import map_leaves, restore_left_out, to_plain
from nexus.torch.core.state.untrained import UntrainedState

#: How messages tell the user to get a value saved.
REMEDY = 'name it, as in state={"name": value}'


def is_scheduler(value: Any) -> bool:
    """Returns whether an object looks like a learning rate scheduler of any library, because it keeps an optimizer."""
    attributes = getattr(value, "__dict__", ())
    is_accelerate_wrapper = "optimizers" in attributes and "scheduler" in attributes
    keeps_optimizer = "optimizer" in attributes or is_accelerate_wrapper
    return keeps_optimizer and not isinstance(value, (torch.optim.Optimizer, torch.nn.Module))


def has_only_schedulers(value: Any) -> bool:
    """Returns whether the value is a scheduler, or a container that is not empty and has only schedulers."""
    leaves = flatten(value)
    return bool(leaves) and all(map(is_scheduler, leaves))


def _find_zero_shard(optimizer: Any) -> Any:
    """Returns the local optimizer inside a ``ZeroRedundancyOptimizer``, or None for any other optimizer.

    Each process saves that local optimizer, because the state of the whole one needs a collective call.
    """
    inner = getattr(optimizer, "optimizer", optimizer)  # Accelerate wraps the optimizer.
    return inner.optim if derives_from(type(inner), "torch.ZeroRedundancyOptimizer") else None


def _copy_group_settings(source_optimizer: Any, target_optimizer: Any) -> None:
    """Copies the learning rate and the other settings of each parameter group from one optimizer to another."""
    for source, target in zip(source_optimizer.param_groups, target_optimizer.param_groups):
        target.update({name: value for name, value in source.items() if name not in ("params", "param_names")})


def _read_optimizer(optimizer: Any) -> Any:
    """Returns the ``state_dict`` of an optimizer. Of a ``ZeroRedundancyOptimizer``, it is the part of this process."""
    if zero_shard := _find_zero_shard(optimizer):
        _copy_group_settings(optimizer, zero_shard)
        return zero_shard.state_dict()
    return optimizer.state_dict()


def _make_initial_moments(optimizer: Any) -> Any:
    """Returns the per-parameter state with which an optimizer begins anew, for a saved state without moments.

    The present moments cannot stay: they may come from replayed batches, which differ between ranks. The result is
    empty, except for Adagrad, which does not create missing moments. Its moments are zeroed in place.
    """
    if not isinstance(getattr(optimizer, "optimizer", optimizer), torch.optim.Adagrad):
        return {}
    return map_leaves(optimizer.state_dict()["state"], lambda _, tensor: tensor.zero_())


def _lacks_moments(optimizer_state: dict[str, Any]) -> bool:
    """Returns whether the moments were left out of the saved state of an optimizer, as lean.py does."""
    return optimizer_state.get("state", {}) is None


def _write_optimizer(optimizer: Any, state: dict[str, Any]) -> None:
    """Restores an optimizer from its saved state. If the state has no moments, they begin anew."""
    zero_shard = _find_zero_shard(optimizer)
    target = zero_shard or optimizer
    if _lacks_moments(state):
        loaded = {**loading.load(state), "state": _make_initial_moments(target)}
    else:
        loaded = loading.load_optimizer(target, widen_moments(state))
    present = target.state_dict()
    if "param_groups" in loaded:  # A learning rate may be a tensor.
        loaded["param_groups"] = devices.place(loaded["param_groups"], present.get("param_groups"))
    target.load_state_dict(restore_left_out(loaded, present))
    if zero_shard:
        _copy_group_settings(zero_shard, optimizer)


class TrainState:
    """The stateful objects of a training, such as optimizers and schedulers, with the means to save and restore them.

    This class has only what the script gives to Nexus. A subclass also searches the script for objects.

    Attributes:
        libraries: The stateful objects of libraries that the script uses, by the name of the library.
        processors: Tokenizers and the like, for the model's folder.
        settings: The settings with which the script has begun. A :class:`Revision` records them.
    """

    def __init__(self, optimizers: Sequence[Any] = (), also: Sequence[Any] = (), state: dict[str, Any] | None = None):
        """Saved states are matched with ``also`` by position, and with ``state`` by name."""
        self._peak_rate = 0.0
        for stateful in also:
            if not is_stateful(stateful):
                raise Invalid(
                    f"also: expected objects with state_dict and load_state_dict, found a "
                    f"{type(stateful).__name__}; for other values, {REMEDY}"
                )
        self.optimizers = list(optimizers)
        self.also = list(also)
        self.named = NamedState({} if state is None else state)
        self.untrained = UntrainedState([])
        self.libraries: dict[str, Any] = {}
        self.processors: list[Any] = []
        self.settings: Settings | None = None
        self._loss: Any = None

    def set_models_and_optimizers(self, models: Sequence[torch.nn.Module], optimizers: Sequence[Any]) -> None:
        """Sets the models and the optimizers of the training, and makes this state the source of model exports."""
        self.untrained.models = list(models)
        self.optimizers = list(optimizers)
        export.register_source(self)

    def has_optimizer(self, optimizer: Any) -> bool:
        return any(optimizer is known for known in self.optimizers)

    @property
    def models(self) -> Sequence[torch.nn.Module]:
        """The models that the script trains."""
        return self.untrained.models

    @property
    def found(self) -> list[Any]:
        """The stateful objects that the script has not given to Nexus. Only a subclass searches for them."""
        return []

    @property
    def averages(self) -> list[Any]:
        """The script's moving averages that have no ``state_dict``. Only a subclass searches for them."""
        return []

    @property
    def batch_checksum(self) -> int:
        """A checksum of an early batch, or 0 if it is unknown. Only a subclass finds it, in the script's variables."""
        return 0

    @property
    def first_batch_checksum(self) -> int:
        """The same of the batch before that one."""
        return 0

    def read_large_variables(self) -> SavedVariables | None:
        """Returns the script's variables for a checkpoint of an elastic job. Only a subclass knows them."""
        return None

    def record_loss(self, loss: Any) -> None:
        """Records the latest loss. A tensor is copied, because the next run of a CUDA graph overwrites its outputs."""
        self._loss = loss.detach().clone() if isinstance(loss, torch.Tensor) else loss

    def read_loss(self) -> float | None:
        """Returns the last loss that the script has reported, or None if it has reported none."""
        return None if self._loss is None else float(self._loss)

    @property
    def has_searched(self) -> bool:
        """Whether ``found`` can answer without a search of the script. This base class never needs a search."""
        return True

    def estimate_loop_length(self, progress: int, epoch: int) -> float:
        """Returns the progress at which the script's loop will end, or 0. Only a subclass looks into the script."""
        return 0

    def set_epochs_left(self, epochs: range) -> None:
        """Records the epochs of ``run.epochs`` that have not ended, for ``estimate_loop_length``."""

    def invalidate_search(self) -> None:
        """Makes ``found`` search again, because the script may have made more objects. Only a subclass searches."""

    @property
    def found_classes(self) -> list[str]:
        """The class names of the objects that a search of the script has found."""
        return [type(stateful).__name__ for stateful in self.found]

    @property
    def given(self) -> list[Any]:
        """The stateful objects that the script has given to Nexus with ``also`` or ``state``."""
        return [*self.also, *filter(is_stateful, flatten(self.named.values))]

    def list_objects(self) -> list[tuple[str, Any]]:
        """Returns all values that may be a moving average of the model, each with its name or that of its class."""
        unnamed = [(type(value).__name__, value) for value in (*self.given, *self.found, *self.averages)]
        named = [(str(name), value) for name, value in self.named.values.items()]
        return [*named, *unnamed]

    @property
    def schedulers(self) -> list[Any]:
        """The learning rate schedulers among the found and given objects, each once, without Accelerate's wrapper."""
        by_id = {}
        for scheduler in filter(is_scheduler, [*self.found, *self.given]):
            is_wrapper = "optimizer" not in vars(scheduler)
            unwrapped = getattr(scheduler, "scheduler", scheduler) if is_wrapper else scheduler
            by_id[id(unwrapped)] = unwrapped
        return list(by_id.values())

    def _list_learning_rates(self) -> list[float]:
        """Returns the learning rate of each parameter group of all optimizers, and 0 for a group without a rate."""
        rates = []
        for optimizer in self.optimizers:
            for group in optimizer.param_groups:
                rates.append(float(group.get("lr") or 0))
        return rates

    @property
    def checksum_of_rates(self) -> int:
        """A checksum of the learning rates, rounded to five digits, by which the ranks compare their rates."""
        text = " ".join(f"{rate:.5g}" for rate in self._list_learning_rates())
        return zlib.crc32(text.encode())

    def read_rate_share(self) -> float:
        """Returns how far the learning rates have decayed: their sum, divided by the highest sum seen here so far."""
        rate = sum(self._list_learning_rates())
        self._peak_rate = max(self._peak_rate, rate)
        return rate / self._peak_rate if self._peak_rate else 1.0

    @property
    def momentum(self) -> float:
        """The highest momentum, or first beta, that the script has given an optimizer. No scheduler changes it."""
        momenta = []
        for optimizer in self.optimizers:
            defaults = getattr(optimizer, "defaults", {})
            momentum = defaults.get("momentum")
            if not momentum:
                betas = defaults.get("betas") or [0]
                momentum = betas[0] or 0
            momenta.append(float(momentum))
        return max(momenta, default=0.0)

    @property
    def follows_metrics(self) -> bool:
        """Whether a scheduler follows a measured value, as ``ReduceLROnPlateau`` does. Ranks may differ in it."""
        return any(hasattr(stateful, "patience") for stateful in [*self.found, *self.given])

    def find_unsaved(self) -> list[str]:
        """Returns descriptions of what the training changes and :meth:`read` leaves out, for a restart's warning."""
        for optimizer in self.optimizers:
            # A scheduler adds this key to the groups of its optimizer.
            if any("initial_lr" in group for group in optimizer.param_groups):
                return [] if self.schedulers else ["the scheduler of the optimizer"]
        return []

    # ---- saving and restoring ----

    def read_unfrozen(self) -> SavedUnfrozen | None:
        """Returns the parameters that the script has unfrozen and the optimizers' groups, or None if there are none."""
        unfrozen = self.untrained.list_unfrozen()
        if not unfrozen:
            return None
        names_by_id = {id(parameter): name for name, parameter in self.untrained.collect_parameters().items()}

        def name_parameters(group: dict[str, Any]) -> list[str]:
            return [names_by_id.get(id(parameter), "") for parameter in group["params"]]

        groups = [list(map(name_parameters, optimizer.param_groups)) for optimizer in self.optimizers]
        return SavedUnfrozen(unfrozen, groups)

    def write_unfrozen(self, unfrozen: SavedUnfrozen | None) -> None:
        """Unfreezes the same parameters as the saved training, and adds the groups that it has added to optimizers."""
        if not unfrozen:
            return
        self.untrained.unfreeze(unfrozen.names)
        parameters = self.untrained.collect_parameters()
        for optimizer, saved_groups in zip(self.optimizers, unfrozen.groups):
            missing_groups = saved_groups[len(optimizer.param_groups) :]
            for names in missing_groups:
                optimizer.add_param_group({"params": [parameters[name] for name in names if name]})

    def _list_saved_objects(self) -> list[Any]:
        """Returns the parameters and objects that are saved anyway, so a moving average need not save them again."""
        parameters: list[Any] = []
        for model in self.models:
            parameters.extend(model.parameters())
        return [*parameters, *self.optimizers, *self.found, *self.given]

    def read_objects(self) -> SavedTrainState:
        """Returns the states of schedulers, named values and so on for a snapshot, except optimizers and libraries."""
        averages = read_averages(self.averages, self._list_saved_objects()) if self.averages else None
        found = [to_plain(stateful.state_dict()) for stateful in self.found]
        also = [stateful.state_dict() for stateful in self.also]
        on_gpus: dict[str, Any] = {}
        for stateful, state in zip([*self.found, *self.also], [*found, *also]):
            if paths := devices.list_on_gpus(state):
                on_gpus.setdefault(type(stateful).__name__, []).extend(paths)
        return SavedTrainState(
            optimizers=[],
            found=found,
            found_classes=self.found_classes,
            also=also,
            on_gpus=on_gpus or None,
            named=self.named.read(),
            untrained=self.untrained.read(),
            settings=self.settings,
            averages=averages,
        )

    def read(self) -> SavedTrainState:
        """Returns the whole train state for a snapshot, as plain values and tensors. The tensors are not copied."""
        return replace(
            self.read_objects(),
            optimizers=list(map(_read_optimizer, self.optimizers)),
            unsaved=self.find_unsaved(),
            unfrozen=self.read_unfrozen(),
            libraries={name: stateful.state_dict() for name, stateful in self.libraries.items()},
        )

    def read_common_optimizers(self) -> list[Any] | None:
        """Returns the states of the optimizers if a rank with any number of processes can load them, or else None."""
        if any(map(_find_zero_shard, self.optimizers)):
            return None
        return list(map(_read_optimizer, self.optimizers))

    def write_optimizers(self, states: Sequence[Any], has_unfrozen: bool) -> None:
        """Restores the optimizers from their saved states.

        If the training has unfrozen parameters, an optimizer with another number of groups than its state is skipped:
        it gets the missing groups later.
        """
        for optimizer, state in zip(self.optimizers, states):
            if not has_unfrozen or len(state["param_groups"]) == len(optimizer.param_groups):
                _write_optimizer(optimizer, state)

    def match_found(self, count: int, class_names: list[str] | None) -> list[Any]:
        """Returns the objects, such as schedulers, that get the states saved for objects that the script did not name.

        Only a subclass searches the script for such objects.
        """
        return []

    def leave_out_replaced(self, saved: SavedTrainState) -> SavedTrainState:
        """Returns a saved state without the states of optimizers and schedulers that the script has replaced.

        The script of a resumed job may have other optimizers and schedulers than the script that has saved the state.
        """
        if saved.optimizers and differences.has_other_optimizers(saved.settings, self.settings):
            without_moments = [{**_read_optimizer(optimizer), "state": None} for optimizer in self.optimizers]
            saved = replace(saved, optimizers=without_moments)
        former_rates = saved.settings.rates if saved.settings else None
        if former_rates and differences.has_other_schedulers(saved.settings, self.settings):
            return self._leave_out_schedulers(saved, former_rates.scheduler_classes)
        return saved

    def _leave_out_schedulers(self, saved: SavedTrainState, scheduler_classes: list[str]) -> SavedTrainState:
        """Returns a saved state without the former job's schedulers, so that those of this script begin anew."""
        found_classes = []
        found_states = []
        for class_name, state in zip(saved.found_classes or (), saved.found or ()):
            if class_name not in scheduler_classes:
                found_classes.append(class_name)
                found_states.append(state)

        # These states are matched by position, so a scheduler gets its own present state.
        also = [
            stateful.state_dict() if is_scheduler(stateful) else state
            for stateful, state in zip(self.also, saved.also or ())
        ]

        named = {}
        for name, state in saved.named.items():
            present = self.named.values.get(name)
            has_other_values = any(leaf is not None and not is_scheduler(leaf) for leaf in flatten(present))
            if has_other_values or not (has_only_object_states(state) or has_only_schedulers(present)):
                named[name] = state

        has_all_of_also = len(also) == len(saved.also or ())
        return replace(
            saved,
            found_classes=found_classes,
            found=found_states,
            named=named,
            also=also if has_all_of_also else saved.also,
        )

    def write(self, saved: SavedTrainState) -> None:
        """Restores all stateful objects from a result of :meth:`read`, which may be of an earlier release."""
        saved = self.leave_out_replaced(saved)
        found_states = saved.found or []
        also_states = saved.also or []
        if len(also_states) != len(self.also):
            raise Invalid(
                f"also: the saved state has {len(also_states)} objects, but the restarted script has {len(self.also)}"
            )
        found_objects = self.match_found(len(found_states), saved.found_classes)
        self.write_optimizers(saved.optimizers or (), bool(saved.unfrozen))
        libraries = [(self.libraries[name], state) for name, state in (saved.libraries or {}).items()]
        for stateful, state in [*zip(found_objects, found_states), *zip(self.also, also_states), *libraries]:
            loading.load_into(stateful, state, (saved.on_gpus or {}).get(type(stateful).__name__, ()))
        if saved.averages:
            write_averages(self.averages, self._list_saved_objects(), saved.averages)
        self.named.write(saved.named)
        self.untrained.write(saved.untrained)


def log_restored(rank: int, saved: SavedTrainState, has_generators: bool) -> None:
    """Logs what a restarted rank has restored, and warns of what it has lost."""
    restored = ["the model"]
    if saved.optimizers:
        lacks_moments = any(isinstance(state, dict) and _lacks_moments(state) for state in saved.optimizers)
        restored.append("the settings of the optimizer" if lacks_moments else "the optimizer")
    if saved.also:
        restored.append("the objects of also")
    if saved.untrained:
        restored.append("what the model has beside its trained weights")
    restored += saved.found_classes or ()
    restored += [class_name for class_name, _ in saved.averages or ()]
    restored += [f"state[{name!r}]" for name in saved.named]
    if has_generators:
        restored.append("the random generators")
    restored.append("the position in the data")
    log.info("rank %d has restored: %s", rank, ", ".join(restored))
    if saved.unsaved:
        log.warning(
            "the training has changed what rank %d has not restored: %s. If the training needs it, %s",
            rank,
            ", ".join(saved.unsaved),
            REMEDY,
        )
