"""Lets ranks that have restarted take part in synchronous training again.

All ranks do each step together, so the others wait for a rank that fails. They have all that it needs:
the parameters and the state of the optimizer are the same on each rank. Therefore each exchange of
gradients ends with a vote, and is a *round*:

1. The ranks exchange their gradients.
2. If rank 0 has announced a checkpoint with them, it copies its state into a file, which the background finishes.
3. Each rank says whether it has lost its state. If none has, the round counts.
4. Otherwise a rank that has its state sends it to all, and the exchange is repeated. By then the
   restarted rank has a gradient, too. If all have lost it, rank 0 sends the newest checkpoint.

In its first round a restarted rank sends zeros. It finds the number of that round without the others,
because the aggregators count the votes.

The training ends with a round for the final checkpoint, and then an exchange in which no rank is active. A rank that
starts after that reads the checkpoint itself.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import torch

from nexus.errors import Deadline, NotFound
from nexus.group import Group
from nexus.torch.core.rank import Hello, Refusal, job_ends, log
from nexus.torch.core.rank.last_model import LastModel
from nexus.torch.core.state import GroupCheckpoint, State, SynchronousSnapshot, loading, pack, unpack
from nexus.torch.ddp.progress import Progress
from nexus.torch.ddp.zero_copy import ZeroCopyResults

_LOST = "lost ranks"
#: The ranks wait so many times as long as usual while rank 0 writes or fetches a checkpoint.
_PATIENCE = 12


class Rounds:
    """The rounds of a job's ranks. progress: what the others need to know of this rank. loans: they end
    with each vote."""

    def __init__(self, group: Group, progress: Progress, loans: ZeroCopyResults):
        self._group, self.progress, self._loans = group, progress, loans
        self._checkpoint = GroupCheckpoint(group, progress.index_model)
        self._last_model, self._is_in_exchange = None if group.rank else LastModel(self._save_last), False
        self._lost = torch.zeros(
            group.world_size, dtype=torch.float32, device="cpu"
        )  # 1 for each rank that has lost its state
        self._asking = self._has_final = False
        self._has_waited = False  # for a moment at which the last model can be saved
        self._is_equal = False  # the result of ``equalize``
        self.ended = 0
        """How many rounds have ended."""
        self.is_over = False
        """Whether this rank has started after the end of the training."""

    # ---- the start ----

    def open(self, equalize: Callable[[], bool]) -> None:
        """Finds the present round. equalize: that of ``same_model``; it is called if the aggregators know of no round."""
        try:
            self.ended = self._group.parameters(self._lost, name=_LOST)
            if not self.ended:
                self._is_equal = equalize()
        except NotFound:  # ranks have ended
            if not self._group.attempt:
                raise
            self.is_over = True

    def find_state(self, send_zeros: Callable[[], bool], common: Hello) -> State:
        """Returns the state from which this rank continues; empty if it begins. send_zeros: takes part in an exchange,
        and returns whether the training goes on. common: what all ranks know."""
        if not self.is_over:
            if not self.ended and not self.progress.agree(common) and self._is_equal:
                return {}
            with suppress(NotFound):  # the rank that should send its state has ended
                return self._ask(send_zeros)
        state = self._read_final()
        if not state:
            raise Refusal(
                f"rank {self._group.rank} was restarted after the others had ended, and finds no checkpoint: use "
                "their outputs, or submit the job again"
            )
        return state

    def _ask(self, send_zeros: Callable[[], bool]) -> State:
        self._asking = True
        try:
            state = self._share() if self._lost.any() else {}  # the others are sharing, or have done so
            while not state:
                if not send_zeros() and (state := self._read_final()):
                    break
                self._vote(lost=True)
                state = self._share()
            return state
        finally:
            self._asking = False

    def _read_final(self) -> State:
        state = self._read_checkpoint()
        self.is_over = bool(state)
        return loading.mark(state)

    def _read_checkpoint(self) -> State:
        found = self._checkpoint.newest()
        if not found:
            return {}
        self.progress.check_model(self._checkpoint.path)
        log.info(
            "rank %d has read the checkpoint of step %d",
            self._group.rank,
            SynchronousSnapshot.from_dict(found[1]).steps,
        )
        return found[1]

    def reopen(self) -> None:
        """The script trains on after the final checkpoint. That is right if all ranks had left it with an error code."""
        if self.vote():
            steps = self._group.all_gather(
                torch.tensor([self.progress.steps + 1], device="cpu"), name="steps", step=self.ended
            )
            if len(set(steps.flatten().tolist())) > 1:
                raise Refusal(
                    f"rank {self._group.rank} was restarted, and trains on after step {self.progress.steps}, "
                    "but other ranks have ended: use their outputs. Guard early stopping with "
                    '"if not model.replaying"'
                )
        self.is_over = False

    # ---- a round ----

    def _save_last(self) -> bool:
        """The rank ends. No optimizer may be changing the model."""
        progress = self.progress
        self._checkpoint.wait()
        if progress.returning or self._has_final or progress.steps <= self._checkpoint.written:
            return True
        # Within a batch the schedulers may lack their step. So that state serves only if the batch does not end.
        is_whole = not progress.last_step.is_in_batch or self._has_waited and job_ends()
        is_steady = self._is_in_exchange or is_whole and progress.last_step.is_in_model
        self._has_waited = True
        if is_steady:
            progress.require_finite()
            with progress.saving():
                if progress.last_step.is_in_batch and not self._is_in_exchange:  # the script has counted that step
                    progress.keep_values()
                self._checkpoint.write(progress.steps, progress.read(is_checkpoint=True))
        return is_steady

    def begin(self) -> None:
        """This rank has the gradients for a round."""
        self._is_in_exchange = True
        if self._last_model:
            self._last_model.offer()

    def wants_checkpoint(self, ending: bool = False) -> bool:
        """Returns whether this rank announces a checkpoint. ending: its script has ended."""
        is_due = not self._has_final if ending else self._checkpoint.is_due()
        return is_due and not self._group.rank and self.progress.steps > 0 and self.progress.can_save

    def end(self, announced: bool, writes: bool) -> bool:
        """Ends a round in which this rank had gradients. Returns whether it counts. If not, the exchange
        must be repeated. announced: a rank writes a checkpoint. writes: this one does."""
        self.progress.write_diary()
        if announced:
            self.progress.keep_generators()
        if writes:
            self.progress.require_finite()
            with self.progress.saving():
                self._checkpoint.start(self.progress.steps, self.progress.read(is_checkpoint=True))
        counts = self.vote(announced)
        self._is_in_exchange = not counts
        return counts

    def write_final(self) -> None:
        """Returns when a rank that starts anywhere finds the state of this one."""
        if not self._has_final and self.progress.steps:
            self._has_final = True
            self.progress.require_finite()
            self.progress.keep_buffers()  # the script may have loaded or computed others
            with self.progress.saving():
                self._checkpoint.write_final(self.progress.steps + 1, self.progress.read(is_checkpoint=True))

    def vote(self, is_slow: bool = False) -> bool:
        """Says that this rank has its state. Returns True if all have. Otherwise the ranks have got the state of another
        one. is_slow: rank 0 writes a checkpoint first."""
        self._vote(False, is_slow)
        if self._lost.any():
            self._share()
            return False
        return True

    def _wait(self, call: Callable[[], Any], is_slow: bool) -> None:
        for _ in range(_PATIENCE - 1 if is_slow else 0):
            try:
                call()
                return
            except Deadline as error:
                log.info("rank %d waits on, because rank 0 may be busy with a checkpoint: %s", self._group.rank, error)
        call()

    def _vote(self, lost: bool, is_slow: bool = False) -> None:
        rank, world = self._group.rank, self._group.world_size
        # The aggregators subtract the mean of the ranks' arrays, which are 0 except in their own place.
        change = torch.zeros_like(self._lost)
        change[rank] = (self._lost[rank] - int(lost)) * world
        self._wait(
            partial(self._group.push_pull, change, self._lost, name=_LOST, learning_rate=1.0, codec="none"), is_slow
        )
        self.ended += 1
        self._loans.end()  # each rank votes after it has all results

    def _offer(self, all_lost: bool) -> bytes:
        if not all_lost:
            return b"" if self._asking else pack(self.progress.read())
        state = self._read_checkpoint()
        if not state:
            log.warning("all ranks were restarted, and find no checkpoint: the training begins anew")
        return pack(state or self.progress.read())

    def _share(self) -> State:
        """Sends the state of the first rank that has one to all. Returns it if this rank is asking, unless
        that rank has failed meanwhile."""
        lost = self._lost.bool().tolist()
        root = 0 if all(lost) else lost.index(False)
        state = self._offer(all(lost)) if root == self._group.rank else b""
        note = torch.tensor([len(state), zlib.crc32(state)], device="cpu")
        self._wait(partial(self._group.broadcast, note, root, name="state note", step=self.ended), all(lost))
        size, checksum = note.tolist()
        data: Any = torch.zeros(
            (max(size, 1) + 3) // 4 * 4, dtype=torch.uint8, device="cpu"
        )  # whole words travel without a copy
        memoryview(data.numpy())[: min(len(state), size)] = memoryview(state)[:size]
        del state
        self._loans.lend(data)
        self._group.broadcast(data, root, name="state", step=self.ended)
        received = data.numpy()[:size]
        return unpack(bytes(received.data)) if self._asking and size and zlib.crc32(received) == checksum else {}
