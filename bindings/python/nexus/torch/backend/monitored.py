"""``monitored_barrier``: the first member waits for a message of each other one, and tells them which ones are missing.

The errors begin with the words of gloo, because scripts and PyTorch's own tests look for them.
"""

from __future__ import annotations

import contextlib
import math
import time
from datetime import timedelta

from nexus.communicator import Communicator
from nexus.errors import Deadline, Error, Removed
from nexus.torch.backend.work import milliseconds


def _find_missing(members: Communicator, seconds: float) -> bytearray:
    members.set_timeout(math.inf)
    until, others = time.monotonic() + seconds, range(1, members.size)
    missing = bytearray(members.size)
    for peer, call in [(peer, members.receive(bytearray(), peer, async_op=True)) for peer in others]:
        try:
            call.wait(max(until - time.monotonic(), 0))
        except (Error, TimeoutError):
            missing[peer] = 1
        missing[peer] |= seconds <= 0  # also if it has come first, so that the outcome does not depend on luck
    for peer in others:
        with contextlib.suppress(Error):  # it has ended
            members.send(missing, peer)
    return missing


def _ask_for_missing(members: Communicator) -> bytearray:
    missing = bytearray(members.size)
    with contextlib.suppress(Removed):  # this rank is late, and the answer says so
        members.send(b"", 0)
    members.receive(missing, 0)
    return missing


def _describe(first: int, late: list[int], timeout: timedelta, as_list: bool) -> str:
    if timeout <= timedelta(0):
        return f"Rank {first} timed out in monitoredBarrier after {milliseconds(timeout)} ms: pass a timeout above zero"
    names = ", ".join(map(str, late))
    return (
        f"{f'Ranks {names}' if as_list else f'Rank {late[0]}'} failed to pass monitoredBarrier: these ranks have not "
        f"arrived within {timeout.total_seconds()} s: {names}. Read their logs, or pass a longer timeout"
    )


def meet(members: Communicator, timeout: timedelta, wait_all_ranks: bool) -> Error | None:
    """Returns the error of the barrier, if it has failed. It names ranks of the job, and always all that are late."""
    first, own = members.ranks[0], members.ranks[members.rank]
    reached = (
        (
            f"Rank {own} successfully reached monitoredBarrier, but received errors while waiting for send/recv from "
            f"rank {first}: "
        )
        if members.rank
        else ""
    )
    try:
        missing = _ask_for_missing(members) if members.rank else _find_missing(members, timeout.total_seconds())
    except Error as error:
        raise type(error)(f"{reached}{error}") from None
    late = [rank for rank, is_missing in zip(members.ranks, missing, strict=True) if is_missing]
    if not late:
        return None
    return Deadline(("" if own in late else reached) + _describe(first, late, timeout, wait_all_ranks))
