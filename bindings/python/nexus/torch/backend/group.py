"""A process group of torch.distributed on a communicator."""

from __future__ import annotations

import functools
import inspect
import math
import os
import sys
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any

import torch

from nexus._call import Call
from nexus.communicator import Communicator
from nexus.errors import Error, Invalid
from nexus.torch.backend import monitored, nccl
from nexus.torch.backend.base import BaseGroup
from nexus.torch.backend.reductions import Reductions
from nexus.torch.backend.work import Barrier, Work, as_torch_error, dist

Tensors = list[torch.Tensor]

_OPS = {
    int(getattr(dist.ReduceOp.RedOpType, theirs)): ours
    for theirs, ours in (
        ("SUM", "sum"),
        ("AVG", "mean"),
        ("PRODUCT", "product"),
        ("MIN", "min"),
        ("MAX", "max"),
        ("BAND", "and"),
        ("BOR", "or"),
        ("BXOR", "xor"),
    )
}

#: How many groups of these ranks this process has made. torch's own names can differ between the members. The
#: order of the ranks does not count: all groups of the whole job name their rounds at the same aggregators.
_made: Counter[frozenset[int]] = Counter()
_MAIN_THREAD = threading.main_thread().ident


# Scripts may also call the short forms of torch's class: a tensor for a list, and the operation or the root for options.


def _op(opts: Any) -> str:
    if opts is None:
        return "sum"
    op = getattr(opts, "reduceOp", opts)
    op = getattr(op, "op", op)
    if (name := _OPS.get(int(op))) is None:
        raise Invalid(f"the backend nexus does not know {op}: multiply the tensor first, and use ReduceOp.SUM")
    return name


def _root(opts: Any) -> int:
    return 0 if opts is None else int(getattr(opts, "rootRank", opts))


def _one(tensors: Any) -> torch.Tensor:
    if isinstance(tensors, torch.Tensor):
        return tensors
    if len(tensors) != 1:
        raise Invalid(f"expected one tensor for each rank, found {len(tensors)}: start one rank for each GPU")
    tensor: torch.Tensor = tensors[0]
    return tensor


def _parts(lists: Any) -> Tensors:
    return list(lists[0] if len(lists) == 1 and not isinstance(lists[0], torch.Tensor) else lists)


def _counts(tensor: torch.Tensor, splits: Sequence[int] | None, size: int) -> list[int] | None:
    """Converts sizes along the first dimension to numbers of elements."""
    if not splits and tensor.dim() and len(tensor) % size:
        raise Invalid(f"all_to_all_single: cannot cut {len(tensor)} rows into {size} equal parts: pass split sizes")
    return [split * math.prod(tensor.shape[1:]) for split in splits] if splits else None


def _is_saving_in_background() -> bool:
    """Returns whether this is a thread of ``async_save``."""
    frame = None if threading.get_ident() == _MAIN_THREAD else sys._getframe()
    while frame and frame.f_globals.get("__name__") != "torch.distributed.checkpoint.state_dict_saver":
        frame = frame.f_back
    return frame is not None


