"""Arrays on GPUs. This machine needs none: a test double stands for CUDA (tests/doubles/cuda)."""

from __future__ import annotations

import ctypes
import os
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy
import pytest
from conftest import BUILD, Cluster

import nexus

WORLD = 3
DOUBLE = str(BUILD / "tests/doubles")


class GpuArray:
    """An array in the memory of the GPU, with the interface that CuPy's arrays have."""

    cuda: Any = None

    def __init__(self, values: numpy.ndarray[Any, Any], managed: bool = False, **interface: Any):
        if not GpuArray.cuda:
            GpuArray.cuda = ctypes.CDLL("libnexus-cuda.so")
        self.shape, self.dtype = values.shape, values.dtype
        self._address = ctypes.c_void_p()
        allocate = self.cuda.cudaMallocManaged if managed else self.cuda.cudaMallocAsync
        assert not values.size or allocate(ctypes.byref(self._address), ctypes.c_size_t(values.nbytes), None) == 0
        self._copy(self._address, values.ctypes.data, values.nbytes)
        self.__cuda_array_interface__ = {
            "shape": values.shape,
            "typestr": values.dtype.str,
            "version": 3,
            "data": (self._address.value or 0, False),
            "strides": None,
            "stream": None,
            **interface,
        }

    def _copy(self, to: Any, source: Any, size: int) -> None:
        """Copies in the order of the default stream, and waits."""
        if not size:
            return
        assert (
            self.cuda.cudaMemcpyAsync(
                ctypes.c_void_p(getattr(to, "value", to)),
                ctypes.c_void_p(getattr(source, "value", source)),
                ctypes.c_size_t(size),
                4,
                None,
            )
            == 0
        )
        while self.cuda.cudaStreamQuery(None):
            pass

    def get(self) -> numpy.ndarray[Any, Any]:
        """Returns a copy in main memory."""
        values = numpy.empty(self.shape, self.dtype)
        self._copy(values.ctypes.data, self._address, values.nbytes)
        return values


class LibraryArray(GpuArray):
    """An array whose library creates arrays for NumPy's ``like=``, as CuPy does."""

    def __array_function__(self, function: Any, types: Any, arguments: Any, options: Any) -> Any:
        return LibraryArray(function(*arguments, **options))


class GpuTensor:
    """Stands for a torch tensor on a GPU: the PyTorch of the tests has no CUDA. Its values are in main memory."""

    def __init__(self, values: Any):
        import torch

        self.values, self.device, self.data = values, torch.device("cuda:0"), self
        torch.cuda.current_stream = lambda device: SimpleNamespace(cuda_stream=0)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.values, name)

    def detach(self) -> GpuTensor:
        return self

    def cpu(self) -> Any:
        return self.values.clone()

    def new_zeros(self, size: int) -> GpuTensor:
        return GpuTensor(self.values.new_zeros(size))


def exchange() -> None:
    """With aggregation.exact, every exchange gives the same bits as with arrays in main memory."""
    group = nexus.join()
    random = numpy.random.default_rng(group.rank)
    for codec in ("none", "bfloat16", "float16", "int8", "int4", "top_k"):
        for step in (1, 2):
            host = random.standard_normal(300_001).astype("float32")
            gpu = GpuArray(host)
            calls = [
                group.all_reduce(
                    array, name=f"{name} {codec}", step=step, codec=codec, weight=group.rank + 1, async_op=True
                )
                for name, array in (("host", host), ("gpu", gpu))
            ]
            assert calls[0].wait() is host and calls[1].wait() is gpu
            assert gpu.get().tobytes() == host.tobytes(), (codec, step)
    for kind in ("float16", "float64", "int32", "int64"):
        host = (random.standard_normal(70_000) * 100).astype(kind)
        gpu = GpuArray(host)
        for op in ("sum", "max"):
            assert (
                group.all_reduce(gpu, op, name=f"{kind} {op}").get().tobytes() == group.all_reduce(host, op).tobytes()
            ), (kind, op)
    host = random.standard_normal(100_000).astype("float32")
    gpu = GpuArray(host)
    group.broadcast(gpu, 1)
    group.broadcast(host, 1)
    assert gpu.get().tobytes() == host.tobytes()
    gathered = nexus.Communicator().all_gather(GpuArray(numpy.zeros(WORLD)), GpuArray(numpy.full(1, group.rank + 0.5)))
    assert gathered.get().tolist() == [rank + 0.5 for rank in range(WORLD)]
    print("done")


