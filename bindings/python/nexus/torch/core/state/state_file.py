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
from typing import IO, Any, NamedTuple

import torch

from nexus import _durable_file
from nexus._classes import is_class
from nexus._system import find_c_function
from nexus.errors import Corrupt, Invalid
from nexus.group import FLOAT32_BYTES
from nexus.torch.core.model import shards, split_into_pieces
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state.regions import CHUNK_BYTES, Regions, round_up_to_chunk

#: The keys and indices that lead to a value in a nested state.
Keys = tuple[Any, ...]
#: A part of a tensor that one process writes: the process, the index of the part among the tensors of that process, its
#: first element in the whole tensor, and the offset of the whole tensor in the file. The leader sends it to followers.
_PartToWrite = tuple[int, int, int, int]
_LEADER = 0

_MAGIC = b"NXSTATE\n"
# Release 0.4.0 skips files with the next two magics as damaged.
#: The base has gaps between its parts.
_MAGIC_OF_GAPS = b"NXSTATE\2"
#: The worker has replaced the base by a newer one.
_MAGIC_OF_NEWER_BASE = b"NXSTATE\1"
_VERSION = 1
#: The magic, the version, the CRC-32 of the rest, the bytes of the description, and the bytes of the file.
_HEADER = struct.Struct("<8sIIQQ")
#: A smaller optional region is not worth a second copy to the masters.
_OPTIONAL_BYTES_MIN = 1 << 20
_ALIGNMENT = 64
_PIECE_BYTES = 1 << 20

#: A longer sequence of an unknown class may be a dataset.
_ITEMS_MAX = 4096
#: Values of exactly these types are saved as they are.
_SAVED_TYPES = (bool, int, float, str, bytes, type(None), set, deque)
#: Values of these types do not change, so they are left out without a warning.
_CONSTANT_TYPES = (torch.dtype, torch.device, Enum, range, PurePath)
#: The class names of which the log has said that they are not saved.
_warned_classes: set[str] = set()


@dataclass
class ScatteredTensor:
    """A placeholder for a tensor whose values are in several processes of a replica, or only in a follower.

    Attributes:
        leader_shard: The part that the leader writes, if any.
        follower_parts: For each part that a follower writes: its process, its index among the tensors of that process,
            and its first element in the whole tensor.
    """

    dtype: torch.dtype
    shape: tuple[int, ...]
    leader_shard: shards.Shard | None
    follower_parts: list[tuple[int, int, int]] = field(default_factory=list)

    @property
    def nbytes(self) -> int:
        """The size of the whole tensor."""
        element_bytes = torch.empty(0, dtype=self.dtype, device="cpu").element_size()
        return math.prod(self.shape) * element_bytes


@dataclass
class RegionSplit:
    """The plan for dividing a checkpoint into the regions of regions.py.

    Attributes:
        lean: The state without its optional values.
        bases: The flat float32 arrays in the state, each with the number of elements of each of its parts.
        constants: Tensors that never change, and that the file has even if no state names them. They follow the bases,
            so they fill the same chunks in each file, and the masters get these chunks once.
        others: Further tensors that the file has even if no state names them.
    """

    lean: dict[str, Any]
    bases: Sequence[tuple[torch.Tensor, Sequence[int]]] = ()
    lean_suffices: bool = False
    constants: Sequence[torch.Tensor] = ()
    others: Sequence[torch.Tensor] = ()


class StoredState(dict[str, Any]):
    """A state that was read from a file. A follower that gets it from the leader reads that file itself."""

    regions: Regions | None = None

    def __init__(self, state: dict[str, Any], path: Path, read: Callable[[Path], dict[str, Any]]):
        """Wraps a state, and remembers its file and the function ``read`` with which another process can read it."""
        super().__init__(state)
        self._path = path
        self._read_file = read

    def __reduce__(self) -> Any:
        """Pickles the state as a call that reads its file, so that no tensor is sent to another process."""
        return self._read_file, (self._path,)