class ProcessGroup(BaseGroup):
    supports_splitting = True

    def __init__(self, store: Any, ranks: tuple[int, ...], timeout: timedelta):
        _made[frozenset(ranks)] += 1
        self._main = Communicator(ranks, name=f"torch.distributed {_made[frozenset(ranks)]}")
        self._for_saving: Communicator | None = None
        self._nccl = nccl.Nccl(self._main) if nccl.is_available() and self._main.workers == 1 else None
        super().__init__(store, self._communicator.rank, len(ranks))
        self.set_timeout(timeout)
        self._reductions = Reductions(self._communicator)
        self._coalesced: list[Call[Any]] | None = None
        self._ended = self._join([], [])
        self._ended.wait()

    # ---- the group -------------------------------------------------------------------------------------

    @property
    def _communicator(self) -> Communicator:
        """The calls of ``async_save`` mix with those of the training in another way on each rank, so they need an
        order of their own. Scripts for "cpu:gloo,cuda:nccl" get that from the two backends."""
        if not _is_saving_in_background():
            return self._main
        if not self._for_saving:
            self._for_saving = Communicator(self._main.ranks, name=f"{self._main.name} async_save")
        self._for_saving.set_timeout(self._timeout)
        return self._for_saving

    def set_timeout(self, timeout: timedelta) -> None:
        by_variable = timeout == dist.default_pg_timeout and "NEXUS_TIMEOUT" in os.environ
        self._timeout = None if by_variable else timeout.total_seconds() or math.inf
        self._main.set_timeout(self._timeout)
        self._show_timeout(timeout)
        if self._nccl:
            self._nccl.set_timeout(self._timeout)

    _set_default_timeout = set_timeout

    def shutdown(self) -> None:
        if sys.exc_info()[0] is None:
            self._main.flush()
        else:  # in a "finally" of a script that fails
            self._main._flush_while_data_moves()
        if self._nccl:
            self._nccl.close(aborts=sys.exc_info()[0] is not None)
        super().shutdown()

    def abort(self) -> None:
        self._main.abort()
        if self._for_saving:
            self._for_saving.abort()
        if self._nccl:
            self._nccl.close(aborts=True)
        super().shutdown()

    def _get_sequence_number_for_group(self) -> int:
        return self._communicator._sequence

    def eager_connect_single_device(self, device: torch.device) -> None:
        """torch passes ``device_id`` only this way, and ``split_group`` needs it."""
        self.bound_device_id = device

    def perform_nocolor_split(self, device: torch.device) -> None:
        """Ranks outside a new group have nothing to do."""

    def split_group(
        self,
        ranks: Sequence[int],
        timeout: timedelta | None = None,
        opts: Any = None,
        group_name: str | None = None,
        group_desc: str | None = None,
        device_types: Any = None,
    ) -> ProcessGroup | None:
        if self.rank() not in ranks:
            return None
        name = group_name or f"{self.group_name}:split:{list(ranks)}"
        made = ProcessGroup(
            dist.PrefixStore(f"{name}/", self._store),
            tuple(self._communicator.ranks[rank] for rank in ranks),
            timeout or dist.default_pg_timeout,
        )
        made.setGroupName(name)
        made.setGroupDesc(group_desc or f"{self.group_desc}:split")
        return made

    # ---- several calls as one --------------------------------------------------------------------------

    def _work(self, call: Call[Any], tensors: Tensors) -> Work:
        if self._coalesced is not None:
            self._coalesced.append(call)
        return Work(call, tensors, self._reductions.note)

    def _join(self, calls: list[Call[Any]], tensors: Tensors) -> Work:
        if not calls:
            return self._work(Call(self._communicator._group._watcher, [], lambda: None), tensors)
        return self._work(calls[0] if len(calls) == 1 else Call.join(calls, lambda _: None), tensors)

    def _start_coalescing(self, device: Any = None) -> None:
        self._coalesced = []

    def _end_coalescing(self, device: Any = None) -> Work | None:
        calls, self._coalesced = self._coalesced or [], None
        return self._join(calls, []) if isinstance(device, torch.device) else None  # torch 1 passes its works

    # ---- collectives -----------------------------------------------------------------------------------

    def allreduce(self, tensors: Tensors, opts: Any = None) -> Work:
        tensor, op, communicator = _one(tensors), _op(opts), self._communicator
        is_direct = communicator is not self._main or self._reductions.is_direct(tensor, op)
        if not is_direct:
            call = self._reductions.start(tensor, op)
        elif getattr(opts, "asyncOp", True) or self._coalesced is not None:
            call = communicator.all_reduce(tensor, op, async_op=True)
        else:
            try:
                communicator.all_reduce(tensor, op)
            except Error as error:
                raise as_torch_error(error, self._reductions.note) from None
            return self._ended  # a new Work would slow down small calls
        return self._work(call, [tensor])

    def allreduce_coalesced(self, tensors: Tensors, opts: Any = None) -> Work:
        op = _op(opts)
        return self._join([self._reductions.start(tensor, op) for tensor in tensors], tensors)

    def reduce(self, tensors: Tensors, opts: Any = None, op: Any = None) -> Work:
        tensor, name = _one(tensors), _op(opts if hasattr(opts, "reduceOp") else op)
        return self._work(self._communicator.reduce(tensor, name, _root(opts), async_op=True), [tensor])

    def broadcast(self, tensors: Tensors, opts: Any = None) -> Work:
        tensor = _one(tensors)
        return self._work(self._communicator.broadcast(tensor, _root(opts), async_op=True), [tensor])

    def allgather(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        parts = _parts(outputs)
        return self._work(self._communicator.all_gather(parts, _one(inputs), async_op=True), parts)

    def allgather_coalesced(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        if any(len(of_rank) != len(inputs) for of_rank in outputs):
            raise Invalid(f"all_gather_coalesced: expected {len(inputs)} outputs for each rank, one for each input")
        calls = [
            self._communicator.all_gather([of_rank[i] for of_rank in outputs], input, async_op=True)
            for i, input in enumerate(inputs)
        ]
        return self._join(calls, [output for of_rank in outputs for output in of_rank])

    def all_gather_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        return self.all_gather_single_coalesced([output], [input])

    def all_gather_single_coalesced(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        return self._join(
            [
                self._communicator.all_gather(output, input, async_op=True)
                for output, input in zip(outputs, inputs, strict=True)
            ],
            outputs,
        )

    def gather(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        parts = _parts(outputs)
        return self._work(self._communicator.gather(parts, _one(inputs), _root(opts), async_op=True), parts)

    def gather_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        is_root = _root(opts) == self.rank()
        return self._work(
            self._communicator.gather(output if is_root else [], input, _root(opts), async_op=True),
            [output] if is_root else [],
        )

    def scatter(self, outputs: Tensors, inputs: list[Tensors], opts: Any = None) -> Work:
        output = _one(outputs)
        return self._work(self._communicator.scatter(output, _parts(inputs), _root(opts), async_op=True), [output])

    def reduce_scatter(self, outputs: Tensors, inputs: list[Tensors], opts: Any = None) -> Work:
        output = _one(outputs)
        return self._work(self._communicator.reduce_scatter(output, _parts(inputs), _op(opts), async_op=True), [output])

    def reduce_scatter_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        return self.reduce_scatter_single_coalesced([output], [input], opts)

    def reduce_scatter_single_coalesced(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        op = _op(opts)
        return self._join(
            [
                self._communicator.reduce_scatter(output, input, op, async_op=True)
                for output, input in zip(outputs, inputs, strict=True)
            ],
            outputs,
        )

    def alltoall(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        return self._work(self._communicator.all_to_all(outputs, inputs, async_op=True), outputs)

    def all_to_all_single(
        self,
        output: torch.Tensor,
        input: torch.Tensor,
        output_splits: Sequence[int] | None,
        input_splits: Sequence[int] | None,
        opts: Any = None,
    ) -> Work:
        size = self._communicator.size
        return self._work(
            self._communicator.all_to_all(
                output, input, _counts(output, output_splits, size), _counts(input, input_splits, size), async_op=True
            ),
            [output],
        )

    # Their names in older versions of torch.
    _allgather_base, allgather_into_tensor_coalesced = all_gather_single, all_gather_single_coalesced
    _reduce_scatter_base, reduce_scatter_tensor_coalesced = reduce_scatter_single, reduce_scatter_single_coalesced
    alltoall_base, gather_into_tensor = all_to_all_single, gather_single

    def barrier(self, opts: Any = None) -> Work:
        if self._nccl and not _is_saving_in_background():
            self._nccl.follow_open_calls()
        call = self._communicator.barrier(async_op=True)
        if self._coalesced is not None:
            self._coalesced.append(call)
        return Barrier(call, opts, self._reductions.note)

    def monitored_barrier(self, timeout: timedelta | None = None, wait_all_ranks: bool = False) -> None:
        try:
            with Communicator(
                self._communicator.ranks, name=f"{self._communicator.name} monitored", timeout=self._timeout
            ) as members:
                failure = monitored.meet(
                    members, dist.default_pg_timeout if timeout is None else timeout, wait_all_ranks
                )
            if failure:  # outside "with", which would cancel the answers to the other ranks
                raise failure
        except Error as error:
            raise as_torch_error(error) from None

    # ---- messages --------------------------------------------------------------------------------------

    def send(self, tensors: Tensors, peer: int, tag: int = 0) -> Work:
        return self._work(self._communicator.send(_one(tensors), peer, tag, async_op=True), [])

    def recv(self, tensors: Tensors, peer: int | None, tag: int = 0) -> Work:
        tensor = _one(tensors)
        return self._work(self._communicator.receive(tensor, peer, tag, async_op=True), [tensor])

    def recv_anysource(self, tensors: Tensors, tag: int = 0) -> Work:
        return self.recv(tensors, None, tag)


# ---- NCCL ----------------------------------------------------------------------------------------------

#: The methods that NCCL may run, by how many of their first arguments have tensors. It has no tags for messages, and in
#: a gather or scatter only the root would know that the parts have sizes which it refuses.
_FOR_NCCL = {
    1: "allreduce allreduce_coalesced reduce broadcast",
    2: "allgather all_gather_single _allgather_base all_gather_single_coalesced allgather_into_tensor_coalesced "
    "reduce_scatter reduce_scatter_single _reduce_scatter_base reduce_scatter_single_coalesced "
    "reduce_scatter_tensor_coalesced alltoall all_to_all_single alltoall_base",
}


def _with_nccl(name: str, count: int) -> Callable[..., Any]:
    usual = vars(ProcessGroup)[name]

    @functools.wraps(usual)
    def method(self: ProcessGroup, *given: Any, **named: Any) -> Any:
        if not self._nccl or _is_saving_in_background():
            return usual(self, *given, **named)
        arguments = inspect.signature(usual).bind(self, *given, **named).args[1:] if named else given
        tensors, rest = arguments[:count], arguments[count:]
        op = _op(next((value for value in rest if not isinstance(value, int)), None)) if "reduce" in name else None
        if not self._nccl.takes(nccl.list_tensors(tensors), op):
            return usual(self, *arguments)
        results = nccl.list_tensors(tensors[0])
        is_source = name == "broadcast" and _root(next(iter(rest), None)) == self.rank()
        work = self._nccl.run(name, arguments, [] if is_source else results, waits=self._coalesced is not None)
        return work or self._join([], results)

    return method


def offer_calls_to_nccl() -> None:
    for count, names in _FOR_NCCL.items():
        for name in names.split():
            if hasattr(dist.ProcessGroup, name):
                setattr(ProcessGroup, name, _with_nccl(name, count))
