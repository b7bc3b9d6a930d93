"""Decides whether an environment that was built before serves again."""

import hashlib
import os
import re
import sys
from pathlib import Path

from basics import find_lock, is_list, named_paths, read_lists, read_text, worker_folders
from torch_build import describe_driver

# Variables that change what installers and compilers produce.
BUILD_VARIABLE = re.compile(
    r"^(PIP_|UV_|NEXUS_INSTALLER|SETUPTOOLS_|TORCH_CUDA|CUDA_HOME|CUDA_PATH|CUDACXX|NVCC|PKG_CONFIG"
    r"|(CC|CXX|FC|CPATH|LIBRARY_PATH)$)|BUILD|CMAKE|FORCE_|^(C|CXX|CPP|LD|F|RUST)FLAGS$"
)


def describe(path: Path) -> "list[object]":
    """Returns what shows a change of a file, a folder of wheels, or a project's metadata."""
    endings = (".whl", ".tar.gz", ".zip", "pyproject.toml", "setup.py", "setup.cfg")
    files = [path]
    if path.is_dir() and os.access(path, os.R_OK):
        files = [file for file in sorted(path.iterdir()) if file.name.endswith(endings)]
    return [(str(f), f.stat().st_size, f.stat().st_mtime_ns) for f in files if f.is_file()]


def identify(file: Path, wishes: "list[str]", secrets: "list[str]", block: "str | None") -> None:
    """block: what counts of a script."""
    texts = read_lists(file) if block is None else {file: block}
    facts: "list[object]" = [sys.executable, sys.version]
    if str(file) != os.devnull:
        facts += [wishes, describe_driver()]
    lock = find_lock(file)
    if lock:
        facts.append(read_text(lock))
    places = " ".join(os.environ.get(name, "") for name in ("PIP_FIND_LINKS", "UV_FIND_LINKS"))
    for current, text in texts.items():
        for path in named_paths(f"{text}\n{places}", current.parent):
            if not is_list(path) and ("tracked" not in wishes or path.is_absolute()):
                facts.append(describe(path))
    expanded = re.findall(r"\$\{(\w+)\}", "\n".join(texts.values()))
    for name, value in sorted(os.environ.items()):
        if BUILD_VARIABLE.search(name) or name in expanded:
            facts.append((name, "" if name in secrets else value))
    for folder in worker_folders():
        facts.append((folder, sorted(n for n in os.listdir(folder) if n.endswith("-info"))))
    print(hashlib.sha256(ascii([facts, list(texts.values())]).encode()).hexdigest())
