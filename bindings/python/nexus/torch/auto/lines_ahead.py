"""Reads in the script's source what it will do next: leave its loop at a limit of steps, or make a step behind it."""

from __future__ import annotations

import ast
import functools
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, NamedTuple

from nexus.torch.auto.running_loops import evaluate, list_frames, list_nodes, read_loops, read_variables

_Loop = ast.For | ast.While


class Limit(NamedTuple):
    """A loop that compares a counter with a constant, as in ``while step < N`` or ``if step >= N: break``."""

    statement: _Loop
    line: int  # At which its frame is.
    counted: int
    is_reached: bool


class _Exit(NamedTuple):
    counter: ast.expr
    condition: ast.expr  # It has the increments that come before it.


def _contains(node: ast.stmt, line: int) -> bool:
    return node.lineno <= line <= (node.end_lineno or 0)


def _has(node: ast.AST, kind: type) -> bool:
    return any(isinstance(part, kind) for part in ast.walk(node))


def _list_following(block: list[ast.stmt], line: int) -> Iterator[ast.stmt]:
    """Yields the statements around a line, innermost first, and after each the rest of its block."""
    for index, node in enumerate(block):
        if _contains(node, line):
            for name in () if isinstance(node, (ast.For, ast.While)) else ("body", "orelse"):
                yield from _list_following(getattr(node, name, []), line)
            yield from block[index:]


def _find_counted(node: ast.AST) -> ast.expr | None:
    """Returns the variable to which a statement adds 1."""
    if isinstance(node, ast.AugAssign) and isinstance(node.op, ast.Add) and getattr(node.value, "value", 0) == 1:
        return node.target
    return None


def _split(condition: ast.expr, operator: type) -> list[ast.expr]:
    return condition.values if isinstance(condition, ast.BoolOp) and isinstance(condition.op, operator) else [condition]


def _list_conditions(node: ast.stmt) -> list[ast.expr]:
    """Returns the conditions of which each one lets a statement leave the loop."""
    if not (isinstance(node, ast.If) and isinstance(node.body[-1], (ast.Break, ast.Return))):
        return []
    return _split(node.test, ast.Or)


@functools.lru_cache(maxsize=256)
def _find_exits(outermost: _Loop, loop: _Loop, line: int, iterations: int) -> list[_Exit]:
    """Returns the conditions by which a loop may end after the rest of this iteration, and so many further ones."""
    nodes = list(ast.walk(outermost))
    counted = {target for node in nodes if (target := _find_counted(node))}
    if loop is outermost and isinstance(loop, ast.For):
        counted.update(node for node in ast.walk(loop.target) if isinstance(node, ast.Name))
    stored = [node for node in nodes if isinstance(getattr(node, "ctx", None), ast.Store)]
    assigned = {ast.unparse(node) for node in stored if node not in counted}
    counters = {ast.unparse(node) for node in counted} - assigned
    added: Counter[str] = Counter()
    exits = []

    def add(condition: ast.expr, is_negated: bool = False) -> None:
        names = [part for part in ast.walk(condition) if isinstance(part, (ast.Name, ast.Attribute))]
        used = [part for part in names if ast.unparse(part) in counters]
        if len(used) != 1 or not _has(condition, ast.Compare) or assigned.intersection(map(ast.unparse, names)):
            return
        name = ast.unparse(used[0])
        increment = ast.Constant(added[name] + iterations)

        class Adder(ast.NodeTransformer):
            def visit(self, node: ast.AST) -> Any:
                is_counter = isinstance(node, (ast.Name, ast.Attribute)) and ast.unparse(node) == name
                return ast.BinOp(used[0], ast.Add(), increment) if is_counter else super().visit(node)

        later = Adder().visit(ast.parse(ast.unparse(condition), mode="eval").body)
        exits.append(_Exit(used[0], ast.UnaryOp(ast.Not(), later) if is_negated else later))

    for node in _list_following(loop.body, line):
        if not _contains(node, line) and _has(node, ast.Continue) and not isinstance(node, (ast.For, ast.While)):
            return exits
        for condition in _list_conditions(node):
            add(condition)
        if target := _find_counted(node):
            added[ast.unparse(target)] += 1
    if isinstance(loop, ast.While):  # A ``for`` statement would draw its next batch first.
        for condition in _split(loop.test, ast.And):
            add(condition, is_negated=True)
        for node in loop.body:
            if target := _find_counted(node):
                added[ast.unparse(target)] += 1
            elif not _list_conditions(node):
                break
            for condition in _list_conditions(node):
                add(condition)
    return exits


def read_limit(statement: _Loop | None = None, iterations: int = 0) -> Limit | None:
    """Returns the limit of a running loop, by default of the innermost one. None: it has none, or has ended.

    It counts as reached if the loop ends after so many further ``iterations``.
    """
    looping = list(list_frames())
    while looping:
        frame, statements = looping.pop()
        if statement and statement not in statements:
            continue
        loop, line = statement or statements[-1], frame.f_lineno
        exits = _find_exits(statements[0], loop, line, iterations)
        variables = read_variables(frame) if exits else {}
        results = []
        for counter, condition in exits:
            with suppress(Exception):
                if type(count := evaluate(counter, variables)) is int:
                    results.append((evaluate(condition, variables) is True, count))
        if not results:
            return None
        callers = islice(read_loops(), sum(len(loops) for _, loops in looping))
        is_reached = any(is_met for is_met, _ in results) and all(caller.is_last for caller in callers)
        return Limit(loop, line, results[0][1], is_reached)
    return None


@functools.cache
def _has_branch_before(loop: _Loop, line: int) -> bool:
    earlier = (node for node in loop.body if (node.end_lineno or 0) < line)
    return any(isinstance(node, ast.If) and _has(node, ast.Call) for node in earlier)


def may_look_before_step() -> bool:
    """Returns whether the innermost loop has an ``if`` with a call before the present line, as one that tests has."""
    return any(_has_branch_before(loops[-1], frame.f_lineno) for frame, loops in list(list_frames())[-1:])


def _list_calls(node: ast.AST) -> Iterator[ast.Call]:
    """Yields the calls in a statement, except those in its loops and functions."""
    if isinstance(node, ast.Call):
        yield node
    for child in () if isinstance(node, (ast.For, ast.While, ast.FunctionDef)) else ast.iter_child_nodes(node):
        yield from _list_calls(child)


@functools.cache
def _is_called_behind(path: str, loop: _Loop, line: int) -> bool:
    calls = (node for node in ast.walk(loop) if isinstance(node, ast.Call) and node.lineno == line)
    names = {ast.unparse(call.func) for call in calls}
    blocks = (getattr(node, name, []) for node in list_nodes(path) for name in ("body", "orelse"))
    block = next((block for block in blocks if loop in block), [loop])
    following = [*loop.orelse, *block[block.index(loop) + 1 :]]
    return any(ast.unparse(call.func) in names for node in following for call in _list_calls(node))


def is_called_behind_loop() -> bool:
    """Returns whether the statements behind the innermost loop have the call that the script is making in that loop."""
    innermost = list(list_frames())[-1:]
    return any(_is_called_behind(frame.f_code.co_filename, loops[-1], frame.f_lineno) for frame, loops in innermost)
