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
from nexus.group import Group
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.exchange.push import MergeRule, Push
from nexus.torch.core.rank import log, own_folder

_SUFFIX = " (outer momentum)"  # as in actors/aggregator/shard/momentum.h
_GRACE_SHARE = 0.25  # the model itself needs the rest


def map_array(count: int) -> torch.Tensor:
    """The array is in a file. Otherwise the rank could run out of memory, and lose the newest model."""
    with tempfile.TemporaryFile(dir=own_folder()) as file:
        os.posix_fallocate(file.fileno(), 0, 4 * count)
        return torch.frombuffer(mmap.mmap(file.fileno(), 4 * count), dtype=torch.float32)


def read(group: Group, fragments: Fragments, name: Callable[[Fragment], str], timeline: int = 0) -> torch.Tensor | None:
    """Returns the momentum of the trained parameters, or None with a warning."""
    until = time.monotonic() + _GRACE_SHARE * float(os.environ.get("NEXUS_STOP_GRACE") or 10)
    try:
        whole = map_array(len(fragments.base))
        for fragment in fragments.trained:
            own, part = name(fragment) + _SUFFIX, whole[fragment.start : fragment.start + len(fragment.base)]
            group.base(part, name=own, timeline=timeline, create=False, async_op=True).wait(
                max(until - time.monotonic(), 0)
            )
            group.release_base(own)
        return whole
    except (Error, OSError) as error:
        log.warning(
            "a job that resumes this one begins with an outer momentum of zero: %s",
            "it has not arrived within a quarter of stop.grace" if isinstance(error, TimeoutError) else error,
        )
        return None


def give(
    group: Group,
    fragments: Fragments,
    fragment: Fragment,
    name: str,
    whole: torch.Tensor | None,
    weight: float,
    **round: Any,
) -> None:
    """A merge with the rate 0 and the momentum 0 changes no parameter, and makes its mean the momentum."""
    sent = fragments.lend(fragment).copy_(fragment.base)
    if whole is not None:
        sent.sub_(whole[fragment.start : fragment.start + len(sent)])
    push = Push(fragments, fragment, lambda _: None, sent)
    push.start(group, name, MergeRule(rate=0), weight, measures=False, **round)
    push.wait()
    fragments.release(fragment, sent)
