"""The end of a checkpoint says where the tensors of the common model are. So masters serve the model without running a pickle.

docs/internals/disk-format.md describes it, and actors/protocol/messages/model_index.h reads it.
"""

from __future__ import annotations

import json
import math
import mmap
import struct
import time
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.model import ByName, Tensors, count_floats, name_some
from nexus.torch.core.rank import Refusal, replica
from nexus.torch.core.state.export import Additions, Export
from nexus.torch.core.state.regions import Regions
from nexus.torch.core.state.state_file import map_tensors

_END, _MAGIC = struct.Struct("<Q8s"), b"NXMODEL\n"
_NOTE_BYTES_MAX = 1000
#: The names of safetensors for those of torch.
_TYPES = {
    "bool": "BOOL",
    "uint8": "U8",
    "int8": "I8",
    "int16": "I16",
    "int32": "I32",
    "int64": "I64",
    "uint16": "U16",
    "uint32": "U32",
    "uint64": "U64",
    "float16": "F16",
    "bfloat16": "BF16",
    "float32": "F32",
    "float64": "F64",
    "complex64": "C64",
    "float8_e4m3fn": "F8_E4M3",
    "float8_e5m2": "F8_E5M2",
}


def _name_type(dtype: torch.dtype) -> str | None:
    return _TYPES.get(str(dtype).removeprefix("torch."))


def _make_note(text: str) -> str:
    """A master refuses an index with a longer text, or with control characters."""
    printable = "".join(one if one.isprintable() else " " for one in text)
    return printable.encode()[:_NOTE_BYTES_MAX].decode(errors="ignore")


@dataclass
class Parts:
    """Where the aggregators have the common parameters.

    arrays: each with the names and the elements of its fragments. timeline: of an elastic job.
    step: their version in a fixed one.
    """

    arrays: Sequence[tuple[torch.Tensor, dict[str, int]]] = ()
    timeline: int = 0
    step: int = 0

    @property
    def series(self) -> int:
        """A number that is equal for all versions of these fragments."""
        return zlib.crc32(repr([self.timeline, *(counts for _, counts in self.arrays)]).encode())

    def encode(self, regions: Regions) -> dict[str, Any]:
        named = [one for _, counts in self.arrays for one in counts.items()]
        return {
            "timeline": self.timeline,
            "step": self.step,
            "series": self.series,
            "optional": regions.optional,
            "parts": [
                {"name": name, "count": count, "offset": offset}
                for (name, count), (offset, _) in zip(named, regions.parts)
            ],
        }


