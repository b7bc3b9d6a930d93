"""The state that a script has named: a dict of objects with ``state_dict``, tensors, generators and plain values."""

from __future__ import annotations

import random
import zlib
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

import torch

from nexus.errors import Invalid
from nexus.torch.core.model import shards
from nexus.torch.core.state import loading
from nexus.torch.core.state.state_file import plain

_PLAIN = (bool, int, float, str, bytes, type(None))
_CONTAINERS: dict[str, Any] = {"list": list, "tuple": tuple, "set": set, "deque": deque}


class _Generator(NamedTuple):
    get: Callable[[Any], Any]
    set: Callable[[Any, Any], Any]
    seed: Callable[[Any, int], Any]


def _set_numpy(generator: Any, state: Any) -> None:
    generator.bit_generator.state = state


def _find_generator(value: Any) -> _Generator | None:
    if isinstance(value, torch.Generator):
        return _Generator(
            lambda one: one.get_state().tolist(),
            lambda one, state: one.set_state(torch.tensor(state, dtype=torch.uint8, device="cpu")),
            torch.Generator.manual_seed,
        )
    if isinstance(value, random.Random):
        return _Generator(random.Random.getstate, random.Random.setstate, random.Random.seed)
    if hasattr(value, "bit_generator"):
        return _Generator(
            lambda one: one.bit_generator.state,
            _set_numpy,
            lambda one, seed: _set_numpy(one, type(one.bit_generator)(seed).state),
        )
    return None


def is_stateful(value: Any) -> bool:
    return hasattr(value, "state_dict") and hasattr(value, "load_state_dict")


def flatten(value: Any) -> list[Any]:
    """Returns the items of nested dicts and lists."""
    if is_stateful(value) or not isinstance(value, (dict, list, tuple)):
        return [value]
    return [item for one in (value.values() if isinstance(value, dict) else value) for item in flatten(one)]


def holds_objects(saved: Any) -> bool:
    """Returns whether a saved value is the state of an object, or a list of such states."""
    kind, value, *_ = saved if isinstance(saved, tuple) else (None, None)
    return kind == "object" or kind in _CONTAINERS and all(map(holds_objects, value))


def _checksum(value: Any) -> int:
    return zlib.crc32(repr(value).encode())


def count_bytes(saved: Any) -> int:
    """Estimates the size of a saved value."""
    if isinstance(saved, torch.Tensor):
        return 256 + saved.numel() * saved.element_size()
    if isinstance(saved, (dict, list, tuple, deque)):
        return sum(map(count_bytes, saved.items() if isinstance(saved, dict) else saved))
    return len(saved) if isinstance(saved, (str, bytes)) else int(getattr(saved, "nbytes", 8))


class NamedState:
    """values: the script's own dict. Objects, tensors and containers in it are restored in place."""

    def __init__(self, values: dict[str, Any]):
        if not isinstance(values, dict):
            raise Invalid(f'state: expected a dict such as {{"scheduler": scheduler}}, found a {type(values).__name__}')
        self.values = values
        self._streams: dict[str, int] = {}  # of each generator: a checksum of the state that the script has given it
        self._objects: set[str] = set()  # the paths of what only the script can make
        self._is_complete = False
        self.read()

    def complete(self) -> None:
        """From now on a new object is an error: a restarted rank would not have it when the state is restored."""
        self.read()
        self._is_complete = True

    def read(self) -> dict[str, Any]:
        """Returns plain values and the tensors themselves. Raises :class:`Invalid` if a value cannot be saved."""
        return {name: self._encode(f"state[{name!r}]", value) for name, value in self.values.items()}

    def _note_object(self, path: str) -> None:
        if self._is_complete and path not in self._objects:
            raise Invalid(
                f"{path} was named after the start of the run, so a restarted rank could not restore it: "
                "name it before the with statement"
            )
        self._objects.add(path)

    def _encode(self, path: str, value: Any) -> Any:
        """A tuple begins with the kind of the value."""
        if type(value) in _PLAIN:
            return value
        if isinstance(value, torch.Tensor):
            return "tensor", value.detach() if shards.is_sharded(value) else shards.local(value), value.device.type
        if is_stateful(value):
            self._note_object(path)
            return "object", plain(value.state_dict())
        if generator := _find_generator(value):
            self._note_object(path)
            state = generator.get(value)
            return "generator", state, self._streams.setdefault(path, _checksum(state))
        if isinstance(value, dict) and all(type(key) in _PLAIN for key in value):
            return "dict", {key: self._encode(f"{path}[{key!r}]", item) for key, item in value.items()}
        if type(value) in _CONTAINERS.values():
            return type(value).__name__, [self._encode(f"{path}[{index}]", item) for index, item in enumerate(value)]
        if type(value).__module__ == "numpy" and hasattr(value, "item"):
            return ("array", value) if value.shape else value.item()
        raise Invalid(
            f"{path} is a {type(value).__name__}, which cannot be saved: give it state_dict and load_state_dict, "
            "or name its tensors, generators and numbers"
        )

    def write(self, saved: dict[str, Any]) -> None:
        """Takes a result of ``read``, or a part of it."""
        self.read()  # the script may have named more generators
        for name, value in saved.items():
            self.values[name] = self._decode(f"state[{name!r}]", self.values.get(name), value)

    def _decode(self, path: str, present: Any, saved: Any) -> Any:
        if not isinstance(saved, tuple):
            return saved
        kind, value, *more = saved
        if kind == "tensor":
            fits = isinstance(present, torch.Tensor) and (present.shape, present.dtype) == (value.shape, value.dtype)
            return loading.copy(present if fits else torch.empty_like(value, device=more[0]), value)
        if kind == "array":
            if getattr(present, "shape", None) != value.shape:
                return value.copy()
            present[...] = value
        elif kind == "dict":
            present = present if isinstance(present, dict) else {}
            items = {key: self._decode(f"{path}[{key!r}]", present.get(key), item) for key, item in value.items()}
            present.clear()
            for key, item in items.items():  # update would add to a Counter
                present[key] = item
        elif kind in _CONTAINERS:
            return self._decode_items(
                path, present if type(present) is _CONTAINERS[kind] else _CONTAINERS[kind](), value
            )
        elif kind == "object" and is_stateful(present):
            loading.load_into(present, value)
        elif kind == "generator" and (generator := _find_generator(present)):
            if more[0] == self._streams[path]:
                generator.set(present, value)
            else:  # the state is that of another rank, which has another seed
                generator.seed(present, _checksum((value, self._streams[path])))
        else:
            raise Invalid(
                f"the saved state has {path}, but the restarted script has not made that {kind}: name it before "
                "the training loop"
            )
        return present

    def _decode_items(self, path: str, present: Any, saved: list[Any]) -> Any:
        known = dict(enumerate(present))
        items = [self._decode(f"{path}[{index}]", known.get(index), item) for index, item in enumerate(saved)]
        if isinstance(present, tuple):
            return tuple(items)
        present.clear()
        (present.update if isinstance(present, set) else present.extend)(items)
        return present
