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


def not_traced(kind: type[Any]) -> None:
    """Keeps Dynamo out of the methods of a class, and of all that they call. It would try to compile them if they run
    between two graphs."""
    frames = getattr(getattr(_c, "_dynamo", None), "eval_frame", None)
    for name, method in list(vars(kind).items()):
        if not inspect.isfunction(method):
            continue
        if frames and hasattr(frames, "set_code_exec_strategy"):  # costs nothing in a call, and does not import Dynamo
            skip = frames._FrameAction.SKIP
            frames.set_code_exec_strategy(method.__code__, frames._FrameExecStrategy(skip, skip))
        elif hasattr(torch, "_disable_dynamo"):
            setattr(kind, name, torch._disable_dynamo(method))


def _resolve(group: Any) -> Any:
    return _c._distributed_c10d._resolve_process_group(group) if isinstance(group, str) else group


def _all_gather_out(input: torch.Tensor, size: int, group: Any, *, out: torch.Tensor) -> torch.Tensor:
    work = _resolve(group)._allgather_base(out, input.contiguous(), _c._distributed_c10d.AllgatherOptions())
    _c._distributed_c10d._register_work(out, work)
    return out


def _batch_p2p(
    usual: Any, keys: Any, names: list[str], peers: list[int], tags: list[int], tensors: list[torch.Tensor], group: Any
) -> Any:
    found = _resolve(group)
    if not isinstance(found, BaseGroup):
        return usual.call_boxed(keys, names, peers, tags, tensors, group)
    results = []
    for name, peer, tag, tensor in zip(names, peers, tags, tensors, strict=True):
        results.append(tensor.new_empty(0) if name == "isend" else tensor)
        start = found.send if name == "isend" else found.recv
        _c._distributed_c10d._register_work(results[-1], start([tensor], peer, tag))
    return results


@functools.cache
def register_kernels() -> Any:
    """Before torch 2.16, the C++ kernels of two functional collectives call methods that Python cannot override. These
    kernels call them from Python. Groups of other backends get the same calls as before."""
    if TORCH_VERSION >= (2, 16) or not hasattr(_ops._c10d_functional, "all_gather_into_tensor_out"):
        return None
    library = _library.Library("_c10d_functional", "IMPL")
    for device in ("CPU", "CUDA"):
        library.impl("all_gather_into_tensor_out", _all_gather_out, device)
        if hasattr(_ops._c10d_functional, "batch_p2p_ops"):
            usual = _library.get_kernel("_c10d_functional::batch_p2p_ops", device)
            library.impl("batch_p2p_ops", functools.partial(_batch_p2p, usual), device, with_keyset=True)
    return library  # the cache keeps it, and so its kernels
