"""Finds the ``for`` and ``while`` statements that the script is in.

Python gives no access to the iterator of a running loop. So this module reads the loop's source, evaluates its
``range`` again, and looks up the loop's variable. Of the script's code, only properties and operators run.
"""

from __future__ import annotations

import ast
import functools
import inspect
import linecache
import math
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType, FrameType
from typing import Any, NamedTuple

from nexus._classes import is_class
from nexus.torch.auto import frames

_PURE_FUNCTIONS = (range, len, int, round, min, max, math.ceil, math.floor)
_PROGRESS_BAR_PACKAGES = ("tqdm", "rich")


class RunningLoop(NamedTuple):
    """A running loop of the script."""

    statement: ast.For | ast.While
    items: Any = None  # What it iterates over, or None if that is not known.
    number: Any = None  # The present item of a range, or None if the loop's body overwrites it.
    counters: tuple[int, ...] = ()  # The integers to which each iteration adds 1.

    @property
    def is_last(self) -> bool:
        """Whether the present iteration is known to be the last one."""
        return self.number is not None and self.number + self.items.step not in self.items


@functools.cache
def list_nodes(path: str) -> list[ast.stmt | ast.Module]:
    """Returns the statements of a file, outer ones first. Without the source there are none."""
    try:
        nodes = ast.walk(ast.parse("".join(linecache.getlines(path))))
    except (SyntaxError, ValueError):
        return []
    return [node for node in nodes if isinstance(node, (ast.stmt, ast.Module))]


@functools.cache
def _find_statements(path: str, line: int) -> list[ast.For | ast.While]:
    """Returns the loops around a line within its function, outermost first."""
    loops: list[ast.For | ast.While] = []
    for node in list_nodes(path):
        if not isinstance(node, (ast.FunctionDef, ast.For, ast.While)):
            continue
        if node.lineno <= line <= (node.body[-1].end_lineno or 0):
            loops = [] if isinstance(node, ast.FunctionDef) else [*loops, node]
    return loops


@functools.cache
def _is_overwritten(statement: ast.For, name: str) -> bool:
    """Returns whether the body of a loop gives a variable another meaning, as ``for x, _ in loader`` does."""
    nodes = [node for part in statement.body for node in ast.walk(part)]
    targets = [node.target for node in nodes if isinstance(node, (ast.comprehension, ast.AugAssign))]
    harmless = {node for target in targets for node in ast.walk(target)}
    assigned = (node for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load))
    return any(node.id == name and node not in harmless for node in assigned)


@functools.lru_cache(maxsize=256)
def _compile(node: ast.expr) -> tuple[CodeType, list[ast.expr]]:
    """Returns the code of an expression, and the functions that it calls."""
    parts = list(ast.walk(node))
    if any(isinstance(part, ast.comprehension) for part in parts):  # It may use up an iterator.
        raise ValueError(node)
    return compile(ast.unparse(node), "<loop>", "eval"), [part.func for part in parts if isinstance(part, ast.Call)]


def evaluate(node: ast.expr, variables: dict[str, Any]) -> Any:
    """Returns the value of an expression. Raises an error if it would call a function that may have effects."""
    code, calls = _compile(node)
    for call in calls:
        function = evaluate(call, variables)
        if function not in _PURE_FUNCTIONS and getattr(function, "__qualname__", "") != "dict.get":
            raise ValueError(function)
    return eval(code, variables)  # noqa: S307 (the script has run it before)


@functools.cache
def _make_range(call: ast.Call) -> ast.Call:
    return ast.Call(ast.Name("range", ast.Load()), call.args, [])


def _is_progress_bar(definition: Any) -> bool:
    """Returns whether a class or a function belongs to a package of progress bars."""
    return definition.__module__.partition(".")[0] in _PROGRESS_BAR_PACKAGES


def _read_loop(statement: ast.For, variables: dict[str, Any]) -> RunningLoop:
    """Evaluates a ``for`` statement, through ``enumerate``, ``zip`` and progress bars. May raise any error."""
    source: Any = statement.iter
    target: Any = statement.target
    while isinstance(source, ast.Call) and (function := evaluate(source.func, variables)) is not range:
        if function in (enumerate, zip):
            target = target.elts[1 if function is enumerate else 0]
            source = source.args[0]
        elif not _is_progress_bar(function):
            return RunningLoop(statement)
        elif is_class(function, "tqdm.trange"):
            source = _make_range(source)
        else:
            source = source.args[0]
    items = evaluate(source, variables)
    if _is_progress_bar(type(items)):
        items = items.iterable
    is_readable = isinstance(items, range) and not _is_overwritten(statement, target.id)
    number = variables[target.id] if is_readable else None
    return RunningLoop(statement, items, number if type(number) is int else None)


def _read_counters(statement: ast.For | ast.While, variables: dict[str, Any]) -> Iterator[int]:
    for node in statement.body:
        if isinstance(node, ast.AugAssign) and isinstance(node.op, ast.Add) and getattr(node.value, "value", 0) == 1:
            with suppress(Exception):
                if type(value := evaluate(node.target, variables)) is int:
                    yield value


def list_frames() -> Iterator[tuple[FrameType, list[ast.For | ast.While]]]:
    """Yields the script's frames that are in loops, and these loops, outermost first."""
    found = []
    frame: FrameType | None = sys._getframe()
    while frame:
        name = frame.f_code.co_name
        # A lambda or a comprehension has the line of its caller, whose loops would count twice.
        if frames.is_script(frame.f_code.co_filename) and (name == "<module>" or not name.startswith("<")):
            found.append(frame)
        frame = frame.f_back
    for frame in reversed(found):
        if statements := _find_statements(frame.f_code.co_filename, frame.f_lineno or 0):
            yield frame, statements


def find_outermost_loop() -> ast.For | ast.While | None:
    """Returns the same object for each line of a loop. It evaluates nothing, so it is quick."""
    return next((statements[0] for _, statements in list_frames()), None)


def read_variables(frame: FrameType) -> dict[str, Any]:
    local = frame.f_locals
    variables = {**frame.f_globals, **local}
    if sys.version_info < (3, 13) and frame.f_code.co_flags & inspect.CO_OPTIMIZED and frame.f_trace is None:
        local.clear()  # The frame keeps this copy, which would keep the tensors of the last batch alive.
    return variables


def read_loops(with_counters: bool = False) -> Iterator[RunningLoop]:
    """Yields the script's running loops, outermost first."""
    for frame, statements in list_frames():
        variables = read_variables(frame)
        for statement in statements:
            loop = RunningLoop(statement)
            if isinstance(statement, ast.For):
                with suppress(Exception):
                    loop = _read_loop(statement, variables)
            yield loop._replace(counters=tuple(_read_counters(statement, variables))) if with_counters else loop