@dataclass
class ModelIndex:
    """progress: as ``run.progress``. kind: fixed, elastic or synchronous.
    lean: the state without what may follow the model."""

    tensors: Tensors
    kind: str
    ranks: int
    progress: int
    loss: float | None
    lean: dict[str, Any]
    parts: Parts = field(default_factory=Parts)
    _places: dict[str, tuple[Any, int, Any]] = field(
        default_factory=dict
    )  # a value of the state, the first float in it, its like
    _additions: Additions = field(default_factory=Additions)

    def add_base(self, tensors: ByName, base: torch.Tensor) -> None:
        """These follow each other in an array of float32."""
        first = 0
        for name, tensor in tensors.items():
            self._places[name], first = (base, first, tensor), first + count_floats(tensor)

    def add(self, own: Mapping[str, Any], untrained: Mapping[str, Any]) -> None:
        """Takes the tensors that are in no base. untrained: a result of ``Untrained.read``."""
        found = {name: own.get(name) for name in self.tensors.own}
        for name in (*self.tensors.frozen, *self.tensors.extra):
            keys = name, name.replace(".", ":", 1), f"given {name}", f"entry {name}"
            found[name] = next((untrained[key] for key in keys if key in untrained), own.get(name))
        self._places = {**{name: (one, 0, one) for name, one in found.items() if hasattr(one, "dtype")}, **self._places}

    def complete(self, export: Export, is_permitted: bool = True) -> tuple[list[torch.Tensor], list[torch.Tensor]]:
        """Call it last. Returns the tensors that the file needs beside its state: constant ones, and others."""
        found = self._additions = export.find(self.tensors, set(self._places), is_permitted)
        self._places.update({name: (one, 0, one) for name, one in found.frozen.items()})
        return [*found.layout.files.values(), *found.frozen.values()], list(found.average.values())

    def _encode_variants(self, name: str, owner: str, like: Any, offsets: Mapping[int, int]) -> dict[str, Any]:
        found, average = self._additions, self._additions.average.get(owner)
        fits = average is not None and (average.shape, average.dtype) == (tuple(like.shape), like.dtype)
        variants = {
            "whole": found.layout.whole.get(name),
            "adapter": found.layout.adapter.get(name),
            "average": offsets[id(average)] if fits else None,
            "constant": owner in found.frozen or None,
        }
        return {key: value for key, value in variants.items() if value is not None}

    def _encode_folder(self, offsets: Mapping[int, int]) -> dict[str, Any]:
        found = self._additions
        return {
            "files": [
                {"name": name, "offset": offsets[id(one)], "size": len(one)} for name, one in found.layout.files.items()
            ],
            "left_out": _make_note(found.left_out),
            "folder_note": _make_note("; ".join(found.layout.notes)),
            "average": _make_note(found.average_name),
        }

    def encode(self, offsets: Mapping[int, int], regions: Regions | None, is_final: bool) -> bytes:
        """offsets: in the file, by the ``id`` of a value of the state."""
        entries = []
        for name, owner in self.tensors.public.items():
            source, first, like = self._places.get(owner, (None, 0, None))
            if id(source) in offsets and (dtype := _name_type(like.dtype)):
                entries.append(
                    {
                        "name": name,
                        "dtype": dtype,
                        "stored": dtype if like.dtype.is_complex else _name_type(source.dtype),
                        "shape": list(like.shape),
                        "offset": offsets[id(source)] + 4 * first,
                        **self._encode_variants(name, owner, like, offsets),
                    }
                )
        loss = {"loss": self.loss} if self.loss is not None and math.isfinite(self.loss) else {}
        text = json.dumps(
            {
                "progress": self.progress,
                "saved_ms": time.time_ns() // 10**6,
                **loss,
                "final": is_final,
                "kind": self.kind,
                "ranks": self.ranks,
                "processes": replica.size,
                **(self.parts.encode(regions) if regions else {}),
                **self._encode_folder(offsets),
                "tensors": entries,
            },
            separators=(",", ":"),
        ).encode()
        return text + _END.pack(len(text), _MAGIC) if entries else b""


def _view(data: mmap.mmap, stored: str, shape: list[int], offset: int, **_: Any) -> torch.Tensor:
    dtype = next(vars(torch)[name] for name, short in _TYPES.items() if short == stored)
    if 0 in shape:
        return torch.empty(shape, dtype=dtype, device="cpu")
    return torch.frombuffer(data, dtype=dtype, count=math.prod(shape), offset=offset).view(shape)


def read_model(path: Path, tensors: Tensors, with_constants: bool = False) -> ByName | None:
    """Returns the model in an intact checkpoint, by the names of these tensors. None: it is of release 0.3.0 or an earlier one.
    Raises :class:`Refusal` if it is another model. with_constants: also the frozen parameters that the training
    has not changed, as far as the file has them and they fit."""
    with path.open("rb") as file:
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    size, magic = _END.unpack(data[-_END.size :])
    if magic != _MAGIC:
        return None
    entries = json.loads(data[-_END.size - size : -_END.size])["tensors"]
    data = map_tensors(path)
    present, found = {**tensors.extra, **tensors.frozen, **tensors.own, **tensors.exchanged}, dict[str, torch.Tensor]()
    for name, values in ((one["name"], _view(data, **one)) for one in entries if "constant" not in one):
        found[tensors.public.get(name, name)] = values
    others = [
        name
        for name in {**tensors.learned, **found}
        if name not in found
        or name not in present
        or name in tensors.learned
        and found[name].shape != present[name].shape
    ]
    if others:
        raise Refusal(
            f"the checkpoint is of another model: it differs in {name_some(others)}. Continue with the model and the "
            "frozen parameters that the training had, or submit a new job"
        )
    for entry in (one for one in entries if with_constants and "constant" in one):
        name, values = tensors.public.get(entry["name"], ""), _view(data, **entry)
        if name in tensors.frozen and tensors.frozen[name].shape == values.shape:
            found[name] = values
    return found


Describe = Callable[[dict[str, Any]], ModelIndex]
