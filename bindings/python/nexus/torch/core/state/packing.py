"""Encodes the state of a rank as bytes, which another rank can decode safely."""

from __future__ import annotations

import io
import pickle
from collections import deque
from typing import Any

import torch

from nexus._classes import is_class
from nexus.torch.core.state.state_file import to_plain

#: Packed data begins with the size of its pickle, in this many bytes.
_SIZE_BYTES = 8


class _PackingPickler(pickle.Pickler):
    """A pickler that collects the tensors of a state in ``tensors``, so that ``torch.save`` can encode them."""

    def __init__(self, out: io.BytesIO):
        super().__init__(out)
        self.tensors: list[torch.Tensor] = []

    def persistent_id(self, value: Any) -> Any:
        """Returns what the pickle has in place of a deque, a numpy array or a tensor, and None for other values.

        Pickling these as usual would refer to their classes, which the unpickler refuses. A tensor becomes its index in
        ``tensors``.
        """
        if isinstance(value, deque):
            return "deque", to_plain(list(value)), value.maxlen
        if is_class(type(value), "numpy.ndarray"):
            return "array", torch.tensor(value, device="cpu")
        if not isinstance(value, torch.Tensor):
            return None
        self.tensors.append(value)
        return len(self.tensors) - 1


class _PackingUnpickler(pickle.Unpickler):
    """An unpickler that decodes only plain values and tensors, so that data from another rank cannot run code here."""

    def __init__(self, data: io.BytesIO, tensors: list[torch.Tensor]):
        super().__init__(data)
        self.tensors = tensors

    def persistent_load(self, persistent_id: Any) -> Any:
        """Returns the tensor, numpy array or deque for a result of ``_PackingPickler.persistent_id``."""
        if isinstance(persistent_id, int):
            return self.tensors[persistent_id]
        tag, contents, *arguments = persistent_id
        if tag == "array":
            return contents.numpy()
        return deque(contents, *arguments)

    def find_class(self, module: str, name: str) -> Any:
        """Refuses every class and function, because loading one could run code."""
        raise pickle.UnpicklingError(f"the state of a rank contains {module}.{name}")


def pack(state: dict[str, Any]) -> bytes:
    """Encodes a state of plain values and tensors as bytes: the size of a pickle, the pickle, and then the tensors."""
    pickled = io.BytesIO()
    pickler = _PackingPickler(pickled)
    pickler.dump(to_plain(state))
    packed = io.BytesIO()
    packed.write(len(pickled.getvalue()).to_bytes(_SIZE_BYTES, "little") + pickled.getvalue())
    torch.save(pickler.tensors, packed)
    return packed.getvalue()


def unpack(data: bytes) -> dict[str, Any]:
    """Decodes a result of :func:`pack`, with its tensors on the CPU. The data cannot run code."""
    pickle_end = _SIZE_BYTES + int.from_bytes(data[:_SIZE_BYTES], "little")
    tensors = torch.load(io.BytesIO(data[pickle_end:]), map_location="cpu", weights_only=True)
    state: dict[str, Any] = _PackingUnpickler(io.BytesIO(data[_SIZE_BYTES:pickle_end]), tensors).load()
    return state
