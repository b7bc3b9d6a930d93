"""The checks that need no cluster."""

import os
import subprocess
import sysconfig
from pathlib import Path

from checks import TOP, Failed, Skipped
from cluster import HAS_GPU, PATIENCE_S

SKIPPED = 77


def _run(*command, **options):
    done = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S, **options
    )
    print(done.stdout)
    return done.returncode, done.stdout.strip().splitlines()


def _run_program(name, *arguments):
    """Runs a program of the archive, with the libraries and the module for GPUs that are installed."""
    if not (TOP / "bin" / name).exists():
        raise Skipped(f"the archive lacks {name}")
    lib = Path(sysconfig.get_path("purelib"), "nexus/lib")
    status, lines = _run(TOP / "bin" / name, *arguments, cwd=lib, env={**os.environ, "LD_LIBRARY_PATH": str(lib)})
    if status == SKIPPED and not HAS_GPU:
        raise Skipped("no GPU")
    if status:
        raise Failed(f"{name} has ended with {status}: {lines[-1:]}")
    return lines


def check_kernels(_):
    count = sum("OK ]" in line for line in _run_program("cuda_codec_test", "gpu"))
    return f"{count} tests: the codecs give the bits of the CPU"


def time_kernels(_):
    return "\n".join(_run_program("gpu_bench"))


def check_doctor(_):
    status, lines = _run("nexus", "doctor", "--gpus")
    if not HAS_GPU:
        raise Skipped("no GPU")
    if status:
        raise Failed("\n".join(line[:200] for line in lines if line.lower().startswith("fail")) or lines[-1])
    return lines[-1]
