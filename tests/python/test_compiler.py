"""A machine without a C compiler or Python's headers says so, and its ranks use no restart. Doubles stand for the driver
and for PyTorch, because the machine has no GPU. The compilers are real, and so is Triton where this Python has it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from conftest import BUILD, Cluster, until

from nexus import _compiler

NO_COMPILER = "Triton lacks a C compiler: install gcc and libc6-dev"


def add_programs(folder: Path, *names: str) -> Path:
    folder.mkdir(exist_ok=True)
    for name in names:
        (folder / name).symlink_to(f"/usr/bin/{name}")
    return folder


@pytest.mark.parametrize(
    ("programs", "has_headers", "named", "words"),
    [
        (("gcc", "as", "ld"), True, None, ""),
        ((), True, None, NO_COMPILER),
        (("gcc",), True, None, NO_COMPILER),
        (("gcc", "as", "ld"), False, None, f"Triton lacks Python's headers: install python3.{sys.version_info[1]}-dev"),
        ((), False, None, "Triton lacks a C compiler and Python's headers: install gcc, libc6-dev and python3."),
        (("as", "ld"), True, "/usr/bin/gcc", ""),
        (("gcc", "as", "ld"), True, "no-such-cc", "Triton cannot use the compiler in the variable CC"),
    ],
)
def test_what_is_lacking(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    programs: tuple[str, ...],
    has_headers: bool,
    named: str | None,
    words: str,
) -> None:
    monkeypatch.setenv("PATH", str(add_programs(tmp_path / "bin", *programs)))
    monkeypatch.delenv("CC", raising=False)
    if named:
        monkeypatch.setenv("CC", named)
    if not has_headers:
        monkeypatch.setattr(_compiler, "_find_headers", lambda: str(tmp_path))
    lack = _compiler.find_lack()
    assert lack.startswith(words) and bool(lack) == bool(words)


# ---- the real Triton -----------------------------------------------------------------------------------------

BUILD_MODULE = """
import sysconfig, torch
from triton.runtime.build import compile_so_from_src
{}
compile_so_from_src("#include <Python.h>\\n" + "{}", "module")
"""
HIDE_HEADERS = "sysconfig.get_paths = lambda *_, **__: {'include': '/nowhere'}"


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("programs", "first", "source", "words"),
    [
        ((), "", "", NO_COMPILER),
        (("gcc", "as", "ld"), HIDE_HEADERS, "", "Python's headers"),
        (("gcc", "as", "ld"), "", "an error of the program", None),
    ],
)
def test_the_errors_of_triton(
    tmp_path: Path, programs: tuple[str, ...], first: str, source: str, words: str | None
) -> None:
    pytest.importorskip("triton")
    done = subprocess.run(
        [sys.executable, "-c", BUILD_MODULE.format(first, source)],
        capture_output=True,
        text=True,
        check=False,
        env={
            "PATH": str(add_programs(tmp_path / "bin", *programs)),
            "HOME": str(tmp_path),
            "PYTHONPATH": str(BUILD / "python/nexus/_startup"),
            "CUDA_VISIBLE_DEVICES": "0",
            "NEXUS_RANK": "0",
            "NEXUS_TASK_FILE": str(tmp_path / "task"),
        },
    )
    reports = [json.loads(path.read_text()) for path in tmp_path.glob("task.gpus")]
    assert done.returncode == 1 and "triton/runtime/build.py" in done.stderr, done.stderr
    assert [report["fatal"] and words in report["message"] for report in reports] == [True] * bool(words), done.stderr


# ---- workers -------------------------------------------------------------------------------------------------

TORCH = """
import shutil, types
_C, cuda = type("C", (), {}), type("cuda", (), {"_lazy_call": id})
def compile():
    if not shutil.which("gcc"):
        raise RuntimeError("Failed to find C compiler. Please specify via CC environment variable.")
"""


@pytest.mark.parametrize("options", [(), ("--isolate",)])
def test_a_worker_without_a_compiler(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]) -> None:
    """The isolated worker has a compiler in its shell, but in a folder that jobs do not see."""
    if options and subprocess.run(["unshare", "--user", "--mount", "true"], check=False).returncode:
        pytest.skip("needs user namespaces")
    shared = add_programs(tmp_path / "shared", "timeout", "as", "ld")
    (shared / "python3").symlink_to("/usr/bin/python3")
    (shared / "torch.py").write_text(TORCH)
    (tmp_path / "gpus").write_text("ok")
    hidden = add_programs(tmp_path / "hidden", *["gcc"] * len(options))
    cluster = Cluster(tmp_path / "nexus")
    with monkeypatch.context() as patch:
        patch.setenv("PATH", os.pathsep.join(map(str, (hidden, shared))))
        patch.setenv("LD_LIBRARY_PATH", str(BUILD / "tests/doubles"))
        patch.setenv("NEXUS_TEST_GPUS", str(tmp_path / "gpus"))
        for name in "CC", "CUDA_VISIBLE_DEVICES":
            patch.delenv(name, raising=False)
        sizes = "--port", "0", "--masters", "1", "--workers", "1"
        cluster.nexus("up", *sizes, "--detach", "--dir", str(cluster), f"--share={shared}", *options)

    def run() -> tuple[str, Any]:
        spec = {
            "name": "job",
            "command": ["python3", "-c", "import torch; print('begun'); torch.compile()"],
            "resources": {"gpus": 1},
            "env": {"PYTHONPATH": str(shared)},
        }
        job = json.loads(cluster.nexus("job", "submit", "-", "--json", text=json.dumps(spec)))["id"]
        return cluster.wait(job), json.loads(cluster.nexus("job", "show", job, "--json"))

    try:
        log = cluster / "w1/node.log"
        until(lambda: NO_COMPILER in log.read_text())
        until(lambda: json.loads(cluster.nexus("worker", "show", "w1", "--json"))["worker"]["gpus"])
        phase, detail = run()
        assert phase == "failed" and f"{NO_COMPILER} (on w1)" in detail["job"]["message"]
        assert [run["counted"] for run in detail["tasks"][0]["runs"]] == [False]
        assert "begun" in cluster.nexus("job", "logs", detail["job"]["id"])

        add_programs(shared, "gcc")
        assert run()[0] == "succeeded"
        until(lambda: "can use this machine's GPUs now" in log.read_text())
    finally:
        cluster.nexus("down", "--dir", str(cluster))
