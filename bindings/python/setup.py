"""Adds libnexus and the command to the package, if this machine can build them.

``pip install`` at the root of the repository is the usual way. This one needs only setuptools. Without the rest of
the source, a compiler or a library, it installs the client alone, and says so.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from setuptools import setup  # type: ignore[import]  # Debian has no types of it
from setuptools.command.build_py import build_py  # type: ignore[import]

ROOT = Path(__file__).absolute().parents[2]
BUILD = ROOT / "build/setuptools"


def build_wheel_files(stage: Path) -> str:
    """Writes the files of cmake/wheel.cmake into a folder. Returns why that is not possible, or ""."""
    if sys.platform != "linux":
        return "They run only on Linux."
    if not (ROOT / "cmake/wheel.cmake").exists():
        return "This folder is not inside the repository of Nexus."
    if not shutil.which("cmake"):
        return "CMake is missing. In the repository: export PATH=$(cmake/toolchain):$PATH"
    configure = subprocess.run(
        ["cmake", "-S", ROOT, "-B", BUILD, "-DNEXUS_WHEEL=ON", "-DCMAKE_BUILD_TYPE=Release"],
        stderr=subprocess.PIPE,
        text=True,
        check=False,
    )
    if configure.returncode:
        return configure.stderr.strip()
    jobs = os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL") or str(len(os.sched_getaffinity(0)))
    subprocess.run(["cmake", "--build", BUILD, "--parallel", jobs], check=True)
    subprocess.run(["cmake", "--install", BUILD, "--component", "wheel", "--prefix", stage], check=True)
    return ""


def warn(text: str) -> None:
    print(text, file=sys.stderr)
    if not sys.stderr.isatty():  # pip hides the output of a build that succeeds
        with contextlib.suppress(OSError), open("/dev/tty", "w") as terminal:
            print(f"\n{text}", file=terminal)


def setup_wheel(stage: Path) -> None:
    # What an earlier run has left in ./build must not get into the wheel.
    options = {"build": {"build_base": str(stage / "build")}}
    reason = build_wheel_files(stage)
    if reason:
        warn(
            "nexus: only the Python client is installed, without libnexus and the nexus command. To get them, run "
            f"pip install at the root of the repository, on Linux.\n{reason}"
        )
        setup(options=options)
        return

    class BuildWithLibrary(build_py):  # type: ignore[misc]
        def run(self) -> None:
            super().run()
            shutil.copytree(stage / "nexus", Path(self.build_lib, "nexus"), dirs_exist_ok=True)

    setup(
        options={**options, "bdist_wheel": {"plat_name": sysconfig.get_platform()}},
        cmdclass={"build_py": BuildWithLibrary},
        data_files=[("bin", [os.path.relpath(path) for path in (stage / "bin").iterdir()])],
    )


if "bdist_wheel" in sys.argv:
    with tempfile.TemporaryDirectory() as folder:
        setup_wheel(Path(folder))
else:
    setup()