def add_first() -> None:
    """The GPUs of a worker add their arrays with NCCL, as soon as they are connected. Another test double stands
    for that."""
    group = nexus.join()
    random = numpy.random.default_rng(group.rank)
    for step in range(1, 40):
        host = random.standard_normal(600_000).astype("float32")
        gpu = GpuArray(host)
        group.all_reduce(gpu, name="gpu", step=step)
        group.all_reduce(host, name="host", step=step)
        assert numpy.allclose(gpu.get(), host, atol=1e-6), step
    print("done")


def abort_sum(folder: str) -> None:
    """Three ranks of a worker add. The GPU of the third one is late, and the first one fails meanwhile. Then NCCL gives
    the second one a wrong sum, and no error."""
    local, sums, delay = int(os.environ["NEXUS_LOCAL_RANK"]), Path(folder, "sums"), Path(folder, "delay")
    if local == 2:
        os.environ["NEXUS_TEST_NCCL_DELAY"] = str(delay)
    group = nexus.join()
    fails = group.attempt == 0 and group.rank == 0
    if group.attempt == 0:
        while not group.all_reduce(numpy.array([sums.exists()], "int32"), "max", name="connected")[0]:
            group.all_reduce(GpuArray(numpy.ones(600_000, "float32")), name="first")
        if local == 2:
            delay.touch()
        group.barrier()
    else:
        delay.unlink()
    call = group.all_reduce(GpuArray(numpy.full(600_000, 10**group.rank, "float32")), "sum", step=1, async_op=True)
    if fails:
        time.sleep(1)  # the result must be right whether the sum has begun or not
        raise RuntimeError("this rank fails")
    print(numpy.unique(call.wait().get()))


def train() -> None:
    """The aggregators hold the parameters; gradients and parameters are on the GPU."""
    group = nexus.join()
    random = numpy.random.default_rng(group.rank)
    first = random.standard_normal(200_000).astype("float32")
    arrays = {"host": first, "gpu": GpuArray(first)}
    for name, parameters in arrays.items():
        assert group.parameters(parameters, name=name) == 0
    for _ in range(3):
        gradient = random.standard_normal(200_000).astype("float32")
        gradients = {"host": gradient, "gpu": GpuArray(gradient)}
        for name, parameters in arrays.items():
            group.push_pull(gradients[name], parameters, name=name, learning_rate=0.1, optimizer="adamw", codec="int8")
    assert arrays["gpu"].get().tobytes() == arrays["host"].tobytes()
    print("done")


def kinds_of_arrays() -> None:
    """All that the CUDA Array Interface allows for a contiguous array."""
    group = nexus.join()
    values = numpy.full((2, 1, 3), group.rank, "float32")
    for array in (GpuArray(values, strides=(12, 999, 4)), GpuArray(values, managed=True), GpuArray(values, stream=1)):
        assert group.uses_in_place(array)
        assert (group.all_reduce(array, "sum").get() == 3).all()
    array = GpuArray(values)
    group.all_reduce(SimpleNamespace(__cuda_array_interface__=array.__cuda_array_interface__), "max")
    assert (array.get() == 2).all()
    empty = GpuArray(numpy.zeros((0, 3), "float32"))
    assert group.all_reduce(empty) is empty and group.broadcast(empty) is empty
    assert group.all_gather(empty).shape == (WORLD, 0, 3)
    odd = numpy.full(5, group.rank, "uint8")
    assert group.broadcast(GpuArray(odd), 1).get().tolist() == [1] * 5
    gathered = [[rank] * 5 for rank in range(WORLD)]
    assert group.all_gather(GpuArray(odd)).tolist() == gathered
    assert group.all_gather(LibraryArray(odd)).get().tolist() == gathered
    print("done")


