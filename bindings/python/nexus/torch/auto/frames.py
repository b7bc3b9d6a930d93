"""What only the interpreter knows about the for loop that takes the batches of a generator.

The generator calls these functions itself. They depend on CPython. Where it differs, they do nothing, and the checks
at the end of a training notice the consequences.
"""

from __future__ import annotations

import ctypes
import dis
import gc
import inspect
import sys
from types import FrameType
from typing import Any

_BREAKS = ("POP_TOP", "POP_ITER", "END_FOR")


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
