"""The state that a script keeps in variables: its count of steps, its best loss, a moving average of its model.

These are the variables of the functions that run the loop, of their modules, and the attributes of their ``self``.
A restarted rank gets those that the training has changed, at the place in the script where they were read.
"""

from __future__ import annotations

import ctypes
import functools
import inspect
import os
import sys
from collections.abc import Iterator, Sequence
from typing import Any

import torch

from nexus.torch.core.weights import sample

Values = dict[str, Any]
_NUMBERS = (bool, int, float)


@functools.cache
def _is_script(path: str) -> bool:
    libraries = os.path.dirname(os.__file__), os.path.dirname(os.path.dirname(__file__)), "<frozen"
    return not path.startswith(libraries) and "/site-packages/" not in path and "/dist-packages/" not in path


def _namespaces(write: bool = False) -> Iterator[tuple[str, Any]]:
    """Yields the name and the variables of each scope of the script that has led here."""
    frame: Any = sys._getframe(1)
    while frame := frame.f_back:
        if not _is_script(frame.f_code.co_filename):
            continue
        module = frame.f_globals.get("__name__", "")
        yield module, frame.f_globals
        if not frame.f_code.co_flags & inspect.CO_OPTIMIZED:
            continue
        scope, variables = f"{module}.{frame.f_code.co_name}", frame.f_locals
        yield scope, variables
        if isinstance(getattr(variables.get("self"), "__dict__", None), dict):
            yield f"{scope}.self", vars(variables["self"])
        if sys.version_info < (3, 13):  # f_locals is a copy
            if write:
                ctypes.pythonapi.PyFrame_LocalsToFast(ctypes.py_object(frame), 0)
            if frame.f_trace is None:
                variables.clear()  # it would keep the tensors of the last batch alive


def _is_number(value: Any) -> bool:
    if isinstance(value, torch.Tensor):
        return value.dim() == 0 and not (value.requires_grad and value.is_leaf)
    return type(value) in _NUMBERS or type(value).__module__ == "numpy" and getattr(value, "shape", None) == ()


def _same(one: Any, other: Any) -> bool:
    if isinstance(one, torch.Tensor) or isinstance(other, torch.Tensor):
        return one is other
    return bool(one == other)


class Variables:
    """models: those that Nexus saves anyway."""

    def __init__(self, models: Sequence[torch.nn.Module]):
        self._models = models
        self._first: Values = {}
        self._first_samples: dict[str, torch.Tensor] = {}

    def read(self) -> Values:
        """Returns the present numbers and modules. That is cheap enough for each step."""
        return {f"{scope}:{name}": value for scope, variables in _namespaces() for name, value in variables.items()
                if _is_number(value) or isinstance(value, torch.nn.Module)}

    def _copies(self, values: Values) -> Iterator[tuple[str, torch.nn.Module, torch.Tensor]]:
        """Yields the modules that share no parameter with the models, and a sample of their weights."""
        ours = {id(parameter) for model in self._models for parameter in model.parameters()}
        for name, value in values.items():
            if isinstance(value, torch.nn.Module):
                parameters = list(value.parameters())
                if parameters and not any(id(one) in ours or one.is_meta or torch.nn.parameter.is_lazy(one)
                                          for one in parameters):
                    yield name, value, sample(parameters)

    def begin(self) -> None:
        """The training has not changed anything yet."""
        values = self.read()
        self._first = {name: value for name, value in values.items() if _is_number(value)}
        self._first_samples = {name: weights for name, _, weights in self._copies(values)}

    def describe(self, values: Values) -> Values:
        """Returns what ``write`` needs, from the result of ``read``."""
        numbers = {name: value for name, value in values.items() if _is_number(value)}
        return {"numbers": {name: value.detach().clone() if isinstance(value, torch.Tensor) else value
                            for name, value in numbers.items()},
                "changed": [name for name, value in numbers.items() if not _same(value, self._first.get(name))],
                "modules": {name: module.state_dict() for name, module, weights in self._copies(values)
                            if name not in self._first_samples or not torch.equal(weights, self._first_samples[name])}}

    def write(self, saved: Values, integers: bool = True) -> None:
        """Sets the variables that the training or the restarted script has changed. The others may belong to the
        process, as its rank does."""
        for scope, variables in _namespaces(write=True):
            for name, value in list(variables.items()):
                key = f"{scope}:{name}"
                if key in saved.get("modules", ()) and isinstance(value, torch.nn.Module):
                    value.load_state_dict(saved["modules"][key])
                elif key in saved.get("numbers", ()) and (value is None or _is_number(value)):
                    number = saved["numbers"][key]
                    changed = key in saved["changed"] or not _same(value, self._first.get(key))
                    if changed and (integers or not isinstance(number, int)):
                        is_tensor = isinstance(number, torch.Tensor) and isinstance(value, torch.Tensor)
                        variables[name] = number.to(value.device) if is_tensor else number
