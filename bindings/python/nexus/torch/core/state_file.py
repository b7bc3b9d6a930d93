"""A state of plain values and tensors in a file. Writing and reading need no copy of the tensors.

docs/internals/disk-format.md describes the format."""

from __future__ import annotations

import ctypes
import io
import math
import mmap
import pickle
import struct
import zlib
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from pathlib import Path, PurePath
from typing import Any, BinaryIO

import torch

from nexus import _durable_file
from nexus.errors import Corrupt, Invalid
from nexus.torch.core.messages import log

_MAGIC = b"NXSTATE\n"
_VERSION = 1
_HEADER = struct.Struct("<8sIIQQ")  # magic, version, CRC-32 of the rest, bytes of the description, bytes of the file
_ALIGNMENT = 64
_PIECE_BYTES = 1 << 20

_madvise = ctypes.CDLL(None).madvise
_madvise.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
_CONSTANTS = (torch.dtype, torch.device, Enum, range, PurePath)
_warned: set[str] = set()  # of these kinds of values


def plain(value: Any) -> Any:
    """Returns a copy of a state without functions and objects: some schedulers have these in their
    state. What is missing stays as the script has made it."""
    if isinstance(value, dict):
        copy = {key: plain(item) for key, item in value.items()}
        return {key: item for key, item in copy.items() if item is not plain}
    if isinstance(value, (list, tuple)):
        items = [plain(item) for item in value]
        return plain if any(item is plain for item in items) else items if isinstance(value, list) else tuple(items)
    if type(value).__module__ == "numpy" and not callable(value) and hasattr(value, "item"):
        return value if type(value).__name__ == "ndarray" else value.item()
    if isinstance(value, torch.Tensor) or type(value) in (bool, int, float, str, bytes, type(None), set, deque):
        return value
    kind = type(value).__name__
    if not (callable(value) or hasattr(value, "state_dict") or isinstance(value, _CONSTANTS) or kind in _warned):
        _warned.add(kind)
        log.warning("a state contains an object of type %s, which is not saved: a restarted rank has it as the script "
                    "has made it", kind)
    return plain


def is_mapped(tensor: torch.Tensor) -> bool:
    """Returns whether mapped.py has marked the tensor: it is an unchanged part of a file."""
    return bool(vars(tensor).get("is_mapped"))


