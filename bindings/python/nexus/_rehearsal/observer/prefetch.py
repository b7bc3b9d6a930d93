"""Finds out whether the script draws a batch one step ahead, as nanoGPT does."""

from __future__ import annotations

import inspect
import weakref
from typing import Any

import torch


class Prefetch:
    """Remembers the tensors that the script has held at its last step. It keeps none alive."""

    def __init__(self) -> None:
        self._tensors: dict[str, weakref.ref[torch.Tensor]] = {}

    def note_step(self) -> None:
        self._tensors = {}
        frame = inspect.currentframe()
        while frame:
            for name, value in frame.f_locals.items() if frame.f_globals.get("__name__") == "__main__" else ():
                if type(value) is torch.Tensor:
                    self._tensors.setdefault(name, weakref.ref(value))
            frame = frame.f_back

    def find_holder(self, arguments: Any) -> str:
        """Returns the variable that has had one of a module's arguments at the last step, or an empty string."""
        positional, named = arguments
        given = [one for one in (*positional, *named.values()) if one is not None]
        return next((name for name, held in self._tensors.items() if any(held() is one for one in given)), "")
