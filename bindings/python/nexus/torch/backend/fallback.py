"""The group of all ranks while a worker of the job is of release 0.1.0, which has no communicators.

All data goes through the aggregators. The ranks on such a worker run the code of their release, so the calls to the
aggregators must stay exactly as they are.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import timedelta
from operator import itemgetter
from typing import Any, NoReturn

import torch

from nexus import group as groups
from nexus._buffer import find_type
from nexus._call import Call
from nexus.errors import Invalid, NotFound, Unavailable
from nexus.torch.backend.base import BaseGroup
from nexus.torch.backend.work import Barrier, Work, as_torch_error, dist

ReduceOp: Any = dist.ReduceOp

#: What the aggregators compute. Everything else is gathered, and reduced by each rank.
_AGGREGATED = ((ReduceOp.SUM, "sum"), (ReduceOp.AVG, "mean"), (ReduceOp.MAX, "max"), (ReduceOp.MIN, "min"))
_LOCAL: tuple[tuple[Any, Callable[[Any, Any], Any]], ...] = (
    (ReduceOp.SUM, torch.add),
    (ReduceOp.PRODUCT, torch.mul),
    (ReduceOp.MIN, torch.minimum),
    (ReduceOp.MAX, torch.maximum),
    (ReduceOp.BAND, torch.bitwise_and),
    (ReduceOp.BOR, torch.bitwise_or),
    (ReduceOp.BXOR, torch.bitwise_xor),
)


def _find(table: Any, op: Any) -> Any:
    # These values can be compared, but are no keys of a dictionary in every version of torch.
    return next((entry for known, entry in table if op == known), None)


def _staged(tensor: torch.Tensor) -> torch.Tensor:
    """Returns the tensor itself if its memory can be used as it is, otherwise a copy."""
    tensor = tensor.detach()
    return (tensor if tensor.device.type in ("cpu", "cuda") else tensor.cpu()).contiguous()


def _write(target: torch.Tensor, source: torch.Tensor) -> None:
    if source.data_ptr() != target.data_ptr() or source.dtype != target.dtype:
        target.detach().copy_(source.view(target.shape))


class ProcessGroup(BaseGroup):
    """All ranks of a job, as torch.distributed sees them.

    The aggregators compute sums, means, maxima and minima. Other operations and types are gathered, so they
    cost as many times more memory as there are ranks.
    """

    def __init__(self, store: Any, group: groups.Group, reason: str):
        """reason: names the worker to upgrade."""
        super().__init__(store, group.rank, group.world_size)
        self.group, self._reason = group, reason

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        raise as_torch_error(Unavailable(f"the backend nexus cannot run this operation yet: {self._reason}"))

    send = recv = recv_anysource = alltoall = alltoall_base = all_to_all_single = monitored_barrier = _refuse
    allgather_coalesced = allgather_into_tensor_coalesced = all_gather_single_coalesced = _refuse
    _reduce_scatter_base = reduce_scatter_single = gather_single = gather_into_tensor = _refuse
    reduce_scatter_tensor_coalesced = reduce_scatter_single_coalesced = _refuse

    def _start(self, calls: list[Call[Any]], targets: list[Any], select: Callable[[Any], Any] = lambda whole: whole) -> Work:
        """Each call has a target: a tensor, or a list of them for its rows. select: returns the part of a result that they get."""
        def finish(results: list[torch.Tensor]) -> None:
            for target, result in zip(targets, map(select, results)):
                for one, part in zip(target, result) if isinstance(target, list) else [(target, result)]:
                    _write(one, part)

        return Work(Call.join(calls, finish), targets)

    def _reduce(self, tensor: torch.Tensor, op: Any) -> Call[torch.Tensor]:
        """Starts to reduce a tensor: in place if that is possible."""
        name = _find(_AGGREGATED, op)
        if name and find_type(tensor) is not None:
            call: Call[torch.Tensor] = self.group.all_reduce(tensor, name, codec="none", async_op=True)
            return call
        function = _find(_LOCAL, op)
        if function is None:
            raise Invalid(f"all_reduce of {tensor.dtype}: the backend nexus does not know {op}")
        gather: Call[torch.Tensor] = self.group.all_gather(tensor, async_op=True)
        reduce: Callable[[list[torch.Tensor]], torch.Tensor] = (
            lambda gathered: functools.reduce(function, gathered[0].unbind()))
        return Call.join([gather], reduce)

    def _broadcast(self, tensor: torch.Tensor, root: int) -> Any:
        return self.group.broadcast(_staged(tensor), root, async_op=True)

    def allreduce(self, tensors: list[torch.Tensor], opts: Any = None) -> Work:
        return self._start([self._reduce(_staged(one), ReduceOp.SUM if opts is None else opts.reduceOp) for one in tensors], tensors)

    def reduce(self, tensors: list[torch.Tensor], opts: Any) -> Work:
        calls = [self._reduce(_staged(one).clone(), opts.reduceOp) for one in tensors]
        return self._start(calls, tensors if opts.rootRank == self.group.rank else [])

    def broadcast(self, tensors: list[torch.Tensor], opts: Any) -> Work:
        return self._start([self._broadcast(one, opts.rootRank) for one in tensors], tensors)

    def allgather(self, outputs: list[Any], inputs: list[torch.Tensor], opts: Any = None) -> Work:
        return self._start([self.group.all_gather(_staged(one), async_op=True) for one in inputs], outputs)

    def _allgather_base(self, output: torch.Tensor, source: torch.Tensor, opts: Any = None) -> Work:
        return self.allgather([output], [source])

    def scatter(self, outputs: list[torch.Tensor], inputs: list[list[torch.Tensor]], opts: Any) -> Work:
        wholes = map(torch.stack, inputs) if inputs else (one.new_empty((self.group.world_size, *one.shape)) for one in outputs)
        return self._start([self._broadcast(one, opts.rootRank) for one in wholes], outputs, itemgetter(self.group.rank))

    def reduce_scatter(self, outputs: list[torch.Tensor], inputs: list[list[torch.Tensor]], opts: Any) -> Work:
        calls = [self._reduce(_staged(torch.stack(parts)), opts.reduceOp) for parts in inputs]
        return self._start(calls, outputs, itemgetter(self.group.rank))

    allreduce_coalesced, gather, all_gather_single = allreduce, allgather, _allgather_base

    def barrier(self, opts: Any = None) -> Work:
        return Barrier(self.group.barrier(async_op=True), opts)


class Store(dist.Store):  # type: ignore[misc]
    """torch asks a store whether all ranks are there. When a group exists, they are."""

    def __init__(self, world_size: int):
        super().__init__()
        self._world_size = world_size
        self._values: dict[str, Any] = {}

    def add(self, key: str, amount: int) -> int:
        return self._world_size

    def set(self, key: str, value: Any) -> None:
        self._values[key] = value

    def get(self, key: str) -> Any:
        if key not in self._values:
            raise NotFound(f"there is no value {key!r}: values are not shared between ranks while a worker of the "
                           "job is of an older release. Upgrade it, or use torch.distributed.broadcast_object_list")
        return self._values[key]

    def wait(self, keys: list[str], timeout: timedelta | None = None) -> None:
        pass

    def set_timeout(self, timeout: timedelta) -> None:
        pass
