"""Lists the files that this Python needs, without their neighbours. A worker runs it for shown_files.c.

Each line is a word and a path:

    path, user_base    the fields of python_places_t
    read               a file, or a folder with all in it
    list               a folder of which Python needs only the names

It must run on any Python 3 that a machine may have.
"""

import glob
import importlib.util
import json
import os
import shutil
import site
import sys
from typing import Iterator, List

PROJECT_MARKS = (".git", ".env", "pyproject.toml", "setup.py", "requirements.txt", "environment.yml")
VENV_PARTS = (
    "bin",
    "pyvenv.cfg",
    "pip.conf",
    "lib*/python3*",
    "lib*/pypy3*",
    "lib/*.so*",
    "include/python3*",
    "nltk_data",
)
PREFIX_PARTS = (
    "bin",
    "lib",
    "lib64",
    "libexec",
    "include",
    "share",
    "etc",
    "ssl",
    "conda-meta",
    "compiler_compat",
    "*-linux-gnu",
    "nvvm",
    "targets",
)


def find(folder: str, *patterns: str) -> List[str]:
    return [path for pattern in patterns for path in sorted(glob.glob(os.path.join(glob.escape(folder), pattern)))]


def read_lines(path: str) -> List[str]:
    try:
        with open(path, encoding="utf-8", errors="replace") as file:
            return file.read().splitlines()
    except OSError:
        return []


def split_prefix(prefix: str) -> List[str]:
    """An environment can be in the folder of a project, as after `python3 -m venv .`."""
    if not find(prefix, "pyvenv.cfg"):
        return find(prefix, *PREFIX_PARTS) if find(prefix, *PROJECT_MARKS) else [prefix]
    outside = "../../../"  # what a package has installed beside site-packages
    records = find(prefix, "lib/python3*/site-packages/*.dist-info/RECORD")
    names = {
        line[len(outside) :].split(",")[0] for path in records for line in read_lines(path) if line.startswith(outside)
    }
    parts = {"/".join(name.split("/")[:2]) for name in names if not name.startswith(("bin/", "../"))}
    return find(prefix, *VENV_PARTS, *(glob.escape(part) for part in sorted(parts)))


def has_only_code(folder: str) -> bool:
    libraries = tuple(os.path.join(prefix, "lib") for prefix in (sys.prefix, sys.base_prefix, sys.base_exec_prefix))
    return (
        folder.startswith(libraries)
        or folder.endswith(("-packages", ".egg", "/src"))
        or bool(find(folder, "*.dist-info"))
    )


def is_package(path: str) -> bool:
    if not os.path.basename(path).isidentifier():
        return False
    return bool(
        find(path, "__init__.py") or (not find(path, *PROJECT_MARKS) and find(path, "*.py", "*.so", "*/__init__.py"))
    )


def find_modules(folder: str) -> List[str]:
    """An editable install can put a whole project on sys.path."""
    if os.path.join(os.path.realpath(os.path.expanduser("~")), "").startswith(
        os.path.join(os.path.realpath(folder), "")
    ):
        return []
    return find(folder, "*.py", "*.so", "*.egg-info", "*.libs") + [
        path for path in find(folder, "*") if is_package(path)
    ]


def find_hooked_names(folder: str) -> Iterator[str]:
    for path in find(folder, "*.dist-info/direct_url.json"):
        info = os.path.dirname(path)
        try:
            if json.loads("".join(read_lines(path)))["dir_info"]["editable"]:
                yield from [os.path.basename(info).split("-")[0], *read_lines(os.path.join(info, "top_level.txt"))]
        except (ValueError, LookupError, TypeError):
            continue


def find_hooked() -> Iterator[str]:
    """Other editable installs add nothing to sys.path: an import hook knows their places."""
    for name, module in list(sys.modules.items()):
        if name.startswith("__editable__"):  # of setuptools, which names a module without its ending
            for path in getattr(module, "MAPPING", {}).values():
                yield from (path, path + ".py")
    for name in {name for folder in sys.path for name in find_hooked_names(folder) if name.isidentifier()}:
        try:
            spec = importlib.util.find_spec(name)
        except Exception:  # a hook can raise anything
            continue
        if spec and spec.origin and spec.has_location:
            yield os.path.dirname(spec.origin) if spec.submodule_search_locations else spec.origin


def say(word: str, *paths: str) -> None:
    for path in paths:
        if path.startswith("/") and "\n" not in path:
            sys.stdout.buffer.write(os.fsencode("\n" + word + " " + path + "\n"))


def main() -> None:
    sys.path[:] = filter(os.path.isabs, sys.path)
    say("path", os.path.dirname(sys.executable))
    if site.USER_BASE and site.USER_SITE in sys.path:
        say("user_base", site.USER_BASE)
        say("read", site.USER_BASE + "/bin")
    say(
        "read",
        *split_prefix(sys.base_prefix),
        *split_prefix(sys.prefix),
        os.path.dirname(sys.executable),
        sys.executable,
    )
    say("read", shutil.which("uv") or "", shutil.which("micromamba") or "")
    for path in sys.path:
        if not os.path.isdir(path) or has_only_code(path):
            say("read", path)
        else:
            say("list", path)
            say("read", *find_modules(path))
    say("read", *find_hooked())


if __name__ == "__main__":
    main()