def _is_library_list(value: Any) -> bool:
    """Returns whether the value is a short sequence of a library's own class, such as fastai's ``L``."""
    is_builtin = isinstance(value, (list, tuple, deque, str, UserString, bytes, bytearray, memoryview, range))
    return isinstance(value, Sequence) and not is_builtin and len(value) <= _ITEMS_MAX


def _warn_of_unsaved_object(value: Any) -> None:
    """Warns once for each class that its objects are not saved. Functions, stateful objects and constants are quiet."""
    if callable(value) or hasattr(value, "state_dict") or isinstance(value, _CONSTANT_TYPES):
        return
    class_name = type(value).__name__
    if class_name not in _warned_classes:
        _warned_classes.add(class_name)
        log.warning(
            "a state contains an object of type %s, which is not saved: a restarted rank has it as the script "
            "has made it",
            class_name,
        )


def to_plain(value: Any) -> Any:
    """Returns a copy of a state without functions and objects, which cannot be saved. Tensors are not copied.

    Some schedulers have such values in their state. A dict loses their keys, and a list that has one is left out as a
    whole: the result is then ``_LEFT_OUT``. After a restart, what is missing stays as the script has made it.
    """
    if isinstance(value, dict):
        copy = {key: to_plain(item) for key, item in value.items()}
        return {key: item for key, item in copy.items() if item is not _LEFT_OUT}
    if isinstance(value, (list, tuple)) or _is_library_list(value):
        items = [to_plain(item) for item in value]
        if any(item is _LEFT_OUT for item in items):
            return _LEFT_OUT
        return tuple(items) if isinstance(value, tuple) else items
    if type(value).__module__ == "numpy" and not callable(value) and hasattr(value, "item"):
        return value if is_class(type(value), "numpy.ndarray") else value.item()
    if isinstance(value, (torch.Tensor, ScatteredTensor)) or type(value) in _SAVED_TYPES:
        return value
    _warn_of_unsaved_object(value)
    return _LEFT_OUT


#: Stands for a value that cannot be saved. It is a function, so a second conversion leaves it out without a warning.
_LEFT_OUT: Any = to_plain


def restore_left_out(saved: Any, present: Any) -> Any:
    """Returns a saved state with what :func:`to_plain` has removed, taken from the object's ``present`` state."""
    if isinstance(saved, dict) and isinstance(present, dict):
        left_out = {key: item for key, item in present.items() if key not in saved and to_plain(item) is _LEFT_OUT}
        completed = {key: restore_left_out(item, present.get(key)) for key, item in saved.items()}
        return {**completed, **left_out}
    if type(saved) not in (list, tuple):
        return saved
    if not isinstance(present, (list, tuple)) and not _is_library_list(present):
        return saved
    items = type(saved)(map(restore_left_out, saved, present)) if len(saved) == len(present) else saved
    with suppress(TypeError, ValueError):  # The library's class needs other arguments.
        if _is_library_list(present):
            return type(present)(items)
    return items


def map_leaves(
    value: Any, function: Callable[[Keys, Any], Any], leaf_class: Any = torch.Tensor, path: Keys = ()
) -> Any:
    """Returns a copy of nested dicts, lists and tuples, with ``function(path, leaf)`` for each ``leaf_class`` in it."""
    if isinstance(value, dict):
        return {key: map_leaves(item, function, leaf_class, (*path, key)) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map_leaves(item, function, leaf_class, (*path, index)) for index, item in enumerate(value))
    return function(path, value) if isinstance(value, leaf_class) else value


def is_mapped(tensor: torch.Tensor) -> bool:
    """Returns whether loading.py has marked the tensor as an unchanged part of a memory-mapped state file."""
    return bool(vars(tensor).get("is_mapped"))


