"""PyTorch's own group of NCCL, for the tensors on GPUs of a group that lies within one worker.

All ranks must take the same way. So the choice for a call depends only on its operation and type, and the ranks agree on
the rest in their first call with tensors on GPUs. Only then is it known which GPU a rank uses.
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
#: For each reduction, the types for which NCCL computes what Nexus does. None: the call only moves data.
_TYPES = {None: _NUMBERS | {torch.bool}, "mean": _FLOATS, **dict.fromkeys(("sum", "product", "min", "max"), _NUMBERS)}
_DESCRIPTION_BYTES = 256
_STORE_TIMEOUT = timedelta(minutes=5)
_SECONDS_MAX = 20 * 86400  # its milliseconds fit into an int
_ADVICE = "To do without NCCL, set NEXUS_NCCL=0 in the job's env"


def is_available() -> bool:
    """The ranks of a worker need not ask each other: they have one release, one PyTorch and the job's variables."""
    return TORCH_VERSION >= (2, 7) and dist.is_nccl_available() and os.environ.get("NEXUS_NCCL") != "0"


def can_connect(gpus: Sequence[str]) -> bool:
    """gpus: the UUID and the name of each rank's GPU."""
    return len(set(gpus)) == len(gpus) and not any("MIG" in gpu.split() for gpu in gpus)


def can_compute(types: Collection[torch.dtype], op: str | None) -> bool:
    return len(set(types)) == 1 and set(types) <= _TYPES.get(op, set())


def list_tensors(value: Any) -> list[torch.Tensor]:
    return [tensor for item in value for tensor in list_tensors(item)] if isinstance(value, (list, tuple)) else [value]


def _map_tensors(function: Callable[[torch.Tensor], torch.Tensor], value: Any) -> Any:
    if isinstance(value, (list, tuple)):
        return [_map_tensors(function, item) for item in value]
    return function(value) if isinstance(value, torch.Tensor) else value


def _gather_gpus(communicator: Communicator, device: torch.device) -> list[str]:
    card: Any = torch.cuda.get_device_properties(device)
    texts = [bytearray(_DESCRIPTION_BYTES) for _ in range(communicator.size)]
    communicator.all_gather(texts, f"{card.uuid} {card.name}".encode().ljust(_DESCRIPTION_BYTES)[:_DESCRIPTION_BYTES])
    return [text.decode(errors="replace") for text in texts]


def _open_store(communicator: Communicator) -> Callable[[], Any]:
    """Returns a function that connects to a new store. Threads of NCCL's group poll their store until the process ends,
    so it should not need the interpreter. Left to itself, a ``TCPStore`` would listen on all interfaces.

    The first rank opens it before it tells the port. So if that fails, the others do not wait for it."""
    make = functools.partial(
        dist.TCPStore, "127.0.0.1", timeout=_STORE_TIMEOUT, wait_for_workers=False, use_libuv=TORCH_VERSION >= (2, 8)
    )  # before that, libuv refuses master_listen_fd
    port, store, fault = 0, None, "the first of them cannot open a store"
    if communicator.rank == 0:
        try:
            listener = socket.create_server(("127.0.0.1", 0))
            store = make(listener.getsockname()[1], is_master=True, master_listen_fd=listener.detach())
            port = store.port
        except Exception as error:
            fault += f": {error}"
    port = communicator.broadcast(array.array("i", [port]), 0)[0]

    def connect() -> Any:
        if not port:
            raise RuntimeError(fault)
        return make(port) if store is None else store

    return connect


