"""Implements ``monitored_barrier``: the first member waits for each other member, and tells all which are missing.

The errors begin with the words of gloo, because scripts and PyTorch's own tests look for them.
"""

from __future__ import annotations

import contextlib
import math
import time
from datetime import timedelta

from nexus.communicator import Communicator
from nexus.errors import Deadline, Error, Removed
from nexus.torch.backend.work import format_milliseconds


def _find_missing(members: Communicator, seconds: float) -> bytearray:
    """Plays the first member of the barrier: waits so long for the other members, and sends them the outcome.

    Returns:
        One byte for each member, which is 1 if the member has not arrived in time.
    """
    members.set_timeout(math.inf)
    deadline = time.monotonic() + seconds
    peers = range(1, members.size)
    missing = bytearray(members.size)
    arrivals = {peer: members.receive(bytearray(), peer, async_op=True) for peer in peers}
    for peer, arrival in arrivals.items():
        try:
            arrival.wait(max(deadline - time.monotonic(), 0))
        except (Error, TimeoutError):
            missing[peer] = 1
        if seconds <= 0:
            # Even a peer that has come first counts as missing, so that the outcome does not depend on luck.
            missing[peer] = 1
    for peer in peers:
        # The peer may have ended.
        with contextlib.suppress(Error):
            members.send(missing, peer)
    return missing


def _ask_for_missing(members: Communicator) -> bytearray:
    """Tells the first member that this rank has arrived. Returns its answer: 1 for each member that is missing."""
    missing = bytearray(members.size)
    # Removed means that this rank is late, and the answer says so.
    with contextlib.suppress(Removed):
        members.send(b"", 0)
    members.receive(missing, 0)
    return missing


def _describe_failure(first_rank: int, late_ranks: list[int], timeout: timedelta, wait_all_ranks: bool) -> str:
    """Returns the error text of a barrier at which ranks were late. It begins with the words of gloo."""
    if timeout <= timedelta(0):
        milliseconds = format_milliseconds(timeout)
        return f"Rank {first_rank} timed out in monitoredBarrier after {milliseconds} ms: pass a timeout above zero"
    names = ", ".join(map(str, late_ranks))
    subject = f"Ranks {names}" if wait_all_ranks else f"Rank {late_ranks[0]}"
    return (
        f"{subject} failed to pass monitoredBarrier: these ranks have not "
        f"arrived within {timeout.total_seconds()} s: {names}. Read their logs, or pass a longer timeout"
    )


def run_barrier(members: Communicator, timeout: timedelta, wait_all_ranks: bool) -> Error | None:
    """Takes part in a monitored barrier.

    Returns:
        None if all members have arrived in time. Otherwise an error for the caller to raise. Its text always names all
        late members, by their ranks in the job.
    """
    first_rank = members.ranks[0]
    this_rank = members.ranks[members.rank]
    is_first = members.rank == 0
    if is_first:
        prefix = ""
    else:
        prefix = (
            f"Rank {this_rank} successfully reached monitoredBarrier, but received errors while waiting for "
            f"send/recv from rank {first_rank}: "
        )
    try:
        missing = _find_missing(members, timeout.total_seconds()) if is_first else _ask_for_missing(members)
    except Error as error:
        raise type(error)(f"{prefix}{error}") from None
    late_ranks = [rank for rank, is_missing in zip(members.ranks, missing, strict=True) if is_missing]
    if not late_ranks:
        return None
    description = _describe_failure(first_rank, late_ranks, timeout, wait_all_ranks)
    return Deadline(description if this_rank in late_ranks else prefix + description)
