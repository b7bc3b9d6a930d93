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
from collections import UserString, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from pathlib import Path, PurePath
from typing import IO, Any

import torch

from nexus import _durable_file
from nexus._classes import is_class
from nexus._system import find_c_function
from nexus.errors import Corrupt, Invalid
from nexus.torch.core.model import cut, shards
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state.regions import CHUNK_BYTES, Regions, round_up

Keys = tuple[Any, ...]  # that lead to a value in a state
_MAGIC = b"NXSTATE\n"
#: Release 0.4.0 skips these as damaged: a base with gaps, and one that the worker has replaced by a newer one.
_MAGIC_OF_GAPS, _MAGIC_OF_NEWER_BASE = b"NXSTATE\2", b"NXSTATE\1"
_VERSION = 1
_OPTIONAL_BYTES_MIN = 1 << 20  # less is not worth a second copy
_HEADER = struct.Struct("<8sIIQQ")  # magic, version, CRC-32 of the rest, bytes of the description, bytes of the file
_ALIGNMENT = 64
_PIECE_BYTES = 1 << 20

_ITEMS_MAX = 4096  # a longer sequence of an unknown class may be a dataset
_CONSTANTS = (torch.dtype, torch.device, Enum, range, PurePath)
_warned: set[str] = set()  # of these kinds of values


@dataclass
class ScatteredTensor:
    """A tensor of which followers hold parts. own: the part of the leader. parts: each with its process, its number
    there, and its first element."""

    dtype: torch.dtype
    shape: tuple[int, ...]
    own: shards.Shard | None
    parts: list[tuple[int, int, int]] = field(default_factory=list)

    @property
    def nbytes(self) -> int:
        return math.prod(self.shape) * torch.empty(0, dtype=self.dtype, device="cpu").element_size()


@dataclass
class RegionSplit:
    """How a checkpoint is divided into the regions of regions.py.

    lean: the state without what is optional. bases: arrays of float32 in it, each with the elements of its parts.
    constants, others: tensors that the file has also if no state names them. The constants follow the bases, so they
    fill the same chunks in each file, and the masters get these once.
    """

    lean: dict[str, Any]
    bases: Sequence[tuple[torch.Tensor, Sequence[int]]] = ()
    suffices: bool = False  # as in Regions
    constants: Sequence[torch.Tensor] = ()
    others: Sequence[torch.Tensor] = ()


class StoredState(dict[str, Any]):
    """A state from a file. A follower that gets it reads that file itself."""

    regions: Regions | None = None

    def __init__(self, state: dict[str, Any], path: Path, read: Callable[[Path], dict[str, Any]]):
        super().__init__(state)
        self._source = read, (path,)

    def __reduce__(self) -> Any:
        return self._source


def _is_other_list(value: Any) -> bool:
    """Returns whether it is a list class of a library, such as fastai's ``L``."""
    is_builtin = isinstance(value, (list, tuple, deque, str, UserString, bytes, bytearray, memoryview, range))
    return isinstance(value, Sequence) and not is_builtin and len(value) <= _ITEMS_MAX


def plain(value: Any) -> Any:
    """Returns a copy of a state without functions and objects: some schedulers have these in their
    state. What is missing stays as the script has made it."""
    if isinstance(value, dict):
        copy = {key: plain(item) for key, item in value.items()}
        return {key: item for key, item in copy.items() if item is not plain}
    if isinstance(value, (list, tuple)) or _is_other_list(value):
        items = [plain(item) for item in value]
        return plain if any(item is plain for item in items) else tuple(items) if isinstance(value, tuple) else items
    if type(value).__module__ == "numpy" and not callable(value) and hasattr(value, "item"):
        return value if is_class(type(value), "numpy.ndarray") else value.item()
    if isinstance(value, (torch.Tensor, ScatteredTensor)) or type(value) in (
        bool,
        int,
        float,
        str,
        bytes,
        type(None),
        set,
        deque,
    ):
        return value
    kind = type(value).__name__
    if not (callable(value) or hasattr(value, "state_dict") or isinstance(value, _CONSTANTS) or kind in _warned):
        _warned.add(kind)
        log.warning(
            "a state contains an object of type %s, which is not saved: a restarted rank has it as the script "
            "has made it",
            kind,
        )
    return plain


