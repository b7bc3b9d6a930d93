"""Makes the models of all ranks equal before the first step, or says how they differ, then and at the end."""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Mapping, Sequence
from functools import partial

import torch

from nexus.errors import Invalid, NotFound
from nexus.group import Group
from nexus.torch.core.model.tensors import cut
from nexus.torch.core.model.weights import differ, sample
from nexus.torch.core.rank import Feature, Hello
from nexus.torch.release_0_4 import CHECKSUM_MARK, CHECKSUMS_NAME, RANKS_WITH_CHECKSUMS_MAX, gather_digests

#: Wrappers of a model put these in front of the names of its tensors.
PREFIXES = ("module.", "_orig_mod.")
SEED = "call torch.manual_seed before the model is made, and give all workers the same files"


def tensors_of(model: torch.nn.Module) -> dict[str, torch.Tensor]:
    """Returns the parameters and buffers by name. Tensors that are used twice are there once."""
    plain: dict[str, torch.Tensor] = {}
    for name, tensor in (*model.named_parameters(), *model.named_buffers()):
        for prefix in PREFIXES:
            name = name.replace(prefix, "") if name.startswith(prefix) else name
        plain[name] = tensor
    return plain


def _describe(name: str, tensor: torch.Tensor) -> str:
    size = " x ".join(map(str, tensor.shape)) or "scalar"
    frozen = "" if tensor.requires_grad or not isinstance(tensor, torch.nn.Parameter) else ", frozen"
    return f"{name} ({str(tensor.dtype).replace('torch.', '')}, {size}{frozen})"


def _gather(group: Group, data: bytes, name: str = "all_gather") -> list[bytes]:
    return [
        bytes(part.tolist())
        for part in group.all_gather(torch.frombuffer(bytearray(data), dtype=torch.uint8), name=name)
    ]


def _layout(model: torch.nn.Module) -> bytes:
    return "\n".join(_describe(name, tensor) for name, tensor in tensors_of(model).items()).encode()


def checksum(model: torch.nn.Module) -> int:
    """Returns a number that differs if ``compare`` would fail."""
    return zlib.crc32(_layout(model))


def compare(group: Group, model: torch.nn.Module, gather: Callable[[Group, bytes], list[bytes]] = _gather) -> None:
    """Raises :class:`Invalid` on all ranks if their models differ. The text names the first rank and
    tensor that differ from those of rank 0. Raises :class:`NotFound` if a rank has ended."""
    text = _layout(model)
    digests = gather(group, len(text).to_bytes(8, "big") + hashlib.sha256(text).digest())
    if len(set(digests)) == 1:
        return
    if bytes(len(digests[0])) in digests:
        raise NotFound(
            f"rank {digests.index(bytes(len(digests[0])))} has ended before the ranks have compared their models"
        )
    room = max(int.from_bytes(digest[:8], "big") for digest in digests)
    models = [part.rstrip(b"\0").decode().splitlines() for part in _gather(group, text.ljust(room, b"\0"))]
    rank = next(rank for rank, found in enumerate(models) if found != models[0])
    length = max(len(models[0]), len(models[rank]))
    ours, theirs = ([*found, *["nothing"] * (length - len(found))] for found in (models[0], models[rank]))
    first = next(i for i in range(length) if ours[i] != theirs[i])
    raise Invalid(
        f"the ranks have different models: tensor {first + 1} is {ours[first]} on rank 0 "
        f"and {theirs[first]} on rank {rank}"
    )


def _bytes(tensor: torch.Tensor) -> torch.Tensor:
    """Returns a view if the tensor is contiguous, otherwise a copy."""
    return tensor.data.contiguous().reshape(-1).view(torch.uint8)


def copy(
    group: Group, tensors: list[torch.Tensor], root: int = 0, lend: Callable[[torch.Tensor], None] = lambda data: None
) -> None:
    """Copies the tensors of rank ``root`` to all ranks. lend: gets the array that travels.

    That is one exchange. Its array is the only copy in main memory."""
    sizes = [tensor.numel() * tensor.element_size() for tensor in tensors]
    padding = -sum(sizes) % 4 if any(sizes) else 4  # whole words travel without a copy
    data = torch.empty(sum(sizes) + padding, dtype=torch.uint8, device="cpu")
    *parts, rest = torch.split(data, [*sizes, padding])
    rest.zero_()
    for tensor, part in zip(tensors, parts) if group.rank == root else ():
        part.copy_(_bytes(tensor))
    lend(data)
    group.broadcast(data, root)
    for tensor, part in zip(tensors, parts):  # also on the root: the result may be that of its earlier attempt
        if tensor.is_contiguous():
            _bytes(tensor).copy_(part)
        else:
            tensor.data.copy_(part.clone().view(tensor.dtype).view(tensor.shape))


