"""The state that a script keeps in variables: its count of steps, its best loss, a moving average of its model.

A restarted rank gets the variables that the training has changed, at the place in the script where they were read.
scopes.py finds them. This file has the rules for numbers and modules, and objects.py those for all other values.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import torch

from nexus._classes import is_a
from nexus.torch.auto import frames, process, program
from nexus.torch.auto.objects import BYTES_MAX, COPIES_MAX, ScriptObjects, read_rank
from nexus.torch.auto.probe import count_writes
from nexus.torch.auto.scopes import Scopes, format_names, strip_scope
from nexus.torch.core.model import sample_weights, shards
from nexus.torch.core.rank import RESUMED, log
from nexus.torch.core.state import REMEDY, SavedObjects, SavedVariables, loading
from nexus.torch.core.state.named_state import PLAIN_TYPES

#: Variables of the script, by their key.
Values = dict[str, Any]
_NUMBER_TYPES = (bool, int, float)
#: Names for the present epoch. A resumed script may have changed other "epoch" variables, such as ``num_epochs``.
_PRESENT_EPOCH_NAME = re.compile(
    r"_?((start|first|begin|init|cur|resum|i_)\w*)?epoch(_(start|i\w*))?"
    r"|epochs_(run|done|trained)"
)
_LEARNING_RATE_NAME = re.compile(r"(?<![a-z])(lr|learning_rate)(?![a-z])", re.IGNORECASE)


def is_number(value: Any) -> bool:
    """Returns whether a value is a scalar of Python, NumPy or PyTorch. A trainable scalar tensor does not count."""
    if is_a(value, torch.Tensor):
        return value.dim() == 0 and not (value.requires_grad and value.is_leaf)
    if type(value) in _NUMBER_TYPES:
        return True
    return type(value).__module__ == "numpy" and getattr(value, "shape", None) == ()


def _is_same(left: Any, right: Any) -> bool:
    """Compares tensors by identity, and other numbers by value."""
    if isinstance(left, torch.Tensor) or isinstance(right, torch.Tensor):
        return left is right
    return bool(left == right)


def find_model_copies(models: Sequence[torch.nn.Module], values: Values) -> Iterator[tuple[str, torch.nn.Module]]:
    """Yields the key and the module of each variable that may be a copy of the model, such as a moving average.

    Such a module has parameters, all of them have values, and it shares no parameter with the models.
    """
    model_parameter_ids = set[int]()
    for model in models:
        model_parameter_ids.update(map(id, model.parameters()))

    def is_separate(parameter: torch.Tensor) -> bool:
        return not (id(parameter) in model_parameter_ids or parameter.is_meta or torch.nn.parameter.is_lazy(parameter))

    for key, value in values.items():
        parameters = list(value.parameters()) if is_a(value, torch.nn.Module) else []
        if parameters and all(map(is_separate, parameters)):
            yield key, value


def keep_changed(saved: SavedVariables) -> SavedVariables:
    """Returns the saved variables without the numbers that the training has not changed.

    The initial values of epoch variables stay in any case: they show whether a restarted script skips epochs. So do
    those that may be a number of epochs.
    """
    initial_values = {
        key: value for key, value in saved.first.items() if key in saved.changed or 1 < value <= program.EPOCHS_MAX
    }
    return replace(
        saved,
        numbers={key: saved.numbers[key] for key in saved.changed},
        first={**find_epoch_variables(saved.first), **initial_values},
    )


class ScriptVariables:
    """The variables of the script. It saves and restores them through stack frames."""

    def __init__(
        self,
        models: Sequence[torch.nn.Module],
        list_saved: Callable[[], list[Any]] = list,
        is_found: Callable[[Any], bool] = lambda _: False,
    ):
        """Nexus saves anyway: ``models``, the objects from ``list_saved``, and those for which ``is_found`` holds."""
        frames.check_interpreter()
        self._models = models
        self._scopes = Scopes()
        self.objects = ScriptObjects(self._scopes, models, list_saved, is_found, self._has_own_rule)
        self.was_none = self.objects.was_none
        self._has_warned_of_unsaved = False

        # The state before the training.
        self._initial_numbers: Values = {}
        self._initial_write_counts: dict[str, int] = {}
        self._initial_samples: dict[str, torch.Tensor] = {}  # Of the parameters of each copy of the model.
        self._initial_descriptors: dict[int, str] = {}

        # What the last call of ``write`` has restored, and what it has left alone because it belongs to the process.
        self._restored_keys: set[str] = set()
        self._process_keys: set[str] = set()
        self._lost_keys: set[str] = set()

    def _has_own_rule(self, value: Any) -> bool:
        """Returns whether a value is a number, or a module with parameters: a copy of the model, or a part of it."""
        return is_number(value) or (is_a(value, torch.nn.Module) and next(value.parameters(), None) is not None)

    @property
    def initial_numbers(self) -> Values:
        """The numbers in the script's variables before the training."""
        return self._initial_numbers

    def read(self) -> Values:
        """Returns the script's variables that hold a number or a module. That is cheap enough for each step."""
        values = {}
        for scope, variables in self._scopes.walk():
            for name, value in list(variables.items()):
                if is_number(value) or is_a(value, torch.nn.Module):
                    values[f"{scope}:{name}"] = value
        return values

    def has_iterator(self) -> bool:
        """Returns whether a variable holds an iterator, such as a generator of batches. No restore can set that."""
        kinds = {type(value) for _, variables in self._scopes.walk() for value in list(variables.values())}
        return any(issubclass(kind, Iterator) and not hasattr(kind, "write") for kind in kinds)

    def record_initial(self, is_in_step: bool = False) -> None:
        """Records the variables before the training, so that later calls can tell what the training has changed."""
        self.objects.record_initial(is_in_step)
        values = self.read()
        with_defaults = {**dict(self._scopes.list_class_attributes()), **values}
        self._initial_numbers = {key: value for key, value in with_defaults.items() if is_number(value)}
        self._initial_write_counts = {key: count_writes(value) for key, value in self._initial_numbers.items()}
        self._initial_samples = {
            key: sample_weights(module.parameters()) for key, module in find_model_copies(self._models, values)
        }
        self._initial_descriptors = process.list_descriptors()

    def count_skipped_epochs(self, saved: SavedVariables, epochs: int) -> int:
        """Returns how many epochs a restarted script leaves out, because it has loaded a checkpoint of its own.

        Such a script begins with a higher epoch counter than the original script did. The counter then gets its
        original value as its recorded initial value. Call this method after the initial values are recorded.
        """
        original_starts = {
            key: start
            for key, start in find_epoch_counters(saved, epochs).items()
            if type(self._initial_numbers.get(key)) is int
        }
        head_starts = [self._initial_numbers[key] - start for key, start in original_starts.items()]
        skipped: int = max([0, *head_starts])
        if skipped:
            self._initial_numbers.update(original_starts)
        return skipped

    def list_unsaved(self) -> list[str]:
        """Returns the names of the variables that the training has changed, and that cannot be saved."""
        return format_names(self.objects.unsaved)

    def _warn_of_unsaved(self) -> None:
        if self.objects.unsaved and not self._has_warned_of_unsaved and read_rank() == 0:
            self._has_warned_of_unsaved = True
            log.warning(
                "a restarted rank would lose what the training has changed in: %s. Nexus keeps plain values and "
                "tensors, up to %d MiB beside %d copies of the model. If the training needs such a variable, %s",
                ", ".join(self.list_unsaved()),
                BYTES_MAX >> 20,
                COPIES_MAX,
                REMEDY,
            )

    def describe(self, values: Values | None = None, objects: SavedObjects | None = None) -> SavedVariables:
        """Returns the variables in the form that ``write`` restores.

        Args:
            values, objects: Earlier results of ``read`` and of ``objects.read``. By default, the present ones.
        """
        objects = objects or self.objects.read()
        self._warn_of_unsaved()
        if values is None:
            values = self.read()
        numbers = {}
        for key, value in values.items():
            if is_number(value):
                with suppress(RuntimeError):  # The tensor is an output of a CUDA graph that has run again.
                    numbers[key] = shards.local(value).clone() if isinstance(value, torch.Tensor) else value

        initial = self._initial_numbers
        not_reassigned = {key for key in numbers if _is_same(values[key], initial.get(key))}
        reassigned = [key for key in numbers if key not in not_reassigned]
        changed_in_place = [
            key for key in not_reassigned if count_writes(values[key]) != self._initial_write_counts[key]
        ]
        roles = process.find_roles(numbers)
        opened_by_training = [
            key
            for key, found in roles.items()
            if found[0].startswith("file") and numbers[key] not in self._initial_descriptors
        ]
        return SavedVariables(
            numbers,
            changed=reassigned + changed_in_place,
            in_place=changed_in_place,
            first={key: initial[key] for key in numbers if type(initial.get(key)) is int},
            roles=roles,
            opened=opened_by_training,
            rates=self._find_initial_learning_rates() or None,
            devices={key: value.device.type for key, value in numbers.items() if isinstance(value, torch.Tensor)},
            modules=self._read_changed_copies(values),
            objects=objects,
            program=program.identify(),
        )

    def _read_changed_copies(self, values: Values) -> dict[str, Any]:
        """Returns the ``state_dict`` of each copy of the model that the training has made or changed."""
        states = {}
        states_by_id: dict[int, Any] = {}  # Several variables may have one module.
        for key, module in find_model_copies(self._models, values):
            is_new = key not in self._initial_samples
            if is_new or not torch.equal(sample_weights(module.parameters()), self._initial_samples[key]):
                states[key] = states_by_id.setdefault(id(module), module.state_dict())
        return states

    def _find_initial_learning_rates(self) -> dict[str, float]:
        """Returns the initial values of the positive floats that are named like a learning rate."""
        return {
            key: value
            for key, value in self._initial_numbers.items()
            if type(value) is float and value > 0 and _LEARNING_RATE_NAME.search(strip_scope(key))
        }

    def _restore_number(self, saved: SavedVariables, key: str, present: Any) -> Any:
        """Returns the value to assign to a restored variable: its saved number, on the right device.

        A tensor that the training has changed in place is restored in place. A learning rate is scaled if the script
        of a resumed job begins with another rate than the former script.
        """
        number = saved.numbers[key]
        former_rate = (saved.rates or {}).get(key)
        initial = self._initial_numbers.get(key)
        are_floats = type(initial) is float and type(number) is float
        if RESUMED and former_rate and are_floats and initial != former_rate:
            return number / former_rate * initial  # Scales the new rate as the training has scaled the former rate.
        if not isinstance(number, torch.Tensor):
            return number
        if not isinstance(present, torch.Tensor):
            return number.to(self.objects.find_device(saved.devices.get(key, "cpu")), copy=True)
        if key not in saved.in_place:
            return number.to(present.device, copy=True)
        shards.local(present).copy_(number)  # Other objects may refer to this tensor.
        return present

    def _should_restore_number(self, saved: SavedVariables, key: str, present: Any) -> bool:
        """Returns whether a variable has a saved number, and the training or the restarted script has changed it."""
        if key not in saved.numbers:
            return False
        if present is not None and not is_number(present):
            return False
        return key in saved.changed or not _is_same(present, self._initial_numbers.get(key))

    def _restore_module(self, present: Any, state: dict[str, Any]) -> Any:
        """Loads a copy of the model, and returns it or None. It makes the copy if the script has not done so yet."""
        if present is None:
            original = next((model for model in self._models if model.state_dict().keys() == state.keys()), None)
            present = copy.deepcopy(original)
        if not is_a(present, torch.nn.Module):
            return None
        loading.load_into(present, state)
        return present

    def write(self, saved: SavedVariables) -> None:
        """Assigns saved values to the script's variables that the training or the restarted script has changed.

        Unchanged variables may belong to the rank, and stay. So do changed variables that belong to the process, such
        as file descriptors and readings of clocks.
        """
        self._restored_keys, self._lost_keys = self.objects.write(saved.objects) if saved.objects else (set(), set())
        self._process_keys = set()
        present_roles = process.find_roles({key: value for key, value in self.read().items() if key in saved.roles})
        for key, variables in self._scopes.find((*saved.modules, *saved.numbers)):
            name = strip_scope(key)
            value = variables.get(name)
            if key in saved.modules:
                if (module := self._restore_module(value, saved.modules[key])) is not None:
                    variables[name] = module
                    self._restored_keys.add(key)
            elif self._should_restore_number(saved, key, value):
                common_roles = set(saved.roles.get(key, ())) & set(present_roles.get(key, ()))
                is_unopened_descriptor = value is None and key in saved.opened
                if (common_roles and not _is_same(value, saved.numbers[key])) or is_unopened_descriptor:
                    self._process_keys.add(key)
                else:
                    variables[name] = self._restore_number(saved, key, value)
                    self._restored_keys.add(key)

    def assign(self, saved: SavedVariables, numbers: Values) -> None:
        """Works like ``write``, but assigns only these numbers in place of the saved ones. A number may be None."""
        self.write(replace(saved, numbers=numbers, changed=list(numbers), modules={}, objects=None))

    def list_initial(self, keys: Iterable[str]) -> Values:
        """Returns the values before the training of those of these variables that were a number or None."""
        return {
            key: self._initial_numbers.get(key) for key in keys if key in self._initial_numbers or self.was_none(key)
        }

    def list_values(self, keys: Iterable[str]) -> Values:
        """Returns the present values of these variables."""
        return {key: variables.get(strip_scope(key)) for key, variables in self._scopes.find(keys)}

    def list_dicts(self) -> Values:
        """Returns a copy of each variable that is a small dict of plain values."""
        return {
            f"{scope}:{name}": dict(value)
            for scope, variables in self._scopes.walk()
            for name, value in list(variables.items())
            if type(value) is dict and len(value) < 64 and all(type(item) in PLAIN_TYPES for item in value.values())
        }

    def find_lists(self) -> Values:
        """Returns the variables that are lists, such as the losses of all epochs."""
        return {
            f"{scope}:{name}": value
            for scope, variables in self._scopes.walk()
            for name, value in list(variables.items())
            if type(value) is list
        }

    def log_restored(self) -> None:
        """Logs which variables the last call of ``write`` has restored, and which it has left to the process."""
        if self._restored_keys:
            log.info("these variables of the script are restored: %s", ", ".join(format_names(self._restored_keys)))
        if self._lost_keys:
            log.warning(
                "the training has changed what this rank has not restored: %s. If the training needs it, %s",
                ", ".join(format_names(self._lost_keys)),
                REMEDY,
            )
        if self._process_keys:
            log.info(
                "these variables belong to the process, and stay as they are: %s",
                ", ".join(format_names(self._process_keys)),
            )


