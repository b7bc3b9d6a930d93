"""Turns a value of the script into plain values and tensors, and back. Decoding runs no code of the script.

A plain value stays as it is. Anything else is a tuple that begins with a tag: see docs/internals/disk-format.md.
"""

from __future__ import annotations

import builtins
import functools
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterator
from typing import Any

import torch

from nexus._classes import is_a
from nexus.torch.auto import process
from nexus.torch.auto.probe import CONTAINERS, belongs_to_script, checksum_text, is_numpy, is_plain_object
from nexus.torch.core.state import loading
from nexus.torch.core.state.named_state import PLAIN_TYPES, find_generator_methods

#: A smaller tensor is copied at once: the next run of a CUDA graph overwrites its outputs.
_COPIED_BYTES_MAX = 1 << 12
#: The most tensors, containers and objects of one value.
_PARTS_MAX = 20_000
_NUMBER_BYTES = 9
_CLASSES: dict[str, Any] = {cls.__name__: cls for cls in (*CONTAINERS, Counter, OrderedDict, defaultdict, torch.Size)}
_FACTORIES = ("list", "dict", "set", "int", "float")
#: Stands for what is saved elsewhere, or cannot be saved. The restarted script must have it at the same place.
LEFT_OUT = ("left out",)


class UnusableError(Exception):
    """A value cannot be saved or restored."""


def _replace_arrays(state: Any) -> Any:
    """Returns the state of a random generator with lists: a state file has no arrays of unsigned integers."""
    if isinstance(state, dict):
        return {key: _replace_arrays(item) for key, item in state.items()}
    return state.tolist() if is_numpy(state) else state


class Encoder:
    """Encodes one value. Its tensors are not copied.

    Attributes:
        size: About the bytes of the result.
        sizes: The numbers of elements of its tensors and arrays.
        is_whole: Nothing is left out.
        has_unknown: Something is left out that Nexus does not save in another way.
        has_graph: A tensor is part of a graph of autograd.
    """

    def __init__(self, is_saved: Callable[[Any], bool], is_initial: Callable[[Any], bool], bytes_max: int):
        """``is_initial`` says whether an object was there before the training. It is then restored in place."""
        self._is_saved = is_saved
        self._is_initial = is_initial
        self._bytes_max = bytes_max
        self._ancestors: set[int] = set()
        self._parts = 0
        self.size = 0
        self.sizes: Counter[int] = Counter()
        self.is_whole = True
        self.has_unknown = False
        self.has_graph = False

    def _count(self, size: int) -> None:
        self.size += size
        if self.size > self._bytes_max or self._parts > _PARTS_MAX:
            raise UnusableError

    def encode(self, value: Any) -> Any:
        cls = type(value)
        if cls in PLAIN_TYPES:
            self._count(len(value) if cls in (str, bytes) else _NUMBER_BYTES)
            return value
        self._parts += 1
        if id(value) in self._ancestors or self._is_saved(value):
            return self._leave_out(is_known=True)
        if cls in (torch.Tensor, torch.nn.Parameter):
            return self._encode_tensor(value)
        if is_numpy(value):
            return self._encode_array(value)
        if methods := find_generator_methods(value):
            state = _replace_arrays(methods.get_state(value))
            return "generator", bytes(state) if is_a(value, torch.Generator) else state
        self._ancestors.add(id(value))
        encoded = self._encode_holder(value)
        self._ancestors.remove(id(value))
        return encoded

    def _leave_out(self, is_known: bool = False) -> Any:
        self.has_unknown |= not is_known
        self.is_whole = False
        return LEFT_OUT

    def _encode_tensor(self, tensor: torch.Tensor) -> Any:
        if tensor.is_meta or tensor.is_quantized or tensor.layout != torch.strided:
            return self._leave_out()
        size = tensor.numel() * tensor.element_size()
        self._count(size)
        self.has_graph |= tensor.grad_fn is not None
        is_initial = self._is_initial(tensor)
        saved = tensor.detach() if tensor.requires_grad else tensor
        self.sizes[tensor.numel()] += 1
        is_copied = size <= _COPIED_BYTES_MAX and not is_initial
        return "tensor", saved.clone() if is_copied else saved, tensor.device.type, is_initial

    def _encode_array(self, array: Any) -> Any:
        if not array.shape:
            return self.encode(array.item())
        if not (array.dtype.kind in "bif" or array.dtype == "uint8") or array.itemsize > 8:
            return self._leave_out()
        self._count(array.nbytes)
        self.sizes[array.size] += 1
        return "array", array, self._is_initial(array)

    def _encode_holder(self, value: Any) -> Any:
        """Encodes a container or a plain object. Its ``id`` tells which of the results are one object."""
        cls = type(value)
        class_name = cls.__module__, cls.__qualname__
        if is_a(value, torch.nn.Module):
            return "module", self.encode(dict(value.state_dict()))
        if is_a(value, dict):
            contents: Any = [(self.encode(key), self.encode(item)) for key, item in value.items()]
            detail = getattr(getattr(value, "default_factory", None), "__name__", None)
            return "dict", contents, class_name, id(value), self._is_initial(value), detail
        if is_a(value, CONTAINERS):
            self._count(len(value))
            contents = list(map(self.encode, value))
            return "items", contents, class_name, id(value), self._is_initial(value), getattr(value, "maxlen", None)
        if is_plain_object(value):
            contents = {name: self.encode(item) for name, item in vars(value).items()}
            return "object", contents, class_name, id(value), self._is_initial(value), None
        if callable(value) or is_a(value, (torch.device, torch.dtype)):
            return LEFT_OUT  # It has no state.
        return self._leave_out()


