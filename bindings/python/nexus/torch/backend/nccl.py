"""Hands the tensors on GPUs to PyTorch's own NCCL group, if all ranks of a process group are on one worker.

All ranks must make the same choice. So the choice for a call depends only on its operation and its data type. The ranks
agree on the rest in their first call with tensors on GPUs, because only then is it known which GPU a rank uses.
"""

from __future__ import annotations

import array
import functools
import os
import socket
import warnings
from collections.abc import Callable, Collection, Sequence
from datetime import timedelta
from typing import Any

import torch

from nexus._staging import copy_back, current_stream, unwrap
from nexus.communicator import Communicator
from nexus.errors import Error
from nexus.torch.backend.base import BaseGroup
from nexus.torch.backend.work import as_torch_error, dist
from nexus.torch.core.rank import TORCH_VERSION

_FLOATS = {torch.float16, torch.bfloat16, torch.float32, torch.float64}
_NUMBERS = _FLOATS | {torch.int8, torch.uint8, torch.int32, torch.int64}
#: For each reduction, the types for which NCCL computes what Nexus does. The key None is for calls that only move data.
_TYPES_BY_OP = {
    None: _NUMBERS | {torch.bool},
    "mean": _FLOATS,
    "sum": _NUMBERS,
    "product": _NUMBERS,
    "min": _NUMBERS,
    "max": _NUMBERS,
}
_GPU_DESCRIPTION_BYTES = 256
_STORE_TIMEOUT = timedelta(minutes=5)
_DEFAULT_TIMEOUT_SECONDS = 300
#: Twenty days, so that the milliseconds fit into a C int.
_TIMEOUT_SECONDS_MAX = 20 * 86400
_ADVICE = "To do without NCCL, set NEXUS_NCCL=0 in the job's env"


def is_available() -> bool:
    """Returns whether this PyTorch has a usable NCCL, and the job has not turned it off.

    The ranks of a worker need not ask each other: they have the same release, PyTorch and environment variables.
    """
    return TORCH_VERSION >= (2, 7) and dist.is_nccl_available() and os.environ.get("NEXUS_NCCL") != "0"


def can_connect(gpus: Sequence[str]) -> bool:
    """Returns whether each rank has a whole GPU of its own, as NCCL requires. Each string has a UUID and a name."""
    are_distinct = len(set(gpus)) == len(gpus)
    return are_distinct and not any("MIG" in gpu.split() for gpu in gpus)


def can_compute(types: Collection[torch.dtype], op: str | None) -> bool:
    """Returns whether all tensors have one type, for which NCCL computes this reduction as Nexus does."""
    distinct_types = set(types)
    return len(distinct_types) == 1 and distinct_types <= _TYPES_BY_OP.get(op, set())


def list_tensors(value: Any) -> list[torch.Tensor]:
    """Flattens a tensor, or nested lists and tuples of tensors, into one list."""
    if not isinstance(value, (list, tuple)):
        return [value]
    tensors = []
    for item in value:
        tensors += list_tensors(item)
    return tensors


def _map_tensors(function: Callable[[torch.Tensor], torch.Tensor], value: Any) -> Any:
    """Applies the function to each tensor in nested lists and tuples. Other values stay as they are."""
    if isinstance(value, (list, tuple)):
        return [_map_tensors(function, item) for item in value]
    return function(value) if isinstance(value, torch.Tensor) else value


def _gather_gpus(communicator: Communicator, device: torch.device) -> list[str]:
    """Returns the UUID and the name of each rank's GPU. All ranks must call it."""
    properties: Any = torch.cuda.get_device_properties(device)
    description = f"{properties.uuid} {properties.name}".encode()
    padded = description.ljust(_GPU_DESCRIPTION_BYTES)[:_GPU_DESCRIPTION_BYTES]
    descriptions = [bytearray(_GPU_DESCRIPTION_BYTES) for _ in range(communicator.size)]
    communicator.all_gather(descriptions, padded)
    return [text.decode(errors="replace") for text in descriptions]


