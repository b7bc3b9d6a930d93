"""Finds the versions of NVIDIA's libraries and of PyTorch, as a rank would load them."""

from __future__ import annotations

import ctypes
import platform
from contextlib import suppress

import nexus
from nexus._doctor import print_result
from nexus._torch_gpus import find_fault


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


def read_torch() -> tuple[dict[str, str], str]:
    """Returns its version and its kernels, and why it cannot train on a GPU."""
    try:
        import torch
    except Exception as error:  # a damaged installation raises all kinds
        return {"PyTorch": "none"}, f"python3 cannot import PyTorch: {error}"
    build = (
        f"with ROCm {torch.version.hip}"
        if torch.version.hip
        else f"with CUDA {torch.version.cuda}"
        if torch.version.cuda
        else "with CUDA of a test double"
        if torch.cuda.is_available()
        else "without CUDA"
    )
    versions = {"PyTorch": f"{torch.__version__} {build}", "Kernels": " ".join(torch.cuda.get_arch_list()) or "none"}
    fault = find_fault(torch)
    return versions, fault and f"PyTorch cannot use the GPUs: {fault}"


def main() -> None:
    torch, torch_lacks = read_torch()  # first, because it brings NCCL
    driver, count = read_driver()
    cuda, nccl = read_number("libcuda.so.1", "cuDriverGetVersion"), read_number("libnccl.so.2", "ncclGetVersion")
    print_result(
        {
            "count": count,
            "torch_lacks": torch_lacks,
            "versions": {
                "Nexus": nexus.__version__,
                "Linux": f"{platform.release()} {platform.machine()}",
                "Python": platform.python_version(),
                **torch,
                "Driver": driver,
                "CUDA": f"{cuda // 1000}.{cuda % 1000 // 10}" if cuda else "none",
                "NCCL": f"{nccl // 10000}.{nccl // 100 % 100}.{nccl % 100}" if nccl else "none",
            },
        }
    )


if __name__ == "__main__":
    main()
