"""Finds out when an optimizer changes the parameters."""

from __future__ import annotations

import functools
import types
from collections.abc import Callable
from typing import Any

from nexus.torch.compiling import uncompiled


def call_after_step(optimizer: Any, function: Callable[[], None], before: Callable[[], None] = lambda: None) -> None:
    """Calls a function after each step of an optimizer, and another one before it. Schedulers may be made before and
    after this call.

    The method of the instance is replaced. The hooks of torch 2 run twice where a user's optimizer calls
    the step of its parent, and torch 1 has none.
    """
    old, function, before = optimizer.step, uncompiled(function), uncompiled(before)
    accumulation = getattr(optimizer, "gradient_state", None)  # Accelerate's optimizer ignores some calls

    @functools.wraps(old)  # copies the marks of schedulers too
    def step(_: Any, *args: Any, **options: Any) -> Any:
        if accumulation is not None and not accumulation.sync_gradients:
            return old(*args, **options)
        before()
        result = old(*args, **options)
        function()
        return result

    optimizer.step = types.MethodType(step, optimizer)  # schedulers ask for __self__ and __func__
