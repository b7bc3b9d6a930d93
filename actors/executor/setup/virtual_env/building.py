"""Builds the virtual environment of a job.

The environment sees the packages of the worker's Python after its own. So a package that is there
already is not installed again, unless FILE asks for another version. If that replaces PyTorch, the
packages that work only with the worker's PyTorch are hidden.
"""

from __future__ import annotations

import mmap
import os
import re
import shutil
import sys
import sysconfig
import venv
from contextlib import suppress
from importlib.metadata import Distribution
from pathlib import Path

from basics import fail, find_lock, find_packages, read_toml, say, worker_folders
from installers import Installer, InstallerFailed, Uv, list_installers
from locks import read_lock
from script_block import Dependency, parse_dependency

PROJECT = '__import__("os").environ.get("NEXUS_PROJECT_DIR", "/nonexistent")'
OLDEST_FOR_LIBRARIES = (3, 11)


# ---- the worker's Python ----


def top_level_names(package: Distribution) -> set[str]:
    """Returns what a package has in its folder. Those of Debian have no list of files."""
    names = {file.parts[0] for file in package.files or ()} - {"..", "__pycache__"}
    return names | set((package.read_text("top_level.txt") or "").split())


def links_torch(library: Path) -> bool:
    if not library.is_file() or not library.stat().st_size:
        return False
    with library.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
        return data.find(b"libc10.so") >= 0


def is_bound_to_torch(package: Distribution) -> bool:
    """PyTorch finds NVIDIA's libraries only in its own folder, and an extension suits only one build."""
    names = top_level_names(package)
    if "nvidia" in names:
        return True
    if not any(re.match(r"torch(?![\w.-])", needed) for needed in package.requires or ()):
        return False
    paths = [Path(str(package.locate_file(name))) for name in names]
    libraries = [file for path in paths for file in (path, *path.glob("**/*.so")) if file.suffix == ".so"]
    return any(map(links_torch, libraries))


# ---- build ----


class Environment:
    def __init__(self, folder: Path) -> None:
        # This needs no ensurepip, which Debian ships separately.
        venv.EnvBuilder(symlinks=True).create(folder)
        self.folder = folder
        self.python = str(folder / "bin/python")
        self.packages = folder / "lib" / Path(sysconfig.get_path("stdlib")).name / "site-packages"
        self.inherited = find_packages(worker_folders())
        self.inherit(worker_folders())

    def inherit(self, folders: list[str]) -> None:
        # Python reads these files in the order of their names, so editable installs come first.
        lines = [f"import site; site.addsitedir({path!a})\n" for path in folders]
        (self.packages / "~worker.pth").write_text("".join(lines))

    def replaces(self, name: str) -> bool:
        installed = self.packages.glob(f"{name}-*.dist-info")
        return name in self.inherited and any(not (info / "NEXUS_STUB").exists() for info in installed)

    def hide(self, names: list[str]) -> None:
        """Replaces the worker's folders by folders of links, without these packages."""
        hidden = set()
        for name in names:
            hidden |= top_level_names(self.inherited.pop(name))
            self.remove_stubs(name)
        views = {str(self.folder / "worker" / str(i)): folder for i, folder in enumerate(worker_folders())}
        for view, folder in views.items():
            os.makedirs(view)
            for entry in os.listdir(folder):
                is_info = entry.endswith("-info") and entry.split("-")[0].lower() in names
                if entry not in hidden and not is_info:
                    os.symlink(os.path.join(folder, entry), os.path.join(view, entry))
        self.inherit(list(views))

    def add_stub(self, name: str, package: Distribution) -> None:
        """Lets uv count a package of the worker as installed: uv looks only into the environment.

        If it needs another version, it deletes the stub and nothing else.
        """
        version = package.version or ""
        if not re.fullmatch(r"\d+(\.\d+)*((a|b|rc)\d+)?(\.post\d+)?(\.dev\d+)?(\+[\w.]+)?", version):
            return
        lines = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}"]
        lines += [f"Provides-Extra: {x}" for x in package.metadata.get_all("Provides-Extra") or []]
        lines += [f"Requires-Dist: {x}" for x in package.requires or []]
        stub = self.packages / f"{name}-{version}.dist-info"
        files = {
            "METADATA": "\n".join(lines) + "\n",
            "entry_points.txt": package.read_text("entry_points.txt") or "",
            "NEXUS_STUB": "",
        }
        files["RECORD"] = "".join(f"{stub.name}/{file},,\n" for file in [*files, "RECORD"])
        stub.mkdir()
        for file, text in files.items():
            (stub / file).write_text(text, "utf-8")

    def remove_stubs(self, name: str = "*") -> None:
        for marker in list(self.packages.glob(f"{name}-*.dist-info/NEXUS_STUB")):
            shutil.rmtree(marker.parent)

    def finish(self) -> None:
        # The worker's own torchrun would start the worker's Python, without the requirements.
        for package in self.inherited.values():
            for entry in package.entry_points:
                script = self.folder / "bin" / os.path.basename(entry.name)
                if entry.group == "console_scripts" and entry.name != "nexus" and not script.exists():
                    self.add_script(script, entry.value)

    def add_script(self, script: Path, target: str) -> None:
        plain = len(self.python) < 120 and " " not in self.python  # limits of Linux
        script.write_text(
            f"#!{self.python if plain else '/usr/bin/env python3'}\n"
            "import sys\n"
            "from importlib.metadata import EntryPoint\n"
            "if __name__ == '__main__':\n"
            f"    sys.exit(EntryPoint('', {target!a}, 'console_scripts').load()())\n"
        )
        script.chmod(0o755)