def mistakes() -> None:
    """What cannot be used is refused with a reason."""
    group = nexus.join()
    array = GpuArray(numpy.zeros(8, "float32"))
    with pytest.raises(nexus.Invalid, match="main memory, found one on a GPU"):
        group.save_checkpoint(1, array)
    array.__cuda_array_interface__["strides"] = (8,)
    with pytest.raises(nexus.Invalid, match="not contiguous"):
        group.all_reduce(array)
    array.__cuda_array_interface__.update(strides=None, mask=array)
    with pytest.raises(nexus.Invalid, match="has a mask"):
        group.all_reduce(array)
    array.__cuda_array_interface__.update(mask=None, data=(numpy.zeros(8, "float32").ctypes.data, False))
    with pytest.raises(nexus.Error, match="not memory of a GPU"):
        group.all_reduce(array)
    print("done")


def no_module() -> None:
    """Without a GPU, the error says what is missing."""
    array = numpy.zeros(8, "float32")
    known = {"shape": (8,), "typestr": "<f4", "data": (array.ctypes.data, False), "version": 3}
    with pytest.raises(nexus.Unavailable, match="module for GPUs|NVIDIA driver") as caught:
        nexus.join().all_reduce(type("Array", (), {"__cuda_array_interface__": known, "shape": (8,)})())
    print(caught.value)


def through_main_memory() -> None:
    """Without the module, torch tensors on a GPU still work."""
    import torch

    from nexus.torch.ddp.channel import Channel
    from nexus.torch.ddp.parts import GradientParts
    from nexus.torch.ddp.zero_copy import ZeroCopyResults

    group = nexus.join()
    tensor = GpuTensor(torch.full((5,), float(group.rank)))
    with pytest.warns(UserWarning, match="through main memory, which is slower: .*(module for GPUs|NVIDIA driver)"):
        assert not group.uses_in_place(tensor)
        assert group.all_reduce(tensor, "sum").values.tolist() == [1] * 5
        assert group.broadcast(GpuTensor(torch.full((3,), group.rank)), 1).values.tolist() == [1] * 3
        parameters = GpuTensor(torch.full((5,), 3.0 + group.rank))
        group.parameters(parameters)
        assert group.push_pull(tensor, parameters, learning_rate=1).values.tolist() == [2] * 5
        parts = GradientParts(Channel(group, None), [parameters], "auto", ZeroCopyResults(group, False), True)
        assert parts.device.type == "cpu"
    print("done")


def old_gpu() -> None:
    with pytest.raises(nexus.Unavailable, match="compute capability 7.0"):
        nexus.join().all_reduce(GpuArray(numpy.zeros(8, "float32")))
    print("done")


@pytest.mark.parametrize("function", [exchange, add_first, train, kinds_of_arrays, mistakes])
def test_gpu(cluster: Cluster, function: Any) -> None:
    path = os.pathsep.join([DOUBLE, os.environ.get("LD_LIBRARY_PATH", "")]).strip(os.pathsep)
    printed = cluster.run(
        function,
        ranks=WORLD,
        env={"LD_LIBRARY_PATH": path},
        aggregation={"shards": 2, "exact": function is exchange, "verify": 2 * (function is train)},
    )
    assert printed == ["done\n"] * WORLD


def test_aborted_sum(cluster: Cluster, tmp_path: Path) -> None:
    printed = cluster.run(
        abort_sum,
        str(tmp_path),
        ranks=4,
        resources={"cpu": 1.25},
        placement="pack",
        restart={"attempts": 1},
        env={"LD_LIBRARY_PATH": DOUBLE, "NEXUS_TEST_NCCL": f"{tmp_path}/sums"},
    )
    assert printed == ["[1111.]\n"] * 4


def test_old_gpu(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "gpus").write_text("old")
    assert cluster.run(old_gpu, ranks=1, env={"LD_LIBRARY_PATH": DOUBLE, "NEXUS_TEST_GPUS": f"{tmp_path}/gpus"}) == [
        "done\n"
    ]


def test_tensors_without_module(cluster: Cluster) -> None:
    assert all(text.endswith("done\n") for text in cluster.run(through_main_memory))


def test_without_gpu(cluster: Cluster) -> None:
    assert all("NVIDIA" in text or "nvcc" in text for text in cluster.run(no_module))
