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
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path, PurePath
from typing import Any

import torch

from nexus import _durable_file
from nexus._system import find_c_function
from nexus.errors import Corrupt, Invalid
from nexus.torch.core.model import cut, shards
from nexus.torch.core.rank import log, replica

Keys = tuple[Any, ...]  # that lead to a value in a state
_MAGIC = b"NXSTATE\n"
_VERSION = 1
_HEADER = struct.Struct("<8sIIQQ")  # magic, version, CRC-32 of the rest, bytes of the description, bytes of the file
_ALIGNMENT = 64
_PIECE_BYTES = 1 << 20

_CONSTANTS = (torch.dtype, torch.device, Enum, range, PurePath)
_warned: set[str] = set()  # of these kinds of values


@dataclass
class Scattered:
    """A tensor of which followers hold parts. own: the part of the leader. parts: each with its process, its number
    there, and its first element."""

    dtype: torch.dtype
    shape: tuple[int, ...]
    own: shards.Shard | None
    parts: list[tuple[int, int, int]] = field(default_factory=list)

    @property
    def nbytes(self) -> int:
        return math.prod(self.shape) * torch.empty(0, dtype=self.dtype, device="cpu").element_size()


class Stored(dict[str, Any]):
    """A state from a file. A follower that gets it reads that file itself."""

    def __init__(self, state: dict[str, Any], path: Path, read: Callable[[Path], dict[str, Any]]):
        super().__init__(state)
        self._source = read, (path,)

    def __reduce__(self) -> Any:
        return self._source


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
    if isinstance(value, (torch.Tensor, Scattered)) or type(value) in (bool, int, float, str, bytes, type(None), set, deque):
        return value
    kind = type(value).__name__
    if not (callable(value) or hasattr(value, "state_dict") or isinstance(value, _CONSTANTS) or kind in _warned):
        _warned.add(kind)
        log.warning("a state contains an object of type %s, which is not saved: a restarted rank has it as the script "
                    "has made it", kind)
    return plain


