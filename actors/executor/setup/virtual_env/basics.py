"""What all steps need: messages, the worker's packages, and the text of the requirements."""

import os
import re
import site
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Iterator, NoReturn

if TYPE_CHECKING:
    from importlib.metadata import Distribution

WORKER_LACKS = 69  # exit status: another worker may succeed
OLDEST = (3, 8)  # an older Python only fetches a newer one


def say(text: str) -> None:
    print(f"[nexus: {text}]")


def fail(text: str, status: int = 1) -> NoReturn:
    print(text)
    sys.exit(status)


def worker_folders() -> "list[str]":
    """Returns the folders with the worker's packages, in the order of its sys.path."""
    folders = site.getsitepackages()
    if sys.base_prefix in site.PREFIXES and not os.environ.get("PYTHONNOUSERSITE"):
        own = site.getsitepackages([sys.prefix]) if sys.prefix != sys.base_prefix else []
        folders = [*own, site.getusersitepackages(), *folders]
    return [folder for folder in dict.fromkeys(folders) if os.path.isdir(folder)]


def normalize(package: str) -> str:
    return re.sub(r"[-_.]+", "_", package).lower()


def find_packages(folders: "list[str]") -> "dict[str, Distribution]":
    """Returns them by their normalized names. A folder that an installer has left without metadata is no package."""
    from importlib.metadata import Distribution

    packages: "dict[str, Distribution]" = {}
    for folder in folders:
        with suppress(OSError):
            for entry in os.listdir(folder):
                found, info = re.fullmatch(r"([a-zA-Z0-9][\w.]*)(-.*)?\.(dist|egg)-info", entry), Path(folder, entry)
                if found and any(os.path.isfile(info / name) for name in ("METADATA", "PKG-INFO", "")):
                    packages.setdefault(normalize(found[1]), Distribution.at(info))
    return packages


def read_text(path: Path) -> str:
    """Reads a file that may have another encoding, such as a script with a coding line or a licence."""
    return path.read_bytes().decode("utf-8-sig", "replace")


def read_toml(file: Path) -> "dict[str, Any]":
    import tomllib

    try:
        return tomllib.loads(read_text(file))
    except ValueError as error:
        fail(f"{file} is not valid TOML: {error}")


def find_lock(file: Path) -> "Path | None":
    """Returns the lock file that uv has written for a script or a project."""
    lock = file.with_name("uv.lock" if file.name == "pyproject.toml" else file.name + ".lock")
    return lock if file.suffix.lower() in (".py", ".toml") and lock.is_file() else None


def read_list(path: Path) -> str:
    try:
        return path.read_bytes().replace(b"\0", b"\xff").decode("utf-8-sig")  # no text has a zero byte
    except UnicodeDecodeError:
        fail(f"{path}: this is not UTF-8 text: save the file as UTF-8")


def strip_comments(text: str) -> str:
    """Also replaces ${NAME}."""
    return os.path.expandvars(re.sub(r"(^|\s)#.*", r"\1", text))


def named_paths(text: str, folder: Path) -> Iterator[Path]:
    """Yields each word that exists as a path. To take too many costs only a needless build."""
    for word in re.findall(r"[^\s=\"'\[\],;]+", strip_comments(text)):
        name = re.sub(r"^(file:(//)?|-[rcfe])", "", word)
        for path in (folder / name, Path(name)):
            if name.strip("/") and os.path.exists(path):
                yield path
                break


def is_list(path: Path) -> bool:
    return path.suffix in (".txt", ".in") and path.is_file()


def read_lists(file: Path) -> "dict[Path, str]":
    """Returns the texts of a requirements file and of those that it names."""
    texts = {file: read_text(file) if file.suffix.lower() == ".py" else read_list(file)}
    read = read_text if file.suffix.lower() in (".py", ".toml") else read_list  # these also name other texts
    unread = [file]
    while unread:
        current = unread.pop()
        for path in filter(is_list, named_paths(texts[current], current.parent)):
            if not any(map(path.samefile, texts)):
                texts[path] = read(path)
                unread.append(path)
    return texts
