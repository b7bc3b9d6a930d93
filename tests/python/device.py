"""Runs functions of test files where PyTorch has the device "cuda". That is a test double, not a GPU:
tests/doubles/torch/standin.py says what it can prove. Where it cannot work, the tests are skipped.

    from device import device_cluster, on_device, standin_path

    def test_alone(on_device):
        printed = on_device(function, *arguments)  # in a process of its own

    def test_job(device_cluster):
        printed = device_cluster.run(function, *arguments)  # as with `cluster`
"""

from __future__ import annotations

import os
import runpy
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from conftest import BUILD, QUICK_START, Cluster

FOLDER = Path(__file__).parent.parent / "doubles/torch"


def _command(function: Callable[..., None], arguments: tuple[object, ...]) -> list[str]:
    name = Path(function.__code__.co_filename).stem
    return [sys.executable, "-c", f"{QUICK_START}; import standin, {name}; {name}.{function.__name__} (*{arguments!r})"]


def _environment() -> dict[str, str]:
    libraries = f"{BUILD / 'tests/doubles'}:{os.environ.get('LD_LIBRARY_PATH', '')}".strip(":")
    return {
        "PYTHONPATH": f"{BUILD / 'python'}:{Path(__file__).parent}:{FOLDER}",
        "LD_LIBRARY_PATH": libraries,
        "STANDIN_CACHE": os.environ["STANDIN_CACHE"],
        "OMP_NUM_THREADS": "1",
    }


class DeviceCluster(Cluster):
    """Each rank of its jobs has the stand-in."""

    def submit(
        self, function: Callable[..., None], *arguments: object, env: dict[str, str] | None = None, **fields: Any
    ) -> str:
        return super().submit(
            function, *arguments, command=_command(function, arguments), env={**_environment(), **(env or {})}, **fields
        )


@pytest.fixture(scope="session")
def standin_path(pytestconfig: pytest.Config) -> Path:
    builder = runpy.run_path(str(FOLDER / "build_standin.py"))
    if obstacle := builder["find_obstacle"]():
        if os.environ.get("CI") == "true" and pytestconfig.option.markexpr == "not nightly":
            pytest.fail(f"{obstacle}: mark the test as nightly, or add its file to need_standin in tests/tiers.cmake")
        pytest.skip(f"the stand-in for a GPU cannot work: {obstacle}")
    path: Path = builder["build"]()
    os.environ["STANDIN_CACHE"] = str(path.parent)
    return path


@pytest.fixture(scope="module")
def device_cluster(standin_path: Path, cluster: Cluster) -> DeviceCluster:
    return DeviceCluster(cluster)


@pytest.fixture(scope="session")
def on_device(standin_path: Path) -> Callable[..., str]:
    """Calls a function outside a job, and returns what it has printed."""

    def run(function: Callable[..., None], *arguments: object) -> str:
        done = subprocess.run(
            _command(function, arguments),
            env={**os.environ, **_environment()},
            capture_output=True,
            text=True,
            timeout=300,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run