def apply_lock(environment: Environment, installer: Installer, lock: Path, wanted: list[Dependency]) -> list[str]:
    """Returns the options for it. As constraints, its versions install nothing that this worker does not need."""
    versions, commits = read_lock(lock, [dependency.requirement for dependency in wanted])
    say("the lock file decides the versions")
    is_uv = isinstance(installer, Uv)
    lines = [f"{name}=={version}" for name, version in versions.items()]
    files = {
        "locked.txt": lines if is_uv else [*lines, *(re.sub(r"\[.*?\]", "", x, count=1) for x in commits)],
        "lock.txt": ["-c locked.txt"],  # as an option it would replace the worker's constraints
        "commits.txt": commits,
    }
    for name, content in files.items():
        (environment.folder / name).write_text("".join(f"{line}\n" for line in content), "utf-8")
    overrides = ["--overrides", os.path.relpath(environment.folder / "commits.txt")]  # uv splits it at spaces
    return ["-r", str(environment.folder / "lock.txt"), *(overrides if is_uv and commits else ())]


def keep_only_chosen(environment: Environment, uv: Uv, file: Path, wanted: list[Dependency]) -> None:
    """uv keeps each installed version that fits. Where [tool.uv] chooses, only the one that it would take may count."""
    chosen = uv.settings.find_chosen(environment.inherited, [dependency.name for dependency in wanted])
    for name in chosen:
        environment.remove_stubs(name)
    for name, version in uv.plan(("-r", str(file))).items() if chosen else ():
        package = environment.inherited.get(name)
        if package and name in chosen and version in (package.version, (package.version or "").partition("+")[0]):
            environment.add_stub(name, package)


