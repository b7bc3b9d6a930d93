"""Reads the momentum of the outer optimizer when a job ends, and sets it in the job that resumes it."""

from __future__ import annotations

import mmap
import os
import tempfile
import time
from collections.abc import Callable
from typing import Any

import torch

from nexus.errors import Error
from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.exchange.push import MergeRule, Push
from nexus.torch.core.rank import log, own_folder

_SUFFIX = " (outer momentum)"  # As in actors/aggregator/shard/momentum.h.
_GRACE_SHARE = 0.25  # The momentum may take this share of the grace period of a stop. The model needs the rest.
_DEFAULT_GRACE_S = 10


def allocate_in_file(count: int) -> torch.Tensor:
    """Allocates ``count`` float32 values in a memory-mapped temporary file.

    With an array in main memory, the rank could run out of memory, and lose the newest model.
    """
    size_bytes = FLOAT32_BYTES * count
    with tempfile.TemporaryFile(dir=own_folder()) as file:
        os.posix_fallocate(file.fileno(), 0, size_bytes)
        return torch.frombuffer(mmap.mmap(file.fileno(), size_bytes), dtype=torch.float32)


def patience_s() -> float:
    """Returns how long a rank that is stopped waits for the momentum."""
    return _GRACE_SHARE * float(os.environ.get("NEXUS_STOP_GRACE") or _DEFAULT_GRACE_S)


def read(group: Group, fragments: Fragments, name: Callable[[Fragment], str], timeline: int = 0) -> torch.Tensor | None:
    """Returns the momentum of all trained parameters, or None with a warning if it cannot be read in time.

    ``name`` returns the name of a fragment on the aggregators.
    """
    deadline = time.monotonic() + patience_s()
    try:
        whole = allocate_in_file(len(fragments.base))
        for fragment in fragments.trained:
            momentum_name = name(fragment) + _SUFFIX
            part = whole[fragment.start : fragment.start + len(fragment.base)]
            call = group.base(part, name=momentum_name, timeline=timeline, create=False, async_op=True)
            call.wait(max(deadline - time.monotonic(), 0))
            group.release_base(momentum_name)
        return whole
    except (Error, OSError) as error:
        log.warning(
            "a job that resumes this one begins with an outer momentum of zero: %s",
            "it has not arrived within a quarter of stop.grace" if isinstance(error, TimeoutError) else error,
        )
        return None


def restore(
    group: Group,
    fragments: Fragments,
    fragment: Fragment,
    name: str,
    whole: torch.Tensor | None,
    weight: float,
    **merge_options: Any,
) -> None:
    """Sets the momentum of one fragment on the aggregators: its part of ``whole``, or zeros if that is None.

    A merge with the rate 0 and the momentum 0 changes no parameter, and keeps the mean of ``base - sent`` as the new
    momentum. So this function sends ``base - momentum``. The other arguments are those of ``Push.start``.
    """
    sent = fragments.acquire_buffer(fragment).copy_(fragment.base)
    if whole is not None:
        sent.sub_(whole[fragment.start : fragment.start + len(sent)])
    push = Push(fragments, fragment, check=lambda _: None, sent=sent)
    push.start(group, name, MergeRule(rate=0), weight, is_timed=False, **merge_options)
    push.wait()
    fragments.release_buffer(fragment, sent)