class Nccl:
    """The group of NCCL for the members of a communicator. It is made when it is first needed."""

    def __init__(self, communicator: Communicator):
        self._communicator = communicator
        self._device: torch.device | None = None  # None: the ranks have not agreed yet
        self._group: Any = None
        self._timeout = timedelta(seconds=_SECONDS_MAX)

    def set_timeout(self, seconds: float | None) -> None:
        """None: as ``NEXUS_TIMEOUT`` says."""
        self._timeout = timedelta(seconds=min(seconds or float(os.environ["NEXUS_TIMEOUT"] or 300), _SECONDS_MAX))
        if hasattr(self._group, "set_timeout"):
            self._group.set_timeout(self._timeout)
        elif self._group:  # an older torch
            self._group._get_backend(self._device)._set_default_timeout(self._timeout)

    def takes(self, tensors: list[torch.Tensor], op: str | None) -> bool:
        """Returns whether NCCL runs a call. The first one that it could run waits for the other ranks."""
        device = next((tensor.device for tensor in tensors if tensor.is_cuda), None)
        if not device or any(tensor.is_sparse for tensor in tensors) or not can_compute({t.dtype for t in tensors}, op):
            return False
        if not self._device:
            try:
                self._agree(device)
            except Error as error:
                raise as_torch_error(
                    error,
                    " (the first call with tensors on GPUs begins with an all_gather, in which the "
                    f"ranks of a worker agree on NCCL. {_ADVICE})",
                ) from None
            self._device = device
        return self._group is not None

    def _agree(self, device: torch.device) -> None:
        communicator = self._communicator
        if not can_connect(_gather_gpus(communicator, device)):
            return
        connect, failed = _open_store(communicator), array.array("i", [0])
        try:
            self._make_group(connect(), device)
            trial = torch.ones(1, device=device)
            self._group.allreduce([trial]).wait()
            if trial.item() != communicator.size:
                raise RuntimeError(f"its sum of {communicator.size} ones is {trial.item()}")
        except Exception as error:
            failed[0] = 1
            warnings.warn(
                f"NCCL does not work between the ranks {list(communicator.ranks)}, so their tensors pass through "
                f"main memory: {error}. {_ADVICE}",
                stacklevel=1,
            )
        if communicator.all_reduce(failed, "max")[0]:
            self.close(aborts=True)

    def _make_group(self, store: Any, device: torch.device) -> None:
        """Does what ``new_group`` does. That one would need the other ranks of the job, and change the names of later groups."""
        members, kind = self._communicator, dist.ProcessGroup.BackendType.NCCL
        options = dist.ProcessGroupNCCL.Options()
        options._timeout, options.global_ranks_in_group = self._timeout, list(members.ranks)
        options.group_name = f"{members.name} of {list(members.ranks)}"
        group = dist.ProcessGroup(store, members.rank, members.size)
        group._set_default_backend(kind)
        group._register_backend(
            torch.device(device.type), kind, dist.ProcessGroupNCCL(store, members.rank, members.size, options)
        )
        self._group = group

    def run(self, method: str, arguments: Sequence[Any], outputs: list[torch.Tensor], waits: bool) -> Any:
        """Calls a method of torch's ``ProcessGroup``. Returns its work, or None if there is nothing to wait for.

        A copy stands in for a tensor that NCCL would refuse, because the other ranks may have none of that kind."""

        def prepare(given: torch.Tensor) -> torch.Tensor:
            tensor: torch.Tensor = unwrap(given)
            if tensor.device == self._device and tensor.is_contiguous() and not tensor.is_neg():
                return tensor
            if id(given) not in copies:
                copies[id(given)] = torch.empty(tensor.shape, dtype=tensor.dtype, device=self._device).copy_(
                    tensor.detach()
                )
            return copies[id(given)]

        copies: dict[int, torch.Tensor] = {}
        work = getattr(self._group, method)(*_map_tensors(prepare, arguments))
        copied = [output for output in outputs if id(output) in copies]
        if not (copied or waits):
            return work
        if work:
            work.wait()
        for output in copied:
            copy_back(unwrap(output), copies[id(output)], current_stream(output))
        for device in {output.device for output in outputs if output.is_cuda}:
            stream: Any = torch.cuda.current_stream(device)
            stream.synchronize()  # the script may go on with another one
        return None

    def follow_open_calls(self) -> None:
        """Makes the current stream wait for the calls that have started. All ranks must call it. To keep the work of the
        last call instead would keep its tensors."""
        if self._group:
            self._group.allreduce([torch.zeros(1, device=self._device)]).wait()

    def close(self, aborts: bool) -> None:
        """Later calls pass through main memory."""
        group, self._group, self._device = self._group, None, torch.device("cpu")
        if group:
            group.abort() if aborts else group.shutdown()


def prevent_splits_from_nexus() -> None:
    """After ``init_process_group`` with a ``device_id``, torch derives new groups from the backend of the default group,
    which must then be one in C++."""
    c10d = dist.distributed_c10d
    if usual := getattr(c10d, "_get_split_source", None):
        c10d._get_split_source = lambda group, *more: None if isinstance(group, BaseGroup) else usual(group, *more)
