"""What only the interpreter knows: the variables of the script, and the for loop that takes a generator's batches.

These functions depend on CPython. The functions about a loop count stack frames, so the generator that feeds the loop
must call them directly, not through a helper.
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
from types import CodeType, FrameType
from typing import Any

import nexus
from nexus.torch.core.rank import log

#: The versions of CPython that the tests cover: see tests/python/test_interpreters.py and .python-version.
_OLDEST_TESTED = (3, 10)
_NEWEST_TESTED = (3, 15)
#: The instructions with which a for loop drops its iterator at ``break`` or ``return``.
_BREAK_INSTRUCTIONS = ("POP_TOP", "POP_ITER", "END_FOR")


@functools.cache
def check_interpreter() -> None:
    """Warns once if this file was not tested on the running interpreter."""
    name = platform.python_implementation()
    if "t" in sys.abiflags:
        name = f"free-threaded {name}"
    if name != "CPython" or not _OLDEST_TESTED <= sys.version_info[:2] <= _NEWEST_TESTED:
        log.warning(
            "Nexus looks into the script's loop and variables, and that is tested on CPython %d.%d to %d.%d, not on "
            "%s %d.%d. A restarted rank may continue wrongly: use the class nexus.torch.DiLoCo, which does not look "
            "into the script",
            *_OLDEST_TESTED,
            *_NEWEST_TESTED,
            name,
            *sys.version_info[:2],
        )


@functools.cache
def is_script(path: str) -> bool:
    """Returns whether a source file belongs to the user's script, not to Python, Nexus or an installed package."""
    library_prefixes = (os.path.dirname(os.__file__) + "/", os.path.dirname(nexus.__file__) + "/", "<frozen")
    return not path.startswith(library_prefixes) and "/site-packages/" not in path and "/dist-packages/" not in path


def find_scopes(write: bool = False) -> Iterator[tuple[str, Any]]:
    """Yields the name and the variables of each scope of the user's script on the call stack, innermost frame first.

    The scopes of a frame are its module's globals, its function's locals, and the attributes of its ``self``.

    Args:
        write: Whether the caller assigns to the variables. Before Python 3.13, the locals must then be copied back.
    """
    frame: Any = sys._getframe(1)
    while frame := frame.f_back:
        if not is_script(frame.f_code.co_filename):
            continue
        module = frame.f_globals.get("__name__", "")
        yield module, frame.f_globals
        is_function = frame.f_code.co_flags & inspect.CO_OPTIMIZED
        if not is_function:
            continue
        scope = f"{module}.{frame.f_code.co_name}"
        variables = frame.f_locals
        yield scope, variables
        if isinstance(getattr(variables.get("self"), "__dict__", None), dict):
            yield f"{scope}.self", vars(variables["self"])
        if sys.version_info < (3, 13):  # There, f_locals is a copy that the frame keeps.
            if write:
                ctypes.pythonapi.PyFrame_LocalsToFast(ctypes.py_object(frame), 0)
            if frame.f_trace is None:
                variables.clear()  # The copy would keep the tensors of the last batch alive.


def find_loop_variables() -> set[str]:
    """Returns the names that a ``for`` statement assigns, in the functions of the user's script on the call stack."""
    names: set[str] = set()
    frame: Any = sys._getframe()
    while frame := frame.f_back:
        if is_script(frame.f_code.co_filename):
            names.update(_list_loop_targets(frame.f_code))
    return names


def _list_loop_targets(code: CodeType) -> Iterator[str]:
    """Yields the names that the ``for`` statements of a function assign, such as "step" in ``for step, x in ...``."""
    is_in_target = False
    for instruction in dis.get_instructions(code):
        name = instruction.opname
        if is_in_target and name == "STORE_FAST_STORE_FAST":
            yield from instruction.argval
        elif is_in_target and name == "STORE_FAST_LOAD_FAST":  # The load belongs to the body of the loop.
            yield instruction.argval[0]
            is_in_target = False
        elif is_in_target and name.startswith("STORE_"):
            yield instruction.argval
        elif not name.startswith(("UNPACK_", "EXTENDED_ARG")):
            is_in_target = name == "FOR_ITER"


def _find_loop_frames() -> tuple[list[FrameType], FrameType | None]:
    """Returns the frames of the generators that feed the script's for loop, and the frame of that loop.

    The first generator is the caller's caller. The others wrap it, as tqdm does.
    """
    generator_frames = []
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
        generator_frames.append(frame)
        frame = frame.f_back
    return generator_frames, frame


def left_by_break() -> bool:
    """Returns whether the for loop closes the calling generator because of ``break`` or ``return``, not an exception.

    The generator gets a ``GeneratorExit`` in each case. Only the instruction that the loop executes shows the cause.
    """
    _, loop = _find_loop_frames()
    if loop is None:
        return False
    instruction = dis.opname[loop.f_code.co_code[loop.f_lasti]]
    return instruction in _BREAK_INSTRUCTIONS


def left_on_purpose() -> bool:
    """Returns whether the for loop closes the calling generator for another reason than an exception.

    The reason is ``break``, ``return``, or the end of an iterator around the generator, such as ``islice`` or ``zip``.
    """
    _, loop = _find_loop_frames()
    if loop is None:
        return False
    instruction = dis.opname[loop.f_code.co_code[loop.f_lasti]]
    return instruction in (*_BREAK_INSTRUCTIONS, "FOR_ITER")


def advance_enumerate(count: int) -> None:
    """Lets each ``enumerate`` around the calling generator skip ``count`` numbers, by writing into its memory.

    So a loop that continues in the middle of an epoch sees the right batch numbers. The other way, to give the loop as
    many batches, could take hours.
    """
    generator_frames, _ = _find_loop_frames()
    enumerator: Any
    for enumerator in (candidate for candidate in gc.get_objects() if type(candidate) is enumerate):
        source, next_number = enumerator.__reduce__()[1]
        if inspect.isgenerator(source) and source.gi_frame in generator_frames:
            # The next number is the first member of the C struct, after the header that all objects have.
            index = ctypes.c_ssize_t.from_address(id(enumerator) + object.__basicsize__)
            if index.value == next_number:  # Otherwise the struct has another layout.
                index.value += count
