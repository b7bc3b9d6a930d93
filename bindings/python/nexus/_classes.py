"""Recognizes the classes of other libraries, without importing these.

A name alone does not identify a class: ms-swift has a ``BatchSamplerShard`` that is not Accelerate's. The module does
not count, because libraries move their classes between releases.
"""

from __future__ import annotations

from typing import Any


def find_package(kind: type) -> str:
    """Returns the top-level package that defines a class."""
    return str(getattr(kind, "__module__", "")).partition(".")[0]


def is_a(value: Any, kinds: type | tuple[type, ...]) -> bool:
    """Works like ``isinstance``, but runs no code of the value: a lazy proxy would make its target, a dead one raise."""
    return issubclass(type(value), kinds)


def is_class(kind: type, *names: str) -> bool:
    """Returns whether it is one of these classes. Each name has its package: "accelerate.BatchSamplerShard"."""
    return f"{find_package(kind)}.{kind.__name__}" in names


def derives_from(kind: type, *names: str) -> bool:
    """As :func:`is_class`, but a subclass counts too."""
    return any(is_class(base, *names) for base in kind.__mro__)
