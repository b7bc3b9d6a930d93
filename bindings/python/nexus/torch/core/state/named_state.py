"""The state that a script has named: a dict of stateful objects, tensors, random generators and plain values."""

from __future__ import annotations

import random
import zlib
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

import torch

from nexus._classes import is_a, is_class
from nexus.errors import Invalid
from nexus.torch.core.model import shards
from nexus.torch.core.state import devices, loading
from nexus.torch.core.state.state_file import to_plain

PLAIN_TYPES = (bool, int, float, str, bytes, type(None))
#: The classes of containers, by the tag that they have in a saved state.
_CONTAINERS: dict[str, Any] = {"list": list, "tuple": tuple, "set": set, "deque": deque}
#: For estimates of a saved value's size.
_TENSOR_OVERHEAD_BYTES = 256
_NUMBER_BYTES = 8


class _GeneratorMethods(NamedTuple):
    """The functions that read, restore and seed one class of random generators. Each takes the generator first."""

    get_state: Callable[[Any], Any]
    set_state: Callable[[Any, Any], Any]
    seed: Callable[[Any, int], Any]


def _get_torch_state(generator: torch.Generator) -> Any:
    """Returns the state of a random generator of torch as a list of bytes."""
    return generator.get_state().tolist()


def _set_torch_state(generator: torch.Generator, state: list[int]) -> None:
    """Restores a random generator of torch from a list of bytes."""
    generator.set_state(torch.tensor(state, dtype=torch.uint8, device="cpu"))


def _get_numpy_state(generator: Any) -> Any:
    """Returns the state of a random generator of numpy."""
    return generator.bit_generator.state


def _set_numpy_state(generator: Any, state: Any) -> None:
    """Restores a random generator of numpy."""
    generator.bit_generator.state = state


def _seed_numpy(generator: Any, seed: int) -> None:
    """Seeds a random generator of numpy in place. It has no method for that, so it gets the state of a new one."""
    _set_numpy_state(generator, type(generator.bit_generator)(seed).state)


def _get_legacy_numpy_state(generator: Any) -> Any:
    name, keys, *rest = generator.get_state()
    return name, keys.tolist(), *rest


def find_generator_methods(value: Any) -> _GeneratorMethods | None:
    """Returns how to save and restore a random generator of torch, ``random`` or numpy, and None for other values."""
    if is_a(value, torch.Generator):
        return _GeneratorMethods(_get_torch_state, _set_torch_state, torch.Generator.manual_seed)
    if is_a(value, random.Random):
        return _GeneratorMethods(random.Random.getstate, random.Random.setstate, random.Random.seed)
    if is_class(type(value), "numpy.RandomState"):
        return _GeneratorMethods(_get_legacy_numpy_state, type(value).set_state, type(value).seed)
    if hasattr(type(value), "bit_generator"):
        return _GeneratorMethods(_get_numpy_state, _set_numpy_state, _seed_numpy)
    return None


def is_stateful(value: Any) -> bool:
    """Returns whether the value can save and restore itself, as a module, an optimizer or a scheduler does."""
    return hasattr(value, "state_dict") and hasattr(value, "load_state_dict")


def flatten(value: Any) -> list[Any]:
    """Returns the leaves of nested dicts, lists and tuples. A stateful object is a leaf, even if it is a container."""
    if is_stateful(value) or not isinstance(value, (dict, list, tuple)):
        return [value]
    items = value.values() if isinstance(value, dict) else value
    leaves = []
    for item in items:
        leaves.extend(flatten(item))
    return leaves


def has_only_object_states(saved: Any) -> bool:
    """Returns whether a value from ``NamedState.read`` is the state of a stateful object, or a list of such states."""
    if not isinstance(saved, tuple):
        return False
    tag, contents, *_ = saved
    if tag == "object":
        return True
    return tag in _CONTAINERS and all(map(has_only_object_states, contents))


def _checksum(value: Any) -> int:
    """Returns a checksum of a plain value, such as the state of a random generator."""
    return zlib.crc32(repr(value).encode())


def count_bytes(saved: Any) -> int:
    """Estimates the size of a saved value in bytes, with all that it contains."""
    if isinstance(saved, torch.Tensor):
        return _TENSOR_OVERHEAD_BYTES + saved.numel() * saved.element_size()
    if isinstance(saved, dict):
        return sum(map(count_bytes, saved.items()))
    if isinstance(saved, (list, tuple, deque)):
        return sum(map(count_bytes, saved))
    if isinstance(saved, (str, bytes)):
        return len(saved)
    return int(getattr(saved, "nbytes", _NUMBER_BYTES))


