"""What ``torch.compile`` needs of a backend that is written in Python."""

from __future__ import annotations

import functools
import inspect
from typing import Any

import torch

from nexus.torch.backend.base import BaseGroup
from nexus.torch.core.rank import TORCH_VERSION

_c: Any = torch._C
_ops: Any = vars(torch)["ops"]
_library: Any = torch.library


def hide_from_dynamo(cls: type[Any]) -> None:
    """Keeps Dynamo out of the methods of a class, and out of all that they call.

    Dynamo would try to compile the methods if they run between two graphs.
    """
    eval_frame = getattr(getattr(_c, "_dynamo", None), "eval_frame", None)
    for name, method in list(vars(cls).items()):
        if not inspect.isfunction(method):
            continue
        if eval_frame and hasattr(eval_frame, "set_code_exec_strategy"):
            # This way costs nothing in a call, and does not import Dynamo.
            skip = eval_frame._FrameAction.SKIP
            eval_frame.set_code_exec_strategy(method.__code__, eval_frame._FrameExecStrategy(skip, skip))
        elif hasattr(torch, "_disable_dynamo"):
            setattr(cls, name, torch._disable_dynamo(method))


def _resolve_group(group: Any) -> Any:
    """Returns the process group that a functional collective has got, either by name or as an object."""
    return _c._distributed_c10d._resolve_process_group(group) if isinstance(group, str) else group


def _all_gather_out_kernel(input: torch.Tensor, size: int, group: Any, *, out: torch.Tensor) -> torch.Tensor:
    """Implements ``all_gather_into_tensor_out``: starts the gather, and registers its work for ``wait_tensor``."""
    work = _resolve_group(group)._allgather_base(out, input.contiguous(), _c._distributed_c10d.AllgatherOptions())
    _c._distributed_c10d._register_work(out, work)
    return out


def _batch_p2p_kernel(
    original_kernel: Any,
    dispatch_keys: Any,
    op_names: list[str],
    peers: list[int],
    tags: list[int],
    tensors: list[torch.Tensor],
    group: Any,
) -> Any:
    """Implements ``batch_p2p_ops``: starts each send or receive, and returns a tensor to wait on for each.

    A group of another backend gets torch's original kernel.
    """
    process_group = _resolve_group(group)
    if not isinstance(process_group, BaseGroup):
        return original_kernel.call_boxed(dispatch_keys, op_names, peers, tags, tensors, group)
    results = []
    for op_name, peer, tag, tensor in zip(op_names, peers, tags, tensors, strict=True):
        if op_name == "isend":
            result = tensor.new_empty(0)
            work = process_group.send([tensor], peer, tag)
        else:
            result = tensor
            work = process_group.recv([tensor], peer, tag)
        _c._distributed_c10d._register_work(result, work)
        results.append(result)
    return results


@functools.cache
def register_kernels() -> Any:
    """Replaces the kernels of two functional collectives with kernels in Python, once.

    Before torch 2.16, their C++ kernels call methods of a group that Python cannot override. The new kernels call these
    methods from Python. Groups of other backends get the same calls as before.

    Returns:
        The library of the kernels, so that the cache keeps it alive. None if this torch needs no kernels.
    """
    if TORCH_VERSION >= (2, 16) or not hasattr(_ops._c10d_functional, "all_gather_into_tensor_out"):
        return None
    library = _library.Library("_c10d_functional", "IMPL")
    for device in ("CPU", "CUDA"):
        library.impl("all_gather_into_tensor_out", _all_gather_out_kernel, device)
        if hasattr(_ops._c10d_functional, "batch_p2p_ops"):
            original = _library.get_kernel("_c10d_functional::batch_p2p_ops", device)
            library.impl("batch_p2p_ops", functools.partial(_batch_p2p_kernel, original), device, with_keyset=True)
    return library
