"""A test double for NVIDIA GPUs, in a PyTorch that was built without CUDA. This is no GPU, and no emulator of one.

After ``import standin``, which must precede ``import torch``, the device "cuda" exists. Its tensors have ``is_cuda``.
Their memory, streams and events are those of the double in ../cuda. So the host cannot read them, and libnexus takes them
for tensors on a GPU. Each operation copies its inputs to main memory on the current stream, runs the kernel for
processors, and writes the results back late, without waiting. STANDIN_DELAY_US=5000 makes races likely.

It shows tensors on the wrong device, missing waits between streams, how often the host waits (``waits``), and on which
GPUs the process has a context (``contexts``). It has the GPUs of ../gpus.h, and ignores CUDA_VISIBLE_DEVICES.
standin_nccl.py adds a double of the backend "nccl".

It proves nothing about speed, the use of memory, the driver, NCCL, CUDA graphs, Triton, PyTorch's allocator, or the bits
and checks of real kernels. It has no sparse tensors, and one generator for all GPUs. It counts all main memory as pinned, and
pins none. It never uses memory again, so models must be small.
``torch.load`` needs ``map_location="cpu"``.

The built doubles must be in LD_LIBRARY_PATH. Tests get all that from tests/python/device.py.
"""

import collections
import contextlib
import ctypes
import functools
import os
import sys
import types

import build_standin

assert "torch" not in sys.modules, "import standin before torch"
_cuda, _shim = ctypes.CDLL("libnexus-cuda.so", ctypes.RTLD_GLOBAL), ctypes.CDLL(str(build_standin.build()))

import standin_nccl
import torch
from torch.utils._pytree import tree_map_only

waits = collections.Counter()
"""How often the host has waited for a copy ("copies"), and for how many bytes ("bytes")."""

aten = torch.ops.aten
_Pointer, _CPU = ctypes.c_void_p, torch._C.DispatchKeySet(torch._C.DispatchKey.CPU)
_DELAY_US, _usleep = int(os.environ.get("STANDIN_DELAY_US", "100")), ctypes.CDLL(None).usleep
_shim.standin_stream.restype = ctypes.c_int64
_pending = collections.defaultdict(list)  # the sources of the copies that are on their way, by GPU and stream
_generator = torch.Generator()

# ---- operations -------------------------------------------------------------------------------------------------


def _wait(gpu, stream):
    sent, _pending[gpu, stream] = _pending[gpu, stream], []  # another thread may add to it, or wait too
    with torch.cuda.device(gpu):
        _cuda.cudaStreamSynchronize(_Pointer(stream))
    sent.clear()


def _move(gpu, to, source, size, kept=None):
    """Copies between addresses on the current stream. kept: the owner of the source. With it, the copy is late, and is not
    waited for."""
    stream = _shim.standin_stream(gpu)
    with torch.cuda.device(gpu):
        if kept is not None:
            _cuda.cudaLaunchHostFunc(_Pointer(stream), _usleep, _Pointer(_DELAY_US))
        assert not _cuda.double_copy(_Pointer(to), _Pointer(source), ctypes.c_size_t(size), _Pointer(stream))
    _wait(gpu, stream) if kept is None else _pending[gpu, stream].append(kept)


@contextlib.contextmanager
def _drawing_on_device():
    """The device has a generator of its own."""
    usual = torch.get_rng_state()
    torch.set_rng_state(_generator.get_state())
    try:
        yield
    finally:
        _generator.set_state(torch.get_rng_state())
        torch.set_rng_state(usual)