def drop_pages(tensor: torch.Tensor) -> None:
    """Frees the memory of such a tensor, or of a part of it. It keeps its values."""
    start = -(-tensor.data_ptr() // mmap.PAGESIZE) * mmap.PAGESIZE
    end = (tensor.data_ptr() + tensor.numel() * tensor.element_size()) // mmap.PAGESIZE * mmap.PAGESIZE
    if start < end:
        _madvise(start, end - start, mmap.MADV_DONTNEED)


def _pad(size: int) -> int:
    return -size % _ALIGNMENT


# ---- writing ------------------------------------------------------------------------------------------------------


class _Describer(pickle.Pickler):
    """Encodes a state. Of a tensor it encodes only the type, the shape and the place."""

    def __init__(self, out: io.BytesIO):
        super().__init__(out, protocol=4)
        self.tensors: list[torch.Tensor] = []
        self._size = 0

    def persistent_id(self, thing: Any) -> Any:
        if isinstance(thing, deque):
            return "deque", plain(list(thing)), thing.maxlen
        if type(thing).__name__ == "ndarray":
            shareable = thing.flags.writeable and all(stride >= 0 for stride in thing.strides)
            return "array", torch.from_numpy(thing if shareable else thing.copy())
        if not isinstance(thing, torch.Tensor):
            return None
        if thing.layout != torch.strided:
            return "sparse", thing.to_dense(), thing.sparse_dim() if thing.is_sparse else thing.dim()
        offset, size = self._size, thing.numel() * thing.element_size()
        self._size += size + _pad(size)
        self.tensors.append(thing if is_mapped(thing) else thing.detach())
        return "tensor", str(thing.dtype).split(".")[1], tuple(thing.shape), offset


def cut(tensor: torch.Tensor) -> Iterator[torch.Tensor]:
    """Yields views of at most 1 MiB, in the order of the elements."""
    most = _PIECE_BYTES // tensor.element_size()
    if tensor.numel() <= most:
        yield tensor
    elif tensor.is_contiguous():
        yield from torch.split(tensor.view(-1), most)
    elif tensor[0].numel() <= most:
        yield from torch.split(tensor, most // tensor[0].numel())
    else:
        for row in tensor:
            yield from cut(row)


def _encode(description: bytes, tensors: list[torch.Tensor]) -> Iterator[bytes | memoryview]:
    """Yields what follows the header. Each piece passes one buffer: so it may come from a GPU, and its checksum is
    right even if another thread changes the tensor."""
    yield description + bytes(_pad(_HEADER.size + len(description)))
    buffer = bytearray(_PIECE_BYTES)
    for tensor in tensors:
        for piece in cut(tensor) if tensor.numel() else ():
            torch.frombuffer(buffer, dtype=piece.dtype, count=piece.numel()).view(piece.shape).copy_(piece)
            yield memoryview(buffer)[:piece.numel() * piece.element_size()]
            if is_mapped(tensor):
                drop_pages(piece)
        if is_mapped(tensor):
            drop_pages(tensor)  # the kernel has also mapped pages around each piece
        yield bytes(_pad(tensor.numel() * tensor.element_size()))


def _write(file: BinaryIO, state: dict[str, Any]) -> None:
    out = io.BytesIO()
    describer = _Describer(out)
    describer.dump(plain(state))
    checksum = 0
    file.seek(_HEADER.size)
    for piece in _encode(out.getvalue(), describer.tensors):
        checksum = zlib.crc32(piece, checksum)
        file.write(piece)
    header = _HEADER.pack(_MAGIC, _VERSION, checksum, out.tell(), file.tell())
    file.seek(0)
    file.write(header)


def flush_files(*paths: Path) -> None:
    """Waits until files or folders are on the disk. Raises OSError."""
    for path in paths:
        _durable_file.flush(path)


def write_state(path: Path, state: dict[str, Any], flush: bool = True) -> None:
    """Writes a state to PATH.partial, flushes it and renames it. So `path` is whole or as before, also after a power
    failure. Without `flush`, a power failure may damage it. Creates the folder. Raises OSError."""
    partial = path.with_name(path.name + ".partial")
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        with partial.open("wb") as file:
            _write(file, state)
        if flush:
            flush_files(partial)
        partial.replace(path)
    finally:
        with suppress(OSError):
            partial.unlink()
    if flush:
        flush_files(path.parent, path.parent.parent)


# ---- reading ------------------------------------------------------------------------------------------------------


class _Reader(pickle.Unpickler):
    """Decodes plain values only. So a file from another rank can't run code here."""

    def __init__(self, data: mmap.mmap, described: int):
        end = _HEADER.size + described
        super().__init__(io.BytesIO(data[_HEADER.size:end]))
        self._data = data
        self._start = end + _pad(end)

    def persistent_load(self, name: Any) -> Any:
        kind, *arguments = name
        if kind == "deque":
            return deque(*arguments)
        if kind == "array":
            return arguments[0].numpy()
        if kind == "sparse":
            return arguments[0].to_sparse(*arguments[1:])  # earlier releases have not saved the dimensions
        type_name, shape, offset = arguments
        dtype = vars(torch).get(type_name)
        if not isinstance(dtype, torch.dtype):
            raise pickle.UnpicklingError(f"this PyTorch has no type {type_name}")
        if 0 in shape:
            return torch.empty(shape, dtype=dtype, device="cpu")
        return torch.frombuffer(self._data, dtype=dtype, count=math.prod(shape),
                                offset=self._start + offset).view(shape)

    def find_class(self, module: str, name: str) -> Any:
        raise pickle.UnpicklingError(f"it contains {module}.{name}")


def _verify(file: io.BufferedReader, path: Path) -> int:
    """Reads the whole file once. Returns the size of its description."""
    header = file.read(_HEADER.size)
    if len(header) < _HEADER.size or not header.startswith(_MAGIC):
        raise Corrupt(f"{path} is damaged: it does not begin like a state of Nexus")
    _, version, expected, described, size = _HEADER.unpack(header)
    if version != _VERSION:
        raise Invalid(f"{path} has format {version}, and this release of Nexus reads format {_VERSION}: upgrade the "
                      "Python package on this worker")
    buffer, checksum = memoryview(bytearray(_PIECE_BYTES)), 0
    while count := file.readinto(buffer):
        checksum = zlib.crc32(buffer[:count], checksum)
    if file.tell() != size:
        raise Corrupt(f"{path} is damaged: it has {file.tell()} bytes instead of {size}")
    if checksum != expected:
        raise Corrupt(f"{path} is damaged: its checksum is wrong")
    return int(described)


def read_state(path: Path) -> dict[str, Any]:
    """Reads a state. Its tensors are a private mapping of the file: the program may change them, and the file may be
    deleted. Copy what stays in use, because the file takes space on the disk as long as one of them exists.

    Raises :class:`Corrupt` for a damaged file, :class:`Invalid` for one of a later release, and OSError."""
    with path.open("rb") as file:
        described = _verify(file, path)
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    try:
        state = _Reader(data, described).load()
    except Exception as error:  # pickle raises all kinds of errors for wrong bytes
        raise Corrupt(f"{path} is damaged: {error}") from error
    if not isinstance(state, dict):
        raise Corrupt(f"{path} is damaged: it contains no state")
    return state
