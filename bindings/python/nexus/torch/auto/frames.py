"""What only the interpreter knows: the variables of the script, and the for loop that takes a generator's batches.

These functions depend on CPython. The functions about a loop count stack frames, so the generator that feeds the loop
must call them directly, not through a helper.
"""

from __future__ import annotations

import ctypes
import dis
import functools
import inspect
import linecache
import os
import platform
import re
import sys
from collections.abc import Iterator
from types import CodeType, FrameType, ModuleType
from typing import Any

import nexus
from nexus.torch.core.rank import log

#: The versions of CPython that the tests cover: see tests/python/test_interpreters.py and .python-version.
_OLDEST_TESTED = (3, 10)
_NEWEST_TESTED = (3, 15)
#: The instructions with which a for loop drops its iterator at ``break`` or ``return``.
_BREAK_INSTRUCTIONS = ("POP_TOP", "POP_ITER", "END_FOR")
#: The ways in which a script asks for its rank or the number of ranks. The rank of an adapter is none of them.
_RANK_SOURCE = re.compile(
    r"""["'](NEXUS_)?(RANK|WORLD_SIZE)["']|(run|group)\.rank\b|\.world(_size)?\b|get_(rank|world_size)"""
    r"|global_rank|process_index|DistributedSampler"
)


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
    return {name for frame in _list_script_frames() for name in _find_loop_targets(frame.f_code)}


@functools.lru_cache(maxsize=256)
def _find_loop_targets(code: CodeType) -> frozenset[str]:
    return frozenset(_list_loop_targets(code))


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


def _find_loop_frame() -> FrameType | None:
    """Returns the frame of the script's for loop, above the generators that feed it. The caller's caller is one."""
    frame: FrameType | None = sys._getframe(2)
    while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
        frame = frame.f_back
    return frame


def left_by_break() -> bool:
    """Returns whether the for loop closes the calling generator because of ``break`` or ``return``, not an exception.

    The generator gets a ``GeneratorExit`` in each case. Only the instruction that the loop executes shows the cause.
    """
    loop = _find_loop_frame()
    if loop is None:
        return False
    instruction = dis.opname[loop.f_code.co_code[loop.f_lasti]]
    return instruction in _BREAK_INSTRUCTIONS


def left_on_purpose() -> bool:
    """Returns whether the for loop closes the calling generator for another reason than an exception.

    The reason is ``break``, ``return``, or the end of an iterator around the generator, such as ``islice`` or ``zip``.
    """
    loop = _find_loop_frame()
    if loop is None:
        return False
    instruction = dis.opname[loop.f_code.co_code[loop.f_lasti]]
    return instruction in (*_BREAK_INSTRUCTIONS, "FOR_ITER")


def _find_puller() -> FrameType | None:
    """Returns the frame outside Nexus that asks the calling generator for a batch."""
    frame: FrameType | None = sys._getframe(1)
    while frame and frame.f_globals.get("__name__", "").partition(".")[0] in ("nexus", "tqdm"):
        frame = frame.f_back
    return frame


def _is_at_for(frame: FrameType | None) -> bool:
    return frame is not None and dis.opname[frame.f_code.co_code[frame.f_lasti]] == "FOR_ITER"


def is_in_for() -> bool:
    """Returns whether a ``for`` statement asks for the next batch, so that the loop is ready for any number of them."""
    return _is_at_for(_find_puller())


def is_in_plain_for() -> bool:
    """Returns whether that statement also uses the batch, and does not yield it as a prefetcher does."""
    frame = _find_puller()
    return frame is not None and _is_at_for(frame) and not frame.f_code.co_flags & inspect.CO_GENERATOR


def find_loop_site() -> tuple[CodeType, int] | None:
    """Returns the function and the line that iterate over the loader, also through generators."""
    frame = _find_puller()
    while frame and frame.f_code.co_flags & inspect.CO_GENERATOR:
        frame = frame.f_back
    return (frame.f_code, frame.f_lineno) if frame else None


def _list_script_frames() -> Iterator[FrameType]:
    frame: Any = sys._getframe()
    while frame := frame.f_back:
        if is_script(frame.f_code.co_filename):
            yield frame


def is_within_for() -> bool:
    """Returns whether the script is in the body of a ``for`` statement, whose iterator no restore can reach."""
    return any(
        instruction.opname == "FOR_ITER" and instruction.offset < frame.f_lasti < instruction.argval
        for frame in _list_script_frames()
        for instruction in dis.get_instructions(frame.f_code)
    )


def _list_words(code: CodeType) -> Iterator[Any]:
    yield from code.co_names
    for constant in code.co_consts:
        yield from _list_words(constant) if isinstance(constant, CodeType) else [constant]


def counts_ranks() -> bool:
    """Returns whether the running functions of the script, or those defined in them, use the number of ranks."""
    words = (word for frame in _list_script_frames() for word in _list_words(frame.f_code) if type(word) is str)
    return not {"world", "NEXUS_WORLD_SIZE"}.isdisjoint(words)


def _list_script_modules() -> list[dict[str, Any]]:
    namespaces = [vars(module) for module in list(sys.modules.values()) if type(module) is ModuleType]
    return [names for names in namespaces if type(path := names.get("__file__")) is str and is_script(path)]


def reads_rank() -> bool:
    """Returns whether a file of the script can know its rank. Otherwise it has not divided its data on purpose."""
    texts = ("".join(linecache.getlines(names["__file__"])) for names in _list_script_modules())
    own_option = rf"rank[= ]{os.environ.get('NEXUS_RANK', '0')}\b"
    return any(map(_RANK_SOURCE.search, texts)) or bool(re.search(own_option, " ".join(sys.orig_argv)))


def replace_imported(former: Any, new: Any) -> None:
    """Replaces a function in the script's modules that have imported it by its name."""
    for names in _list_script_modules():
        names.update({name: new for name, value in names.items() if value is former})
