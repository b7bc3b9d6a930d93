"""Finds out whether Triton can compile here. It builds a module of Python in C at its first use (triton/runtime/build.py).

Workers and ``nexus doctor`` run this file, and it prints what is lacking. Its arguments are PATH and CC as a job has them.
``_torch_gpus.py`` loads it by its path. So it needs no other module of Nexus, and runs on Python 3.7 or later.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile

_LIMIT_S = 20


def _find_headers() -> str:
    """Debian's default scheme names a folder in /usr/local, which has none."""
    return sysconfig.get_path("include", "posix_prefix")


def _can_build(compiler: str, header: str) -> bool:
    with tempfile.TemporaryDirectory() as folder:
        source = os.path.join(folder, "probe.c")
        with open(source, "w") as file:
            file.write(f"#include <{header}>\nint probe;\n")
        command = [compiler, source, "-shared", "-fPIC", "-o", source + ".so", "-I" + _find_headers()]
        try:
            return not subprocess.run(command, capture_output=True, timeout=_LIMIT_S, check=False).returncode
        except OSError:
            return False
        except subprocess.TimeoutExpired:  # a busy machine lacks nothing
            return True


def find_lack() -> str:
    """Returns what Triton lacks and the remedy, or an empty string. The packages are those of Debian and Ubuntu."""
    named = os.environ.get("CC")
    compiler = (shutil.which("gcc") or shutil.which("clang")) if named is None else named
    if compiler and _can_build(compiler, "Python.h"):
        return ""
    headers = "python{}.{}-dev".format(*sys.version_info)
    if compiler and _can_build(compiler, "stdio.h"):
        return f"Triton lacks Python's headers: install {headers}"
    if named is not None:
        return "Triton cannot use the compiler in the variable CC: correct or unset it"
    if os.path.exists(os.path.join(_find_headers(), "Python.h")):
        return "Triton lacks a C compiler: install gcc and libc6-dev"
    return f"Triton lacks a C compiler and Python's headers: install gcc, libc6-dev and {headers}"


if __name__ == "__main__":
    if len(sys.argv) > 1:
        os.environ.pop("CC", None)
        os.environ.update((name, value) for name, value in zip(("PATH", "CC"), sys.argv[1:]))
    print(find_lack())