def _open_store(communicator: Communicator) -> Callable[[], Any]:
    """Opens a ``TCPStore`` on the loopback interface of the first rank. Returns a function that connects to it.

    Threads of the NCCL group poll their store until the process ends, so the store should not need the interpreter.

    The first rank opens the store before it broadcasts the port. If that fails, it broadcasts 0, and the returned
    function raises an error on all ranks instead of waiting.
    """
    # Before torch 2.8, libuv refuses master_listen_fd.
    use_libuv = TORCH_VERSION >= (2, 8)
    make_store = functools.partial(
        dist.TCPStore, "127.0.0.1", timeout=_STORE_TIMEOUT, wait_for_workers=False, use_libuv=use_libuv
    )
    port = 0
    server_store = None
    failure = "the first of them cannot open a store"
    if communicator.rank == 0:
        try:
            # With a socket of its own, a TCPStore would listen on all interfaces.
            listener = socket.create_server(("127.0.0.1", 0))
            _, free_port = listener.getsockname()
            server_store = make_store(free_port, is_master=True, master_listen_fd=listener.detach())
            port = server_store.port
        except Exception as error:
            failure += f": {error}"
    port = communicator.broadcast(array.array("i", [port]), 0)[0]

    def connect() -> Any:
        if not port:
            raise RuntimeError(failure)
        return make_store(port) if server_store is None else server_store

    return connect


