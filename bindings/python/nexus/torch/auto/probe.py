"""Looks into the values of a script, and tells cheaply whether they have changed. It only reads them."""

from __future__ import annotations

import argparse
import builtins
import itertools
import sys
import types
import weakref
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from typing import Any

import torch
from torch.utils.data import DataLoader, Dataset, Sampler

from nexus._classes import is_a
from nexus.torch.auto import frames
from nexus.torch.core.model import sample_weights
from nexus.torch.core.state import is_stateful
from nexus.torch.core.state.named_state import PLAIN_TYPES, find_generator_methods

CONTAINERS = (dict, list, tuple, set, deque)
FROZEN = (frozenset, getattr(builtins, "frozendict", frozenset))  # Python 3.15 has frozendict.
NAMESPACES = (types.SimpleNamespace, argparse.Namespace)
#: These are the model and the data, which have their own ways back, or they are constants.
_CLOSED_CLASSES = (torch.Tensor, torch.nn.Module, torch.optim.Optimizer, DataLoader, Dataset, Sampler, Enum)
_DATA_CLASSES = (*PLAIN_TYPES, *CONTAINERS, torch.Tensor, torch.device, torch.dtype, PurePath)
#: So many parts of a value are looked at, and so many of its tensors are sampled.
PARTS_MAX = 2000
_SAMPLED_TENSORS_MAX = 64
#: At most so many elements of a NumPy array are compared.
_ARRAY_ELEMENTS_MAX = 4096
_EXHAUSTED = object()
#: Py_TPFLAGS_IMMUTABLETYPE. Only a class that is written in C has this flag.
_IMMUTABLE_TYPE = 1 << 8


def is_numpy(value: Any) -> bool:
    """Returns whether a value is an array or a scalar of NumPy."""
    return type(value).__module__ == "numpy" and hasattr(type(value), "flat")


def belongs_to_script(cls: type) -> bool:
    path = getattr(sys.modules.get(cls.__module__), "__file__", None)
    return cls in NAMESPACES or bool(path and frames.is_script(path))


def _is_pure_python(cls: Any) -> bool:
    """Returns whether no C code holds state of the objects. Since Python 3.12, files inherit ``object.__new__`` too."""
    return cls.__new__ is object.__new__ and not any(
        base.__flags__ & _IMMUTABLE_TYPE and base.__basicsize__ > object.__basicsize__ for base in cls.__mro__
    )


def is_plain_object(value: Any) -> bool:
    """Returns whether the attributes of an object are state of the training.

    That is so for the script's own objects, and for those of a library that have a ``state_dict`` or only data. Other
    objects of a library, such as a progress bar or a logger, do their own bookkeeping.
    """
    cls: Any = type(value)
    has_only_attributes = _is_pure_python(cls) or cls in NAMESPACES
    if not has_only_attributes or issubclass(cls, _CLOSED_CLASSES) or cls.__module__.startswith("nexus."):
        return False
    try:
        attributes = object.__getattribute__(value, "__dict__")
    except AttributeError:
        return False
    if "base_dataloader" in attributes:  # Accelerate's loader is no DataLoader.
        return False
    if belongs_to_script(cls) or is_stateful(cls):
        return True
    return all(issubclass(type(one), _DATA_CLASSES) or callable(one) or is_numpy(one) for one in attributes.values())


def _find_parts(value: Any) -> Iterable[Any]:
    """Returns the items of a container, the newest first, or what an object holds. A set gives only its size."""
    cls = type(value)
    if issubclass(cls, dict):
        return reversed(dict.values(value))
    if issubclass(cls, (list, tuple, deque)):
        return reversed(value)
    if issubclass(cls, torch.nn.Module):
        return itertools.chain(value.parameters(), value.buffers())
    is_open = is_plain_object(value) or (issubclass(cls, Sampler) and is_stateful(cls))
    attributes: dict[str, Any] = vars(value) if is_open else {}
    return attributes.values()


def identify(value: Any) -> int:
    """Works like ``id``, but gives a tensor and all its views the same number."""
    if issubclass(type(value), torch.Tensor):
        with suppress(RuntimeError, ValueError):  # The tensor has no memory of its own.
            base = value if value._base is None else value._base
            if address := int(base.data_ptr()):
                return ~address  # Negative, so that it is not the ``id`` of another object.
    return id(value)


