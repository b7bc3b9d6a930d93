"""Makes the models of all ranks equal before the first step, and says how they differ, then and at the end."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial

import torch

from nexus.errors import Invalid, NotFound
from nexus.group import Group
from nexus.torch.core.model.tensors import split_into_pieces
from nexus.torch.core.model.weights import rows_differ, sample_weights

#: Wrappers of a model put these prefixes in front of the names of its tensors.
PREFIXES = ("module.", "_orig_mod.")
SEED_ADVICE = "call torch.manual_seed before the model is made, and give all workers the same files"

#: The digest of a layout begins with the length of the layout's text, in so many bytes.
_LENGTH_BYTES = 8
_WORD_BYTES = 4
_SUMMED_PIECE_ELEMENTS = 1 << 20
#: A message lists so many names, and counts the rest.
_LISTED_NAMES_MAX = 3

# The columns of the row that a rank sends for each parameter at the end of a training.
_SAMPLED_VALUES = slice(None, -4)
_SUMS = slice(-4, -2)
_IS_HALF_PRECISION = -2
_TAKES_PART = -1
# The relative differences between the ranks' parameters that rounding explains.
_TOLERANCE = 1e-4
_HALF_PRECISION_TOLERANCE = 2e-2


def _remove_prefixes(name: str) -> str:
    for prefix in PREFIXES:
        if name.startswith(prefix):
            name = name.replace(prefix, "")
    return name


def tensors_of(model: torch.nn.Module) -> dict[str, torch.Tensor]:
    """Returns the parameters and buffers of a model by name, without the prefixes of DDP and ``torch.compile``.

    A tied tensor appears only once. If two tensors would get the same name, all names keep their prefixes. That
    happens if a model calls one of its own parts "module".
    """
    tensors = dict((*model.named_parameters(), *model.named_buffers()))
    without_prefixes = {_remove_prefixes(name): tensor for name, tensor in tensors.items()}
    return without_prefixes if len(without_prefixes) == len(tensors) else tensors


def _describe_tensor(name: str, tensor: torch.Tensor) -> str:
    """Returns a line of a model's layout, such as "fc.weight (float32, 10 x 20, frozen)"."""
    shape = " x ".join(map(str, tensor.shape)) or "scalar"
    dtype = str(tensor.dtype).replace("torch.", "")
    is_frozen = not tensor.requires_grad and isinstance(tensor, torch.nn.Parameter)
    suffix = ", frozen" if is_frozen else ""
    return f"{name} ({dtype}, {shape}{suffix})"


def _gather_bytes(group: Group, data: bytes, name: str = "all_gather") -> list[bytes]:
    """Returns the ``data`` of each rank. All ranks must call this with data of the same length."""
    rows = group.all_gather(torch.frombuffer(bytearray(data), dtype=torch.uint8), name=name)
    return [bytes(row.tolist()) for row in rows]


def _describe_layout(model: torch.nn.Module) -> bytes:
    """Returns a text with the name, type and shape of each tensor of a model, which must be equal on all ranks."""
    return "\n".join(_describe_tensor(name, tensor) for name, tensor in tensors_of(model).items()).encode()


def checksum_layout(model: torch.nn.Module) -> int:
    """Returns a checksum of the names, types and shapes of a model's tensors, and of which parameters are frozen.

    It differs between ranks if :func:`compare_layouts` would fail. The values of the tensors do not count.
    """
    return zlib.crc32(_describe_layout(model))


def _explain_different_layouts(layouts: list[list[str]]) -> str:
    """Returns an error message that names the first rank and the first tensor that differ from those of rank 0."""
    rank = next(rank for rank, layout in enumerate(layouts) if layout != layouts[0])
    length = max(len(layouts[0]), len(layouts[rank]))
    expected = layouts[0] + ["nothing"] * (length - len(layouts[0]))
    actual = layouts[rank] + ["nothing"] * (length - len(layouts[rank]))
    index = next(index for index in range(length) if expected[index] != actual[index])
    return (
        f"the ranks have different models: tensor {index + 1} is {expected[index]} on rank 0 "
        f"and {actual[index]} on rank {rank}"
    )


