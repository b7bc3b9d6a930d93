"""The group of all ranks while a worker of the job is of release 0.1.0, which has no communicators.

All data goes through the aggregators. The ranks on such a worker run the code of their release, so the calls to the
aggregators must stay exactly as they are.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from datetime import timedelta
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

    def _start(self, calls: list[Call[Any]], finish: Callable[[list[Any]], Any]) -> Work:
        result: list[Any] = []
        return Work(Call.join(calls, lambda values: result.extend(finish(values))), result)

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

    def allreduce(self, tensors: list[torch.Tensor], opts: Any = None) -> Work:
        op = opts.reduceOp if opts is not None else ReduceOp.SUM

        def finish(totals: list[torch.Tensor]) -> list[torch.Tensor]:
            for tensor, total in zip(tensors, totals):
                _write(tensor, total)
            return tensors

        return self._start([self._reduce(_staged(tensor), op) for tensor in tensors], finish)

    allreduce_coalesced = allreduce

    def reduce(self, tensors: list[torch.Tensor], opts: Any) -> Work:
        def finish(totals: list[torch.Tensor]) -> list[torch.Tensor]:
            for tensor, total in zip(tensors, totals):
                if opts.rootRank == self.group.rank:
                    _write(tensor, total)
            return tensors

        return self._start([self._reduce(_staged(tensor).clone(), opts.reduceOp) for tensor in tensors], finish)

    def _broadcast(self, tensor: torch.Tensor, root: int) -> Call[torch.Tensor]:
        call: Call[torch.Tensor] = self.group.broadcast(tensor, root, async_op=True)
        return call

    def broadcast(self, tensors: list[torch.Tensor], opts: Any) -> Work:
        def finish(sources: list[torch.Tensor]) -> list[torch.Tensor]:
            for tensor, source in zip(tensors, sources):
                _write(tensor, source)
            return tensors

        return self._start([self._broadcast(_staged(tensor), opts.rootRank) for tensor in tensors], finish)

    def _gather(self, tensor: torch.Tensor) -> Call[torch.Tensor]:
        call: Call[torch.Tensor] = self.group.all_gather(_staged(tensor), async_op=True)
        return call

    def allgather(self, outputs: list[list[torch.Tensor]], inputs: list[torch.Tensor],
                  opts: Any = None) -> Work:
        def finish(gathered: list[torch.Tensor]) -> list[list[torch.Tensor]]:
            for targets, parts in zip(outputs, gathered):
                for target, part in zip(targets, parts):
                    _write(target, part)
            return outputs

        return self._start([self._gather(tensor) for tensor in inputs], finish)

    def _allgather_base(self, output: torch.Tensor, source: torch.Tensor, opts: Any = None) -> Work:
        def finish(gathered: list[torch.Tensor]) -> list[torch.Tensor]:
            _write(output, gathered[0])
            return [output]

        return self._start([self._gather(source)], finish)

    all_gather_single = _allgather_base  # its name in newer versions of torch

    def gather(self, outputs: list[list[torch.Tensor]], inputs: list[torch.Tensor],
               opts: Any) -> Work:
        return self.allgather(outputs or [[]], inputs)

    def scatter(self, outputs: list[torch.Tensor], inputs: list[list[torch.Tensor]],
                opts: Any) -> Work:
        world = self.group.world_size
        staged = [_staged(torch.stack(inputs[i])) if inputs else
                  torch.empty((world, *output.shape), dtype=output.dtype, device=output.device)
                  for i, output in enumerate(outputs)]
        return self._start([self._broadcast(tensor, opts.rootRank) for tensor in staged],
                           functools.partial(self._take_own, outputs))

    def _take_own(self, outputs: list[torch.Tensor], results: list[torch.Tensor]) -> list[torch.Tensor]:
        """Writes this rank's part of each result."""
        for output, result in zip(outputs, results):
            _write(output, result[self.group.rank])
        return outputs

    def reduce_scatter(self, outputs: list[torch.Tensor], inputs: list[list[torch.Tensor]],
                       opts: Any) -> Work:
        return self._start([self._reduce(_staged(torch.stack(parts)), opts.reduceOp) for parts in inputs],
                           functools.partial(self._take_own, outputs))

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
