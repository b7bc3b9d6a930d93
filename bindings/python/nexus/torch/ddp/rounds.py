"""Lets a rank that has restarted take part in synchronous training again.

All ranks do each step together, so the others wait for a rank that fails. They have all that it needs:
the parameters and the state of the optimizer are the same on each rank. Therefore each exchange of
gradients ends with a vote, and is a *round*:

1. The ranks exchange their gradients.
2. Each rank says whether it has lost its state. If none has, the round counts.
3. Otherwise a rank that has its state sends it to all, and the exchange is repeated. By then the
   restarted rank has a gradient, too.

In its first round a restarted rank sends zeros. It finds the number of that round without the others,
because the aggregators count the votes.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.ddp.loans import Loans
from nexus.torch.ddp.progress import Progress

_LOST = "lost ranks"


class Rounds:
    """The rounds of a job's ranks. progress: what the others need to know of this rank. loans: they end
    with each vote."""

    def __init__(self, group: Group, progress: Progress, loans: Loans):
        self._group, self.progress, self._loans = group, progress, loans
        self._lost = torch.zeros(group.world_size)  # 1 for each rank that has lost its state
        self.ended: int = group.parameters(self._lost, name=_LOST)
        """How many rounds have ended."""
        self.asking = False

    def end(self) -> bool:
        """Ends a round in which this rank had gradients. Returns whether it counts. If not, the exchange
        must be repeated."""
        self.progress.write_diary()
        return self.vote()

    def vote(self, lost: bool = False) -> bool:
        """Says whether this rank has lost its state. Returns True if none has. Otherwise the ranks have got
        the state of another one."""
        self._vote(lost)
        if self._lost.any():
            self._share()
            return False
        return True

    def _vote(self, lost: bool) -> None:
        rank, world = self._group.rank, self._group.world_size
        # The aggregators subtract the mean of the ranks' arrays, which are 0 except in their own place.
        change = torch.zeros(world)
        change[rank] = (self._lost[rank] - int(lost)) * world
        self._group.push_pull(change, self._lost, name=_LOST, learning_rate=1.0, codec="none")
        self.ended += 1
        self._loans.end()  # each rank votes after it has all results

    def _share(self) -> bytes:
        """Sends the state of the first rank that has one to all. Returns it if this rank is asking, unless
        that rank has failed meanwhile."""
        lost = self._lost.bool().tolist()
        root = 0 if all(lost) else lost.index(False)
        has_state = root == self._group.rank and (not self.asking or all(lost))
        state = self.progress.read() if has_state else b""
        note = torch.tensor([len(state), zlib.crc32(state)])
        self._group.broadcast(note, root, name="state note", step=self.ended)
        size, checksum = note.tolist()
        data: Any = torch.zeros((max(size, 1) + 3) // 4 * 4, dtype=torch.uint8)  # whole words travel without a copy
        own = memoryview(state)[:size]
        memoryview(data.numpy())[:len(own)] = own
        self._loans.lend(data)
        self._group.broadcast(data, root, name="state", step=self.ended)
        received = data.numpy()[:size]
        return bytes(received.data) if self.asking and zlib.crc32(received) == checksum else b""

    def ask(self, send_zeros: Callable[[], Any]) -> bytes:
        """Returns the state of the other ranks, for this one, which has restarted."""
        self.asking = True
        state = self._share() if self._lost.any() else b""  # the others are sharing, or have done so
        while not state:
            send_zeros()
            self._vote(lost=True)
            state = self._share()
        self.asking = False
        return state
