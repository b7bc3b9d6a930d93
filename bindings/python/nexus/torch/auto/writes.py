"""Tells which files this process is about to change, and which it has open for writing.

Python announces each change with an audit event (PEP 578). Writers in other languages do not, so the two common ones
get a wrapper that raises the event for them.
"""

from __future__ import annotations

import enum
import functools
import gc
import importlib
import io
import os
import sys
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any

from nexus.torch.auto.process import list_descriptors

_OF_NAMES = ("os.remove", "os.rename", "os.mkdir", "os.rmdir", "os.link", "os.symlink", "os.utime")
EVENTS = frozenset(("open", "os.truncate", "shutil.rmtree", *_OF_NAMES))


class Access(enum.Enum):
    """What happens to a path."""

    READ = enum.auto()
    APPEND = enum.auto()  # Or it is created.
    EDIT = enum.auto()
    REWRITE = enum.auto()  # It is emptied in place, or created.
    RENAME = enum.auto()  # Its name comes or goes, and no content changes.


def _classify(flags: int) -> Access:
    if not flags & (os.O_WRONLY | os.O_RDWR):
        return Access.READ
    if flags & os.O_EXCL:
        return Access.RENAME
    if flags & os.O_APPEND and not flags & os.O_TRUNC:
        return Access.APPEND
    return Access.REWRITE if flags & os.O_TRUNC and flags & os.O_CREAT else Access.EDIT


def _resolve(path: Any, folder_descriptor: int | None) -> str:
    """Returns the absolute path of a name, which may itself be a symbolic link."""
    start = "" if folder_descriptor in (None, -1) else f"/proc/self/fd/{folder_descriptor}"
    folder, name = os.path.split(os.path.join(start, os.fsdecode(path)).rstrip("/"))
    return os.path.normpath(os.path.join(os.path.realpath(folder), name))


def list_accesses(event: str, arguments: tuple[Any, ...], with_reads: bool) -> Iterator[tuple[str, Access]]:
    """Yields the absolute paths that one of ``EVENTS`` is about to use."""
    path = arguments[0]
    if isinstance(path, int):
        return
    if event in ("open", "os.truncate"):
        access = _classify(arguments[2]) if event == "open" else Access.EDIT
        if with_reads or access is not Access.READ:
            yield os.path.realpath(os.fsdecode(path)), access
    elif event == "os.rename":
        source, target = _resolve(path, arguments[2]), _resolve(arguments[1], arguments[3])
        yield source, Access.RENAME
        yield target, Access.RENAME
        for folder, subfolders, names in () if os.path.islink(source) else os.walk(source):
            for inner in (os.path.join(folder, name) for name in subfolders + names):
                yield inner, Access.RENAME
                yield target + inner.removeprefix(source), Access.RENAME
    elif event in ("os.link", "os.symlink"):
        yield _resolve(arguments[1], arguments[-1]), Access.RENAME
    elif event == "shutil.rmtree":  # Each removal has an event of its own.
        yield _resolve(path, None), Access.READ
    else:
        yield _resolve(path, arguments[-1]), Access.RENAME


def listen(handle: Callable[[str, tuple[Any, ...]], None]) -> Callable[[], None]:
    """Calls a function for each of ``EVENTS`` in any thread. Returns a function that ends that."""
    handlers = dict.fromkeys(EVENTS, handle)

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if handler := handlers.get(event):
            handler(event, arguments)

    # A hook cannot be removed. With this module's globals, it would keep PyTorch alive at the exit of Python.
    sys.addaudithook(FunctionType(hook.__code__, {}, closure=hook.__closure__))
    return handlers.clear


def announce(path: Any) -> None:
    """Raises the event of ``open(path, "w")`` for a writer that is not in Python."""
    if isinstance(path, (str, os.PathLike)):
        sys.audit("open", os.fspath(path), "w", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)


def _announcing(serialize: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(serialize)
    def serialize_file(tensors: Any, filename: Any, *arguments: Any, **options: Any) -> Any:
        announce(filename)
        return serialize(tensors, filename, *arguments, **options)

    return serialize_file


@functools.cache
def watch_safetensors() -> None:
    """Lets safetensors announce its files. ``save_file`` itself is not patched, because scripts import it by name."""
    for name in ("safetensors.torch", "safetensors.numpy"):
        with suppress(ImportError, AttributeError):
            module: Any = importlib.import_module(name)
            module.serialize_file = _announcing(module.serialize_file)


def _read_flags(descriptor: int) -> int:
    import fcntl  # Windows lacks it

    return fcntl.fcntl(descriptor, fcntl.F_GETFL)


def list_writing() -> dict[int, str]:
    """Returns the paths of the regular files that this process has open for writing, by descriptor."""
    paths = {}
    for descriptor, path in list_descriptors().items():
        with suppress(OSError):
            if _read_flags(descriptor) & (os.O_WRONLY | os.O_RDWR) and os.path.isfile(path):
                paths[descriptor] = path
    return paths


def flush_streams(descriptors: Collection[int]) -> set[int]:
    """Flushes Python's buffers of these descriptors. Returns those that write only at their end, unlike a database."""
    streams = set()
    for descriptor in descriptors:
        with suppress(OSError):
            if _read_flags(descriptor) & (os.O_WRONLY | os.O_APPEND):
                streams.add(descriptor)
    for file in gc.get_objects() if descriptors else ():
        if type(file) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError):  # It is closed, or has no descriptor.
                if file.fileno() in descriptors:
                    file.flush()
                    streams.update([file.fileno()] * (type(file) is io.TextIOWrapper))
    return streams