def _run(op, *args, **options):
    """Runs an operation on copies in main memory, and writes back the bytes that it has changed."""
    copies, originals, devices = {}, {}, []

    def down(tensor):
        if not tensor.is_cuda:
            if tensor.dim() and op is not aten.copy_.default and "index" not in op.__name__:
                raise RuntimeError(f"Expected all tensors to be on the same device, but found cuda and cpu in {op}")
            return tensor
        devices.append(tensor.device)
        if tensor.device != devices[0] and op is not aten.copy_.default:
            raise RuntimeError(f"Expected all tensors to be on the same device, but found {devices} in {op}")
        storage = tensor.untyped_storage()
        if storage._cdata not in copies:
            data = torch.empty(storage.nbytes(), dtype=torch.uint8, device="cpu")
            _move(storage.device.index, data.data_ptr(), storage.data_ptr(), storage.nbytes())
            copies[storage._cdata] = storage, data, data.clone()
        copy = torch.empty(0, dtype=tensor.dtype, device="cpu")
        copy.set_(copies[storage._cdata][1].untyped_storage(), tensor.storage_offset(), tensor.shape, tensor.stride())
        torch._C._set_conj(copy, tensor.is_conj())
        torch._C._set_neg(copy, tensor.is_neg())
        originals[id(copy)] = tensor, copy
        return copy

    def up(copy):
        if id(copy) not in originals:
            device = devices[0] if devices else "cuda"
            return (
                copy
                if op is aten.copy_.default
                else _run(aten.copy_.default, torch.empty_like(copy, device=device), copy)
            )
        tensor = originals[id(copy)][0]
        return tensor if tensor.shape == copy.shape else _run(aten.copy_.default, tensor.resize_(copy.shape), copy)

    args, options = tree_map_only(torch.Tensor, down, (args, options))
    args, options = tree_map_only(torch.device, lambda _: torch.device("cpu"), (args, options))
    with _drawing_on_device() if torch.Tag.nondeterministic_seeded in op.tags else contextlib.nullcontext():
        result = op(*args, **options)
    for storage, data, before in copies.values():
        if len(changed := (data != before).nonzero()):
            first, end = int(changed[0]), int(changed[-1]) + 1
            _move(storage.device.index, storage.data_ptr() + first, data.data_ptr() + first, end - first, data)
    return tree_map_only(torch.Tensor, up, result)


def _copy(to, source, non_blocking=False):
    _run(aten.copy_.default, to, source)
    if isinstance(source, torch.Tensor) and to.is_cuda != source.is_cuda and not non_blocking:
        waits.update(copies=1, bytes=to.numel() * to.element_size())
        gpu = (to if to.is_cuda else source).device.index
        _wait(gpu, _shim.standin_stream(gpu))
    return to


def _resize_storage(storage, size, usual=torch.UntypedStorage.resize_):
    if not storage.is_cuda:
        return usual(storage, size)
    _shim.standin_resize(_Pointer(storage._cdata), ctypes.c_size_t(size))
    return storage


def _clone_storage(storage):
    return torch.empty(0, dtype=torch.uint8, device=storage.device).set_(storage).clone().untyped_storage()


def _resize(tensor, shape, **options):
    size = (tensor.storage_offset() + torch.Size(shape).numel()) * tensor.element_size()
    if size > tensor.untyped_storage().nbytes():
        _resize_storage(tensor.untyped_storage(), size)
    return aten.resize_.default.redispatch(_CPU, tensor, shape, **options)


_all, _aten = torch.library.Library("_", "IMPL"), torch.library.Library("aten", "IMPL")
_all.fallback(_run, "CUDA")
for _op in (
    aten.view.default,
    aten.as_strided.default,
    aten._reshape_alias.default,
    aten.unfold.default,
    aten.view_as_real.default,
    aten.view_as_complex.default,
    aten.set_.source_Storage,
    aten.set_.source_Storage_storage_offset,
    aten.set_.source_Tensor,
):
    _aten.impl(_op, lambda *args, _op=_op: _op.redispatch(_CPU, *args), "CUDA")  # these touch no data
