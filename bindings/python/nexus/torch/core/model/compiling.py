"""Keeps ``torch.compile`` away from the functions of Nexus that torch calls back."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar, cast

import torch

F = TypeVar("F", bound=Callable[..., Any])


def uncompiled(function: F) -> F:
    """Returns a function that runs as it is written, also below a compiled one. Don't call this when a module is
    imported: it imports the compiler, which takes a second."""
    compiler = getattr(torch, "compiler", None)
    return cast(F, compiler.disable(function)) if compiler else function
