"""Estimates the length of a training from the ``for`` statements around its steps, for ``nexus job show``.

A script may leave its loop early, so the result must not steer the training.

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
from types import FrameType
from typing import Any, NamedTuple

from nexus._classes import is_class
from nexus.torch.auto.frames import is_script
from nexus.torch.core.data import find_length

_PURE_FUNCTIONS = (range, len, int, round, min, max, math.ceil, math.floor)
_PROGRESS_BAR_PACKAGES = ("tqdm", "rich")


class _Loop(NamedTuple):
    """A running loop of the script."""

    statement: ast.For | ast.While
    items: Any = None  # What it iterates over, or None if that is not known.
    number: Any = None  # The present item of a range, or None if the loop's body overwrites it.


class _Place(NamedTuple):
    """The place of the script in its outermost loop."""

    loop: object  # Identifies the loop.
    left: float  # The iterations that have not ended.
    is_at_start: bool
    has_epochs: bool  # An iteration probably reads the whole loader.


@functools.cache
def _find_statements(path: str, line: int) -> list[ast.For | ast.While]:
    """Returns the loops around a line within its function, outermost first. Without the source there are none."""
    loops: list[ast.For | ast.While] = []
    with suppress(SyntaxError, ValueError):
        for node in ast.walk(ast.parse("".join(linecache.getlines(path)))):  # Visits outer nodes first.
            if isinstance(node, ast.FunctionDef) and node.lineno <= line <= (node.end_lineno or 0):
                loops.clear()
            elif isinstance(node, (ast.For, ast.While)) and node.lineno <= line <= (node.body[-1].end_lineno or 0):
                loops.append(node)
    return loops


@functools.cache
def _is_overwritten(statement: ast.For, name: str) -> bool:
    """Returns whether the body of a loop gives a variable another meaning, as ``for x, _ in loader`` does."""
    nodes = [node for part in statement.body for node in ast.walk(part)]
    targets = [node.target for node in nodes if isinstance(node, (ast.comprehension, ast.AugAssign))]
    harmless = {node for target in targets for node in ast.walk(target)}
    assigned = (node for node in nodes if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load))
    return any(node.id == name and node not in harmless for node in assigned)


def _evaluate(node: ast.expr, variables: dict[str, Any]) -> Any:
    """Returns the value of an expression. Raises an error if it would call a function that may have effects."""
    for part in ast.walk(node):
        if isinstance(part, ast.Call):
            function = _evaluate(part.func, variables)
            if function not in _PURE_FUNCTIONS and getattr(function, "__qualname__", "") != "dict.get":
                raise ValueError(function)
        elif isinstance(part, ast.comprehension):  # It may use up an iterator.
            raise ValueError(part)
    return eval(compile(ast.Expression(node), "<loop>", "eval"), variables)  # noqa: S307 (the script has run it before)


def _is_progress_bar(definition: Any) -> bool:
    """Returns whether a class or a function belongs to a package of progress bars."""
    return definition.__module__.partition(".")[0] in _PROGRESS_BAR_PACKAGES


def _read_loop(statement: ast.For, variables: dict[str, Any]) -> _Loop:
    """Evaluates a ``for`` statement, through ``enumerate``, ``zip`` and progress bars. May raise any error."""
    source: Any = statement.iter
    target: Any = statement.target
    while isinstance(source, ast.Call) and (function := _evaluate(source.func, variables)) is not range:
        if function in (enumerate, zip):
            target = target.elts[1 if function is enumerate else 0]
            source = source.args[0]
        elif not _is_progress_bar(function):
            return _Loop(statement)
        elif is_class(function, "tqdm.trange"):
            source = ast.fix_missing_locations(ast.Call(ast.Name("range", ast.Load()), source.args, []))
        else:
            source = source.args[0]
    items = _evaluate(source, variables)
    if _is_progress_bar(type(items)):
        items = items.iterable
    is_readable = isinstance(items, range) and not _is_overwritten(statement, target.id)
    number = variables[target.id] if is_readable else None
    return _Loop(statement, items, number if type(number) is int else None)


def _read_loops(frame: FrameType | None) -> Iterator[_Loop]:
    """Yields the script's running loops in a frame and its callers, outermost first."""
    frames = []
    while frame:
        name = frame.f_code.co_name
        # A lambda or a comprehension has the line of its caller, whose loops would count twice.
        if is_script(frame.f_code.co_filename) and (name == "<module>" or not name.startswith("<")):
            frames.append(frame)
        frame = frame.f_back
    for frame in reversed(frames):
        statements = _find_statements(frame.f_code.co_filename, frame.f_lineno or 0)
        if not statements:
            continue
        local = frame.f_locals
        variables = {**frame.f_globals, **local}
        if sys.version_info < (3, 13) and frame.f_code.co_flags & inspect.CO_OPTIMIZED and frame.f_trace is None:
            local.clear()  # The frame keeps this copy, which would keep the tensors of the last batch alive.
        for statement in statements:
            loop = _Loop(statement)
            if isinstance(statement, ast.For):
                with suppress(Exception):
                    loop = _read_loop(statement, variables)
            yield loop


