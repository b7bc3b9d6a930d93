"""The package can be installed without a network, alone and as a wheel that needs nothing else."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

SOURCE = Path(__file__).parents[2] / "bindings/python"
BUILD = Path(os.environ.get("NEXUS_BUILD", "build/dev")).absolute()
#: Without what makes the package importable here, and without a way to the internet.
ENVIRONMENT = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | {
    "PIP_NO_INDEX": "1", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}


def run(*command: str | Path, cwd: Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=cwd,
                          env=ENVIRONMENT).stdout


@pytest.fixture
def venv(tmp_path: Path) -> Path:
    """The programs of a new virtual environment that also has the system's packages."""
    run(sys.executable, "-m", "venv", "--system-site-packages", "--without-pip", tmp_path / "env",
        cwd=tmp_path)
    return tmp_path / "env/bin"


def test_pip_install(venv: Path, tmp_path: Path) -> None:
    source = shutil.copytree(SOURCE, tmp_path / "source")
    output = subprocess.run([venv / "python3", "-m", "pip", "install", "-v", "--no-build-isolation", source],
                            check=True, capture_output=True, text=True, cwd=tmp_path, env=ENVIRONMENT)
    assert "only the Python client is installed" in output.stderr
    program = "import nexus; print(nexus.__file__, nexus.Client.__name__)"
    path, name = run(venv / "python3", "-c", program, cwd=tmp_path).split()
    assert Path(path).is_relative_to(venv.parent) and name == "Client"
    missing = subprocess.run([venv / "python3", "-m", "nexus", "status"], capture_output=True, text=True,
                             cwd=tmp_path, env={"PATH": str(venv)})
    assert missing.returncode == 72 and "only the Python client: run pip install at the root" in missing.stderr


def test_both_projects_describe_the_same_package() -> None:
    root, alone = (tomllib.loads((folder / "pyproject.toml").read_text())["project"]
                   for folder in (SOURCE.parents[1], SOURCE))
    for key in "name", "description", "requires-python", "dependencies":
        assert root[key] == alone[key]


@pytest.mark.nightly
def test_wheel_contains_the_command_and_its_libraries(venv: Path, tmp_path: Path) -> None:
    if not shutil.which("patchelf"):
        pytest.skip("patchelf is not installed")
    wheel = run(SOURCE / "wheel", BUILD, tmp_path, cwd=tmp_path).strip()
    run(venv / "python3", "-m", "pip", "install", "-q", wheel, cwd=tmp_path)
    assert run(venv / "nexus", "--version", cwd=tmp_path) == run(BUILD / "nexus", "--version", cwd=tmp_path)
    package = next(venv.parent.glob("lib/*/site-packages/nexus"))
    program = "from nexus._library import library; print(library._name)"
    assert run(venv / "python3", "-c", program, cwd=tmp_path).strip() == str(package / "lib/libnexus.so.0")
    assert (package / "lib/libnexus-cuda.so").exists() == (BUILD / "libnexus-cuda.so").exists()
    assert (package / "lib/python/nexus/torch/__init__.py").exists()  # for the tasks of a worker
    libraries = [line.split()[2] for line in run("ldd", package / "lib/nexus", cwd=tmp_path).splitlines()
                 if "=> /" in line]
    outside = {Path(path).name.split(".")[0] for path in libraries if not path.startswith(str(package))}
    assert outside <= {"libc", "libm", "libdl", "librt", "libpthread", "libresolv", "libgcc_s", "libstdc++"}