def complete(saved: Any, present: Any) -> Any:
    """Undoes :func:`plain`. present: the state that the object has now. It gives what was left out, and the classes
    of lists."""
    if isinstance(saved, dict) and isinstance(present, dict):
        missing = {key: item for key, item in present.items() if key not in saved and plain(item) is plain}
        return {**{key: complete(item, present.get(key)) for key, item in saved.items()}, **missing}
    if type(saved) not in (list, tuple) or not (isinstance(present, (list, tuple)) or _is_other_list(present)):
        return saved
    items = type(saved)(map(complete, saved, present)) if len(saved) == len(present) else saved
    with suppress(TypeError, ValueError):  # the class needs other arguments
        return type(present)(items) if _is_other_list(present) else items
    return items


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
        find_c_function("madvise", ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)(
            start, end - start, mmap.MADV_DONTNEED
        )


def _pad(size: int) -> int:
    return -size % _ALIGNMENT


# ---- writing ------------------------------------------------------------------------------------------------------


def _locate(tensor: torch.Tensor) -> tuple[Any, ...]:
    return tensor.device, tensor.data_ptr(), tensor.dtype, tensor.shape, tensor.stride()


class _Describer(pickle.Pickler):
    """Encodes a state. Of a tensor it encodes only the type, the shape and the place.

    tensors: each with its offset. size: of them all. offsets: the same by the ``id`` of each in the state.
    parts: of the base, as in Regions. Here all offsets count from the first tensor.
    """

    def __init__(self, split: RegionSplit | None = None):
        self._out = io.BytesIO()
        super().__init__(self._out, protocol=4)
        self.tensors: list[tuple[torch.Tensor | ScatteredTensor, int]] = []
        self.size = 0
        self.offsets: dict[int, int] = {}
        self.parts: list[tuple[int, int]] = []
        self._offsets: dict[Any, int] = {}
        self._things: list[Any] = []  # no other object may get their ``id``
        for base, counts in split.bases if split else ():
            self._place_base(base, counts)
        self.base_size = self.size
        self._place_additions(split.constants if split else ())
        self.has_constants = self.size - self.base_size >= CHUNK_BYTES
        self.size = round_up(self.size) if self.has_constants else self.size
        self._place_additions(split.others if split else ())

    def _place_additions(self, tensors: Sequence[torch.Tensor]) -> None:
        for tensor in tensors:
            self._place(tensor, tensor, _locate(tensor), tensor.numel() * tensor.element_size())

    def _place_base(self, base: torch.Tensor, counts: Sequence[int]) -> None:
        self.offsets[id(base)], first = self.size, 0
        for count in counts:
            part = base[first : first + count]
            vars(part)["is_mapped"] = is_mapped(base)
            self.tensors.append((part, self.size))
            self.parts.append((self.offsets[id(base)] + 4 * first, 4 * count))
            self.size += round_up(4 * count)
            first += count

    def describe(self, state: dict[str, Any]) -> bytes:
        """A tensor keeps the place that an earlier call has given it."""
        start = self._out.tell()
        self.clear_memo()
        self.dump(plain(state))
        return self._out.getvalue()[start:]

    def persistent_id(self, thing: Any) -> Any:
        if isinstance(thing, deque):
            return "deque", plain(list(thing)), thing.maxlen
        if is_class(type(thing), "numpy.ndarray"):
            shareable = thing.flags.writeable and all(stride >= 0 for stride in thing.strides)
            return "array", torch.from_numpy(thing if shareable else thing.copy())
        if isinstance(thing, ScatteredTensor):
            return self._place(thing, thing, id(thing), thing.nbytes)
        if not isinstance(thing, torch.Tensor):
            return None
        if shards.is_sharded(thing):
            raise Invalid("the state has a sharded tensor in a deque or a set, where it cannot be saved: use a list")
        if thing.layout != torch.strided:
            return "sparse", thing.to_dense(), thing.sparse_dim() if thing.is_sparse else thing.dim()
        values = thing if is_mapped(thing) else shards.local(thing)
        # The processes have many equal tensors, and a state may have one of the additions.
        is_repeatable = type(values) is torch.Tensor and (replica.size > 1 or _locate(values) in self._offsets)
        key = _locate(values) if is_repeatable else id(values)
        return self._place(thing, values, key, values.numel() * values.element_size())

    def _place(self, thing: Any, tensor: torch.Tensor | ScatteredTensor, key: Any, size: int) -> Any:
        if id(thing) not in self.offsets and key not in self._offsets:
            self._offsets[key] = self.size
            self.tensors.append((tensor, self.size))
            self.size += size + _pad(size)
        self._things.append(thing)
        if id(thing) not in self.offsets:
            self.offsets[id(thing)] = self._offsets[key]
        return "tensor", str(tensor.dtype).split(".")[1], tuple(tensor.shape), self.offsets[id(thing)]


