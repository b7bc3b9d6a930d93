"""Finds the versions of NVIDIA's libraries and of PyTorch, as a rank would load them."""

from __future__ import annotations

import ctypes
import platform
from contextlib import suppress

import nexus
from nexus._doctor import print_result


def read_driver() -> tuple[str, int]:
    """Returns its version, and how many GPUs it counts."""
    text, count = ctypes.create_string_buffer(80), ctypes.c_uint()
    with suppress(OSError, AttributeError):
        library = ctypes.CDLL("libnvidia-ml.so.1")
        if library.nvmlInit_v2() == 0:
            library.nvmlSystemGetDriverVersion(text, len(text))
            library.nvmlDeviceGetCount_v2(ctypes.byref(count))
    return text.value.decode() or "none", count.value


def read_number(library: str, function: str) -> int:
    """Returns 0 if the library is missing."""
    number = ctypes.c_int()
    with suppress(OSError, AttributeError):
        getattr(ctypes.CDLL(library), function)(ctypes.byref(number))
    return number.value


def read_torch() -> tuple[str, str]:
    """Returns its version, and why it cannot train on a GPU."""
    try:
        import torch
    except Exception as error:  # a damaged installation raises all kinds
        return "none", f"python3 cannot import PyTorch: {error}"
    if torch.cuda.is_available():
        return f"{torch.__version__} with CUDA {torch.version.cuda or 'of a test double'}", ""
    if torch.version.cuda:
        return f"{torch.__version__} with CUDA {torch.version.cuda}", "PyTorch finds no GPU: is the driver too old?"
    return f"{torch.__version__} without CUDA", "this PyTorch was built without CUDA"


def main() -> None:
    torch, torch_lacks = read_torch()  # first, because it brings NCCL
    driver, count = read_driver()
    cuda, nccl = read_number("libcuda.so.1", "cuDriverGetVersion"), read_number("libnccl.so.2", "ncclGetVersion")
    print_result({"count": count, "torch_lacks": torch_lacks, "versions": {
        "Nexus": nexus.__version__,
        "Linux": f"{platform.release()} {platform.machine()}",
        "Python": platform.python_version(),
        "PyTorch": torch,
        "Driver": driver,
        "CUDA": f"{cuda // 1000}.{cuda % 1000 // 10}" if cuda else "none",
        "NCCL": f"{nccl // 10000}.{nccl // 100 % 100}.{nccl % 100}" if nccl else "none"}})


if __name__ == "__main__":
    main()