class NcclGroup:
    """torch's NCCL process group for the members of a communicator. It is created when it is first needed."""

    def __init__(self, communicator: Communicator):
        """Creates no NCCL group yet. ``communicator`` connects the same ranks through Nexus, to set one up later."""
        self._communicator = communicator
        # The GPU of this rank. It is None until the ranks have agreed on whether they use NCCL.
        self._device: torch.device | None = None
        # torch's group. It is None until then too, and also if the ranks do without NCCL.
        self._group: Any = None
        self._timeout = timedelta(seconds=_TIMEOUT_SECONDS_MAX)

    def set_timeout(self, seconds: float | None) -> None:
        """Sets the timeout of NCCL's calls. With None, the variable ``NEXUS_TIMEOUT`` gives the timeout."""
        if not seconds:
            seconds = float(os.environ["NEXUS_TIMEOUT"] or _DEFAULT_TIMEOUT_SECONDS)
        self._timeout = timedelta(seconds=min(seconds, _TIMEOUT_SECONDS_MAX))
        if hasattr(self._group, "set_timeout"):
            self._group.set_timeout(self._timeout)
        elif self._group:
            # In an older torch, only the backend has such a method.
            self._group._get_backend(self._device)._set_default_timeout(self._timeout)

    def accepts_call(self, tensors: list[torch.Tensor], op: str | None) -> bool:
        """Returns whether NCCL runs a call with these tensors and this reduction.

        The first call that NCCL could run waits for the other ranks, and sets up NCCL with them.
        """
        device = next((tensor.device for tensor in tensors if tensor.is_cuda), None)
        if not device or any(tensor.is_sparse for tensor in tensors):
            return False
        if not can_compute({tensor.dtype for tensor in tensors}, op):
            return False
        if not self._device:
            try:
                self._set_up(device)
            except Error as error:
                raise as_torch_error(
                    error,
                    " (the first call with tensors on GPUs begins with an all_gather, in which the "
                    f"ranks of a worker agree on NCCL. {_ADVICE})",
                ) from None
            self._device = device
        return self._group is not None

    def _set_up(self, device: torch.device) -> None:
        """Creates the NCCL group with the other ranks, and tests it. If any rank fails, all ranks do without NCCL."""
        communicator = self._communicator
        if not can_connect(_gather_gpus(communicator, device)):
            return
        connect_to_store = _open_store(communicator)
        has_failed = False
        try:
            self._make_group(connect_to_store(), device)
            trial = torch.ones(1, device=device)
            self._group.allreduce([trial]).wait()
            if trial.item() != communicator.size:
                raise RuntimeError(f"its sum of {communicator.size} ones is {trial.item()}")
        except Exception as error:
            has_failed = True
            warnings.warn(
                f"NCCL does not work between the ranks {list(communicator.ranks)}, so their tensors pass through "
                f"main memory: {error}. {_ADVICE}",
                stacklevel=1,
            )
        any_rank_has_failed = communicator.all_reduce(array.array("i", [int(has_failed)]), "max")[0]
        if any_rank_has_failed:
            self.close(abort=True)

    def _make_group(self, store: Any, device: torch.device) -> None:
        """Creates a process group with an NCCL backend, as ``new_group`` does.

        ``new_group`` itself would need the other ranks of the job, and would change the names of later groups.
        """
        members = self._communicator
        backend_type = dist.ProcessGroup.BackendType.NCCL
        options = dist.ProcessGroupNCCL.Options()
        options._timeout = self._timeout
        options.global_ranks_in_group = list(members.ranks)
        options.group_name = f"{members.name} of {list(members.ranks)}"
        group = dist.ProcessGroup(store, members.rank, members.size)
        group._set_default_backend(backend_type)
        backend = dist.ProcessGroupNCCL(store, members.rank, members.size, options)
        group._register_backend(torch.device(device.type), backend_type, backend)
        self._group = group

    def run(self, method: str, arguments: Sequence[Any], outputs: list[torch.Tensor], blocking: bool) -> Any:
        """Calls a method of torch's NCCL group. Returns its work, or None if there is nothing left to wait for.

        A copy stands in for a tensor that NCCL would refuse. This rank cannot avoid NCCL for such a tensor, because the
        other ranks may have no tensor of that kind.

        Args:
            outputs: The tensors among the arguments that get a result.
            blocking: Whether to wait for the result even if no output has to be copied back.
        """
        # The stand-ins, by the ID of the tensor that the script has passed.
        copies: dict[int, torch.Tensor] = {}

        def make_acceptable(passed: torch.Tensor) -> torch.Tensor:
            tensor: torch.Tensor = unwrap(passed)
            if tensor.device == self._device and tensor.is_contiguous() and not tensor.is_neg():
                return tensor
            if id(passed) not in copies:
                stand_in = torch.empty(tensor.shape, dtype=tensor.dtype, device=self._device)
                copies[id(passed)] = stand_in.copy_(tensor.detach())
            return copies[id(passed)]

        work = getattr(self._group, method)(*_map_tensors(make_acceptable, arguments))
        copied_outputs = [output for output in outputs if id(output) in copies]
        if not copied_outputs and not blocking:
            return work
        if work:
            work.wait()
        for output in copied_outputs:
            copy_back(unwrap(output), copies[id(output)], current_stream(output))
        for device in {output.device for output in outputs if output.is_cuda}:
            # The script may go on with another stream.
            stream: Any = torch.cuda.current_stream(device)
            stream.synchronize()
        return None

    def wait_for_open_calls(self) -> None:
        """Makes the current stream wait for all NCCL calls that have started. All ranks must call it.

        It queues a tiny all-reduce after those calls. Keeping the work of the last call instead would keep its tensors.
        """
        if self._group:
            self._group.allreduce([torch.zeros(1, device=self._device)]).wait()

    def close(self, abort: bool) -> None:
        """Aborts or shuts down the NCCL group. The tensors of later calls pass through main memory."""
        group = self._group
        self._group = None
        # With a device, ``accepts_call`` does not set up NCCL again.
        self._device = torch.device("cpu")
        if not group:
            return
        if abort:
            group.abort()
        else:
            group.shutdown()


def prevent_splits_from_nexus() -> None:
    """Patches torch, so that it does not derive new groups from a default group of this backend.

    After ``init_process_group`` with a ``device_id``, torch splits new groups from the backend of the default group.
    That works only with a backend in C++.
    """
    c10d = dist.distributed_c10d
    original: Any = getattr(c10d, "_get_split_source", None)
    if not original:
        return

    def get_split_source(group: Any, *args: Any) -> Any:
        return None if isinstance(group, BaseGroup) else original(group, *args)

    c10d._get_split_source = get_split_source
