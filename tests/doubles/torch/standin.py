"""A test double for one NVIDIA GPU, in a PyTorch that was built without CUDA. This is no GPU, and no emulator of one.

After ``import standin``, which must precede ``import torch``, the device "cuda" exists. Its tensors have ``is_cuda``.
Their memory, streams and events are those of the double in ../cuda. So the host cannot read them, and libnexus takes them
for tensors on a GPU. Each operation copies its inputs to main memory on the current stream, runs the kernel for
processors, and writes the results back late, without waiting. STANDIN_DELAY_US=5000 makes races likely.

It shows tensors on the wrong device, missing waits between streams, and how often the host waits (``waits``).
standin_nccl.py adds a double of the backend "nccl".

It proves nothing about speed, the use of memory, the driver, NCCL, CUDA graphs, Triton, PyTorch's allocator, or the bits
and checks of real kernels. It has one device and no sparse tensors, and counts all main memory as pinned. It never uses
memory again, so models must be small. ``torch.load`` needs ``map_location="cpu"``.

The built doubles must be in LD_LIBRARY_PATH. Tests get all that from tests/python/device.py.
"""

import collections
import contextlib
import ctypes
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
_pending = collections.defaultdict(list)  # the sources of the copies that are on their way, by stream
_generator = torch.Generator()

# ---- operations -------------------------------------------------------------------------------------------------


def _move(to, source, size, wait):
    """Copies between addresses on the current stream. A copy that is not waited for is late."""
    stream = _shim.standin_stream()
    if not wait:
        _cuda.cudaLaunchHostFunc(_Pointer(stream), _usleep, _Pointer(_DELAY_US))
    assert not _cuda.double_copy(_Pointer(to), _Pointer(source), ctypes.c_size_t(size), _Pointer(stream))
    if wait:
        sent, _pending[stream] = _pending[stream], []  # another thread may add to it, or wait too
        _cuda.cudaStreamSynchronize(_Pointer(stream))
        sent.clear()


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
    copies, originals = {}, {}

    def down(tensor):
        if not tensor.is_cuda:
            if tensor.dim() and op is not aten.copy_.default and "index" not in op.__name__:
                raise RuntimeError(f"Expected all tensors to be on the same device, but found cuda:0 and cpu in {op}")
            return tensor
        storage = tensor.untyped_storage()
        if storage._cdata not in copies:
            data = torch.empty(storage.nbytes(), dtype=torch.uint8, device="cpu")
            _move(data.data_ptr(), storage.data_ptr(), storage.nbytes(), True)
            copies[storage._cdata] = storage, data, data.clone()
        copy = torch.empty(0, dtype=tensor.dtype, device="cpu")
        copy.set_(copies[storage._cdata][1].untyped_storage(), tensor.storage_offset(), tensor.shape, tensor.stride())
        torch._C._set_conj(copy, tensor.is_conj())
        torch._C._set_neg(copy, tensor.is_neg())
        originals[id(copy)] = tensor, copy
        return copy

    def up(copy):
        if id(copy) not in originals:
            return copy if op is aten.copy_.default else _run(aten.copy_.default, torch.empty_like(copy, device="cuda"), copy)
        tensor = originals[id(copy)][0]
        return tensor if tensor.shape == copy.shape else _run(aten.copy_.default, tensor.resize_(copy.shape), copy)

    args, options = tree_map_only(torch.Tensor, down, (args, options))
    args, options = tree_map_only(torch.device, lambda _: torch.device("cpu"), (args, options))
    with _drawing_on_device() if torch.Tag.nondeterministic_seeded in op.tags else contextlib.nullcontext():
        result = op(*args, **options)
    for storage, data, before in copies.values():
        if len(changed := (data != before).nonzero()):
            first, end = int(changed[0]), int(changed[-1]) + 1
            _move(storage.data_ptr() + first, data.data_ptr() + first, end - first, False)
            _pending[_shim.standin_stream()].append(data)
    return tree_map_only(torch.Tensor, up, result)


def _copy(to, source, non_blocking=False):
    _run(aten.copy_.default, to, source)
    if isinstance(source, torch.Tensor) and to.is_cuda != source.is_cuda and not non_blocking:
        waits.update(copies=1, bytes=to.numel() * to.element_size())
        _cuda.cudaStreamSynchronize(_Pointer(_shim.standin_stream()))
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
for _op in (aten.view.default, aten.as_strided.default, aten._reshape_alias.default, aten.unfold.default,
            aten.view_as_real.default, aten.view_as_complex.default, aten.set_.source_Storage,
            aten.set_.source_Storage_storage_offset, aten.set_.source_Tensor):
    _aten.impl(_op, lambda *args, _op=_op: _op.redispatch(_CPU, *args), "CUDA")  # these touch no data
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
        return torch.Stream.__new__(cls, **(known if "stream_id" in known else {"device": "cuda:0"}))

    @property
    def cuda_stream(self):
        return self.stream_id


def _stream(number):
    return Stream(stream_id=number, device_index=0, device_type=1)


def _synchronize(device=None):
    for stream in list(_pending):
        _cuda.cudaStreamSynchronize(_Pointer(stream))


_card = types.SimpleNamespace(name="stand-in", major=8, minor=0, total_memory=8 << 30, multi_processor_count=2,
                              uuid=f"of process {os.getpid()}")
vars(torch._C).update(
    _cuda_getDeviceCount=lambda: 1, _cuda_getDevice=lambda: 0, _cuda_setDevice=lambda _: None, _cuda_emptyCache=lambda: None,
    _cuda_clearCublasWorkspaces=lambda: None, _cuda_getCurrentRawStream=lambda _: _shim.standin_stream())
vars(torch.cuda).update(
    _initialized=True, _device_count_nvml=lambda: -1, _exchange_device=lambda _: 0, _maybe_exchange_device=lambda _: 0,
    default_generators=(_generator,), Stream=Stream, Event=torch.Event, get_device_properties=lambda _=None: _card,
    current_stream=lambda device=None: _stream(_shim.standin_stream()), default_stream=lambda device=None: _stream(0),
    stream=lambda one: _stream(one.stream_id) if one else contextlib.nullcontext(),
    is_current_stream_capturing=lambda: False, synchronize=_synchronize)
standin_nccl.install(_run)
