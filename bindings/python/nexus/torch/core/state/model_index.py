"""The index at the end of a checkpoint, which says where the tensors of the common model are.

With it, the masters serve the model without running a pickle. docs/internals/disk-format.md describes the index, and
actors/protocol/messages/model_index.h reads it.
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
from typing import Any, NamedTuple

import torch

from nexus.group import FLOAT32_BYTES
from nexus.torch.core.model import ModelTensors, TensorsByName, abbreviate_names, count_floats
from nexus.torch.core.rank import Refusal, replica
from nexus.torch.core.state.export import ExportAdditions, Exporter
from nexus.torch.core.state.regions import Regions
from nexus.torch.core.state.state_file import map_tensors

#: The last bytes of a checkpoint: the size of its index, and the magic.
_TRAILER = struct.Struct("<Q8s")
_MAGIC = b"NXMODEL\n"
_TEXT_BYTES_MAX = 1000
#: The name that safetensors has for each dtype of torch.
_SAFETENSORS_DTYPES = {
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


def _find_safetensors_dtype(dtype: torch.dtype) -> str | None:
    """Returns the name of a dtype in safetensors, or None if safetensors lacks that dtype."""
    return _SAFETENSORS_DTYPES.get(str(dtype).removeprefix("torch."))


def _sanitize_text(text: str) -> str:
    """Shortens a text and replaces its control characters, because a master would otherwise refuse the index."""
    printable = "".join(character if character.isprintable() else " " for character in text)
    return printable.encode()[:_TEXT_BYTES_MAX].decode(errors="ignore")


@dataclass
class AggregatorParts:
    """The names and the version under which the aggregators have the base.

    Attributes:
        arrays: Each flat array of parameters, with the number of elements of each of its fragments, by name.
        timeline: The timeline, in an elastic job.
        step: The version of the fragments, in a fixed job.
    """

    arrays: Sequence[tuple[torch.Tensor, dict[str, int]]] = ()
    timeline: int = 0
    step: int = 0

    @property
    def series(self) -> int:
        """A checksum that says which weights on the aggregators are meant. It stays the same when they are updated."""
        fragment_sizes = [counts for _, counts in self.arrays]
        return zlib.crc32(repr([self.timeline, *fragment_sizes]).encode())

    def encode(self, regions: Regions) -> dict[str, Any]:
        """Returns the keys of a checkpoint's index that tell where the file has the base."""
        fragments: list[tuple[str, int]] = []
        for _, counts in self.arrays:
            fragments.extend(counts.items())
        return {
            "timeline": self.timeline,
            "step": self.step,
            "series": self.series,
            "optional": regions.optional,
            "parts": [
                {"name": name, "count": count, "offset": offset}
                for (name, count), (offset, _) in zip(fragments, regions.parts)
            ],
        }


class _TensorLocation(NamedTuple):
    """Where a checkpoint has the values of one tensor of the model.

    Attributes:
        source: The tensor in the saved state that contains the values.
        first_float: How many float32 numbers of ``source`` precede the values.
        template: A tensor with the shape and the dtype that the values have in the model.
    """

    source: Any
    first_float: int
    template: Any


