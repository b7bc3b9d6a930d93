"""The package itself: import time, and errors for arrays that can't be used."""

import subprocess
import sys

import numpy
import pytest
import torch

import nexus
from nexus._buffer import Memory, numbers


def test_import_is_fast_and_loads_nothing_large() -> None:
    program = ("import sys, time; began = time.process_time(); import nexus; "
               "print(time.process_time() - began, *{'torch', 'numpy', 'httpx', 'asyncio'} & set(sys.modules))")
    runs = [subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
            for _ in range(5)]
    assert min(float(run[0]) for run in runs) < 0.05
    assert all(len(run) == 1 for run in runs), runs


@pytest.mark.parametrize(("names", "missing"), [
    ("import nexus.torch, nexus._rehearsal.rehearsal; nexus.join, nexus.Communicator",
     ["httpx", "msgpack", "wcmatch", "wsproto"]),
    ("import nexus; nexus.Client, nexus.Job", ["wcmatch", "wsproto"]),
])
def test_works_without_the_packages_of_other_parts(names: str, missing: list[str]) -> None:
    program = f"import sys; sys.modules.update(dict.fromkeys({missing})); {names}"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_memory_is_not_copied() -> None:
    array = numpy.zeros((3, 4), numpy.float32)
    assert numbers(array) == (Memory(array.ctypes.data, 48), 0, (3, 4))
    tensor = torch.zeros(5, requires_grad=True)
    assert numbers(tensor) == (Memory(tensor.data_ptr(), 20), 0, (5,))
    array.flags.writeable = False
    assert numbers(array, writable=False) == (Memory(array.ctypes.data, 48), 0, (3, 4))


def test_types_have_the_numbers_of_the_library() -> None:
    torch_types = (torch.float32, torch.float64, torch.float16, torch.bfloat16, torch.int32, torch.int64)
    assert [numbers(torch.zeros(1, dtype=dtype))[1] for dtype in torch_types] == list(range(6))
    names = ("float32", "float64", "float16", "int32", "int64", "longlong")
    assert [numbers(numpy.zeros(1, name))[1] for name in names] == [0, 1, 2, 4, 5, 5]


@pytest.mark.parametrize("array, text", [
    (numpy.zeros(3, numpy.uint8), "found uint8"),
    (bytearray(3), "found the format 'B'"),
    (numpy.zeros((4, 4), numpy.float32)[:, 1], "not contiguous"),
    (numpy.frombuffer(bytes(8), numpy.float32), "read-only"),
    (torch.zeros(3, dtype=torch.bool), "expected an array of float32, float64, .*, found torch.bool"),
    (torch.zeros(4, 4).t()[1:], "not contiguous"),
    (torch.zeros(3).to_sparse(), "dense"),
    ([1.0, 2.0], "expected a tensor or an array of numbers, found list"),
])
def test_unusable_arrays_are_explained(array: object, text: str) -> None:
    with pytest.raises(nexus.Invalid, match=text):
        numbers(array)


def test_a_program_outside_a_job_is_told_so() -> None:
    assert not nexus.in_job()
    with pytest.raises(nexus.NotFound, match="nexus job submit"):
        nexus.join()