def compare_layouts(
    group: Group, model: torch.nn.Module, gather: Callable[[Group, bytes], list[bytes]] = _gather_bytes
) -> None:
    """Checks that the tensors of the model have the same names, types and shapes on all ranks.

    Raises :class:`Invalid` on all ranks if they differ, and :class:`NotFound` if a rank has ended.

    Args:
        gather: Gathers a short digest from each rank. The full layouts travel only if the digests differ.
    """
    layout = _describe_layout(model)
    digests = gather(group, len(layout).to_bytes(_LENGTH_BYTES, "big") + hashlib.sha256(layout).digest())
    if len(set(digests)) == 1:
        return
    ended_digest = bytes(len(digests[0]))  # A rank that has ended contributes zeros.
    if ended_digest in digests:
        raise NotFound(f"rank {digests.index(ended_digest)} has ended before the ranks have compared their models")
    longest = max(int.from_bytes(digest[:_LENGTH_BYTES], "big") for digest in digests)
    padded_layouts = _gather_bytes(group, layout.ljust(longest, b"\0"))
    layouts = [padded.rstrip(b"\0").decode().splitlines() for padded in padded_layouts]
    raise Invalid(_explain_different_layouts(layouts))


def _as_bytes(tensor: torch.Tensor) -> torch.Tensor:
    """Returns the raw bytes of a tensor as a flat tensor: a view if the tensor is contiguous, otherwise a copy."""
    return tensor.data.contiguous().reshape(-1).view(torch.uint8)


def broadcast_tensors(
    group: Group,
    tensors: list[torch.Tensor],
    root: int = 0,
    on_buffer: Callable[[torch.Tensor], None] = lambda buffer: None,
) -> None:
    """Overwrites the tensors on all ranks with the values of rank ``root``.

    The tensors are packed into one buffer, and travel in one broadcast. That buffer is their only copy in main memory.

    Args:
        on_buffer: Is called with the buffer before the broadcast, so that the caller can have it filled without a copy.
    """
    sizes = [tensor.numel() * tensor.element_size() for tensor in tensors]
    # Whole words travel without a copy. The buffer has at least one word.
    padding = -sum(sizes) % _WORD_BYTES if any(sizes) else _WORD_BYTES
    buffer = torch.empty(sum(sizes) + padding, dtype=torch.uint8, device="cpu")
    *parts, padding_part = torch.split(buffer, [*sizes, padding])
    padding_part.zero_()
    if group.rank == root:
        for tensor, part in zip(tensors, parts):
            part.copy_(_as_bytes(tensor))
    on_buffer(buffer)
    group.broadcast(buffer, root)
    # The root unpacks the buffer too, because the result may be what it has sent before a restart.
    for tensor, part in zip(tensors, parts):
        if tensor.is_contiguous():
            _as_bytes(tensor).copy_(part)
        else:
            tensor.data.copy_(part.clone().view(tensor.dtype).view(tensor.shape))


def _checksum_values(tensor: torch.Tensor) -> int:
    """Returns the CRC-32 of the bytes of a tensor. It copies them to the CPU in small pieces, to save memory."""
    crc = 0
    for piece in split_into_pieces(tensor.data):
        if piece.numel():
            piece_bytes = piece.cpu().clone(memory_format=torch.contiguous_format).view(-1).view(torch.uint8)
            crc = zlib.crc32(piece_bytes.numpy().data, crc)
    return crc


