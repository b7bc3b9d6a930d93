"""Copies ranges of a model to and from main memory, in all processes of a replica.

Each process copies the shards that it holds, so each GPU uses its own bus. For a GPU, the training thread only puts the
copies into the script's stream. The copies need no GPU memory beyond one piece, and the next step cannot overtake them.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import NamedTuple

import torch

from nexus._system import find_c_function
from nexus.group import FLOAT32_BYTES
from nexus.torch.core.model import ModelTensors, as_real, record_events, rows_differ, sample_weights, shards
from nexus.torch.core.rank import Place, Refusal, replica
from nexus.torch.core.state import BackgroundThread

_PIECE = 1 << 17  # So many elements fit into the cache of a CPU.
_GPU_PIECE = 1 << 22  # So many elements are worth the launch of a kernel.
_CUDA_HOST_REGISTER_PORTABLE = 1
#: WSL2, which has this device, can pin only 0.5 to 1 GiB for all programs. The script's loader needs most of that.
_WSL_DEVICE = "/dev/dxg"
_WSL_PINNED_BYTES_MAX = 128 << 20
#: The pinned arrays, by address. The CUDA driver knows them, so they must never be freed.
_pinned: dict[int, torch.Tensor] = {}
#: Has an item within ``hide_writes``.
_hiding: list[None] = []


@contextmanager
def hide_writes() -> Iterator[None]:
    """Keeps autograd from noticing writes into the model, so that a script can still use the graph of its batch."""
    _hiding.append(None)
    try:
        yield
    finally:
        _hiding.pop()


class Span(NamedTuple):
    """A range of the elements of one tensor, and its place in a flat array. A complex number counts as two elements.

    Attributes:
        first: The index in the flattened tensor at which the range begins.
        place: The slice of the array that holds the range.
    """

    name: str
    first: int
    place: slice


def _read_piece(piece: torch.Tensor, into: torch.Tensor) -> None:
    """Copies a piece of a model's tensor into float32 in main memory. Does not wait for a GPU."""
    into.copy_(piece.float() if piece.is_cuda else piece, non_blocking=piece.is_cuda)


def _write_piece(piece: torch.Tensor, values: torch.Tensor) -> None:
    """Copies values from main memory into a piece of a model's tensor. Does not wait for a GPU."""
    piece.copy_(values.to(piece.device, non_blocking=piece.is_cuda))


def _has_same_bytes(left: torch.Tensor, right: torch.Tensor) -> bool:
    """Compares two contiguous CPU tensors with memcmp, which is faster than PyTorch. Is False for a tensor subclass."""
    memcmp = find_c_function("memcmp", ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t)
    if type(left) is not torch.Tensor:
        return False
    return not memcmp(left.data_ptr(), right.data_ptr(), left.numel() * left.element_size())


def _apply_piece(
    piece: torch.Tensor, sent: torch.Tensor, base: torch.Tensor, compares: bool = False
) -> torch.Tensor | None:
    """Sets a piece of the model to ``piece - sent + base``.

    With ``compares``, returns whether the piece was equal to ``sent``, or None if that is known without a tensor.
    """
    # For weights of 16 bits, this rounds ``sent`` as the model had it, and ``base`` as the model will have it.
    sent = sent.to(piece.device, non_blocking=piece.is_cuda).to(piece.dtype)
    base = base.to(piece.device, non_blocking=piece.is_cuda).to(piece.dtype)
    if compares and piece.device.type == "cpu" and _has_same_bytes(piece, sent):
        piece.copy_(base)
        return None
    was_equal = (piece == sent).all() if compares else None
    if piece.element_size() < FLOAT32_BYTES:  # Calculate in float32, and round only once.
        piece.copy_(piece.float().sub_(sent).add_(base))
    else:
        piece.sub_(sent).add_(base)
    return was_equal


#: Each action gets a piece of the model, and the matching slice of each array.
_ACTIONS: dict[str, Callable[..., torch.Tensor | None]] = {
    "read": _read_piece,
    "write": _write_piece,
    "apply": _apply_piece,
    "apply and compare": lambda *values: _apply_piece(*values, compares=True),  # type: ignore[misc]
}


def _cut_into_pieces(tensor: torch.Tensor, span: Span, writes: bool) -> Iterator[tuple[torch.Tensor, slice]]:
    """Yields this process's shard of a span in small flat pieces, each with its place in the flat array.

    Every process that holds a shard ``writes`` it, but only its owner reads it.
    """
    shard = shards.locate(tensor)
    values = as_real(shard.values).data if _hiding else as_real(shard.values)
    shard_offset = shard.offset * 2 if tensor.is_complex() else shard.offset
    # These three positions are indices of the flat array.
    shard_start = span.place.start - span.first + shard_offset
    overlap_start = max(span.place.start, shard_start)
    overlap_stop = min(span.place.stop, shard_start + values.numel())
    if overlap_start >= overlap_stop or not (writes or shard.is_owner):
        return
    flat = values.contiguous().view(-1)
    piece_size = _GPU_PIECE if values.is_cuda else _PIECE
    for piece_start in range(overlap_start, overlap_stop, piece_size):
        piece_stop = min(piece_start + piece_size, overlap_stop)
        yield flat[piece_start - shard_start : piece_stop - shard_start], slice(piece_start, piece_stop)
    if writes and not values.is_contiguous():  # The caller has changed only a contiguous copy.
        values.copy_(flat.view(values.shape))