class LoopLength:
    """An estimator of the batches of the whole training. It measures how many batches an iteration of the loop takes.

    Until it has measured one, it expects that an epoch reads the whole loader.

    Attributes:
        epochs: The epochs of ``run.epochs`` that have not ended, while the script loops over them.
    """

    def __init__(self) -> None:
        self.epochs = range(0)
        self._loader_id = 0  # A reference would keep the loader's workers alive.
        self._loader_length = 0
        self._progress_at_look = 0
        self._place: _Place | None = None
        self._progress_at_place = 0.0
        self._reference: tuple[float, int] | None = None  # An earlier ``left``, and the progress at that place.
        self._batches_per_iteration = 0.0

    def set_loader(self, loader: Any) -> None:
        """Records the script's loader, if it has one. Call it before Nexus divides the loader."""
        if loader is not None:
            self._loader_id = id(loader)
            # The script may have divided the loader itself.
            parts = getattr(getattr(loader, "sampler", None), "num_replicas", None) or 1
            self._loader_length = (find_length(loader) or 0) * parts

    def estimate(self, progress: int, epoch: int) -> float:
        """Returns at which ``progress`` the script's loop will end, or 0 if that is not known.

        Call it after some of the steps, from within the loop. ``epoch`` counts from 1, and is 0 without a loader.
        """
        self._move_to(self._find_place(epoch), progress)
        self._progress_at_look = progress
        if not self._place or not self._batches_per_iteration:
            return 0
        rest = self._place.left * self._batches_per_iteration
        # The present iteration may take longer than expected.
        return max(self._progress_at_place + rest, progress + max(rest - self._batches_per_iteration, 0))

    def _find_place(self, epoch: int) -> _Place | None:
        """Returns the place of the script, or None if its outermost loop has no known end."""
        if self.epochs:
            return _Place("run.epochs", len(self.epochs), self.epochs.start == 0, has_epochs=True)
        loops = list(_read_loops(sys._getframe()))
        if not loops:
            return None
        (statement, items, number), *inner_loops = loops
        if id(items) == self._loader_id and epoch == 1:
            return _Place(statement, 1, is_at_start=True, has_epochs=True)
        if not isinstance(items, range):
            return None
        if number is None:
            if not (inner_loops and 0 < epoch <= _count(items)):
                return None
            number = items[epoch - 1]
        left = _count(range(number, items.stop, items.step))
        # A range with a later start belongs to a resumed script, whose progress includes earlier epochs.
        is_at_start = number == items.start and number in (0, 1)
        share = 1.0  # Of an outer iteration, for each iteration of the next inner loop.
        for loop in inner_loops:
            if loop.number is None or not loop.items:
                return _Place(statement, left, is_at_start, has_epochs=share == 1)
            share /= _count(loop.items)
            left -= share * _count(range(loop.items.start, loop.number, loop.items.step))
            is_at_start = is_at_start and loop.number == loop.items.start
        return _Place(statement, left, is_at_start, has_epochs=False)

    def _move_to(self, place: _Place | None, progress: int) -> None:
        """Measures the iterations up to a place. Begins anew in another loop, or if the script has gone back."""
        former = self._place
        if not place:
            self._place = None
        elif not former or former.loop != place.loop or place.left >= former.left + 1:
            size = self._loader_length if place.has_epochs else 0
            self._place = place
            self._batches_per_iteration = size
            self._reference = (place.left, self._progress_at_look) if place.is_at_start else None
            epoch_start = max(progress - 1, 0) // size * size if size else progress
            self._progress_at_place = self._progress_at_look if place.is_at_start else epoch_start
        elif place.left < former.left:
            self._place = place
            self._progress_at_place = progress
            if self._reference and progress > self._reference[1]:
                self._batches_per_iteration = (progress - self._reference[1]) / (self._reference[0] - place.left)
            else:
                self._reference = (place.left, progress)


def _count(numbers: range) -> float:
    """Returns the length of a range. ``len`` fails above ``sys.maxsize``."""
    return max(math.ceil((numbers.stop - numbers.start) / numbers.step), 0)