def convert(value: Any, function: Callable[[Keys, Any], Any], kind: Any = torch.Tensor, path: Keys = ()) -> Any:
    """Returns a state in which a function has replaced each value of a kind."""
    if isinstance(value, dict):
        return {key: convert(item, function, kind, (*path, key)) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(convert(item, function, kind, (*path, index)) for index, item in enumerate(value))
    return function(path, value) if isinstance(value, kind) else value


def is_mapped(tensor: torch.Tensor) -> bool:
    """Returns whether loading.py has marked the tensor: it is an unchanged part of a file."""
    return bool(vars(tensor).get("is_mapped"))


def drop_pages(tensor: torch.Tensor) -> None:
    """Frees the memory of such a tensor, or of a part of it. It keeps its values."""
    start = -(-tensor.data_ptr() // mmap.PAGESIZE) * mmap.PAGESIZE
    end = (tensor.data_ptr() + tensor.numel() * tensor.element_size()) // mmap.PAGESIZE * mmap.PAGESIZE
    if start < end:
        find_c_function("madvise", ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)(start, end - start, mmap.MADV_DONTNEED)


def _pad(size: int) -> int:
    return -size % _ALIGNMENT


# ---- writing ------------------------------------------------------------------------------------------------------


class _Describer(pickle.Pickler):
    """Encodes a state. Of a tensor it encodes only the type, the shape and the place.

    tensors: each with its offset. size: of them all. offsets: the same by the ``id`` of each in the state.
    """

    def __init__(self, out: io.BytesIO):
        super().__init__(out, protocol=4)
        self.tensors: list[tuple[torch.Tensor | Scattered, int]] = []
        self.size = 0
        self.offsets: dict[int, int] = {}
        self._offsets: dict[Any, int] = {}

    def persistent_id(self, thing: Any) -> Any:
        if isinstance(thing, deque):
            return "deque", plain(list(thing)), thing.maxlen
        if type(thing).__name__ == "ndarray":
            shareable = thing.flags.writeable and all(stride >= 0 for stride in thing.strides)
            return "array", torch.from_numpy(thing if shareable else thing.copy())
        if isinstance(thing, Scattered):
            return self._place(thing, thing, id(thing), thing.nbytes)
        if not isinstance(thing, torch.Tensor):
            return None
        if shards.is_sharded(thing):
            raise Invalid("the state has a sharded tensor in a deque or a set, where it cannot be saved: use a list")
        if thing.layout != torch.strided:
            return "sparse", thing.to_dense(), thing.sparse_dim() if thing.is_sparse else thing.dim()
        values = thing if is_mapped(thing) else shards.local(thing)
        is_repeatable = replica.size > 1 and type(values) is torch.Tensor  # the processes have many equal tensors
        key = (values.device, values.data_ptr(), values.dtype, values.shape, values.stride()) if is_repeatable else id(values)
        return self._place(thing, values, key, values.numel() * values.element_size())

    def _place(self, thing: Any, tensor: torch.Tensor | Scattered, key: Any, size: int) -> Any:
        if key not in self._offsets:
            self._offsets[key] = self.size
            self.tensors.append((tensor, self.size))
            self.size += size + _pad(size)
        self.offsets[id(thing)] = self._offsets[key]
        return "tensor", str(tensor.dtype).split(".")[1], tuple(tensor.shape), self._offsets[key]


def write_parts(tensors: Sequence[torch.Tensor], path: Path, parts: Sequence[tuple[int, int, int, int]]) -> None:
    """Writes the parts of this process into a file. Each has its process, its number, its first element, and the offset
    of the whole tensor."""
    with path.open("r+b") as file:
        for _, number, first, offset in (part for part in parts if part[0] == replica.process):
            tensor = tensors[number]
            file.seek(offset + first * tensor.element_size())
            for piece in cut(tensor) if tensor.numel() else ():
                file.write(piece.detach().cpu().resolve_conj().resolve_neg().contiguous().view(-1).view(torch.uint8).numpy().data)
                if is_mapped(tensor):
                    drop_pages(piece)
            if is_mapped(tensor):
                drop_pages(tensor)  # the kernel has also mapped pages around each piece


def _checksum(file: Any) -> int:
    """Reads the rest of a file."""
    buffer, checksum = memoryview(bytearray(_PIECE_BYTES)), 0
    while count := file.readinto(buffer):
        checksum = zlib.crc32(buffer[:count], checksum)
    return checksum


def flush_files(*paths: Path) -> None:
    """Waits until files or folders are on the disk. Raises OSError."""
    for path in paths:
        _durable_file.flush(path)


class Draft:
    """A state on its way into a file. The constructor copies the tensors into PATH.partial, and then they may change.
    Another thread may do the rest. Each step raises OSError, and then deletes the file.

    steady: tensors that stay as they are until ``copy_steady``. make_end: gets the offsets in the file by the ``id`` of each
    tensor, and returns bytes that follow them.
    """

    def __init__(self, path: Path, state: dict[str, Any], steady: Sequence[torch.Tensor] = (),
                 make_end: Callable[[dict[int, int]], bytes] = lambda _: b""):
        self._path, self._partial, out = path, path.with_name(path.name + ".partial"), io.BytesIO()
        describer = _Describer(out)
        describer.dump(plain(state))
        self._described, start = out.tell(), _HEADER.size + out.tell() + _pad(_HEADER.size + out.tell())
        end = make_end({key: start + offset for key, offset in describer.offsets.items()})
        self.size, addresses = start + describer.size + len(end), {tensor.data_ptr() for tensor in steady}
        self._tensors: list[torch.Tensor] = []
        self._steady: list[tuple[int, int, int, int]] = []
        parts: list[tuple[int, int, int, int]] = []
        for tensor, offset in describer.tensors:
            own = tensor.own if isinstance(tensor, Scattered) else shards.Shard(tensor, 0, True)
            parts += [(*part, start + offset) for part in tensor.parts] if isinstance(tensor, Scattered) else []
            if own:
                is_steady = type(own.values) is torch.Tensor and own.values.data_ptr() in addresses
                (self._steady if is_steady else parts).append((0, len(self._tensors), own.first, start + offset))
                self._tensors.append(own.values)
        path.parent.mkdir(parents=True, exist_ok=True)
        with self._deleting():
            with self._partial.open("wb") as file:
                file.write(bytes(_HEADER.size) + out.getvalue())
                file.truncate(self.size)
                file.seek(self.size - len(end))
                file.write(end)
            self._copy(parts)
        self._tensors = self._tensors if self._steady else []

    def _copy(self, parts: list[tuple[int, int, int, int]]) -> None:
        has_followers = any(part[0] for part in parts)
        if has_followers:
            replica.order("write", self._partial, parts, is_question=True)
        try:
            write_parts(self._tensors, self._partial, parts)
        finally:
            if has_followers:
                replica.read_answers("write")

    @contextmanager
    def _deleting(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            with suppress(OSError):
                self._partial.unlink()
            raise

    def copy_steady(self) -> None:
        with self._deleting():
            self._copy(self._steady)
        self._tensors, self._steady = [], []

    def finish(self, flush: bool = True) -> None:
        """Flushes the file and renames it. So the path is whole or as before, also after a power failure. Without `flush`,
        a power failure may damage it."""
        self.copy_steady()
        with self._deleting():
            with self._partial.open("r+b") as file:
                file.seek(_HEADER.size)
                header = _HEADER.pack(_MAGIC, _VERSION, _checksum(file), self._described, self.size)
                file.seek(0)
                file.write(header)
            if flush:
                flush_files(self._partial)
            self._partial.replace(self._path)
        if flush:
            flush_files(self._path.parent, self._path.parent.parent)


def write_state(path: Path, state: dict[str, Any], flush: bool = True) -> None:
    """Makes a draft and finishes it. Creates the folder. Raises OSError."""
    Draft(path, state).finish(flush)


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
    checksum = _checksum(file)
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
    return Stored(state, path, read_state)
