"""The ranks that check the CUDA module and NCCL. They need neither PyTorch nor NumPy."""

from __future__ import annotations

import ctypes
import importlib
import random
import sys
import time
from array import array
from pathlib import Path
from typing import Any

from nexus import _library
from nexus._doctor import print_result
from nexus.group import CODECS, Group, join

_COUNT = 150_001  # several chunks, of which the last one is short
_CONNECT_S = 60


class _Module(ctypes.Structure):
    """The beginning of ``cuda_module_t``."""

    _fields_ = [
        ("version", ctypes.c_uint32),
        ("count_gpus", ctypes.c_void_p),
        ("check_gpu", ctypes.c_void_p),
        ("find_gpu", ctypes.c_void_p),
        ("alloc", ctypes.CFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_size_t)),
    ]


def _load_module() -> Any:
    """Looks where libnexus does."""
    try:
        library = ctypes.CDLL("libnexus-cuda.so")
    except OSError:
        library = ctypes.CDLL(str(Path(_library.library._name).resolve().with_name("libnexus-cuda.so")))
    library.nexus_cuda_module.restype = ctypes.POINTER(_Module)
    return library.nexus_cuda_module().contents


class GpuArray:
    """An array of float32 on the rank's GPU. It is never freed."""

    def __init__(self) -> None:
        self._address = _load_module().alloc(0, 4 * _COUNT)
        if not self._address:
            raise MemoryError("cannot allocate memory on the GPU: do other programs hold all of it?")
        self.__cuda_array_interface__ = {
            "shape": (_COUNT,),
            "typestr": "<f4",
            "version": 3,
            "data": (self._address, False),
        }

    def write(self, values: array[float]) -> GpuArray:
        _library.call("nexus_gpu_copy", self._address, values.buffer_info()[0], 4 * _COUNT, None)
        return self

    def read(self) -> array[float]:
        values = array("f", bytes(4 * _COUNT))
        _library.call("nexus_gpu_copy", values.buffer_info()[0], self._address, 4 * _COUNT, None)
        return values


def count_sent(group: Group, data: Any, op: str, **options: Any) -> int:
    """Reduces an array, and returns how many bytes this rank has sent for that."""
    before = group.traffic[0]
    group.all_reduce(data, op, **options)
    return group.traffic[0] - before


def check_codecs(group: Group) -> dict[str, list[str]]:
    """With aggregation.exact, the GPU must give the same bits as the processor. The second step uses the residuals."""
    draw, on_gpu, wrong, unused = random.Random(group.rank), GpuArray(), set(), set()
    steps = [array("f", [draw.gauss(0, 1) for _ in range(_COUNT)]) for _ in range(2)]
    for codec in CODECS[1:]:
        for values in steps:
            options: dict[str, Any] = {"codec": codec, "weight": group.rank + 2}
            sent = count_sent(group, on_gpu.write(values), "mean", name=f"gpu {codec}", **options)
            expected = group.all_reduce(values[:], "mean", name=f"host {codec}", **options)
            if on_gpu.read().tobytes() != expected.tobytes():
                wrong.add(codec)
            if codec != "none" and sent == 4 * _COUNT:
                unused.add(codec)
    return {"wrong": sorted(wrong), "unused": sorted(unused)}


def check_nccl(group: Group) -> dict[str, int]:
    """Sums of small integers are exact in any order. With NCCL, each rank sends only a part of the sum."""
    on_gpu, end, wrong, used = GpuArray(), time.monotonic() + _CONNECT_S, 0, 0
    while True:
        values = array("f", [(i * (group.rank + 2) + used) % 251 for i in range(_COUNT)])
        sent = count_sent(group, on_gpu.write(values), "sum", name="gpu")
        wrong += on_gpu.read() != group.all_reduce(values, "sum", name="host")
        is_plain, is_late = group.all_reduce(array("i", [sent >= 4 * _COUNT, time.monotonic() > end]), "max")
        used += not is_plain
        if used == 5 or is_late:
            return {"wrong": wrong, "used": used}


if __name__ == "__main__":
    for name in sys.argv[2:]:
        importlib.import_module(name)
    print_result({"codecs": check_codecs, "nccl": check_nccl}[sys.argv[1]](join()))
