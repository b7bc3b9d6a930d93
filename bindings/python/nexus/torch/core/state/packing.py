"""Encodes the state of a rank as bytes, which another rank can decode safely."""

from __future__ import annotations

import io
import pickle
from collections import deque
from typing import Any

import torch

from nexus._classes import is_class
from nexus.torch.core.state.state_file import plain


class _Pickler(pickle.Pickler):
    """Encodes a state, and leaves its tensors to torch."""

    def __init__(self, out: io.BytesIO):
        super().__init__(out)
        self.tensors: list[torch.Tensor] = []

    def persistent_id(self, thing: Any) -> Any:
        if isinstance(thing, deque):
            return "deque", plain(list(thing)), thing.maxlen
        if is_class(type(thing), "numpy.ndarray"):
            return "array", torch.tensor(thing, device="cpu")
        if not isinstance(thing, torch.Tensor):
            return None
        self.tensors.append(thing)
        return len(self.tensors) - 1


class _Unpickler(pickle.Unpickler):
    """Decodes plain values only. So data from another rank can't run code here."""

    def __init__(self, data: io.BytesIO, tensors: list[torch.Tensor]):
        super().__init__(data)
        self.tensors = tensors

    def persistent_load(self, name: Any) -> Any:
        if isinstance(name, int):
            return self.tensors[name]
        return name[1].numpy() if name[0] == "array" else deque(*name[1:])

    def find_class(self, module: str, name: str) -> Any:
        raise pickle.UnpicklingError(f"the state of a rank contains {module}.{name}")


def pack(state: dict[str, Any]) -> bytes:
    """Encodes a state of plain values and tensors."""
    out, data = io.BytesIO(), io.BytesIO()
    pickler = _Pickler(out)
    pickler.dump(plain(state))
    data.write(len(out.getvalue()).to_bytes(8, "little") + out.getvalue())
    torch.save(pickler.tensors, data)
    return data.getvalue()


def unpack(data: bytes) -> dict[str, Any]:
    """Decodes a state."""
    end = 8 + int.from_bytes(data[:8], "little")
    tensors = torch.load(io.BytesIO(data[end:]), map_location="cpu", weights_only=True)
    state: dict[str, Any] = _Unpickler(io.BytesIO(data[8:end]), tensors).load()
    return state
