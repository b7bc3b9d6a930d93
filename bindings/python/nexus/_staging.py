"""Presents the arrays of one call to a communicator, which needs contiguous elements in main memory."""

from __future__ import annotations

import contextlib
import ctypes
import functools
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from nexus import _gpu
from nexus._buffer import is_tensor, memory_of
from nexus._library import Buffer
from nexus.errors import Invalid

#: In the order of ``nexus_type_t``.
TYPES = ("float32", "float64", "float16", "bfloat16", "int32", "int64", "int8", "uint8", "int16", "bool")
#: The names of the formats of the buffer protocol. The width of a C long depends on the machine.
_FORMATS = {
    "f": "float32",
    "d": "float64",
    "e": "float16",
    "i": "int32",
    "q": "int64",
    "b": "int8",
    "B": "uint8",
    "h": "int16",
    "?": "bool",
    "l": f"int{8 * ctypes.sizeof(ctypes.c_long)}",
    "Zf": "complex64",
    "Zd": "complex128",
}
_COMPLEX = {"complex32": "float16", "complex64": "float32", "complex128": "float64"}


class Kind:
    """A type of elements. Each one travels as ``parts`` elements of the ``nexus_type_t`` in ``type``."""

    def __init__(self, name: str, width: int):
        self.name, self.width = name, width
        self.type = TYPES.index(name if name in TYPES else _COMPLEX.get(name, "uint8"))
        self.parts = 1 if name in TYPES else 2 if name in _COMPLEX else width

    def check_reduction(self, op: str) -> None:
        if self.name not in TYPES and not (self.name in _COMPLEX and op in ("sum", "mean")):
            raise Invalid(f"cannot compute the {op} of {self.name}: convert it to one of {', '.join(TYPES)}")


@functools.cache
def _kind_of_format(format: str, width: int) -> Kind:
    return Kind(_FORMATS.get(format.lstrip("@=<"), f"the format {format!r}"), width)


@functools.cache
def _kind_of_dtype(dtype: Any) -> Kind:
    return Kind(str(dtype).removeprefix("torch."), sys.modules["torch"].empty(0, dtype=dtype).element_size())


@contextlib.contextmanager
def _use_stream(cuda: Any, stream: Any) -> Iterator[None]:
    """At its end, ``cuda.stream`` alone would select the thread's former GPU, and so make a context there."""
    with cuda.device(stream.device), cuda.stream(stream):
        yield


def current_stream(tensor: Any) -> Callable[[], Any]:
    """Returns a function that makes a context. In it, any thread uses the CUDA stream that this one uses now."""
    if not tensor.is_cuda:
        return contextlib.nullcontext
    cuda = sys.modules["torch"].cuda
    return functools.partial(_use_stream, cuda, cuda.current_stream(tensor.device))


def copy_back(tensor: Any, copy: Any, stream: Callable[[], Any]) -> None:
    """Writes a result into a tensor, unseen by autograd. It is complete for all streams when this returns."""
    with sys.modules["torch"].inference_mode(), stream():
        tensor.data.copy_(copy)


def unwrap(tensor: Any) -> Any:
    """Returns the tensor that has the memory. The result of a functional collective has none itself."""
    return tensor.trigger_wait() if hasattr(tensor, "trigger_wait") else tensor


class Staging:
    """The arrays of one call, which all have one type. An array is used where it is. If it is on a GPU, or is a
    tensor that is not contiguous, a copy stands in for it, and :meth:`finish` writes the result back."""

    kind: Kind

    def __init__(self) -> None:
        self._arrays: list[Any] = []  # alive until the call has ended
        self._write_backs: list[Callable[[], None]] = []

    def _tensor(self, tensor: Any, read: bool, write: bool) -> tuple[Any, int, int, Kind]:
        torch = sys.modules["torch"]
        if type(tensor) is not torch.Tensor:
            tensor = unwrap(tensor)
        if tensor.layout is not torch.strided:
            raise Invalid("expected a dense tensor, found a sparse one: convert it with .to_dense ()")
        count, address = tensor.numel(), tensor.data_ptr()
        if count and not address:
            raise Invalid(
                f"this {type(tensor).__name__} on {tensor.device} has no memory of its own: pass a plain "
                "tensor, for a DTensor its .to_local ()"
            )
        if not (tensor.is_cpu and tensor.is_contiguous()) or tensor.is_conj() or tensor.is_neg():
            copy = torch.empty(tensor.shape, dtype=tensor.dtype, device="cpu", pin_memory=tensor.is_cuda)
            if read:
                copy.copy_(tensor.detach())
            if write:
                self._write_backs.append(functools.partial(copy_back, tensor, copy, current_stream(tensor)))
            tensor, address = copy, copy.data_ptr()
        return tensor, address, count, _kind_of_dtype(tensor.dtype)

    def _other(self, array: Any, write: bool) -> tuple[Any, int, int, Kind]:
        if isinstance(array, bytes) and not write:
            address = ctypes.cast(ctypes.c_char_p(array), ctypes.c_void_p).value or 0
            return array, address, len(array), _kind_of_format("B", 1)
        memory = memory_of(array, write)
        if memory.stream is not None:
            on_gpu, array = array, _gpu.download(array)
            if write:
                self._write_backs.append(functools.partial(_gpu.upload, on_gpu, array))
            memory = memory_of(array)
        view = memoryview(array)  # while it exists, the array cannot be resized
        return view, memory.address, memory.size // view.itemsize, _kind_of_format(view.format, view.itemsize)

    def add(self, array: Any, read: bool, write: bool) -> tuple[int, int]:
        """Returns the address and the count of an array, as libnexus takes them."""
        kept, address, count, kind = self._tensor(array, read, write) if is_tensor(array) else self._other(array, write)
        if self._arrays and kind.name != self.kind.name:
            raise Invalid(f"the arrays of one call must have one type, found {self.kind.name} and {kind.name}")
        self.kind = kind
        self._arrays.append(kept)
        return address, count * kind.parts

    def add_parts(self, arrays: Any, members: int, write: bool, counts: Sequence[int] | None = None) -> Any:
        """Returns a ``nexus_buffer_t`` for each member: from a list of arrays, or from one array that is cut into
        equal parts or by ``counts``."""
        what = "output" if write else "input"
        if isinstance(arrays, (list, tuple)):
            if len(arrays) != members or counts is not None:
                raise Invalid(
                    f"{what}: expected a list of {members} arrays, one for each member, and no counts; "
                    f"found {len(arrays)} arrays"
                )
            return (Buffer * members)(*[Buffer(*self.add(array, not write, write)) for array in arrays])
        address, total = self.add(arrays, not write, write)
        parts, total = self.kind.parts, total // self.kind.parts
        if counts is None and total % members:
            raise Invalid(
                f"{what}: cannot cut {total} elements into {members} equal parts: it needs one part for each member"
            )
        if counts is None:
            counts = [total // members] * members
        if len(counts) != members or sum(counts) != total or min(counts) < 0:
            raise Invalid(
                f"{what}: expected {members} counts that add up to its {total} elements, found {list(counts)}"
            )
        buffers = []
        for count in map(int, counts):
            buffers.append(Buffer(address, count * parts))
            address += count * self.kind.width
        return (Buffer * members)(*buffers)

    def finish(self) -> None:
        for write_back in self._write_backs:
            write_back()
