"""What all steps need: messages, the worker's packages, and the text of the requirements."""

import os
import re
import site
import sys
from pathlib import Path
from typing import Iterator, NoReturn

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


def read_text(path: Path) -> str:
    """Reads a file that may have another encoding, such as a script with a coding line or a licence."""
    return path.read_bytes().decode("utf-8-sig", "replace")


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