_aten.impl("mm.dtype", lambda left, right, dtype: left.to(dtype) @ right.to(dtype), "CUDA")  # a CPU has none of these
_aten.impl("mm.dtype_out", lambda *args, out: out.copy_(aten.mm.dtype(*args)), "CUDA")
_aten.impl(
    "addmm.dtype_out",
    lambda added, *args, beta=1, alpha=1, out: out.copy_(beta * added + alpha * aten.mm.dtype(*args)),
    "CUDA",
)
_aten.impl("copy_", _copy, "CUDA")
_aten.impl("resize_", _resize, "CUDA")
_aten.impl("record_stream", lambda *_: None, "CUDA")
_aten.impl("_local_scalar_dense", lambda tensor: tensor.cpu().item(), "CUDA")
_aten.impl("is_pinned", lambda *_: True, "CPU")
torch.UntypedStorage.resize_, torch.UntypedStorage.clone = _resize_storage, _clone_storage
torch.distributed.Logger.set_runtime_stats_and_log = lambda _: None  # PyTorch's DDP has no timer for this device

# ---- torch.cuda -------------------------------------------------------------------------------------------------


class Stream(torch.Stream):
    def __new__(cls, device=None, **known):
        return torch.Stream.__new__(cls, **(known if "stream_id" in known else {"device": f"cuda:{_index(device)}"}))

    @property
    def cuda_stream(self):
        return self.stream_id


def _ask(function):
    number = ctypes.c_int()
    function(ctypes.byref(number))
    return number.value


def _index(device):
    return torch.cuda._get_device_index(device, optional=True)


def _stream(device, number=None):
    gpu = _index(device)
    return Stream(stream_id=_shim.standin_stream(gpu) if number is None else number, device_index=gpu, device_type=1)


def _exchange(select, gpu):
    before = _ask(_cuda.cudaGetDevice)
    if gpu not in (-1, before):
        select(gpu)
    return before


def _set_device(gpu):
    assert not _cuda.cudaSetDevice(gpu), "invalid device ordinal"


def _set_stream(stream_id, device_index, device_type):
    """As in PyTorch, it also selects the stream's GPU."""
    _exchange(_set_device, device_index)
    _shim.standin_set_stream(device_index, ctypes.c_int64(stream_id))


def _synchronize(device=None):
    for gpu, stream in list(_pending):
        if gpu == _index(device):
            _wait(gpu, stream)


def contexts():
    return [gpu for gpu in range(_COUNT) if _cuda.double_contexts() >> gpu & 1]


_COUNT = _ask(_cuda.cudaGetDeviceCount)
_card = types.SimpleNamespace(
    name="stand-in", major=8, minor=0, total_memory=8 << 30, multi_processor_count=2, uuid=f"of process {os.getpid()}"
)
vars(torch._C).update(
    _cuda_getDeviceCount=lambda: _COUNT,
    _cuda_getDevice=lambda: _ask(_cuda.cudaGetDevice),
    _cuda_setDevice=_set_device,
    _cuda_emptyCache=lambda: None,
    _cuda_clearCublasWorkspaces=lambda: None,
    _cuda_setStream=_set_stream,
    _cuda_getCurrentRawStream=lambda gpu: _shim.standin_stream(gpu),  # noqa: PLW0108 - the compiler must hash it
    _cuda_hasPrimaryContext=lambda gpu: gpu in contexts(),
    _cuda_getArchFlags=lambda: "sm_80",
)
vars(torch.cuda).update(
    _initialized=True,
    _device_count_nvml=lambda: -1,
    _exchange_device=functools.partial(_exchange, _set_device),
    _maybe_exchange_device=functools.partial(_exchange, _cuda.double_select),
    default_generators=(_generator,) * _COUNT,
    Stream=Stream,
    Event=torch.Event,
    get_device_properties=lambda _=None: _card,
    current_stream=lambda device=None: _stream(device),
    default_stream=lambda device=None: _stream(device, 0),
    is_current_stream_capturing=lambda: False,
    synchronize=_synchronize,
)
standin_nccl.install(_run)
