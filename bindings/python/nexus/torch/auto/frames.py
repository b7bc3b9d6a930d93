"""What only the interpreter knows: the variables of the script, and the for loop that takes the batches of a generator.

These functions depend on CPython. The generator calls those about its loop itself.
"""

from __future__ import annotations

import ctypes
import dis
import functools
import gc
import inspect
import os
import platform
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

import nexus
from nexus.torch.core.rank import log

_OLDEST, _NEWEST = (3, 10), (3, 14)  # tests/python/test_interpreters.py
_BREAKS = ("POP_TOP", "POP_ITER", "END_FOR")


@functools.cache
def check_interpreter() -> None:
    """Warns if this file was not tested on the interpreter."""
    name = "free-threaded " * ("t" in sys.abiflags) + platform.python_implementation()
    if name != "CPython" or not _OLDEST <= sys.version_info[:2] <= _NEWEST:
        log.warning(
            "Nexus looks into the script's loop and variables, and that is tested on CPython %d.%d to %d.%d, not on "
            "%s %d.%d. A restarted rank may continue wrongly: use the class nexus.torch.DiLoCo, which does not look "
            "into the script",
            *_OLDEST,
            *_NEWEST,
            name,
            *sys.version_info[:2],
        )


@functools.cache
def is_script(path: str) -> bool:
    libraries = os.path.dirname(os.__file__) + "/", os.path.dirname(nexus.__file__) + "/", "<frozen"
    return not path.startswith(libraries) and "/site-packages/" not in path and "/dist-packages/" not in path


def find_scopes(write: bool = False) -> Iterator[tuple[str, Any]]:
    """Yields the name and the variables of each scope of the script that has led here."""
    frame: Any = sys._getframe(1)
    while frame := frame.f_back:
        if not is_script(frame.f_code.co_filename):
            continue
        module = frame.f_globals.get("__name__", "")
        yield module, frame.f_globals
        if not frame.f_code.co_flags & inspect.CO_OPTIMIZED:
            continue
        scope, variables = f"{module}.{frame.f_code.co_name}", frame.f_locals
        yield scope, variables
        if isinstance(getattr(variables.get("self"), "__dict__", None), dict):
            yield f"{scope}.self", vars(variables["self"])
        if sys.version_info < (3, 13):  # f_locals is a copy
            if write:
                ctypes.pythonapi.PyFrame_LocalsToFast(ctypes.py_object(frame), 0)
            if frame.f_trace is None:
                variables.clear()  # it would keep the tensors of the last batch alive


def _callers() -> tuple[list[FrameType], FrameType | None]:
    """Returns the frames of the generator and of those that wrap it, such as tqdm, and the frame of the loop."""
    generators = []
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
        generators.append(frame)
        frame = frame.f_back
    return generators, frame


def left_by_break() -> bool:
    """Returns whether the loop drops its iterator now because of ``break`` or ``return``, and not because of an
    exception. Only the instruction that the loop executes shows that."""
    _, loop = _callers()
    return loop is not None and dis.opname[loop.f_code.co_code[loop.f_lasti]] in _BREAKS


def left_on_purpose() -> bool:
    """The same, but also if an iterator around the generator has ended, such as ``islice`` or ``zip``."""
    _, loop = _callers()
    return loop is not None and dis.opname[loop.f_code.co_code[loop.f_lasti]] in (*_BREAKS, "FOR_ITER")


def advance_enumerate(count: int) -> None:
    """If the loop numbers its batches with ``enumerate``, lets that skip so many numbers. The other way, to give
    the loop as many batches, could take hours."""
    generators, _ = _callers()
    counter: Any
    for counter in (thing for thing in gc.get_objects() if type(thing) is enumerate):
        source, number = counter.__reduce__()[1]
        if inspect.isgenerator(source) and source.gi_frame in generators:
            index = ctypes.c_ssize_t.from_address(id(counter) + object.__basicsize__)  # its first member
            if index.value == number:
                index.value += count