def walk(value: Any, skipped_ids: set[int]) -> Iterator[Any]:
    """Yields a value and all that it contains, depth first.

    It yields None in place of an object that is skipped or was seen before, so that the caller can limit the work.
    """
    seen_ids = set()
    stack = [iter([value])]
    while stack:
        part = next(stack[-1], _EXHAUSTED)
        if part is _EXHAUSTED:
            stack.pop()
        elif type(part) in PLAIN_TYPES:
            yield part
        elif identify(part) in skipped_ids or id(part) in seen_ids:
            yield None
        else:
            seen_ids.add(id(part))
            yield part
            stack.append(iter(_find_parts(part)))


def count_writes(value: Any) -> int:
    """Returns how often a tensor was changed in place. Other values and inference tensors have no such count: 0."""
    if is_a(value, torch.Tensor) and not value.is_inference():
        return int(value._version)
    return 0


def checksum_text(value: Any) -> int:
    return zlib.crc32(repr(value).encode())


def summarize(value: Any) -> Any:
    """Returns a short value that is the same in each process for the same content, or None. It reads no tensor."""
    cls = type(value)
    if cls in PLAIN_TYPES or cls is itertools.count:
        return repr(value[:_ARRAY_ELEMENTS_MAX] if cls in (str, bytes) else value)
    if issubclass(cls, CONTAINERS):
        return len(value)
    if is_numpy(value):
        return value.flat[:: value.size // _ARRAY_ELEMENTS_MAX + 1].tobytes()
    methods = find_generator_methods(value)
    return checksum_text(methods.get_state(value)) if methods else None


def sample_tensors(tensors: Iterable[torch.Tensor]) -> bytes:
    """Returns some elements of some of the tensors. This waits for the GPUs."""
    usable = [tensor for tensor in tensors if tensor.layout == torch.strided and not tensor.is_complex()]
    return bytes(sample_weights(usable[:: len(usable) // _SAMPLED_TENSORS_MAX + 1]).numpy().tobytes())


def _is_known(value: Any) -> bool:
    is_data = is_a(value, (*PLAIN_TYPES, *CONTAINERS, *FROZEN, torch.Tensor)) or is_numpy(value)
    return is_data or type(value) in NAMESPACES or _is_pure_python(type(value))


def refer_to(value: Any) -> Callable[[], Any]:
    """Returns a weak reference to data or to a plain object. Data that allows none, such as a list, is kept alive."""
    assert _is_known(value)
    try:
        return weakref.ref(value)
    except TypeError:
        return lambda: value


def remember(value: Any) -> Callable[[Any], bool]:
    """Returns a function that tells whether its argument is this object.

    An object of an unknown class gets no reference at all, so a later one at its address passes for it. A strong
    reference would keep a file open. A weak one dangles if the class is written in C and forgets to clear it, as
    ``torch.cuda.Stream`` does in some versions.
    """
    if _is_known(value):
        get_value = refer_to(value)
        return lambda other: get_value() is other
    address, cls = id(value), type(value)
    return lambda other: id(other) == address and type(other) is cls


class ValueProbe:
    """A cheap summary of a value at one moment. Two probes show whether the value has changed between them.

    Attributes:
        samples: Some elements of its tensors.
        checksum: Of its content. It is the same in each process.
        parts: Functions that recognize its tensors and plain objects, by their ``id``.
    """

    def __init__(self, value: Any, skipped_ids: set[int]):
        """Summarizes a value, without the objects for which ``identify`` gives one of ``skipped_ids``."""
        self.samples = b""
        self.checksum = 0
        self.parts: dict[int, Callable[[Any], bool]] = {}
        self._writes: list[tuple[int, int]] = []
        with suppress(Exception):  # A script may have any object, and another thread may change it.
            parts = list(itertools.islice(walk(value, skipped_ids), PARTS_MAX))
            tensors = [part for part in parts if issubclass(type(part), torch.Tensor)]
            self.parts = {id(part): remember(part) for part in (*tensors, *filter(is_plain_object, parts))}
            self._writes = [(identify(tensor), count_writes(tensor)) for tensor in tensors]
            self.checksum = checksum_text(list(map(summarize, parts)))
            self.samples = sample_tensors(tensor for tensor in tensors if tensor.grad_fn is None)
            self.checksum = zlib.crc32(self.samples, self.checksum)

    def differs(self, other: ValueProbe) -> bool:
        return self.checksum != other.checksum or self._writes != other._writes