def _pin(array: torch.Tensor, device: torch.device) -> None:
    """Pins the main memory behind an array, once, so that copies between the array and a GPU do not block.

    The copies are correct without pinned memory too, so a refusal of the CUDA driver is ignored.
    """
    whole = array if array._base is None else array._base
    if whole.data_ptr() in _pinned:
        return
    if os.path.exists(_WSL_DEVICE):
        total_bytes = FLOAT32_BYTES * sum(tensor.numel() for tensor in (whole, *_pinned.values()))
        if total_bytes > _WSL_PINNED_BYTES_MAX:
            return
    _pinned[whole.data_ptr()] = whole
    with torch.cuda.device(device):
        if whole.is_pinned():
            return
        runtime = torch.cuda.cudart()  # type: ignore[no-untyped-call]
        size_bytes = FLOAT32_BYTES * whole.numel()
        error_code = int(runtime.cudaHostRegister(whole.data_ptr(), size_bytes, _CUDA_HOST_REGISTER_PORTABLE))
        if error_code:
            # This kernel consumes the error. Otherwise the script's next kernel would raise it.
            with suppress(RuntimeError):
                torch.ones(1, device=device)


def _start_in_this_process(
    action: str, tensors: Mapping[str, torch.Tensor], spans: Sequence[Span], arrays: Sequence[torch.Tensor], pins: bool
) -> Callable[[], bool]:
    """Does this process's part of ``start``. Returns a function that waits for it."""
    writes = action != "read"
    if writes:
        shards.reshard()
    gpus = set()
    comparisons = []
    for span in spans:
        if span.name not in tensors:
            continue
        for piece, place in _cut_into_pieces(tensors[span.name], span, writes):
            if piece.is_cuda and piece.device not in gpus:
                gpus.add(piece.device)
                if pins:
                    for array in arrays:
                        _pin(array, piece.device)
            if not piece.is_meta:
                comparisons.append(_ACTIONS[action](piece, *(array[place] for array in arrays)))
    wait_for_gpus = record_events(gpus)

    def wait() -> bool:
        """Waits for the copies, and returns whether all pieces that were compared were equal."""
        wait_for_gpus()
        return all(bool(was_equal) for was_equal in comparisons if was_equal is not None)

    return wait


def start(
    background: BackgroundThread,
    action: str,
    tensors: Mapping[str, torch.Tensor],
    spans: Sequence[Span],
    arrays: Sequence[torch.Tensor],
    pins: bool,
) -> Future[bool]:
    """Starts a copy between the model and flat CPU arrays, in all processes of this rank. Process 0 calls it.

    Args:
        background: The thread that waits for the copy.
        action: A key of ``_ACTIONS``, such as "read" or "write".
        arrays: The operands of the action. They come from ``replica.new_array``, so that the followers see them.
        pins: The arrays live as long as the process, and so may be pinned.

    Returns:
        A future that ends when all processes have finished. It says whether all compared values were equal.
    """
    replica.order("copy", action, spans, [replica.find_place(array) for array in arrays])
    wait_for_own_copy = _start_in_this_process(action, tensors, spans, arrays, pins)
    return background.submit(lambda: all([wait_for_own_copy(), *replica.read_reports()]))


def _sample_replicated(tensors: Mapping[str, torch.Tensor]) -> dict[str, torch.Tensor]:
    """Returns a sample of each tensor that is not sharded, by name. All processes must have the same values there."""
    names = [name for name, tensor in tensors.items() if not shards.is_sharded(tensor)]
    return dict(zip(names, sample_weights(tensors[name] for name in names)))


def compare_processes(trained: Mapping[str, torch.Tensor]) -> None:
    """Raises :class:`Refusal` if samples of the trained tensors differ between the processes of this rank.

    Then the processes have not trained one model, and only the training of process 0 would count.
    """
    for follower, follower_samples in enumerate(replica.ask("sample"), start=1):
        shared_tensors = {name: tensor for name, tensor in trained.items() if name in follower_samples}
        for name, leader_sample in _sample_replicated(shared_tensors).items():
            if rows_differ(leader_sample[None].nan_to_num(), follower_samples[name][None].nan_to_num()).any():
                raise Refusal(
                    "wrap the model in PyTorch's DistributedDataParallel, or call fully_shard: "
                    f"processes 0 and {follower} of a rank have different values in {name}"
                )


def register_follower_handlers(tensors: ModelTensors) -> None:
    """Lets this process copy, sample or sum its tensors when process 0 of its rank asks. Does nothing in process 0."""

    def handle_copy(action: str, spans: list[Span], places: list[Place]) -> None:
        """Starts to copy this process's shards to or from shared memory, and tells process 0 when that has ended."""
        all_tensors = {**tensors.extra, **tensors.frozen, **tensors.exchanged}
        arrays = [replica.find_values(place) for place in places]
        wait_for_copy = _start_in_this_process(action, all_tensors, spans, arrays, pins=True)
        background.submit(lambda: replica.report(wait_for_copy()))

    if replica.process != 0:
        background = BackgroundThread("copies")
        replica.serve("copy", handle_copy)
        replica.serve("sample", lambda: _sample_replicated(tensors.synchronized))
        replica.serve("frozen", tensors.sum_frozen)
