"""The one walk over the variables of a script, which also opens the objects and small dicts that it had at the start.

So ``stopper.best`` and ``config["step"]`` are variables in their own right, and a resumed script keeps the settings
beside them. The key of a variable is "SCOPE:NAME", such as "__main__.train:step" or "__main__.train/stopper:best".
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import torch

from nexus._classes import is_a
from nexus.torch.auto import frames
from nexus.torch.auto.probe import is_plain_object, refer_to

#: A larger dict is one value, and so is a dict of tensors.
_DICT_ITEMS_MAX = 64
_DEPTH_MAX = 3
_OPENED_VARIABLES_MAX = 2000


def strip_scope(key: str) -> str:
    return key.rpartition(":")[2]


def is_nested(key: str) -> bool:
    return "/" in key.rpartition(":")[0]


def format_names(keys: Iterable[str]) -> list[str]:
    """Returns the sorted names of the variables as the script spells them, such as "step" or "self.stopper"."""
    names = set()
    for key in keys:
        scope, _, name = key.rpartition(":")
        scope, *path = scope.split("/")
        names.add(("self." if scope.endswith(".self") else "") + [*path, name][0])
    return sorted(names)


def _open(value: Any) -> Any:
    """Returns the attributes of an object, or the dict itself. Returns None if the dict is no scope now."""
    if not isinstance(value, dict):
        return vars(value)
    has_names = 0 < len(value) <= _DICT_ITEMS_MAX and all(type(key) is str and ":" not in key for key in value)
    has_weights = has_names and any(is_a(item, torch.Tensor) and item.dim() for item in value.values())
    return value if has_names and not has_weights else None


def list_variables(variables: Any) -> list[tuple[str, Any]]:
    """Returns the names and values of a scope, without those of Python itself. ``self`` is a scope of its own."""
    return [
        (name, value)
        for name, value in list(variables.items())
        if type(name) is str and not name.startswith(("__", "@", ".")) and name != "self"
    ]


class Scopes:
    """The scopes of the script's functions and modules, and the values that count as further scopes."""

    def __init__(self) -> None:
        self._opened: defaultdict[str, dict[str, Callable[[], Any]]] = defaultdict(dict)

    def open_values(self, is_saved: Callable[[Any], bool]) -> None:
        """Chooses the further scopes. Each of them is one for as long as its variable has the same object."""
        self._opened.clear()
        room = _OPENED_VARIABLES_MAX
        for scope, variables in self.walk():
            for name, value in list_variables(variables) if scope.count("/") < _DEPTH_MAX else ():
                if is_saved(value) or not (issubclass(type(value), dict) or is_plain_object(value)):
                    continue
                if (inner := _open(value)) is not None and len(inner) <= room:
                    room -= len(inner)
                    self._opened[scope][name] = refer_to(value)

    def is_opened(self, scope: str, name: str, value: Any) -> bool:
        get_opened = self._opened.get(scope, {}).get(name)
        return value is not None and get_opened is not None and get_opened() is value and _open(value) is not None

    def list_class_attributes(self) -> Iterator[tuple[str, Any]]:
        """Yields the values that the opened objects have through their classes, until they get their own."""
        for scope, opened in self._opened.items():
            for name, get_opened in opened.items():
                for cls in reversed(type(get_opened()).__mro__):
                    yield from ((f"{scope}/{name}:{key}", value) for key, value in list_variables(vars(cls)))

    def walk(self, write: bool = False) -> Iterator[tuple[str, Any]]:
        """Yields the name and the variables of each scope once. With ``write``, the caller may assign to them."""
        seen = set()
        for scope, variables in frames.find_scopes(write):
            if scope not in seen:
                seen.add(scope)
                yield from self._descend(scope, variables)

    def find(self, keys: Iterable[str]) -> Iterator[tuple[str, Any]]:
        """Yields each key whose scope exists now, with the variables of that scope. The caller may assign to them."""
        by_scope = defaultdict(list)
        for key in keys:
            by_scope[key.rpartition(":")[0]].append(key)
        for scope, variables in self.walk(write=True):
            for key in by_scope[scope]:
                yield key, variables

    def _descend(self, scope: str, variables: Any) -> Iterator[tuple[str, Any]]:
        yield scope, variables
        opened = self._opened.get(scope, {})
        for name, get_opened in list(opened.items()):
            value = variables.get(name)
            if self.is_opened(scope, name, value):
                yield from self._descend(f"{scope}/{name}", _open(value))
            elif value is not None and value is not get_opened():
                del opened[name]  # It must not keep the former value alive.