def is_new_dict(encoded: Any) -> bool:
    """Returns whether an encoded value is a dict that the training has made."""
    return isinstance(encoded, tuple) and encoded[0] == "dict" and not encoded[4]


def pair_lists(present: Any, encoded: Any) -> Iterator[tuple[Any, list[Any]]]:
    """Yields each list and deque in a value, its dicts and its objects, with the encoded items at the same place."""
    tag, contents, *_ = encoded if isinstance(encoded, tuple) and len(encoded) > 1 else (None, None)
    if tag == "items" and type(present) in (list, deque):
        yield present, contents
    elif (tag == "dict" and is_a(present, dict)) or (tag == "object" and is_plain_object(present)):
        holder, pairs = (present, contents) if tag == "dict" else (vars(present), contents.items())
        for key, item in pairs:
            if type(key) is str:
                yield from pair_lists(holder.get(key), item)


def _find_class(class_name: tuple[str, str], present: Any) -> Any:
    """Returns the class of the present value, a usual container, or a class of the script. It imports nothing."""
    module, name = class_name
    if (type(present).__module__, type(present).__qualname__) == (module, name):
        return type(present)
    if name in _CLASSES and _CLASSES[name].__module__ == module:
        return _CLASSES[name]
    found = functools.reduce(lambda outer, part: getattr(outer, part, None), name.split("."), sys.modules.get(module))
    if not isinstance(found, type) or not belongs_to_script(found):
        raise UnusableError
    return found


class Decoder:
    """Decodes the values of one saved state. Values that were one object are one again."""

    def __init__(self, find_device: Callable[[str], torch.device | str]):
        self._find_device = find_device
        self._made: dict[int, Any] = {}

    def decode(self, saved: Any, present: Any, in_place: bool = False) -> Any:
        """Returns the saved value. It changes ``present`` if the training has changed that object, or ``in_place``."""
        if not isinstance(saved, tuple):
            is_time = type(saved) is float and type(present) is float and process.find_clock_roles(present)
            return present if is_time else saved
        tag, *details = saved
        if tag in ("dict", "items", "object"):
            contents, class_name, identity, is_initial, detail = details
            if identity not in self._made:
                cls = _find_class(class_name, present)
                decoders: dict[str, Callable[..., Any]] = {
                    "dict": self._decode_dict,
                    "items": self._decode_items,
                    "object": self._decode_object,
                }
                target = present if (is_initial or in_place) and type(present) is cls else None
                self._made[identity] = decoders[tag](contents, present, cls, target, detail)
            return self._made[identity]
        if tag == "tensor":
            return self._decode_tensor(present, *details)
        if tag == "array":
            return self._decode_array(present, *details)
        if tag == "module" and is_a(present, torch.nn.Module):
            loading.load_into(present, self.decode(details[0], dict(present.state_dict())))
        elif tag == "generator" and (methods := find_generator_methods(present)):
            methods.set_state(present, list(details[0]) if isinstance(details[0], bytes) else details[0])
        elif saved != LEFT_OUT or present is None:
            raise UnusableError
        return present

    def _decode_tensor(self, present: Any, tensor: torch.Tensor, device_type: str, is_initial: bool) -> torch.Tensor:
        is_tensor = is_a(present, torch.Tensor)
        is_writable = is_initial and is_tensor and not present.is_inference()
        if is_writable and (present.shape, present.dtype) == (tensor.shape, tensor.dtype):
            return loading.copy(present, tensor)
        device = present.device if is_tensor and present.device.type == device_type else self._find_device(device_type)
        return loading.copy(torch.empty_like(tensor, device=device), tensor)

    def _decode_array(self, present: Any, array: Any, is_initial: bool) -> Any:
        if not (is_initial and is_numpy(present) and present.shape == array.shape):
            return array.copy()
        present[...] = array
        return present

    def _decode_dict(self, pairs: Any, present: Any, cls: Any, target: Any, factory: str | None) -> Any:
        former = present if is_a(present, dict) else {}
        keys = [self.decode(key, None) for key, _ in pairs]
        items = [self.decode(item, former.get(key)) for key, (_, item) in zip(keys, pairs)]
        if target is None:
            target = cls.__new__(cls)
            if isinstance(target, defaultdict) and factory:
                is_builtin = factory in _FACTORIES
                target.default_factory = vars(builtins)[factory] if is_builtin else present.default_factory
        target.clear()
        for key, item in zip(keys, items):  # update() would add to a Counter.
            target[key] = item
        return target

    def _decode_items(self, contents: Any, present: Any, cls: Any, target: Any, maxlen: int | None) -> Any:
        former = dict(enumerate(present)) if is_a(present, CONTAINERS) else {}
        items = [self.decode(item, former.get(index)) for index, item in enumerate(contents)]
        if issubclass(cls, tuple):
            return cls(items) if cls in (tuple, torch.Size) else tuple.__new__(cls, items)
        if target is None:
            target = deque(maxlen=maxlen) if cls is deque else cls.__new__(cls)
        target.clear()
        (target.update if isinstance(target, set) else target.extend)(items)
        return target

    def _decode_object(self, contents: Any, present: Any, cls: Any, target: Any, _: None) -> Any:
        former = vars(present) if type(present) is cls else {}
        attributes = {name: self.decode(item, former.get(name)) for name, item in contents.items()}
        if target is None:
            target = cls.__new__(cls)
        vars(target).update(attributes)
        return target


def reseed(generator: Any, saved: Any, own_checksum: int) -> bool:
    """Gives a random generator new numbers instead of those of another rank. Returns False for other values."""
    methods = find_generator_methods(generator)
    if methods:
        methods.seed(generator, checksum_text((saved, own_checksum)))
    return methods is not None