def find_epoch_variables(variables: Values) -> dict[str, int]:
    """Returns the integers with "epoch" in their names, such as ``start_epoch``. They may count epochs."""
    return {
        key: value for key, value in variables.items() if type(value) is int and "epoch" in strip_scope(key).lower()
    }


def find_present_epoch_variables(variables: Values) -> dict[str, int]:
    """Returns the script's epoch variables that show whether the script has loaded a checkpoint of its own.

    The caller compares them with their values at the first start of the training. After a restart, each variable
    about epochs can show that. But the user may have edited the script of a resumed job, for example its
    ``num_epochs``. There, only names for the current epoch count, such as ``start_epoch``.
    """
    return {
        key: value
        for key, value in find_epoch_variables(variables).items()
        if not RESUMED or _PRESENT_EPOCH_NAME.fullmatch(strip_scope(key))
    }


def find_epoch_counters(saved: SavedVariables, epochs: int) -> dict[str, int]:
    """Returns the initial values of the script's epoch counters: integers that have grown by 1 in each epoch.

    Variables with "epoch" in their names are preferred. With fewer than two epochs, only the name identifies a counter.
    """
    counters = {key: start for key, start in saved.first.items() if saved.numbers.get(key, start) == start + epochs}
    named_counters = find_epoch_variables(counters) if epochs else find_present_epoch_variables(counters)
    if named_counters:
        return named_counters
    return counters if epochs > 1 else {}