class NamedState:
    """Saves the dict that a script passes as ``state=``. Restores its objects, tensors and containers in place."""

    def __init__(self, values: dict[str, Any]):
        if not isinstance(values, dict):
            raise Invalid(f'state: expected a dict such as {{"scheduler": scheduler}}, found a {type(values).__name__}')
        self.values = values
        # For the path of each random generator: a checksum of the state that the script has given it.
        self._initial_checksums: dict[str, int] = {}
        # The paths of stateful objects and generators. Only the script can make these.
        self._object_paths: set[str] = set()
        self._refuses_new_objects = False
        self.read()

    def refuse_new_objects(self) -> None:
        """Makes it an error to name further objects: a restarted rank would not have them at its restore."""
        self.read()
        self._refuses_new_objects = True

    def read(self) -> dict[str, Any]:
        """Returns the named values in a form that can be saved, or raises :class:`Invalid`. Tensors are not copied."""
        return {name: self._encode(f"state[{name!r}]", value) for name, value in self.values.items()}

    def _record_object(self, path: str) -> None:
        """Records that the script has named an object or a generator. Raises :class:`Invalid` if that is too late."""
        if self._refuses_new_objects and path not in self._object_paths:
            raise Invalid(
                f"{path} was named after the start of the run, so a restarted rank could not restore it: "
                "name it before the with statement"
            )
        self._object_paths.add(path)

    def _encode(self, path: str, value: Any) -> Any:
        """Returns the saved form of a named value: a plain value as it is, or else a tuple that begins with a tag."""
        if type(value) in PLAIN_TYPES:
            return value
        if isinstance(value, torch.Tensor):
            tensor = value.detach() if shards.is_sharded(value) else shards.local(value)
            return "tensor", tensor, value.device.type
        if is_stateful(value):
            self._record_object(path)
            state = to_plain(value.state_dict())
            return "object", state, devices.list_on_gpus(state)
        if methods := find_generator_methods(value):
            self._record_object(path)
            state = methods.get_state(value)
            initial_checksum = self._initial_checksums.setdefault(path, _checksum(state))
            return "generator", state, initial_checksum
        if isinstance(value, dict) and all(type(key) in PLAIN_TYPES for key in value):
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
        """Restores the script's dict from a result of :meth:`read`, or from a part of that result."""
        self.read()  # The script may have named more generators, whose initial checksums are needed.
        for name, value in saved.items():
            self.values[name] = self._decode(f"state[{name!r}]", self.values.get(name), value)

    def _decode(self, path: str, present: Any, saved: Any) -> Any:
        """Restores a named value from a result of :meth:`_encode`, and returns it.

        The value that the script has now, ``present``, is changed in place if possible, so that other references to it
        stay valid.
        """
        if not isinstance(saved, tuple):
            return saved
        tag, value, *details = saved
        if tag == "tensor":
            if isinstance(present, torch.Tensor) and (present.shape, present.dtype) == (value.shape, value.dtype):
                return loading.copy(present, value)
            device_type = details[0]
            return loading.copy(torch.empty_like(value, device=device_type), value)
        if tag == "array":
            if getattr(present, "shape", None) != value.shape:
                return value.copy()
            present[...] = value
            return present
        if tag == "dict":
            return self._decode_dict(path, present if isinstance(present, dict) else {}, value)
        if tag in _CONTAINERS:
            container_class = _CONTAINERS[tag]
            container = present if type(present) is container_class else container_class()
            return self._decode_items(path, container, value)
        if tag == "object" and is_stateful(present):
            loading.load_into(present, value, *details)
            return present
        if tag == "generator" and (methods := find_generator_methods(present)):
            saved_initial_checksum = details[0]
            if saved_initial_checksum == self._initial_checksums[path]:
                methods.set_state(present, value)
            else:
                # The state is that of another rank, which has another seed. This rank must not draw the same numbers.
                methods.seed(present, _checksum((value, self._initial_checksums[path])))
            return present
        raise Invalid(
            f"the saved state has {path}, but the restarted script has not made that {tag}: name it before "
            "the training loop"
        )

    def _decode_dict(self, path: str, present: dict[Any, Any], saved: dict[Any, Any]) -> dict[Any, Any]:
        """Replaces the items of the script's dict in place by the restored ones, and returns the dict."""
        items = {key: self._decode(f"{path}[{key!r}]", present.get(key), item) for key, item in saved.items()}
        present.clear()
        for key, item in items.items():  # update() would add to a Counter.
            present[key] = item
        return present

    def _decode_items(self, path: str, present: Any, saved: list[Any]) -> Any:
        """Restores the items of the script's list, set or deque in place, and returns it. A tuple is made anew."""
        present_items = dict(enumerate(present))
        items = [self._decode(f"{path}[{index}]", present_items.get(index), item) for index, item in enumerate(saved)]
        if isinstance(present, tuple):
            return tuple(items)
        present.clear()
        if isinstance(present, set):
            present.update(items)
        else:
            present.extend(items)
        return present
