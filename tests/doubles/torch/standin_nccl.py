"""A test double for PyTorch's ``ProcessGroupNCCL``. This is not NCCL: gloo does the work, in main memory.

standin.py installs it, so ``init_process_group("nccl")`` works. Like the real one, it takes only contiguous tensors on the
device, and only the types and reductions of NCCL. The result of a call with ``async_op`` arrives on a stream of its own.
Unlike the real one, each call but ``send`` blocks until the other ranks have made it. ``waits`` does not count that.
As in gloo, all parts of an ``all_gather`` have one size.
"""

import collections
import functools
import warnings
from datetime import timedelta

import torch
import torch.distributed as dist
from torch.utils._pytree import tree_leaves

calls = collections.Counter()
"""How often each operation has run, by PyTorch's names, such as "allreduce_"."""

_c10d, _CUDA = torch._C._distributed_c10d, torch.device("cuda")
_library = torch.library.Library("c10d", "IMPL")
_kept = []  # C++ keeps only its own half of a backend
_OPERATIONS = """allreduce_ allreduce_coalesced_ reduce_ broadcast_ allgather_ _allgather_base_
    allgather_into_tensor_coalesced_ gather_ scatter_ reduce_scatter_ _reduce_scatter_base_ reduce_scatter_tensor_coalesced_
    alltoall_ alltoall_base_ barrier send recv_""".split()


class ProcessGroupNCCL(dist.ProcessGroupGloo):
    """A test double, not NCCL."""

    options = None  # split_group cannot copy those of gloo

    class Options:
        is_high_priority_stream, split_from, _timeout = False, None, timedelta(minutes=10)

    def __init__(self, store, rank, size, options):
        if not isinstance(options.split_from, (ProcessGroupNCCL, type(None))):
            raise TypeError(f"split_from takes only a ProcessGroupNCCL, found {type(options.split_from)}")
        super().__init__(store, rank, size, options._timeout)
        _kept.append(self)

    def name(self):
        return "nccl"

    def perform_nocolor_split(self, device):
        pass


@functools.cache
def _on_processor(backend):
    group = dist.ProcessGroup(dist.HashStore(), backend.rank(), backend.size())
    group._register_backend(torch.device("cpu"), dist.ProcessGroup.BackendType.GLOO, backend)
    return group.boxed()


@functools.cache
def _own_stream(backend):
    return torch.cuda.Stream()


def _check(tensors, op):
    for tensor in tensors:
        if not (tensor.is_cuda and tensor.is_contiguous()):
            raise ValueError("the double of NCCL: tensors must be on the device, and contiguous")
        if tensor.dtype == torch.int16:
            raise TypeError("the double of NCCL: unconvertible type Short")
    if op is not None and op.op() in map(int, (dist.ReduceOp.BAND, dist.ReduceOp.BOR, dist.ReduceOp.BXOR)):
        raise ValueError("the double of NCCL: cannot use a bitwise ReduceOp")


def _call(run, op, *arguments):
    def on_copies(named):
        result = op(**named)
        if op is not torch.ops.c10d.send.default:
            _c10d.Work.unbox(result[-1] if isinstance(result, tuple) else result).wait()
        return result

    on_copies.tags, on_copies.__name__ = (), op.__name__
    named = dict(zip((argument.name for argument in op._schema.arguments), arguments))
    backend = dist.ProcessGroup.unbox(named["process_group"])._get_backend(_CUDA)
    if isinstance(backend, ProcessGroupNCCL):  # gloo takes this way, too
        _check([leaf for leaf in tree_leaves(arguments) if isinstance(leaf, torch.Tensor)], named.get("reduce_op"))
        calls[op.__name__.partition(".")[0]] += 1
    stream = _own_stream(backend) if named.get("async_op", True) else torch.cuda.current_stream()
    stream.wait_stream(torch.cuda.current_stream())
    future = torch.futures.Future(devices=[stream.device])  # a wait for it makes the current stream wait
    with torch.cuda.stream(stream), torch.no_grad():
        result = run(on_copies, {**named, "process_group": _on_processor(backend)})
        if op is torch.ops.c10d.send.default:
            return result
        future.set_result(tree_leaves(arguments[0]))
    work = _c10d._create_work_from_future(future).boxed()
    return (arguments[0], work) if isinstance(result, tuple) else work


def install(run):
    """run: runs an operation on copies in main memory."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # these replace kernels of PyTorch
        for name in _OPERATIONS:
            _library.impl(name, functools.partial(_call, run, getattr(torch.ops.c10d, name).default), "CUDA")
    dist.ProcessGroupNCCL, torch.cuda.nccl.version = ProcessGroupNCCL, lambda: (2, 27, 0)
    vars(dist.distributed_c10d).update(
        ProcessGroupNCCL=ProcessGroupNCCL,
        _NCCL_AVAILABLE=True,
        default_pg_nccl_timeout=ProcessGroupNCCL.Options._timeout,
    )