def install_project(environment: Environment, installer: Installer, file: Path) -> None:
    document = read_toml(file)
    root = file.parent.resolve()
    project, tools = document.get("project", {}), document.get("tool", {})
    dependencies = project.get("dependencies", [])
    if not isinstance(dependencies, list) or not all(isinstance(x, str) for x in dependencies):
        fail(f'{file}: project.dependencies must be a list of texts, such as ["numpy>=2"]')
    is_package = tools.get("uv", {}).get(
        "package",
        ("build-system" in document and tools.get("poetry", {}).get("package-mode", True))
        or "dependencies" in project.get("dynamic", [])
        or (root / "setup.py").exists(),
    )
    if not project and not is_package:
        fail(f"{file} has neither [project] nor [build-system]: list project.dependencies in it")
    wanted: list[Dependency] = []
    for text in dependencies:
        with suppress(ValueError):  # the installer explains it
            wanted += filter(Dependency.applies, [parse_dependency(text)])
    lock = find_lock(file)
    options = apply_lock(environment, installer, lock, wanted) if lock else []
    if dependencies and isinstance(installer, Uv) and installer.settings.table:
        if not lock:
            keep_only_chosen(environment, installer, file, wanted)
        installer.install(*options, "-r", str(file))  # with tool.uv.sources
    elif dependencies:
        installer.install(*options, "--", *dependencies)
    if is_package:
        installer.install(*options, "-e", str(root))
    else:
        (environment.packages / "_project.pth").write_text(f"{root}/src\n{root}\n", "utf-8")


def install_file(environment: Environment, installer: Installer, file: Path) -> None:
    if file.suffix.lower() == ".toml" and not file.name.startswith("pylock"):
        install_project(environment, installer, file)
    else:
        installer.install("-r", str(file))


def fill(environment: Environment, installer: Installer, file: Path) -> None:
    version = ".".join(map(str, sys.version_info[:3]))
    say(f"using {installer.name} and Python {version} ({sys.executable})")
    if sys.version_info < OLDEST_FOR_LIBRARIES:
        say(
            "the newest PyTorch and Transformers need Python 3.11, so this worker may get older versions than others: "
            "pin them in the requirements"
        )
    for name, package in environment.inherited.items() if isinstance(installer, Uv) else ():
        environment.add_stub(name, package)
    install_file(environment, installer, file)
    inherited = environment.inherited.items() if environment.replaces("torch") else ()
    bound = sorted(name for name, package in inherited if is_bound_to_torch(package))
    if bound:
        say(f"the job has its own PyTorch, so it does not see these packages of the worker: {', '.join(bound)}")
        environment.hide(bound)
        install_file(environment, installer, file)  # those of them that it needs


def build(file: Path, wishes: list[str], folder: Path, downloads: Path) -> int | None:
    """Returns the minor version of the Python that the requirements need, if they fail because this one is older."""
    for name in ("PYTHONPATH", "VIRTUAL_ENV"):
        os.environ.pop(name, None)
    environment = Environment(folder)
    if str(file) != os.devnull:  # a setup command may need no installer
        for installer in list_installers(file, wishes, folder, downloads, environment.inherited):
            try:
                fill(environment, installer, file)
                break
            except InstallerFailed as failure:
                if failure.needed_python:
                    return failure.needed_python
                if failure.unknown and failure.unknown not in environment.inherited:
                    sys.exit(1)  # pip would download all again before it says the same
            finally:
                environment.remove_stubs()
        else:
            sys.exit(1)
    environment.finish()
    return None


# ---- relocate ----


def relocate(folder: Path) -> None:
    """An editable install names the folder in which it was made. Each rank has another one."""
    here = os.getcwd()
    line = re.compile(rf"^{re.escape(here)}(/.*|)$", re.MULTILINE)
    literal = re.compile(rf"([\"']){re.escape(here)}(?=[/\"'])")
    for pattern in ("*.pth", "*editable*.py"):
        for file in list(folder.glob(f"lib/python*/site-packages/{pattern}")):
            old = file.read_text("utf-8", "surrogateescape")
            new = literal.sub(lambda m: f"{PROJECT} + {m[1]}", old)
            new = line.sub(lambda m: f"import sys; sys.path.append({PROJECT} + {m[1]!a})", new)
            if new != old:
                file.unlink()  # it may be a hard link into uv's cache
                file.write_text(new, "utf-8", "surrogateescape")
