"""Tells the log and the worker why the PyTorch of a rank cannot use its GPUs. actors/executor/process/error_file.h is the other side.

A question to CUDA would break a later fork of the program. So this module asks none first: it looks at the answers that the
program gets. It stops no program, because another library may use the GPUs.

``_startup/sitecustomize.py`` loads it without the package, on Python 3.7 or later.
"""

from __future__ import annotations

import atexit
import ctypes
import json
import os
import re
import runpy
import sys
import traceback
from contextlib import suppress
from typing import Any

#: The words of PyTorch and of trainers when they need a GPU and cannot use it.
_ERRORS = (
    "not compiled with CUDA|NVIDIA driver|driver version is insufficient|No (CUDA|HIP) GPUs|no kernel image|"
    "invalid device function|NCCL built in|no GPUs found|attribute '_cuda_|No supported gpu backend|support bf16/gpu"
)
#: Parts of a traceback if Triton could not build a module. Inductor quotes those of its own processes.
_BUILD_ERRORS = r"Failed to find C compiler|triton/(runtime|common)/build\.py|CalledProcessError.*(cuda|hip)_utils"


def _read_driver() -> int:
    """Returns the newest CUDA that NVIDIA's driver supports, as 12040 for 12.4; 0 without it. This does not start CUDA."""
    version = ctypes.c_int()
    with suppress(OSError, AttributeError):
        ctypes.CDLL("libcuda.so.1").cuDriverGetVersion(ctypes.byref(version))
    return version.value


def has_kernels(built: list[str], card: str) -> bool:
    """built: as of ``torch.cuda.get_arch_list``. card: such as sm_86 or gfx90a. In doubt, it has."""
    if not card.startswith("sm_"):
        return card in built or not built or any("generic" in one for one in built)
    own, codes = int(card[3:]), re.findall(r"(sm|compute)_(\d+)", " ".join(built))
    # A binary runs on later cards of its generation. The driver compiles "compute" for all later ones.
    return not codes or any(
        int(code) <= own and (kind == "compute" or int(code) // 10 == own // 10) for kind, code in codes
    )


def _find_lacking_kernels(torch: Any) -> str:
    for gpu in range(torch.cuda.device_count()):
        card = torch.cuda.get_device_properties(gpu)  # this makes no context
        kind = card.gcnArchName.split(":")[0] if torch.version.hip else f"sm_{card.major}{card.minor}"
        if not has_kernels(torch.cuda.get_arch_list(), kind):
            return f"{torch.__version__} has no kernels for {card.name} ({kind}); install a build that has"
    return ""


def find_mismatch(torch: Any) -> str:
    """Returns why this build does not suit the driver or the GPUs, or an empty string. It starts CUDA."""
    if torch.cuda.is_available():
        return _find_lacking_kernels(torch)
    name, cuda, driver = torch.__version__, torch.version.cuda, _read_driver()
    if torch.version.hip:
        return f"{name} is for ROCm, and the GPUs are NVIDIA's; install a build for CUDA" if driver else ""
    if not cuda:
        return f"{name} is only for processors; install a build for {'CUDA' if driver else 'CUDA or ROCm'}"
    if not driver:
        return f"{name} is for CUDA, and finds no NVIDIA driver; install that, or for AMD a build for ROCm"
    if driver // 1000 < int(cuda.split(".")[0]):
        return (
            f"{name} needs CUDA {cuda}, and the driver has {driver // 1000}.{driver % 1000 // 10}; "
            f"update it, or install a build for CUDA {driver // 1000}"
        )
    return ""


def find_fault(torch: Any) -> str:
    """Returns any reason why PyTorch cannot use the GPUs, or an empty string. It starts CUDA."""
    mismatch = find_mismatch(torch)
    if mismatch or torch.cuda.is_available():
        return mismatch
    if torch.version.hip and not os.access("/dev/kfd", os.R_OK | os.W_OK):
        return "it may not open /dev/kfd; add the worker's user to the group render"
    try:
        torch.cuda.init()
    except Exception as error:
        return str(error).partition("\n")[0].rpartition("? ")[2]  # a question may precede the driver's error
    return "it finds none"


def _find_fatal_cause(torch: Any, error: BaseException) -> str:
    """The error only says where to look. Returns an empty string if this machine is not its cause."""
    if re.search(_BUILD_ERRORS, "".join(traceback.format_exception(type(error), error, error.__traceback__))):
        return str(runpy.run_path(os.path.join(os.path.dirname(__file__), "_compiler.py"))["find_lack"]())
    return find_mismatch(torch) if re.search(_ERRORS, str(error)) else ""


def _report(cause: str, is_fatal: bool = False) -> None:
    """Of a rank's processes, only the first one reports, and those that end."""
    if not cause or os.environ.get("CUDA_VISIBLE_DEVICES", "")[:1] in ("", "-"):  # the program has hidden the GPUs
        return
    text = f"PyTorch cannot use the GPUs: {cause}"
    path = os.environ["NEXUS_TASK_FILE"] + ".gpus"
    if not os.path.exists(path):
        print(f"nexus: {text}", file=sys.stderr, flush=True)
    with open(path, "w" if is_fatal else "x") as file:
        json.dump({"message": text, "fatal": is_fatal}, file)


def _has_other_devices(torch: Any) -> bool:
    """A worker counts the GPUs of other makers, too, if its owner tells it their number."""
    device = getattr(torch._C, "_accelerator_getAccelerator", lambda: None)()
    return device is not None and device.type != "cuda"


def watch(torch: Any) -> None:
    """Replaces the functions behind ``is_available`` until the first call of one."""
    places = (
        [(torch._C, "_cuda_getDeviceCount")]
        if hasattr(torch._C, "_cuda_getDeviceCount")
        else [(torch.cuda, "_is_compiled"), (torch._C, "_accelerator_getAccelerator")]
    )
    usual = {(owner, name): getattr(owner, name) for owner, name in places if hasattr(owner, name)}

    def replace(place: tuple[Any, str]) -> None:
        def ask() -> Any:
            for (owner, name), function in usual.items():
                setattr(owner, name, function)
            answer = usual[place]()
            with suppress(Exception):
                if not (answer or torch.cuda._is_in_bad_fork() or _has_other_devices(torch)):
                    _report(find_fault(torch))
            return answer

        setattr(place[0], place[1], ask)

    def check_kernels() -> None:
        with suppress(Exception):
            _report(_find_lacking_kernels(torch))

    def explain_end() -> None:
        with suppress(Exception):
            if hasattr(sys, "last_value") and sys.last_value:
                _report(_find_fatal_cause(torch, sys.last_value), is_fatal=True)

    for place in usual:
        replace(place)
    atexit.register(explain_end)
    torch.cuda._lazy_call(check_kernels)  # when the program starts CUDA
