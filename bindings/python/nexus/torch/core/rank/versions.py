"""Which PyTorch this is, whether Nexus was tested with it, and whether it has a compiler."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

import torch

from nexus.torch.core.rank.messages import log, show_log

TORCH_VERSION = tuple(int(number) for number in torch.__version__.split(".")[:2])
NEWEST_TESTED = (2, 16)  # The version that tests/requirements.txt pins.
F = TypeVar("F", bound=Callable[..., Any])


@functools.cache
def warn_if_untested(rank: int) -> None:
    """Warns once, on rank 0, if this PyTorch is newer than the newest tested version.

    Nexus uses private interfaces of PyTorch, and each release of PyTorch may change them.
    """
    if rank == 0 and TORCH_VERSION > NEWEST_TESTED:
        tested = ".".join(map(str, NEWEST_TESTED))
        show_log()
        log.warning(
            f"PyTorch {torch.__version__} is newer than {tested}, the newest one that this release of Nexus was "
            f"tested with. If the job fails or learns badly, upgrade Nexus, or write torch=={tested}.* in its "
            "requirements"
        )


def uncompiled(function: F) -> F:
    """Wraps a function so that ``torch.compile`` does not trace it, even if a compiled function calls it.

    Do not call this while a module is being imported: it imports the compiler, which takes a second.
    """
    compiler = getattr(torch, "compiler", None)
    return cast(F, compiler.disable(function)) if compiler else function