def drop_pages(tensor: torch.Tensor) -> None:
    """Frees the memory pages that lie wholly inside a tensor that is mapped from a file.

    The tensor keeps its values: the kernel reads them from the file again when they are needed.
    """
    start = tensor.data_ptr()
    end = start + tensor.numel() * tensor.element_size()
    pages_start = start + (-start % mmap.PAGESIZE)
    pages_end = end - (end % mmap.PAGESIZE)
    if pages_start < pages_end:
        madvise = find_c_function("madvise", ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
        madvise(pages_start, pages_end - pages_start, mmap.MADV_DONTNEED)


def _align(size: int) -> int:
    """Rounds a size or an offset up to the alignment that tensors have in a state file."""
    padding = -size % _ALIGNMENT
    return size + padding


# ---- writing ------------------------------------------------------------------------------------------------------


def _identify_view(tensor: torch.Tensor) -> tuple[Any, ...]:
    """Returns a key that is equal for tensors that view the same memory in the same way."""
    return tensor.device, tensor.data_ptr(), tensor.dtype, tensor.shape, tensor.stride()


class _DescriptionPickler(pickle.Pickler):
    """A pickler that describes a state, and gives each of its tensors a place in the file.

    The pickle has only the dtype, the shape and the offset of a tensor. All offsets count from the first tensor. With a
    ``split``, its bases, constants and other tensors get the first places, in that order.

    Attributes:
        tensors: Each tensor that must be written, with its offset.
        size: The bytes of all tensors that have a place, with their padding.
        offsets: The offset of each tensor in the state, by its ``id``.
        parts: The parts of the bases, as in :class:`Regions`.
        base_size: The bytes of the bases.
        has_constants: The constants fill at least one chunk of the masters.
    """

    def __init__(self, split: RegionSplit | None = None):
        self._out = io.BytesIO()
        super().__init__(self._out, protocol=4)
        self.tensors: list[tuple[torch.Tensor | ScatteredTensor, int]] = []
        self.size = 0
        self.offsets: dict[int, int] = {}
        self.parts: list[tuple[int, int]] = []
        self._offsets_by_key: dict[Any, int] = {}
        self._kept_alive: list[Any] = []  # No other object may get the ``id`` of these.

        split = split or RegionSplit(lean={})
        for base, counts in split.bases:
            self._place_base(base, counts)
        self.base_size = self.size
        self._place_additions(split.constants)
        self.has_constants = self.size - self.base_size >= CHUNK_BYTES
        if self.has_constants:
            self.size = round_up_to_chunk(self.size)
        self._place_additions(split.others)

    def _place_additions(self, tensors: Sequence[torch.Tensor]) -> None:
        """Gives places to tensors that the file must have even if the state does not name them."""
        for tensor in tensors:
            self._place(tensor, tensor, _identify_view(tensor), tensor.numel() * tensor.element_size())

    def _place_base(self, base: torch.Tensor, counts: Sequence[int]) -> None:
        """Reserves room in the file for a flat float32 array of weights, in parts of ``counts`` elements.

        The aggregators hold the same parts. Each part begins with a new chunk, the unit in which the masters store a
        file, so that the aggregators can supply these chunks.
        """
        base_offset = self.size
        self.offsets[id(base)] = base_offset
        first = 0
        for count in counts:
            part = base[first : first + count]
            part_bytes = FLOAT32_BYTES * count
            vars(part)["is_mapped"] = is_mapped(base)
            self.tensors.append((part, self.size))
            self.parts.append((base_offset + FLOAT32_BYTES * first, part_bytes))
            self.size += round_up_to_chunk(part_bytes)
            first += count

    def describe(self, state: dict[str, Any]) -> bytes:
        """Returns the pickle of a state, and places its tensors. A tensor keeps its place from an earlier call."""
        start = self._out.tell()
        self.clear_memo()
        self.dump(to_plain(state))
        return self._out.getvalue()[start:]

    def persistent_id(self, value: Any) -> Any:
        """Returns the tagged tuple that the pickle has in place of a tensor, a numpy array or a deque.

        Returns None for any other value, which is then pickled as usual.
        """
        if isinstance(value, deque):
            return "deque", to_plain(list(value)), value.maxlen
        if is_class(type(value), "numpy.ndarray"):
            can_share_memory = value.flags.writeable and all(stride >= 0 for stride in value.strides)
            return "array", torch.from_numpy(value if can_share_memory else value.copy())
        if isinstance(value, ScatteredTensor):
            return self._place(value, value, id(value), value.nbytes)
        if not isinstance(value, torch.Tensor):
            return None
        if shards.is_sharded(value):
            raise Invalid("the state has a sharded tensor in a deque or a set, where it cannot be saved: use a list")
        if value.layout != torch.strided:
            sparse_dimensions = value.sparse_dim() if value.is_sparse else value.dim()
            return "sparse", value.to_dense(), sparse_dimensions
        local = value if is_mapped(value) else shards.local(value)
        # Views of the same memory are written once in two cases: the processes of a replica have many equal tensors,
        # and a state may have one of the additions.
        may_be_repeated = type(local) is torch.Tensor and (
            replica.size > 1 or _identify_view(local) in self._offsets_by_key
        )
        key = _identify_view(local) if may_be_repeated else id(local)
        return self._place(value, local, key, local.numel() * local.element_size())

    def _place(self, original: Any, tensor: torch.Tensor | ScatteredTensor, key: Any, size: int) -> Any:
        """Gives a tensor the next place in the file, and returns its persistent ID. Equal keys share one place."""
        self._kept_alive.append(original)
        if id(original) not in self.offsets:
            if key not in self._offsets_by_key:
                self._offsets_by_key[key] = self.size
                self.tensors.append((tensor, self.size))
                self.size += _align(size)
            self.offsets[id(original)] = self._offsets_by_key[key]
        dtype_name = str(tensor.dtype).removeprefix("torch.")
        return "tensor", dtype_name, tuple(tensor.shape), self.offsets[id(original)]


class _FilePlan(NamedTuple):
    """The layout of a state file that is about to be written."""

    pickler: _DescriptionPickler
    pickles: bytes
    regions: Regions | None


def _plan_file(state: dict[str, Any], split: RegionSplit | None) -> _FilePlan:
    """Pickles a state without its tensor data, and places each tensor: in regions, if ``split`` is of use."""
    if split:
        pickler = _DescriptionPickler(split)
        # The lean state goes first, so each tensor that gets its place later is optional.
        lean_pickle = pickler.describe(split.lean)
        optional_offset = round_up_to_chunk(pickler.size)
        pickler.size = optional_offset
        whole_pickle = pickler.describe(state)
        has_optional = pickler.size - optional_offset >= _OPTIONAL_BYTES_MIN
        if has_optional or pickler.parts or pickler.has_constants:
            pickles = whole_pickle + lean_pickle if has_optional else whole_pickle
            index_offset = round_up_to_chunk(pickler.size)
            start = round_up_to_chunk(_HEADER.size + len(pickles) + Regions.count_footer_bytes(len(pickler.parts)))
            regions = Regions(
                first_pickle_bytes=len(whole_pickle),
                base=start,
                others=start + pickler.base_size,
                optional=start + (optional_offset if has_optional else index_offset),
                index=start + index_offset,
                parts=[(start + offset, size) for offset, size in pickler.parts],
                lean_suffices=split.lean_suffices,
            )
            return _FilePlan(pickler, pickles, regions)
    pickler = _DescriptionPickler(replace(split, bases=()) if split else None)
    return _FilePlan(pickler, pickler.describe(state), regions=None)


def _view_as_bytes(tensor: torch.Tensor) -> Any:
    """Returns the elements of a tensor as a buffer of bytes, in row-major order. Copies them only if necessary."""
    values = tensor.detach().cpu().resolve_conj().resolve_neg().contiguous()
    return values.view(-1).view(torch.uint8).numpy().data


def write_parts(tensors: Sequence[torch.Tensor], path: Path, parts: Sequence[_PartToWrite]) -> None:
    """Writes the tensors of this process into an existing state file, piece by piece. Skips the parts of others."""
    with path.open("r+b") as file:
        for process, index, first_element, offset in parts:
            if process != replica.process:
                continue
            tensor = tensors[index]
            file.seek(offset + first_element * tensor.element_size())
            pieces = split_into_pieces(tensor) if tensor.numel() else ()
            for piece in pieces:
                file.write(_view_as_bytes(piece))
                if is_mapped(tensor):
                    drop_pages(piece)
            if is_mapped(tensor):
                drop_pages(tensor)  # The kernel has also mapped pages around each piece.


def _checksum_to_end(file: Any) -> int:
    """Returns the CRC-32 of a file from its current position to its end."""
    buffer = memoryview(bytearray(_PIECE_BYTES))
    checksum = 0
    while count := file.readinto(buffer):
        checksum = zlib.crc32(buffer[:count], checksum)
    return checksum


def flush_files(*paths: Path) -> None:
    """Waits until files or folders are on the disk. Raises OSError."""
    for path in paths:
        _durable_file.flush(path)


class Draft:
    """A state file that is being written, under the name PATH.partial.

    The constructor copies the tensors into the file, and then they may change. Another thread may do the rest. Each
    step can raise OSError, and then deletes the file.

    Attributes:
        size: The bytes of the finished file.
    """

    def __init__(
        self,
        path: Path,
        state: dict[str, Any],
        steady: Sequence[torch.Tensor] = (),
        make_end: Callable[[dict[int, int], Regions | None], bytes] = lambda *_: b"",
        split: RegionSplit | None = None,
    ):
        """Creates the unfinished file, and copies the tensors of ``state`` into it, except the ``steady`` ones.

        Args:
            steady: Tensors that the constructor does not copy. They must stay as they are until :meth:`copy_steady`.
            make_end: Returns bytes that follow the tensors. It gets the offset in the file of each tensor that is not
                optional, by its ``id``, and the regions.
        """
        self._path = path
        self._partial_path = path.with_name(path.name + ".partial")
        pickler, pickles, regions = _plan_file(state, split)
        self._regions = regions
        self._description_bytes = regions.base - _HEADER.size if regions else len(pickles)
        tensors_start = _align(_HEADER.size + self._description_bytes)

        required_offsets = {}
        for tensor_id, offset in pickler.offsets.items():
            if not regions or tensors_start + offset < regions.optional:
                required_offsets[tensor_id] = tensors_start + offset
        end_bytes = make_end(required_offsets, regions)
        tensors_end = regions.index if regions else tensors_start + pickler.size
        self.size = tensors_end + len(end_bytes)

        self._leader_tensors: list[torch.Tensor] = []
        self._steady_parts: list[_PartToWrite] = []
        urgent_parts = self._assign_parts(pickler, tensors_start, steady, split)
        path.parent.mkdir(parents=True, exist_ok=True)
        with self._deleting_on_error():
            with self._partial_path.open("wb") as file:
                no_checksum_yet = 0
                file.write(
                    _HEADER.pack(_MAGIC, _VERSION, no_checksum_yet, self._description_bytes, self.size) + pickles
                )
                file.truncate(self.size)
                file.seek(tensors_end)
                file.write(end_bytes)
            self._write_in_all_processes(urgent_parts)
        if not self._steady_parts:
            self._leader_tensors = []

    def _assign_parts(
        self,
        pickler: _DescriptionPickler,
        tensors_start: int,
        steady: Sequence[torch.Tensor],
        split: RegionSplit | None,
    ) -> list[_PartToWrite]:
        """Decides which process of the rank writes which tensor data, and returns the writes that cannot wait.

        The other writes are kept for :meth:`copy_steady`. Also collects this process's tensors, to which its writes
        refer by index.
        """
        steady_addresses = {tensor.data_ptr() for tensor in steady}
        bases = split.bases if split else ()
        are_bases_steady = all(base.data_ptr() in steady_addresses for base, _ in bases)
        urgent_parts: list[_PartToWrite] = []
        for tensor, offset in pickler.tensors:
            file_offset = tensors_start + offset
            if isinstance(tensor, ScatteredTensor):
                shard = tensor.leader_shard
                urgent_parts += [(*part, file_offset) for part in tensor.follower_parts]
            else:
                shard = shards.Shard(tensor, offset=0, is_owner=True)
            if not shard:
                continue
            if offset < pickler.base_size:
                is_steady = are_bases_steady  # A part of a base does not have the address of that base.
            else:
                is_steady = type(shard.values) is torch.Tensor and shard.values.data_ptr() in steady_addresses
            leader_part = (_LEADER, len(self._leader_tensors), shard.offset, file_offset)
            self._leader_tensors.append(shard.values)
            if is_steady:
                self._steady_parts.append(leader_part)
            else:
                urgent_parts.append(leader_part)
        return urgent_parts

    def _write_in_all_processes(self, parts: list[_PartToWrite]) -> None:
        """Has each process of the rank, this one included, write its tensor data into the file, and waits for all."""
        involves_followers = any(process != _LEADER for process, *_ in parts)
        if involves_followers:
            replica.order("write", self._partial_path, parts, is_question=True)
        try:
            write_parts(self._leader_tensors, self._partial_path, parts)
        finally:
            if involves_followers:
                replica.read_answers("write")

    @contextmanager
    def _deleting_on_error(self) -> Iterator[None]:
        """Deletes the unfinished file if the ``with`` block raises an exception."""
        try:
            yield
        except BaseException:
            with suppress(OSError):
                self._partial_path.unlink()
            raise

    def copy_steady(self) -> None:
        """Writes the tensors that the constructor has put off (``steady``) into the file. Then they may change."""
        with self._deleting_on_error():
            self._write_in_all_processes(self._steady_parts)
        self._leader_tensors = []
        self._steady_parts = []

    def finish(self, flush: bool = True) -> None:
        """Writes the remaining tensors and the checksums, flushes the file, and gives it its final name.

        So the path has either the whole new file or what it had before, also after a power failure. Without ``flush``,
        a power failure may damage the file.
        """
        self.copy_steady()
        with self._deleting_on_error():
            with self._partial_path.open("r+b") as file:
                if self._regions:
                    self._regions.seal(file)
                file.seek(_HEADER.size)
                if self._regions and self._regions.has_gaps:
                    magic = _MAGIC_OF_GAPS
                    checksum = 0  # Such a file has only the checksums of its regions.
                else:
                    magic = _MAGIC
                    checksum = _checksum_to_end(file)
                header = _HEADER.pack(magic, _VERSION, checksum, self._description_bytes, self.size)
                file.seek(0)
                file.write(header)
            if flush:
                flush_files(self._partial_path)
            self._partial_path.replace(self._path)
        if flush:
            flush_files(self._path.parent, self._path.parent.parent)


def write_state(path: Path, state: dict[str, Any], flush: bool = True) -> None:
    """Writes a state of plain values and tensors into a file, atomically. Creates the folder. Raises OSError."""
    Draft(path, state).finish(flush)


# ---- reading ------------------------------------------------------------------------------------------------------


class _DescriptionUnpickler(pickle.Unpickler):
    """An unpickler for a state file. It decodes only plain values and tensors, so a file cannot run code here."""

    def __init__(self, mapping: mmap.mmap, gapless_mapping: mmap.mmap, description_bytes: int, regions: Regions | None):
        """``mapping`` is the whole file. ``gapless_mapping`` supplies the tensors before the optional region."""
        description_end = _HEADER.size + description_bytes
        pickle_start = _HEADER.size
        if regions and regions.is_lean:
            pickle_start += regions.first_pickle_bytes  # The second pickle names no optional tensor.
        super().__init__(io.BytesIO(mapping[pickle_start:description_end]))
        self._mapping = mapping
        self._gapless_mapping = gapless_mapping
        self._tensors_start = _align(description_end)
        self._gapless_end = regions.optional if regions else 0

    def persistent_load(self, persistent_id: Any) -> Any:
        """Returns the deque, numpy array or tensor for a tagged tuple. A dense tensor is a view of the mapped file."""
        tag, *arguments = persistent_id
        if tag == "deque":
            return deque(*arguments)
        if tag == "array":
            return arguments[0].numpy()
        if tag == "sparse":
            dense, *sparse_dimensions = arguments  # Earlier releases have not saved the dimensions.
            return dense.to_sparse(*sparse_dimensions)
        dtype_name, shape, offset = arguments
        dtype = vars(torch).get(dtype_name)
        if not isinstance(dtype, torch.dtype):
            raise pickle.UnpicklingError(f"this PyTorch has no type {dtype_name}")
        if 0 in shape:
            return torch.empty(shape, dtype=dtype, device="cpu")
        file_offset = self._tensors_start + offset
        mapping = self._gapless_mapping if file_offset < self._gapless_end else self._mapping
        return torch.frombuffer(mapping, dtype=dtype, count=math.prod(shape), offset=file_offset).view(shape)

    def find_class(self, module: str, name: str) -> Any:
        """Refuses every class and function, because loading one could run code."""
        raise pickle.UnpicklingError(f"it contains {module}.{name}")


def _verify(file: IO[bytes], path: Path) -> tuple[int, Regions | None]:
    """Checks the header, the size and the checksums of a state file, for which it reads the whole file once.

    Returns the size of the description, and the regions if the file has any. Raises :class:`Corrupt` for a damaged
    file, and :class:`Invalid` for a file of a later release.
    """
    header = file.read(_HEADER.size)
    if len(header) < _HEADER.size or not header.startswith((_MAGIC, _MAGIC_OF_GAPS, _MAGIC_OF_NEWER_BASE)):
        raise Corrupt(f"{path} is damaged: it does not begin like a state of Nexus")
    magic, version, expected_checksum, description_bytes, size = _HEADER.unpack(header)
    if version != _VERSION:
        raise Invalid(
            f"{path} has format {version}, and this release of Nexus reads format {_VERSION}: upgrade the "
            "Python package on this worker"
        )
    try:
        if regions := Regions.read(file, _HEADER.size + description_bytes, size):
            regions.has_newer_base = magic == _MAGIC_OF_NEWER_BASE
            regions.verify(file)
            return int(description_bytes), regions
    except ValueError as error:
        raise Corrupt(f"{path} is damaged: {error}") from None
    file.seek(_HEADER.size)
    checksum = _checksum_to_end(file)
    if file.tell() != size:
        raise Corrupt(f"{path} is damaged: it has {file.tell()} bytes instead of {size}")
    if checksum != expected_checksum:
        raise Corrupt(f"{path} is damaged: its checksum is wrong")
    return int(description_bytes), None


def _map_without_gaps(file: IO[bytes], path: Path, regions: Regions | None) -> mmap.mmap:
    """Memory-maps a state file privately, without the padding that may lie inside its flat arrays of weights."""
    opening = regions.closing_gaps(file, path.parent) if regions else nullcontext(file)
    with opening as gapless_file:
        return mmap.mmap(gapless_file.fileno(), 0, access=mmap.ACCESS_COPY)


def map_tensors(path: Path) -> mmap.mmap:
    """Returns a private mapping of an intact state file, in which the offsets of the model's index are valid."""
    with path.open("rb") as file:
        *_, description_bytes, size = _HEADER.unpack(file.read(_HEADER.size))
        regions = Regions.read(file, _HEADER.size + description_bytes, size)
        return _map_without_gaps(file, path, regions)


def read_state(path: Path) -> StoredState:
    """Checks a state file, and returns its state.

    The tensors are a private mapping of the file: the program may change them, and the file may be deleted. Copy what
    stays in use, because the file takes space on the disk as long as one of its tensors exists.

    Raises:
        Corrupt: The file is damaged.
        Invalid: The file is of a later release.
        OSError: The file cannot be read.
    """
    with path.open("rb") as file:
        description_bytes, regions = _verify(file, path)
        mapping = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
        gapless_mapping = _map_without_gaps(file, path, regions) if regions and regions.has_gaps else mapping
    try:
        state = _DescriptionUnpickler(mapping, gapless_mapping, description_bytes, regions).load()
    except Exception as error:  # pickle raises all kinds of errors for wrong bytes.
        raise Corrupt(f"{path} is damaged: {error}") from error
    if not isinstance(state, dict):
        raise Corrupt(f"{path} is damaged: it contains no state")
    stored = StoredState(state, path, read_state)
    stored.regions = regions
    return stored
