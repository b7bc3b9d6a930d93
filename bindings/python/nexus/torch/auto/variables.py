"""The state that a script keeps in variables: its count of steps, its best loss, a moving average of its model.

These are the variables of the functions that run the loop, of their modules, and the attributes of their ``self``.
A restarted rank gets those that the training has changed, at the place in the script where they were read.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import torch

from nexus.torch.auto import frames, process
from nexus.torch.core.model import sample, shards
from nexus.torch.core.rank import RESUMED, log
from nexus.torch.core.state import SavedVariables, loading

Values = dict[str, Any]
_NUMBERS = (bool, int, float)
#: A resumed script may have changed other variables with "epoch" in their names, such as ``num_epochs``.
_PRESENT_EPOCH = re.compile(
    r"_?((start|first|begin|init|cur|resum|i_)\w*)?epoch(_(start|i\w*))?"
    r"|epochs_(run|done|trained)"
)
_RATE = re.compile(r"(?<![a-z])(lr|learning_rate)(?![a-z])", re.IGNORECASE)


def is_number(value: Any) -> bool:
    if isinstance(value, torch.Tensor):
        return value.dim() == 0 and not (value.requires_grad and value.is_leaf)
    return type(value) in _NUMBERS or type(value).__module__ == "numpy" and getattr(value, "shape", None) == ()


def count_writes(value: Any) -> int:
    return value._version if isinstance(value, torch.Tensor) and not value.is_inference() else 0


def _same(one: Any, other: Any) -> bool:
    if isinstance(one, torch.Tensor) or isinstance(other, torch.Tensor):
        return one is other
    return bool(one == other)


def find_copies(models: Sequence[torch.nn.Module], values: Values) -> Iterator[tuple[str, torch.nn.Module]]:
    """Yields the modules that have parameters, and share none with the models."""
    ours = {id(parameter) for model in models for parameter in model.parameters()}
    for name, value in values.items():
        parameters = list(value.parameters()) if isinstance(value, torch.nn.Module) else []
        if parameters and not any(
            id(one) in ours or one.is_meta or torch.nn.parameter.is_lazy(one) for one in parameters
        ):
            yield name, value


def keep_changed(saved: SavedVariables) -> SavedVariables:
    """Leaves out the numbers that the training has not changed."""
    first = {name: value for name, value in saved.first.items() if name in saved.changed}
    return replace(
        saved,
        numbers={name: saved.numbers[name] for name in saved.changed},
        first={**find_epochs(saved.first), **first},
    )


def shorten(keys: Iterable[str]) -> list[str]:
    """Returns the names of variables as the script spells them."""
    return sorted({"self." * (".self:" in key) + key.rpartition(":")[2] for key in keys})


class Variables:
    """models: those that Nexus saves anyway."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        frames.check_interpreter()
        self._models = models
        self._first: Values = {}
        self._first_writes: dict[str, int] = {}
        self._first_samples: dict[str, torch.Tensor] = {}
        self._first_descriptors: dict[int, str] = {}
        self._restored: set[str] = set()  # by the last call of ``write``
        self._left: set[str] = set()

    @property
    def first(self) -> Values:
        """The numbers before the training."""
        return self._first

    def read(self) -> Values:
        """Returns the present numbers and modules. That is cheap enough for each step."""
        return {
            f"{scope}:{name}": value
            for scope, variables in frames.find_scopes()
            for name, value in variables.items()
            if is_number(value) or isinstance(value, torch.nn.Module)
        }

    def read_counts(self) -> dict[str, int]:
        """Returns the integers that may count steps over several passes. One that is 0 may begin anew in each."""
        return {
            name: value
            for name, value in self.read().items()
            if type(value) is int and (value or re.search("step|iter", name.rpartition(":")[2]))
        }

    def begin(self) -> None:
        """The training has not changed anything yet."""
        values = self.read()
        self._first = {name: value for name, value in values.items() if is_number(value)}
        self._first_writes = {name: count_writes(value) for name, value in self._first.items()}
        self._first_samples = {name: sample(module.parameters()) for name, module in find_copies(self._models, values)}
        self._first_descriptors = process.list_descriptors()

    def count_skipped(self, saved: SavedVariables, passes: int) -> int:
        """Returns how many epochs a restarted script leaves out, because it has loaded a checkpoint of its own. Call it
        after ``begin``. saved: a result of ``describe`` after so many passes."""
        counters = {
            name: first for name, first in find_counters(saved, passes).items() if type(self._first.get(name)) is int
        }
        skipped: int = max([0, *(self._first[name] - first for name, first in counters.items())])
        self._first.update(counters if skipped else {})
        return skipped

    def describe(self, values: Values | None = None) -> SavedVariables:
        """Returns what ``write`` needs. values: a result of ``read``; None: the present ones."""
        values, numbers = self.read() if values is None else values, {}
        for name, value in values.items():
            if is_number(value):
                with suppress(RuntimeError):  # it is an output of a CUDA graph that has run again
                    numbers[name] = shards.local(value).clone() if isinstance(value, torch.Tensor) else value
        kept = {name for name in numbers if _same(values[name], self._first.get(name))}
        written = [name for name in kept if count_writes(values[name]) != self._first_writes[name]]
        roles = process.find_roles(numbers)
        return SavedVariables(
            numbers,
            [name for name in numbers if name not in kept] + written,
            written,
            first={name: self._first[name] for name in numbers if type(self._first.get(name)) is int},
            roles=roles,
            opened=[
                name
                for name, found in roles.items()
                if found[0].startswith("file") and numbers[name] not in self._first_descriptors
            ],
            rates=self._find_first_rates() or None,
            devices={name: value.device.type for name, value in numbers.items() if isinstance(value, torch.Tensor)},
            modules={
                name: module.state_dict()
                for name, module in find_copies(self._models, values)
                if name not in self._first_samples
                or not torch.equal(sample(module.parameters()), self._first_samples[name])
            },
        )

    def _find_first_rates(self) -> dict[str, float]:
        return {
            key: value
            for key, value in self._first.items()
            if type(value) is float and value > 0 and _RATE.search(key.rpartition(":")[2])
        }

    def _place(self, saved: SavedVariables, key: str, present: Any) -> Any:
        """Returns the new value of a variable."""
        number = saved.numbers[key]
        former, first = (saved.rates or {}).get(key), self._first.get(key)
        if RESUMED and former and type(first) is type(number) is float and first != former:
            return number / former * first  # the script has another rate, and the training has scaled the former one
        if not isinstance(number, torch.Tensor):
            return number
        if isinstance(present, torch.Tensor):
            if key not in saved.in_place:
                return number.to(present.device, copy=True)
            shards.local(present).copy_(number)  # others may refer to it
            return present
        kind = saved.devices.get(key, "cpu")
        devices = (one.device for model in self._models for one in model.parameters() if one.device.type == kind)
        return number.to(next(devices, "cpu"), copy=True)

    def write(self, saved: SavedVariables, integers: bool = True) -> None:
        """Sets the variables that the training or the restarted script has changed. The others may belong to the
        rank, and some of these to the process."""
        roles, self._restored, self._left = saved.roles, set(), set()
        now = process.find_roles({key: value for key, value in self.read().items() if key in roles})
        for scope, variables in frames.find_scopes(write=True):
            for name, value in list(variables.items()):
                key = f"{scope}:{name}"
                if key in saved.modules and isinstance(value, torch.nn.Module):
                    loading.load_into(value, saved.modules[key])
                    self._restored.add(key)
                elif (
                    key in saved.numbers
                    and (value is None or is_number(value))
                    and (key in saved.changed or not _same(value, self._first.get(key)))
                ):
                    if set(roles.get(key, ())) & set(now.get(key, ())) or value is None and key in saved.opened:
                        self._left.add(key)
                    elif integers or not isinstance(saved.numbers[key], int):
                        variables[name] = self._place(saved, key, value)
                        self._restored.add(key)

    def tell(self) -> None:
        """Logs what the last call of ``write`` has done."""
        if self._restored:
            log.info("these variables of the script are restored: %s", ", ".join(shorten(self._restored)))
        if self._left:
            log.info("these variables belong to the process, and stay as they are: %s", ", ".join(shorten(self._left)))


def find_epochs(variables: Values) -> dict[str, int]:
    """Returns the variables that may count epochs, such as ``start_epoch``."""
    return {
        name: value
        for name, value in variables.items()
        if type(value) is int and "epoch" in name.rpartition(":")[2].lower()
    }


def find_present_epochs(variables: Values) -> dict[str, int]:
    """Returns those of them that a script changes only if it resumes by itself."""
    return {
        name: value
        for name, value in find_epochs(variables).items()
        if not RESUMED or _PRESENT_EPOCH.fullmatch(name.rpartition(":")[2])
    }


def find_counters(saved: SavedVariables, passes: int) -> dict[str, int]:
    """Returns the first values of the variables that have grown by one in each of so many passes. Before the second pass,
    only a name tells such a variable."""
    counters = {name: first for name, first in saved.first.items() if saved.numbers.get(name, first) == first + passes}
    return (find_epochs if passes else find_present_epochs)(counters) or (counters if passes > 1 else {})
