"""Copies ranges of a model to and from main memory, in all processes of a replica.

Each process copies what it holds, so each GPU uses its own bus. For a GPU, the training thread only puts the copies into the
script's stream. They need no memory there beyond one piece, and the next step cannot overtake them.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import NamedTuple

import torch

from nexus._system import find_c_function
from nexus.torch.core.model import Tensors, as_real, differ, record_events, sample, shards
from nexus.torch.core.rank import Place, Refusal, replica
from nexus.torch.core.state import BackgroundThread

_PIECE, _GPU_PIECE = 1 << 17, 1 << 22  # elements: they fit into a processor's cache; they are worth a kernel
_pinned: dict[int, torch.Tensor] = {}  # by address. The driver knows them, so they must not be freed.


class Span(NamedTuple):
    """Elements of a tensor, and their place in an array. A complex number is two."""

    name: str
    first: int
    place: slice


def _read(piece: torch.Tensor, into: torch.Tensor) -> None:
    into.copy_(piece.float() if piece.is_cuda else piece, non_blocking=piece.is_cuda)


def _write(piece: torch.Tensor, values: torch.Tensor) -> None:
    piece.copy_(values.to(piece.device, non_blocking=piece.is_cuda))


def _has_same_bytes(one: torch.Tensor, other: torch.Tensor) -> bool:
    """Both tensors must be contiguous. memcmp is faster than the comparison of PyTorch."""
    memcmp = find_c_function("memcmp", ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t)
    return type(one) is torch.Tensor and not memcmp(one.data_ptr(), other.data_ptr(), one.numel() * one.element_size())


def _apply(piece: torch.Tensor, sent: torch.Tensor, base: torch.Tensor, compares: bool = False) -> torch.Tensor | None:
    """Weights of 16 bits get these values as the model had them, and will have them."""
    sent, base = (one.to(piece.device, non_blocking=piece.is_cuda).to(piece.dtype) for one in (sent, base))
    if compares and piece.device.type == "cpu" and _has_same_bytes(piece, sent):
        piece.copy_(base)
        return None
    is_same = (piece == sent).all() if compares else None
    if piece.element_size() < 4:
        piece.copy_(piece.float().sub_(sent).add_(base))
    else:
        piece.sub_(sent).add_(base)
    return is_same


_ACTIONS: dict[str, Callable[..., torch.Tensor | None]] = {
    "read": _read,
    "write": _write,
    "apply": _apply,
    "apply and compare": lambda *values: _apply(*values, compares=True),
}  # type: ignore[misc]


def _cut(tensor: torch.Tensor, span: Span, writes: bool) -> Iterator[tuple[torch.Tensor, slice]]:
    """Yields the pieces of a span that this process copies, and their places."""
    shard = shards.locate(tensor)
    values, offset = as_real(shard.values), shard.first * (1 + tensor.is_complex())
    begin = span.place.start - span.first + offset  # the place of the shard
    first, stop = max(span.place.start, begin), min(span.place.stop, begin + values.numel())
    if first >= stop or not (writes or shard.is_owner):
        return
    flat, size = values.contiguous().view(-1), _GPU_PIECE if values.is_cuda else _PIECE
    for at in range(first, stop, size):
        yield flat[at - begin : min(at + size, stop) - begin], slice(at, min(at + size, stop))
    if writes and not values.is_contiguous():
        values.copy_(flat.view(values.shape))


def _pin(array: torch.Tensor, device: torch.device) -> None:
    """A copy waits unless its main memory is pinned. It is right in any case, so a driver may refuse."""
    whole = array if array._base is None else array._base
    if whole.data_ptr() not in _pinned:
        _pinned[whole.data_ptr()], cuda = whole, torch.cuda
        with cuda.device(device):
            if not whole.is_pinned() and int(cuda.cudart().cudaHostRegister(whole.data_ptr(), 4 * whole.numel(), 1)):  # type: ignore[no-untyped-call]
                with suppress(RuntimeError):  # otherwise the script's next kernel would get this error
                    torch.ones(1, device=device)


def _start(
    action: str, tensors: Mapping[str, torch.Tensor], spans: Sequence[Span], arrays: Sequence[torch.Tensor], pins: bool
) -> Callable[[], bool]:
    """Returns a function that waits for the end, and tells whether all that was compared is equal."""
    if action != "read":
        shards.reshard()
    devices, equal = set(), []
    for span in (span for span in spans if span.name in tensors):
        for piece, place in _cut(tensors[span.name], span, action != "read"):
            if piece.is_cuda and piece.device not in devices:
                devices.add(piece.device)
                for array in arrays if pins else ():
                    _pin(array, piece.device)
            if not piece.is_meta:
                equal.append(_ACTIONS[action](piece, *(array[place] for array in arrays)))
    wait = record_events(devices)

    def end() -> bool:
        wait()
        return all(bool(one) for one in equal if one is not None)

    return end


def start(
    background: BackgroundThread,
    action: str,
    tensors: Mapping[str, torch.Tensor],
    spans: Sequence[Span],
    arrays: Sequence[torch.Tensor],
    pins: bool,
) -> Future[bool]:
    """Begins an action of ``_ACTIONS``. arrays: of ``replica.new_array``. pins: they live as long as the process."""
    replica.order("copy", action, spans, [replica.find_place(array) for array in arrays])
    end = _start(action, tensors, spans, arrays, pins)
    return background.submit(lambda: all([end(), *replica.read_reports()]))


def _sample_replicated(tensors: Mapping[str, torch.Tensor]) -> dict[str, torch.Tensor]:
    names = [name for name, tensor in tensors.items() if not shards.is_sharded(tensor)]
    return dict(zip(names, sample(tensors[name] for name in names)))


def compare_processes(trained: Mapping[str, torch.Tensor]) -> None:
    """Raises :class:`Refusal` if the processes have not trained one model. Only the leader's would count."""
    for process, theirs in enumerate(replica.ask("sample"), 1):
        for name, own in _sample_replicated({name: one for name, one in trained.items() if name in theirs}).items():
            if differ(own[None].nan_to_num(), theirs[name][None].nan_to_num()).any():
                raise Refusal(
                    "wrap the model in PyTorch's DistributedDataParallel, or call fully_shard: "
                    f"processes 0 and {process} of a rank have different values in {name}"
                )


def follow(tensors: Tensors) -> None:
    """Lets a follower obey the orders of this module."""

    def copy(action: str, spans: list[Span], places: list[Place]) -> None:
        end = _start(
            action,
            {**tensors.extra, **tensors.frozen, **tensors.exchanged},
            spans,
            list(map(replica.find_values, places)),
            True,
        )
        background.submit(lambda: replica.report(end()))

    if replica.process:
        background = BackgroundThread("copies")
        replica.serve("copy", copy)
        replica.serve("sample", lambda: _sample_replicated(tensors.synchronized))
        replica.serve("frozen", tensors.sum_frozen)