@dataclass
class ModelIndex:
    """The index at the end of a checkpoint, which says where the file has each tensor of the model.

    Attributes:
        kind: The kind of training: "fixed", "elastic" or "synchronous".
        progress: The same number as ``run.progress``.
    """

    tensors: ModelTensors
    kind: str
    ranks: int
    progress: int
    loss: float | None
    lean: dict[str, Any]
    parts: AggregatorParts = field(default_factory=AggregatorParts)
    _locations: dict[str, _TensorLocation] = field(default_factory=dict)
    _additions: ExportAdditions = field(default_factory=ExportAdditions)

    def add_base(self, tensors: TensorsByName, base: torch.Tensor) -> None:
        """Records that the checkpoint has these weights one after the other in one flat float32 array, ``base``."""
        first_float = 0
        for name, tensor in tensors.items():
            self._locations[name] = _TensorLocation(base, first_float, tensor)
            first_float += count_floats(tensor)

    def add_unexchanged(self, own: Mapping[str, Any], untrained: Mapping[str, Any]) -> None:
        """Records where the checkpoint has ``Snapshot.own`` and the untrained state, which the ranks do not merge."""
        saved = {name: own.get(name) for name in self.tensors.local}
        for name in (*self.tensors.frozen, *self.tensors.extra):
            # These are the keys that UntrainedState may have given the tensor.
            keys = (name, name.replace(".", ":", 1), f"given {name}", f"entry {name}")
            saved[name] = next((untrained[key] for key in keys if key in untrained), own.get(name))
        locations = {
            name: _TensorLocation(tensor, 0, tensor) for name, tensor in saved.items() if hasattr(tensor, "dtype")
        }
        self._locations = {**locations, **self._locations}

    def add_export(self, export: Exporter) -> tuple[list[torch.Tensor], list[torch.Tensor]]:
        """Adds what only ``nexus job model`` needs to the index. Call this after all other tensors were added.

        Returns:
            Two lists of tensors that the file needs beside its state: the constants, which are the files of the model's
            folder and frozen parameters, and the tensors of the moving average.
        """
        additions = export.collect(self.tensors, set(self._locations))
        self._additions = additions
        for name, tensor in additions.frozen.items():
            self._locations[name] = _TensorLocation(tensor, 0, tensor)
        constants = [*additions.layout.files.values(), *additions.frozen.values()]
        return constants, list(additions.average.values())

    def _encode_variants(
        self, public_name: str, name: str, template: Any, offsets: Mapping[int, int]
    ) -> dict[str, Any]:
        """Returns the optional keys of a tensor's entry in the index.

        They tell how the tensor appears in the folder of the whole model or of an adapter, the offset of its moving
        average, and whether it is a constant.

        Args:
            public_name: The tensor's name in the exported model.
            name: Its name in ``self.tensors``.
        """
        additions = self._additions
        average = additions.average.get(name)
        has_average = average is not None and (average.shape, average.dtype) == (tuple(template.shape), template.dtype)
        variants = {
            "whole": additions.layout.names_in_model_file.get(public_name),
            "adapter": additions.layout.names_in_adapter_file.get(public_name),
            "average": offsets[id(average)] if has_average else None,
            "constant": True if name in additions.frozen else None,
        }
        return {key: value for key, value in variants.items() if value is not None}

    def _encode_folder(self, offsets: Mapping[int, int]) -> dict[str, Any]:
        """Returns the index keys for the exported model's small files, like config.json, and remarks for the user."""
        additions = self._additions
        files = [
            {"name": name, "offset": offsets[id(contents)], "size": len(contents)}
            for name, contents in additions.layout.files.items()
        ]
        return {
            "files": files,
            "left_out": _sanitize_text(additions.left_out),
            "folder_note": _sanitize_text("; ".join(additions.layout.notes)),
            "average": _sanitize_text(additions.average_name),
        }

    def _encode_tensors(self, offsets: Mapping[int, int]) -> list[dict[str, Any]]:
        """Returns an entry of the index for each tensor of the model that the file has, and safetensors can hold."""
        entries = []
        for public_name, name in self.tensors.public.items():
            location = self._locations.get(name)
            if location is None or id(location.source) not in offsets:
                continue
            template = location.template
            dtype = _find_safetensors_dtype(template.dtype)
            if not dtype:
                continue
            entries.append(
                {
                    "name": public_name,
                    "dtype": dtype,
                    "stored": dtype if template.dtype.is_complex else _find_safetensors_dtype(location.source.dtype),
                    "shape": list(template.shape),
                    "offset": offsets[id(location.source)] + FLOAT32_BYTES * location.first_float,
                    **self._encode_variants(public_name, name, template, offsets),
                }
            )
        return entries

    def encode(self, offsets: Mapping[int, int], regions: Regions | None, is_final: bool) -> bytes:
        """Returns the bytes that end a checkpoint: the index as JSON, and a trailer. Empty if no tensor is indexed.

        Args:
            offsets: The offset in the file of each saved tensor, by its ``id``.
        """
        entries = self._encode_tensors(offsets)
        index: dict[str, Any] = {"progress": self.progress, "saved_ms": time.time_ns() // 10**6}
        if self.loss is not None and math.isfinite(self.loss):
            index["loss"] = self.loss
        index.update({"final": is_final, "kind": self.kind, "ranks": self.ranks, "processes": replica.size})
        if regions:
            index.update(self.parts.encode(regions))
        index.update(self._encode_folder(offsets))
        index["tensors"] = entries
        text = json.dumps(index, separators=(",", ":")).encode()
        if not entries:
            return b""
        return text + _TRAILER.pack(len(text), _MAGIC)


def _view_tensor(mapping: mmap.mmap, entry: dict[str, Any]) -> torch.Tensor:
    """Returns the tensor that an entry of the index describes, as a view of the mapped checkpoint."""
    dtype = next(vars(torch)[name] for name, short_name in _SAFETENSORS_DTYPES.items() if short_name == entry["stored"])
    shape = entry["shape"]
    if 0 in shape:
        return torch.empty(shape, dtype=dtype, device="cpu")
    return torch.frombuffer(mapping, dtype=dtype, count=math.prod(shape), offset=entry["offset"]).view(shape)


def _read_tensor_entries(path: Path) -> list[dict[str, Any]] | None:
    """Returns the entries of the tensors in the index of a checkpoint, or None if the file has no index."""
    with path.open("rb") as file:
        mapping = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    index_bytes, magic = _TRAILER.unpack(mapping[-_TRAILER.size :])
    if magic != _MAGIC:
        return None
    index = json.loads(mapping[-_TRAILER.size - index_bytes : -_TRAILER.size])
    entries: list[dict[str, Any]] = index["tensors"]
    return entries


def _check_same_model(saved: TensorsByName, tensors: ModelTensors) -> None:
    """Raises :class:`Refusal` unless the model has all saved tensors, and each trained one is saved with its shape."""
    present = {**tensors.extra, **tensors.frozen, **tensors.local, **tensors.exchanged}
    learned = tensors.learned
    differing = []
    for name in {**learned, **saved}:
        is_missing = name not in saved or name not in present
        if is_missing or (name in learned and saved[name].shape != present[name].shape):
            differing.append(name)
    if differing:
        raise Refusal(
            f"the checkpoint is of another model: it differs in {abbreviate_names(differing)}. "
            "Continue with the model and the frozen parameters that the training had, or submit a new job"
        )


def read_model(path: Path, tensors: ModelTensors, with_constants: bool = False) -> TensorsByName | None:
    """Returns the model in an intact checkpoint, by the names of ``tensors``, as views of the file.

    Returns None for a checkpoint of release 0.3.0 or an earlier one, which has no index.

    Args:
        with_constants: Also return the frozen parameters that the training has not changed, as far as the file has them
            and their shapes fit.

    Raises:
        Refusal: The checkpoint is of another model.
    """
    entries = _read_tensor_entries(path)
    if entries is None:
        return None
    mapping = map_tensors(path)
    saved: dict[str, torch.Tensor] = {}
    for entry in entries:
        if "constant" not in entry:
            name = tensors.public.get(entry["name"], entry["name"])
            saved[name] = _view_tensor(mapping, entry)
    _check_same_model(saved, tensors)
    for entry in entries:
        if with_constants and "constant" in entry:
            name = tensors.public.get(entry["name"], "")
            values = _view_tensor(mapping, entry)
            if name in tensors.frozen and tensors.frozen[name].shape == values.shape:
                saved[name] = values
    return saved


#: A function that returns the index for the state of a checkpoint.
DescribeModel = Callable[[dict[str, Any]], ModelIndex]