def _checksum_values(tensor: torch.Tensor) -> int:
    total = 0
    for piece in cut(tensor.data):
        if piece.numel():
            total = zlib.crc32(
                piece.cpu().clone(memory_format=torch.contiguous_format).view(-1).view(torch.uint8).numpy().data, total
            )
    return total


def equalize(group: Group, model: torch.nn.Module, lend: Callable[[torch.Tensor], None], common: Hello) -> bool:
    """Compares the models, and gives all ranks the values of rank 0. Only the tensors that differ travel.

    lend: as for :func:`copy`. common: what all ranks know.
    Returns False if this rank still has other values: the ranks have compared those of its earlier attempt."""
    tensors = list(tensors_of(model).values())
    is_0_4 = Feature.NAMED_FIELDS not in common.features
    if is_0_4:
        compare(group, model, gather_digests)
    else:
        compare(group, model, partial(_gather, name="digests"))
    if is_0_4 and group.world_size > RANKS_WITH_CHECKSUMS_MAX:
        copy(group, tensors, lend=lend)
        return True
    own = torch.tensor([_checksum_values(tensor) for tensor in tensors], dtype=torch.int64, device="cpu")
    if is_0_4:
        own[:1] |= CHECKSUM_MARK
    table = group.all_gather(own, name=CHECKSUMS_NAME if is_0_4 else "checksums")
    differs = (table != table[0]).any(0)
    copy(group, [tensor for tensor, travels in zip(tensors, differs.tolist()) if travels], lend=lend)
    return bool((differs | (own == table[0])).all())


def _sums(tensor: torch.Tensor) -> list[float]:
    """Returns the sum of the values, and that of their amounts. A whole tensor in float64 could be large."""
    pieces = torch.split(tensor.reshape(-1), 1 << 20)
    return [
        float(sum(piece.sum(dtype=torch.float64) for piece in pieces)),
        float(sum(piece.abs().sum(dtype=torch.float64) for piece in pieces)),
    ]


def find_difference(group: Group, parameters: Mapping[str, torch.Tensor], exempt: bool, step: int | None) -> str:
    """Compares the values of the ranks' parameters, and describes the first difference. Different processors round
    differently, so the last bits don't count. exempt: the script of this rank has loaded other weights on purpose."""
    tensors = [torch.view_as_real(one.detach()) if one.is_complex() else one.detach() for one in parameters.values()]
    sums = [_sums(tensor) for tensor in tensors]
    flags = [[tensor.element_size() < 4, not exempt] for tensor in tensors]  # zeros from a rank that has ended
    more = torch.tensor([[*one, *other] for one, other in zip(sums, flags)], dtype=torch.float32, device="cpu")
    table = group.all_gather(torch.cat([sample(tensors), more], 1), name="models at the end", step=step)
    tolerance = torch.where(table[:, :, -2].amax(0) > 0, 2e-2, 1e-4)
    first, *others = [rank for rank in range(group.world_size) if table[rank, 0, -1]] or [0]
    for rank in others:
        one, other = table[first].nan_to_num(), table[rank].nan_to_num()
        differs = differ(one[:, :-4], other[:, :-4], tolerance) | differ(one[:, -4:-2], other[:, -4:-2], tolerance)
        if differs.any():
            return f"{list(parameters)[int(differs.int().argmax())]} differs between rank {first} and rank {rank}"
    return ""


def name_some(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + f" and {len(names) - 3} more" * (len(names) > 3)


def explain_drift(names: Sequence[str]) -> str:
    return (
        f"the ranks end with different models: the script has changed the frozen {name_some(names)} on each rank in another "
        "way, and frozen parameters are not exchanged. Call run.merge() before it changes them; a moving average that "
        "changes in each step needs no repair"
    )
