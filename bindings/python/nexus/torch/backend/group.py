"""The process group of the backend "nexus", which runs the operations of torch.distributed on a communicator."""

from __future__ import annotations

import functools
import inspect
import itertools
import math
import os
import sys
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from datetime import timedelta
from types import FrameType
from typing import Any

import torch

from nexus._call import Call
from nexus.communicator import Communicator
from nexus.errors import Error, Invalid
from nexus.torch.backend import monitored, nccl
from nexus.torch.backend.base import BaseGroup
from nexus.torch.backend.reductions import AllReduceRouter
from nexus.torch.backend.work import Barrier, Work, as_torch_error, dist

Tensors = list[torch.Tensor]

#: The name in Nexus for the number of each of torch's reductions.
_OP_NAMES = {
    int(getattr(dist.ReduceOp.RedOpType, torch_name)): nexus_name
    for torch_name, nexus_name in (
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

#: How many groups this process has created for each set of ranks. That count names a group, because torch's own names
#: can differ between the members. The order of the ranks is ignored: all groups of the whole job name their rounds at
#: the same aggregators.
_group_counts: Counter[frozenset[int]] = Counter()
_MAIN_THREAD = threading.main_thread().ident


# Scripts may also call the short forms of torch's methods. These take a tensor instead of a list, and the reduction or
# the root instead of options. The next four functions accept both forms.


def _get_op_name(opts: Any) -> str:
    """Returns the name in Nexus of a reduction, given torch's options, a ``ReduceOp``, or None for the sum."""
    if opts is None:
        return "sum"
    reduce_op = getattr(opts, "reduceOp", opts)
    op_type = getattr(reduce_op, "op", reduce_op)
    name = _OP_NAMES.get(int(op_type))
    if name is None:
        raise Invalid(f"the backend nexus does not know {op_type}: multiply the tensor first, and use ReduceOp.SUM")
    return name


def _get_root(opts: Any) -> int:
    """Returns the root rank of a collective, given torch's options, the rank itself, or None for rank 0."""
    return 0 if opts is None else int(getattr(opts, "rootRank", opts))


def _get_single_tensor(tensors: Any) -> torch.Tensor:
    """Returns the tensor of an argument that is either a tensor or a list with exactly one tensor."""
    if isinstance(tensors, torch.Tensor):
        return tensors
    if len(tensors) != 1:
        raise Invalid(f"expected one tensor for each rank, found {len(tensors)}: start one rank for each GPU")
    tensor: torch.Tensor = tensors[0]
    return tensor


def _get_tensors_by_rank(argument: Any) -> Tensors:
    """Returns the list with one tensor for each rank. torch usually wraps that list in an outer list of length 1."""
    is_wrapped = len(argument) == 1 and not isinstance(argument[0], torch.Tensor)
    return list(argument[0] if is_wrapped else argument)


def _count_split_elements(tensor: torch.Tensor, splits: Sequence[int] | None, group_size: int) -> list[int] | None:
    """Converts the split sizes of ``all_to_all_single`` from rows to elements. Returns None for equal splits."""
    if splits:
        row_elements = math.prod(tensor.shape[1:])
        return [rows * row_elements for rows in splits]
    if tensor.dim() and len(tensor) % group_size:
        raise Invalid(
            f"all_to_all_single: cannot cut {len(tensor)} rows into {group_size} equal parts: pass split sizes"
        )
    return None


def _is_saving_in_background() -> bool:
    """Returns whether the caller runs in a background thread of ``torch.distributed.checkpoint.async_save``."""
    if threading.get_ident() == _MAIN_THREAD:
        return False
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_globals.get("__name__") != "torch.distributed.checkpoint.state_dict_saver":
        frame = frame.f_back
    return frame is not None


class ProcessGroup(BaseGroup):
    """A process group whose collectives and messages run on a Nexus communicator.

    The methods have the names and arguments that torch calls. Each operation starts in the background, and returns a
    ``Work``. When the backend is registered, the methods get wrappers for the profiler and for NCCL.
    """

    supports_splitting = True

    def __init__(self, store: Any, ranks: tuple[int, ...], timeout: timedelta):
        """Connects the members, given as ranks of the job, and prepares NCCL if they are all on one worker."""
        members = frozenset(ranks)
        _group_counts[members] += 1
        self._main_communicator = Communicator(ranks, name=f"torch.distributed {_group_counts[members]}")
        self._async_save_communicator: Communicator | None = None
        may_use_nccl = nccl.is_available() and self._main_communicator.workers == 1
        self._nccl = nccl.NcclGroup(self._main_communicator) if may_use_nccl else None
        super().__init__(store, self._communicator.rank, len(ranks))
        self.set_timeout(timeout)
        self._router = AllReduceRouter(self._communicator)
        # The calls since ``_start_coalescing``, or None outside such a block.
        self._coalesced_calls: list[Call[Any]] | None = None
        # Each all-reduce that blocks in ``allreduce`` returns this same work.
        self._completed_work = self._make_joint_work([], [])
        self._completed_work.wait()

    # ---- the group -------------------------------------------------------------------------------------

    @property
    def _communicator(self) -> Communicator:
        """The communicator for the calling thread: the main communicator, or a second one for ``async_save``.

        The calls of ``async_save`` interleave with the calls of the training differently on each rank, so they need an
        order of their own. Scripts for "cpu:gloo,cuda:nccl" get that from their two backends.
        """
        main = self._main_communicator
        if not _is_saving_in_background():
            return main
        if not self._async_save_communicator:
            self._async_save_communicator = Communicator(main.ranks, name=f"{main.name} async_save")
        self._async_save_communicator.set_timeout(self._timeout)
        return self._async_save_communicator

    def set_timeout(self, timeout: timedelta) -> None:
        """Sets the timeout of all later calls. Zero means no timeout.

        If the script has left torch's default, the variable ``NEXUS_TIMEOUT`` takes precedence.
        """
        follows_variable = timeout == dist.default_pg_timeout and "NEXUS_TIMEOUT" in os.environ
        self._timeout = None if follows_variable else (timeout.total_seconds() or math.inf)
        self._main_communicator.set_timeout(self._timeout)
        self._publish_timeout(timeout)
        if self._nccl:
            self._nccl.set_timeout(self._timeout)

    _set_default_timeout = set_timeout

    def shutdown(self) -> None:
        """Waits for the open calls, and closes NCCL. ``destroy_process_group`` calls this method.

        A failing script may call it in a ``finally``. It then gives up the calls that no other rank answers.
        """
        is_failing = sys.exc_info()[0] is not None
        if is_failing:
            self._main_communicator._flush_while_data_moves()
        else:
            self._main_communicator.flush()
        if self._nccl:
            self._nccl.close(abort=is_failing)
        super().shutdown()

    def abort(self) -> None:
        """Cancels the open calls of the communicators and of NCCL, without waiting for the other ranks."""
        self._main_communicator.abort()
        if self._async_save_communicator:
            self._async_save_communicator.abort()
        if self._nccl:
            self._nccl.close(abort=True)
        super().shutdown()

    def _get_sequence_number_for_group(self) -> int:
        """Returns how many collectives this group has started."""
        return self._communicator._sequence

    def eager_connect_single_device(self, device: torch.device) -> None:
        """Remembers the ``device_id`` of the group. torch passes it only this way, and ``split_group`` needs it."""
        self.bound_device_id = device

    def perform_nocolor_split(self, device: torch.device) -> None:
        """Does nothing. torch calls it on the ranks outside a new group, but only the members create a group here."""

    def split_group(
        self,
        ranks: Sequence[int],
        timeout: timedelta | None = None,
        opts: Any = None,
        group_name: str | None = None,
        group_desc: str | None = None,
        device_types: Any = None,
    ) -> ProcessGroup | None:
        """Returns a subgroup with these ranks of this group, or None if this rank is not among them."""
        if self.rank() not in ranks:
            return None
        name = group_name or f"{self.group_name}:split:{list(ranks)}"
        store = dist.PrefixStore(f"{name}/", self._store)
        job_ranks = tuple(self._communicator.ranks[rank] for rank in ranks)
        subgroup = ProcessGroup(store, job_ranks, timeout or dist.default_pg_timeout)
        subgroup.setGroupName(name)
        subgroup.setGroupDesc(group_desc or f"{self.group_desc}:split")
        return subgroup

    # ---- several calls as one --------------------------------------------------------------------------

    def _make_work(self, call: Call[Any], results: Tensors) -> Work:
        """Wraps a call in a ``Work``. Within a coalescing block, also remembers the call for the end of the block."""
        if self._coalesced_calls is not None:
            self._coalesced_calls.append(call)
        return Work(call, results, self._router.error_hint)

    def _make_joint_work(self, calls: list[Call[Any]], results: Tensors) -> Work:
        """Returns one ``Work`` that ends when all the calls have ended. Without calls, it has nothing to wait for."""
        joint_call: Call[Any]
        if not calls:
            joint_call = Call(self._communicator._group._watcher, [], lambda: None)
        elif len(calls) == 1:
            joint_call = calls[0]
        else:
            joint_call = Call.join(calls, lambda _: None)
        return self._make_work(joint_call, results)

    def _start_coalescing(self, device: Any = None) -> None:
        """Begins to collect the calls that start from here on, so that ``_end_coalescing`` can return one work."""
        self._coalesced_calls = []

    def _end_coalescing(self, device: Any = None) -> Work | None:
        """Returns one work for all calls since ``_start_coalescing``."""
        calls = self._coalesced_calls or []
        self._coalesced_calls = None
        if not isinstance(device, torch.device):
            # torch 1 passes its works instead of a device, and needs no result.
            return None
        return self._make_joint_work(calls, [])

    # ---- collectives -----------------------------------------------------------------------------------

    def allreduce(self, tensors: Tensors, opts: Any = None) -> Work:
        """Reduces a tensor across the group, in place.

        A sparse or a large tensor may take another way than one call of the communicator. A direct call that the script
        has made without ``async_op`` blocks here, which is faster.
        """
        tensor = _get_single_tensor(tensors)
        op = _get_op_name(opts)
        communicator = self._communicator
        is_async_save = communicator is not self._main_communicator
        is_direct = is_async_save or self._router.is_direct(tensor, op)
        if not is_direct:
            return self._make_work(self._router.start(tensor, op), [tensor])
        if getattr(opts, "asyncOp", True) or self._coalesced_calls is not None:
            return self._make_work(communicator.all_reduce(tensor, op, async_op=True), [tensor])
        try:
            communicator.all_reduce(tensor, op)
        except Error as error:
            raise as_torch_error(error, self._router.error_hint) from None
        # A new Work would slow down small calls.
        return self._completed_work

    def allreduce_coalesced(self, tensors: Tensors, opts: Any = None) -> Work:
        """Starts an all-reduce of each tensor, and returns one work for all."""
        op = _get_op_name(opts)
        calls = [self._router.start(tensor, op) for tensor in tensors]
        return self._make_joint_work(calls, tensors)

    def reduce(self, tensors: Tensors, opts: Any = None, op: Any = None) -> Work:
        """Reduces a tensor to the root. In torch's short form, ``opts`` is the root and ``op`` is the reduction."""
        tensor = _get_single_tensor(tensors)
        op_name = _get_op_name(opts if hasattr(opts, "reduceOp") else op)
        call = self._communicator.reduce(tensor, op_name, _get_root(opts), async_op=True)
        return self._make_work(call, [tensor])

    def broadcast(self, tensors: Tensors, opts: Any = None) -> Work:
        tensor = _get_single_tensor(tensors)
        call = self._communicator.broadcast(tensor, _get_root(opts), async_op=True)
        return self._make_work(call, [tensor])

    def allgather(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        outputs_by_rank = _get_tensors_by_rank(outputs)
        call = self._communicator.all_gather(outputs_by_rank, _get_single_tensor(inputs), async_op=True)
        return self._make_work(call, outputs_by_rank)

    def allgather_coalesced(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        """Gathers several tensors from all ranks: ``outputs[rank][index]`` gets ``inputs[index]`` of that rank."""
        if any(len(outputs_of_rank) != len(inputs) for outputs_of_rank in outputs):
            raise Invalid(f"all_gather_coalesced: expected {len(inputs)} outputs for each rank, one for each input")
        calls = []
        for index, input in enumerate(inputs):
            outputs_by_rank = [outputs_of_rank[index] for outputs_of_rank in outputs]
            calls.append(self._communicator.all_gather(outputs_by_rank, input, async_op=True))
        return self._make_joint_work(calls, list(itertools.chain.from_iterable(outputs)))

    def all_gather_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        """Gathers the inputs of all ranks into one output tensor on each rank."""
        return self.all_gather_single_coalesced([output], [input])

    def all_gather_single_coalesced(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        """Gathers each input from all ranks into its output tensor, and returns one work for all."""
        calls = [
            self._communicator.all_gather(output, input, async_op=True)
            for output, input in zip(outputs, inputs, strict=True)
        ]
        return self._make_joint_work(calls, outputs)

    def gather(self, outputs: list[Tensors], inputs: Tensors, opts: Any = None) -> Work:
        outputs_by_rank = _get_tensors_by_rank(outputs)
        call = self._communicator.gather(outputs_by_rank, _get_single_tensor(inputs), _get_root(opts), async_op=True)
        return self._make_work(call, outputs_by_rank)

    def gather_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        """Gathers the inputs of all ranks into one output tensor on the root. The other ranks ignore their output."""
        root = _get_root(opts)
        is_root = root == self.rank()
        call = self._communicator.gather(output if is_root else [], input, root, async_op=True)
        return self._make_work(call, [output] if is_root else [])

    def scatter(self, outputs: Tensors, inputs: list[Tensors], opts: Any = None) -> Work:
        output = _get_single_tensor(outputs)
        call = self._communicator.scatter(output, _get_tensors_by_rank(inputs), _get_root(opts), async_op=True)
        return self._make_work(call, [output])

    def reduce_scatter(self, outputs: Tensors, inputs: list[Tensors], opts: Any = None) -> Work:
        output = _get_single_tensor(outputs)
        inputs_by_rank = _get_tensors_by_rank(inputs)
        call = self._communicator.reduce_scatter(output, inputs_by_rank, _get_op_name(opts), async_op=True)
        return self._make_work(call, [output])

    def reduce_scatter_single(self, output: torch.Tensor, input: torch.Tensor, opts: Any = None) -> Work:
        """Reduces one input tensor across the group, and gives each rank its slice of the result."""
        return self.reduce_scatter_single_coalesced([output], [input], opts)

    def reduce_scatter_single_coalesced(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        """Starts a reduce-scatter of each input into its output tensor, and returns one work for all."""
        op = _get_op_name(opts)
        calls = [
            self._communicator.reduce_scatter(output, input, op, async_op=True)
            for output, input in zip(outputs, inputs, strict=True)
        ]
        return self._make_joint_work(calls, outputs)

    def alltoall(self, outputs: Tensors, inputs: Tensors, opts: Any = None) -> Work:
        call = self._communicator.all_to_all(outputs, inputs, async_op=True)
        return self._make_work(call, outputs)

    def all_to_all_single(
        self,
        output: torch.Tensor,
        input: torch.Tensor,
        output_splits: Sequence[int] | None,
        input_splits: Sequence[int] | None,
        opts: Any = None,
    ) -> Work:
        """Sends each rank its rows of the input, and receives rows from each rank. No splits mean equal splits."""
        group_size = self._communicator.size
        output_counts = _count_split_elements(output, output_splits, group_size)
        input_counts = _count_split_elements(input, input_splits, group_size)
        call = self._communicator.all_to_all(output, input, output_counts, input_counts, async_op=True)
        return self._make_work(call, [output])

    # Older versions of torch call these methods by other names.
    _allgather_base = all_gather_single
    allgather_into_tensor_coalesced = all_gather_single_coalesced
    _reduce_scatter_base = reduce_scatter_single
    reduce_scatter_tensor_coalesced = reduce_scatter_single_coalesced
    alltoall_base = all_to_all_single
    gather_into_tensor = gather_single

    def barrier(self, opts: Any = None) -> Work:
        """Starts a barrier. Also makes the current stream wait for the calls that NCCL is running for this group."""
        if self._nccl and not _is_saving_in_background():
            self._nccl.wait_for_open_calls()
        call = self._communicator.barrier(async_op=True)
        if self._coalesced_calls is not None:
            self._coalesced_calls.append(call)
        return Barrier(call, opts, self._router.error_hint)

    def monitored_barrier(self, timeout: timedelta | None = None, wait_all_ranks: bool = False) -> None:
        """Waits for all ranks, and raises an error that names the ranks that have not arrived within the timeout."""
        if timeout is None:
            timeout = dist.default_pg_timeout
        try:
            communicator = self._communicator
            name = f"{communicator.name} monitored"
            with Communicator(communicator.ranks, name=name, timeout=self._timeout) as members:
                failure = monitored.run_barrier(members, timeout, wait_all_ranks)
            # An error within the "with" block would cancel the answers to the other ranks.
            if failure:
                raise failure
        except Error as error:
            raise as_torch_error(error) from None

    # ---- messages --------------------------------------------------------------------------------------

    def send(self, tensors: Tensors, peer: int, tag: int = 0) -> Work:
        call = self._communicator.send(_get_single_tensor(tensors), peer, tag, async_op=True)
        return self._make_work(call, [])

    def recv(self, tensors: Tensors, peer: int | None, tag: int = 0) -> Work:
        """Starts to receive a tensor from a peer, or from any rank if the peer is None."""
        tensor = _get_single_tensor(tensors)
        call = self._communicator.receive(tensor, peer, tag, async_op=True)
        return self._make_work(call, [tensor])

    def recv_anysource(self, tensors: Tensors, tag: int = 0) -> Work:
        return self.recv(tensors, peer=None, tag=tag)


# ---- NCCL ----------------------------------------------------------------------------------------------

#: The methods that NCCL may run, by how many of their first arguments have tensors. Messages are missing because NCCL
#: has no tags. Gather and scatter are missing because only the root would know that NCCL refuses the parts' sizes.
_NCCL_METHODS = {
    1: ["allreduce", "allreduce_coalesced", "reduce", "broadcast"],
    2: [
        "allgather",
        "all_gather_single",
        "_allgather_base",
        "all_gather_single_coalesced",
        "allgather_into_tensor_coalesced",
        "reduce_scatter",
        "reduce_scatter_single",
        "_reduce_scatter_base",
        "reduce_scatter_single_coalesced",
        "reduce_scatter_tensor_coalesced",
        "alltoall",
        "all_to_all_single",
        "alltoall_base",
    ],
}


def _find_op_name(options: Sequence[Any]) -> str:
    """Returns the reduction among the arguments that follow the tensors. An integer there is a root, and is skipped."""
    return _get_op_name(next((value for value in options if not isinstance(value, int)), None))


def _wrap_with_nccl(name: str, tensor_argument_count: int) -> Callable[..., Any]:
    """Returns a version of a method of ``ProcessGroup`` that lets NCCL run the call if it can, and otherwise Nexus.

    Args:
        tensor_argument_count: How many of the first arguments have tensors. The very first argument gets the results.
    """
    original = vars(ProcessGroup)[name]

    @functools.wraps(original)
    def method(self: ProcessGroup, *args: Any, **kwargs: Any) -> Any:
        if not self._nccl or _is_saving_in_background():
            return original(self, *args, **kwargs)
        if kwargs:
            # Make all arguments positional, and drop ``self``.
            args = inspect.signature(original).bind(self, *args, **kwargs).args[1:]
        tensor_arguments = args[:tensor_argument_count]
        options = args[tensor_argument_count:]
        op = _find_op_name(options) if "reduce" in name else None
        if not self._nccl.accepts_call(nccl.list_tensors(tensor_arguments), op):
            return original(self, *args)

        results = nccl.list_tensors(tensor_arguments[0])
        written = results
        if name == "broadcast":
            root = _get_root(options[0] if options else None)
            if root == self.rank():
                written = []
        work = self._nccl.run(name, args, written, blocking=self._coalesced_calls is not None)
        return work or self._make_joint_work([], results)

    return method


def offer_calls_to_nccl() -> None:
    """Wraps each collective of ``ProcessGroup`` that this version of torch has, so that NCCL may run it."""
    for tensor_argument_count, names in _NCCL_METHODS.items():
        for name in names:
            if hasattr(dist.ProcessGroup, name):
                setattr(ProcessGroup, name, _wrap_with_nccl(name, tensor_argument_count))