def equalize(group: Group, model: torch.nn.Module, on_buffer: Callable[[torch.Tensor], None]) -> bool:
    """Checks that all ranks have the same model, and gives them the values of rank 0. Only tensors that differ travel.

    Returns False if this rank still has other values, because the ranks have compared those from before its restart.
    """
    tensors = list(tensors_of(model).values())
    compare_layouts(group, model, partial(_gather_bytes, name="digests"))
    checksums = torch.tensor([_checksum_values(tensor) for tensor in tensors], dtype=torch.int64, device="cpu")
    checksums_by_rank = group.all_gather(checksums, name="checksums")
    differs = (checksums_by_rank != checksums_by_rank[0]).any(0)
    differing_tensors = [tensor for tensor, is_different in zip(tensors, differs.tolist()) if is_different]
    broadcast_tensors(group, differing_tensors, on_buffer=on_buffer)
    was_equal_to_rank_0 = checksums == checksums_by_rank[0]
    return bool((differs | was_equal_to_rank_0).all())


def _sum_values(tensor: torch.Tensor) -> tuple[float, float]:
    """Returns the sum of a tensor's values, and the sum of their absolute values.

    It adds in pieces, because a whole tensor in float64 could be large.
    """
    pieces = torch.split(tensor.reshape(-1), _SUMMED_PIECE_ELEMENTS)
    total = float(sum(piece.sum(dtype=torch.float64) for piece in pieces))
    absolute_total = float(sum(piece.abs().sum(dtype=torch.float64) for piece in pieces))
    return total, absolute_total


def _summarize_parameters(parameters: Mapping[str, torch.Tensor], takes_part: bool) -> torch.Tensor:
    """Returns the table by which the ranks compare their final models, with a row for each parameter.

    A row has some sampled values, two sums of all values, whether the type has less than 32 bits, and ``takes_part``.
    """
    tensors = []
    for parameter in parameters.values():
        tensors.append(torch.view_as_real(parameter.detach()) if parameter.is_complex() else parameter.detach())
    rows = []
    for tensor in tensors:
        total, absolute_total = _sum_values(tensor)
        is_half_precision = tensor.element_size() < 4
        rows.append([total, absolute_total, float(is_half_precision), float(takes_part)])
    sums_and_flags = torch.tensor(rows, dtype=torch.float32, device="cpu")
    return torch.cat([sample_weights(tensors), sums_and_flags], 1)


def find_difference(group: Group, parameters: Mapping[str, torch.Tensor], exempt: bool, step: int | None) -> str:
    """Compares the values of the ranks' parameters at the end. Returns a text about the first difference, or "".

    Different CPUs and GPUs round differently, so the last bits do not count.

    Args:
        exempt: Whether to leave this rank out, because its script has loaded other weights on purpose.
    """
    summary = _summarize_parameters(parameters, takes_part=not exempt)
    # The dimensions are rank, parameter and column. A rank that has ended contributes zeros, so it takes no part.
    table = group.all_gather(summary, name="models at the end", step=step)
    is_half_precision = table[:, :, _IS_HALF_PRECISION].amax(0) > 0
    tolerance = torch.where(is_half_precision, _HALF_PRECISION_TOLERANCE, _TOLERANCE)
    ranks = [rank for rank in range(group.world_size) if table[rank, 0, _TAKES_PART]]
    for rank in ranks[1:]:
        expected = table[ranks[0]].nan_to_num()
        actual = table[rank].nan_to_num()
        samples_differ = rows_differ(expected[:, _SAMPLED_VALUES], actual[:, _SAMPLED_VALUES], tolerance)
        sums_differ = rows_differ(expected[:, _SUMS], actual[:, _SUMS], tolerance)
        differs = samples_differ | sums_differ
        if differs.any():
            name = list(parameters)[int(differs.int().argmax())]
            return f"{name} differs between rank {ranks[0]} and rank {rank}"
    return ""


def abbreviate_names(names: Sequence[str]) -> str:
    """Returns a short list of names for a message, such as "a, b, c and 4 more"."""
    text = ", ".join(names[:_LISTED_NAMES_MAX])
    if len(names) > _LISTED_NAMES_MAX:
        text += f" and {len(names) - _LISTED_NAMES_MAX} more"
    return text
