"""Installs packages into an environment: with uv wherever it can be had, and else with pip."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import sysconfig
from collections.abc import Container
from importlib.util import find_spec
from pathlib import Path

import torch_build
from basics import WORKER_LACKS, fail, normalize, say
from fetching import find_fetched_uv, find_installed_uv
from indexes import Sources
from progress import run_installer
from uv_settings import Settings

NO_BUILD_TOOLS = re.compile(r"subprocess to install build dependencies|resolve requirements from")
# How uv and pip name the Python that a package needs, and how uv lists the tags of its wheels.
NEEDED_PYTHON = re.compile(r"(?:Python ?>= ?3\.|not in '[^']*>= ?3\.|`cp3)(\d+)")


def find_needed_python(output: str, minor: int) -> int | None:
    """Returns the lowest minor version above the present one that a failed installer asks for."""
    return min((needed for needed in map(int, NEEDED_PYTHON.findall(output)) if needed > minor), default=None)


class InstallerFailed(Exception):
    def __init__(self, output: str) -> None:
        found = re.search(r"(\S+) was not found in the package registry", output)
        # The package that no index has. An index that has refused uv's login may still answer pip.
        self.unknown = re.sub(r"[-.]", "_", found[1]) if found and "could not be queried" not in output else None
        self.needed_python = find_needed_python(output, sys.version_info[1])


class Installer:
    name: str
    command: list[str]

    def __init__(self, folder: Path, variables: dict[str, str]) -> None:
        self.folder, self.variables = folder, variables

    def install(self, *arguments: str) -> None:
        status, output = run_installer([*self.command, *arguments], self.variables, self.folder.parent / "phase")
        if status and NO_BUILD_TOOLS.search(output) and "--no-build-isolation" not in arguments:
            say("the build tools cannot be fetched; trying those that are installed")
            self.install("--no-build-isolation", *arguments)
        elif status < 0:
            fail(f"the installer was killed by signal {-status}", WORKER_LACKS)
        elif status:
            raise InstallerFailed(output)


class Pip(Installer):
    name = "pip"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, {**os.environ, "PIP_USER": "0"})
        options = ["--disable-pip-version-check", "--no-input", "--no-warn-script-location"]
        self.command = [str(folder / "bin/python"), "-Ium", "pip", "install", *options]


class Uv(Installer):
    name = "uv"

    def __init__(self, folder: Path, program: str, sources: Sources, settings: Settings, has_gpus: bool) -> None:
        super().__init__(folder, dict(sources.variables))
        self.command = [
            program,
            "pip",
            "install",
            "--python",
            str(folder / "bin/python"),
            "--compile-bytecode",
            *sources.options,
        ]
        self.has_gpus, self.settings = has_gpus, settings
        self.may_choose = not (
            sources.is_offline
            or "UV_TORCH_BACKEND" in self.variables
            or settings.chooses_torch
            or torch_build.OWN_CHOICE.search(sources.text)
        )
        if settings.table:
            self.command += ["--project", str(settings.folder)]
        # Variables would overrule the settings. With pip's strategy, a public package could replace a private one.
        if (settings.indexes or "index-strategy" in settings.table) and "UV_INDEX_STRATEGY" not in os.environ:
            del self.variables["UV_INDEX_STRATEGY"]
        for name in ("UV_INDEX_URL", "UV_DEFAULT_INDEX") if settings.has_default_index else ():
            self.variables.pop(name, None)
        if self.variables.get("UV_TORCH_BACKEND") in ("", "none"):
            del self.variables["UV_TORCH_BACKEND"]
        if self.variables.get("UV_TORCH_BACKEND") == "auto" or settings.backend == "auto":
            self.command += self.list_options_for_auto()

    def list_options_for_auto(self) -> list[str]:
        """auto is a list of indexes that ends with cpu. That one has the highest version, so the order must decide."""
        is_best = self.variables.get("UV_INDEX_STRATEGY") == "unsafe-best-match"
        return ["--index-strategy=unsafe-first-match"] * is_best

    def install(self, *arguments: str) -> None:
        if self.may_choose and "torch" in self.plan(arguments):
            self.may_choose = False
            self.choose_torch(arguments)
        super().install(*arguments)

    def plan(self, arguments: tuple[str, ...], **variables: str) -> dict[str, str]:
        """Returns the versions that these arguments would install."""
        plan = subprocess.run(
            [*self.command, "--dry-run", *arguments],
            env={**self.variables, **variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        found = re.findall(r"^ \+ (\S+)==(\S+)", plan.stdout.decode("utf-8", "replace"), re.MULTILINE)
        return {normalize(name): version for name, version in found if not plan.returncode}

    def choose_torch(self, arguments: tuple[str, ...]) -> None:
        worker, choices = torch_build.choose(self.has_gpus)
        for choice in choices:
            options = [f"--torch-backend={choice}"]
            if choice == "auto":
                options += self.list_options_for_auto()
            elif "<" in choice:
                (self.folder / "torch.txt").write_text(choice)
                # As an option it would replace the worker's constraints.
                named = self.variables.get("UV_CONSTRAINT", "").split()
                options = [f"--constraint={path}" for path in (*named, self.folder / "torch.txt")]
            version = self.plan((*options, *arguments), UV_HTTP_RETRIES="1").get("torch")
            if version and (choice == "cpu" or not version.endswith("+cpu")):  # the last resort of auto
                say(f"choosing PyTorch {version} for {worker}")
                self.command += options
                return
        if choices:
            say(f"no index that this worker reaches has the wanted PyTorch for {worker}; taking the usual build")


def add_pip(python: str, uv: str | None, inherited: Container[str]) -> bool:
    """A setup command may call pip, too. uv installs the wheels of ensurepip in a tenth of its time."""
    module = find_spec("ensurepip")
    if not module or not module.origin:
        return False
    places = [
        Path(module.origin).with_name("_bundled"),
        *map(Path, filter(None, [sysconfig.get_config_var("WHEEL_PKG_DIR")])),
    ]
    wheels = {
        name: str(wheel)
        for name in ("pip", "setuptools")
        if name not in inherited
        for place in places
        for wheel in sorted(place.glob(f"{name}-*.whl"))
    }
    commands = [[python, "-Im", "ensurepip", "--default-pip"]]
    if uv and "pip" in wheels:
        commands.insert(0, [uv, "pip", "install", "--no-config", "--offline", "--python", python, *wheels.values()])
    return any(not subprocess.run(command, capture_output=True).returncode for command in commands)


def list_installers(
    file: Path, wishes: list[str], folder: Path, downloads: Path, inherited: Container[str]
) -> list[Installer]:
    """Returns those to try. What pip can install must not fail because Nexus has fetched uv by itself."""
    sources, settings = Sources(file), Settings(file)
    wants_pip = os.environ.get("NEXUS_INSTALLER") == "pip"
    installed = None if wants_pip else find_installed_uv()
    uv = installed or (None if wants_pip else find_fetched_uv(sources, downloads))
    installers: list[Installer] = [Uv(folder, uv, sources, settings, "gpus" in wishes)] if uv else []
    if not installed and ("pip" in inherited or add_pip(str(folder / "bin/python"), uv, inherited)):
        installers.append(Pip(folder))
    if settings.needs_uv and not wants_pip:  # pip would install other packages
        if not uv:
            fail("[tool.uv] needs uv, which cannot be had: install it on the worker", WORKER_LACKS)
        return installers[:1]
    if not installers and "image" in wishes:
        fail(
            f"{sys.executable} of the job's image has no pip, and uv cannot be had: add one of them to the image",
            WORKER_LACKS,
        )
    if not installers:
        fail(
            f"{sys.executable} has no pip, and uv cannot be had: install uv there, or run `apt install python3-venv`",
            WORKER_LACKS,
        )
    return installers