def _describe(state: dict[str, Any], split: RegionSplit | None) -> tuple[_Describer, bytes, Regions | None]:
    """Returns the places of the tensors, the pickles, and the regions if they are of any use."""
    if split:
        describer = _Describer(split)
        lean = describer.describe(split.lean)
        optional = describer.size = round_up(describer.size)
        whole = describer.describe(state)
        has_optional = describer.size - optional >= _OPTIONAL_BYTES_MIN
        if has_optional or describer.parts or describer.has_constants:
            pickles, index = whole + lean * has_optional, round_up(describer.size)
            start = round_up(_HEADER.size + len(pickles) + Regions.measure(len(describer.parts)))
            parts = [(start + offset, size) for offset, size in describer.parts]
            return (
                describer,
                pickles,
                Regions(
                    len(whole),
                    start,
                    start + describer.base_size,
                    start + (optional if has_optional else index),
                    start + index,
                    parts,
                    split.suffices,
                ),
            )
    describer = _Describer(split and replace(split, bases=()))
    return describer, describer.describe(state), None


def write_parts(tensors: Sequence[torch.Tensor], path: Path, parts: Sequence[tuple[int, int, int, int]]) -> None:
    """Writes the parts of this process into a file. Each has its process, its number, its first element, and the offset
    of the whole tensor."""
    with path.open("r+b") as file:
        for _, number, first, offset in (part for part in parts if part[0] == replica.process):
            tensor = tensors[number]
            file.seek(offset + first * tensor.element_size())
            for piece in cut(tensor) if tensor.numel() else ():
                file.write(
                    piece.detach()
                    .cpu()
                    .resolve_conj()
                    .resolve_neg()
                    .contiguous()
                    .view(-1)
                    .view(torch.uint8)
                    .numpy()
                    .data
                )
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
    tensor that is not optional, and the regions. It returns bytes that follow the tensors. split: permits regions.
    """

    def __init__(
        self,
        path: Path,
        state: dict[str, Any],
        steady: Sequence[torch.Tensor] = (),
        make_end: Callable[[dict[int, int], Regions | None], bytes] = lambda *_: b"",
        split: RegionSplit | None = None,
    ):
        self._path, self._partial = path, path.with_name(path.name + ".partial")
        describer, pickles, regions = _describe(state, split)
        self._regions, self._described = regions, regions.base - _HEADER.size if regions else len(pickles)
        start = _HEADER.size + self._described + _pad(_HEADER.size + self._described)
        end = make_end(
            {
                key: start + offset
                for key, offset in describer.offsets.items()
                if not regions or start + offset < regions.optional
            },
            regions,
        )
        self.size = (regions.index if regions else start + describer.size) + len(end)
        addresses = {tensor.data_ptr() for tensor in steady}
        are_bases_steady = all(base.data_ptr() in addresses for base, _ in (split.bases if split else ()))
        self._tensors: list[torch.Tensor] = []
        self._steady: list[tuple[int, int, int, int]] = []
        parts: list[tuple[int, int, int, int]] = []
        for tensor, offset in describer.tensors:
            own = tensor.own if isinstance(tensor, ScatteredTensor) else shards.Shard(tensor, 0, True)
            parts += [(*part, start + offset) for part in tensor.parts] if isinstance(tensor, ScatteredTensor) else []
            if own:
                is_steady = type(own.values) is torch.Tensor and own.values.data_ptr() in addresses
                is_steady = are_bases_steady if offset < describer.base_size else is_steady
                (self._steady if is_steady else parts).append((0, len(self._tensors), own.first, start + offset))
                self._tensors.append(own.values)
        path.parent.mkdir(parents=True, exist_ok=True)
        with self._deleting():
            with self._partial.open("wb") as file:
                file.write(_HEADER.pack(_MAGIC, _VERSION, 0, self._described, self.size) + pickles)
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
                if self._regions:
                    self._regions.seal(file)
                file.seek(_HEADER.size)
                magic, checksum = (
                    (_MAGIC_OF_GAPS, 0) if self._regions and self._regions.has_gaps else (_MAGIC, _checksum(file))
                )
                header = _HEADER.pack(magic, _VERSION, checksum, self._described, self.size)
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

    def __init__(self, data: mmap.mmap, closed: mmap.mmap, described: int, regions: Regions | None):
        """closed: a result of ``_map_closed``."""
        end = _HEADER.size + described
        first = _HEADER.size + (regions.described if regions and regions.is_lean else 0)
        super().__init__(io.BytesIO(data[first:end]))
        self._data, self._closed = data, closed
        self._start, self._closed_end = end + _pad(end), regions.optional if regions else 0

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
        data = self._closed if self._start + offset < self._closed_end else self._data
        return torch.frombuffer(data, dtype=dtype, count=math.prod(shape), offset=self._start + offset).view(shape)

    def find_class(self, module: str, name: str) -> Any:
        raise pickle.UnpicklingError(f"it contains {module}.{name}")


def _verify(file: IO[bytes], path: Path) -> tuple[int, Regions | None]:
    """Reads the whole file once. Returns the size of its description, and its regions."""
    header = file.read(_HEADER.size)
    if len(header) < _HEADER.size or not header.startswith((_MAGIC, _MAGIC_OF_GAPS, _MAGIC_OF_NEWER_BASE)):
        raise Corrupt(f"{path} is damaged: it does not begin like a state of Nexus")
    magic, version, expected, described, size = _HEADER.unpack(header)
    if version != _VERSION:
        raise Invalid(
            f"{path} has format {version}, and this release of Nexus reads format {_VERSION}: upgrade the "
            "Python package on this worker"
        )
    try:
        if regions := Regions.read(file, _HEADER.size + described, size):
            regions.has_newer_base = magic == _MAGIC_OF_NEWER_BASE
            regions.verify(file)
            return int(described), regions
    except ValueError as error:
        raise Corrupt(f"{path} is damaged: {error}") from None
    file.seek(_HEADER.size)
    checksum = _checksum(file)
    if file.tell() != size:
        raise Corrupt(f"{path} is damaged: it has {file.tell()} bytes instead of {size}")
    if checksum != expected:
        raise Corrupt(f"{path} is damaged: its checksum is wrong")
    return int(described), None


def _map_closed(file: IO[bytes], path: Path, regions: Regions | None) -> mmap.mmap:
    with regions.closing_gaps(file, path.parent) if regions else nullcontext(file) as closed:
        return mmap.mmap(closed.fileno(), 0, access=mmap.ACCESS_COPY)


def map_tensors(path: Path) -> mmap.mmap:
    """Returns a private mapping of an intact file, in which the offsets that ``make_end`` has got are valid."""
    with path.open("rb") as file:
        *_, described, size = _HEADER.unpack(file.read(_HEADER.size))
        return _map_closed(file, path, Regions.read(file, _HEADER.size + described, size))


def read_state(path: Path) -> StoredState:
    """Reads a state. Its tensors are a private mapping of the file: the program may change them, and the file may be
    deleted. Copy what stays in use, because the file takes space on the disk as long as one of them exists.

    Raises :class:`Corrupt` for a damaged file, :class:`Invalid` for one of a later release, and OSError."""
    with path.open("rb") as file:
        described, regions = _verify(file, path)
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
        closed = _map_closed(file, path, regions) if regions and regions.has_gaps else data
    try:
        state = _Reader(data, closed, described, regions).load()
    except Exception as error:  # pickle raises all kinds of errors for wrong bytes
        raise Corrupt(f"{path} is damaged: {error}") from error
    if not isinstance(state, dict):
        raise Corrupt(f"{path} is damaged: it contains no state")
    stored = StoredState(state, path, read_state)
    stored.regions = regions
    return stored
