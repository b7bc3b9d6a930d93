"""Chooses the build of PyTorch that suits a worker.

PyPI has one build of each version. Since 2.11 it needs driver 580 and compute capability 7.5, and it takes
gigabytes also where there is no GPU. PyTorch's own index has the others, and uv knows it.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

CUDA_13_DRIVER, CUDA_12_DRIVER = 580, 525
TURING, VOLTA = (7, 5), (7, 0)
# Words of a requirements file with which its author has chosen a build or exact files.
OWN_CHOICE = re.compile(
    r"^\s*(-i|-f|--(extra-)?index-url|--find-links)|--hash|\+(cu\d|cpu|rocm|xpu)|lock-version", re.MULTILINE
)


def describe_driver() -> str:
    """Returns the driver for GPUs, or an empty text. It asks no device, because a broken one may never answer."""
    with suppress(OSError):
        return Path("/sys/module/nvidia/version").read_text().strip()
    return next(filter(os.path.exists, ("/proc/driver/nvidia", "/dev/dxg", "/dev/kfd", "/sys/module/amdgpu")), "")


def ask_nvml() -> "tuple[int, tuple[int, int] | None]":
    """Returns the major version of NVIDIA's driver or 0, and the compute capability of the oldest card."""
    import ctypes

    text, count, cards = ctypes.create_string_buffer(96), ctypes.c_uint(), []
    with suppress(OSError, AttributeError):
        nvml = ctypes.CDLL("libnvidia-ml.so.1")
        if not nvml.nvmlInit_v2():
            nvml.nvmlSystemGetDriverVersion(text, len(text))
            nvml.nvmlDeviceGetCount_v2(ctypes.byref(count))
            for index in range(count.value):
                card, major, minor = ctypes.c_void_p(), ctypes.c_int(), ctypes.c_int()
                if not (
                    nvml.nvmlDeviceGetHandleByIndex_v2(index, ctypes.byref(card))
                    or nvml.nvmlDeviceGetCudaComputeCapability(card, ctypes.byref(major), ctypes.byref(minor))
                ):
                    cards.append((major.value, minor.value))
            nvml.nvmlShutdown()
    version = re.match(r"\d+", os.environ.get("UV_CUDA_DRIVER_VERSION") or text.value.decode())
    return int(version[0]) if version else 0, min(cards, default=None)


def choose_for_cuda(driver: int, card: "tuple[int, int] | None", machine: str) -> "list[str]":
    """Returns what to try, the best first: a backend of uv, or a constraint for the usual index."""
    card = card or TURING
    if driver < CUDA_12_DRIVER or machine != "x86_64":  # older versions on PyPI have no CUDA for ARM
        return ["auto"]
    if card < TURING:  # auto looks only at the driver
        return ["cu126", "torch<2.11" if card >= VOLTA else "torch<2.8"]
    return ["auto", "torch<2.11"] if driver < CUDA_13_DRIVER else []


def choose(has_gpus: bool) -> "tuple[str, list[str]]":
    """Returns what the worker has, and what to try before the build of the usual index."""
    if not has_gpus:
        return "a worker without GPUs", [] if describe_driver() else ["cpu"]
    driver, card = ask_nvml()
    if not driver:
        return "AMD's GPUs", ["auto"] if os.path.exists("/dev/kfd") else []
    worker = f"driver {driver}" + (f" and compute capability {card[0]}.{card[1]}" if card else "")
    return worker, choose_for_cuda(driver, card, os.uname().machine)
