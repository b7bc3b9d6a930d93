"""Lets ranks that have restarted take part in synchronous training again.

All ranks do each step together, so the other ranks wait for a rank that fails. They have all that it needs: the
parameters and the state of the optimizer are the same on each rank. Therefore each exchange of gradients ends with a
vote, and is a *round*:

1. The ranks exchange their gradients.
2. If rank 0 has announced a checkpoint with its gradients, it copies its state into a file, which a background thread
   finishes.
3. Each rank says whether it has lost its state. If no rank has, the round counts.
4. Otherwise a rank that has its state sends it to all, and the exchange is repeated. By then the restarted rank has a
   gradient too. If all ranks have lost their state, rank 0 sends the newest checkpoint.

In its first round a restarted rank sends zeros. It finds the number of that round without the other ranks, because the
aggregators count the votes.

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
from nexus.torch.core.rank import Refusal, is_job_ending, log
from nexus.torch.core.rank.last_model import LastModel
from nexus.torch.core.state import GroupCheckpoint, State, SynchronousSnapshot, loading, pack, unpack
from nexus.torch.ddp.progress import Progress
from nexus.torch.ddp.zero_copy import ZeroCopyResults

#: The name of the array on the aggregators in which the ranks vote.
_VOTES_NAME = "lost ranks"
#: The ranks wait so many times as long as usual while rank 0 writes or fetches a checkpoint.
_TIMEOUTS_FOR_CHECKPOINT = 12
#: An array of whole words travels without a copy.
_WORD_BYTES = 4


class Rounds:
    """One rank's side of the protocol with which restarted ranks rejoin a synchronous training.

    Attributes:
        ended_rounds: How many rounds have ended, including those that did not count.
    """

    def __init__(self, group: Group, progress: Progress, zero_copy: ZeroCopyResults):
        self._group = group
        self.progress = progress
        self._zero_copy = zero_copy
        self._checkpoint = GroupCheckpoint(group, progress.model.make_index)
        self._is_in_exchange = False
        # The result of the last vote: 1 for each rank that has lost its state.
        self._lost_ranks = torch.zeros(group.world_size, dtype=torch.float32, device="cpu")
        self._has_written_final = False
        self._has_tried_last_save = False
        # Whether this rank has got the values of rank 0 at the start.
        self._has_initial_model = False
        self.ended_rounds = 0
        self.started_after_end = False
        # This comes last, because it installs signal handlers that may call ``_save_last_model`` at once.
        self._last_model = LastModel(self._save_last_model) if group.rank == 0 else None

    # ---- the start ----

    def open(self, equalize_models: Callable[[], bool]) -> None:
        """Asks the aggregators how often the ranks have averaged gradients. If never, gives all the same weights.

        Args:
            equalize_models: Gives all ranks the model of rank 0. Returns False if this rank still has other values.
        """
        try:
            self.ended_rounds = self._group.parameters(self._lost_ranks, name=_VOTES_NAME)
            if not self.ended_rounds:
                self._has_initial_model = equalize_models()
        except NotFound:
            # Other ranks have ended. Only a restarted rank may find that.
            if not self._group.attempt:
                raise
            self.started_after_end = True

    def find_state(self, send_zeros: Callable[[], bool]) -> State:
        """Returns the state of another rank or of a checkpoint, or an empty one if the training begins."""
        if not self.started_after_end:
            if not self.ended_rounds:
                rank_0_has_restarted = self.progress.agree_on_data()
                if not rank_0_has_restarted and self._has_initial_model:
                    return {}
            # NotFound means that the rank that should send its state has ended.
            with suppress(NotFound):
                return self._request_state(send_zeros)
        state = self._read_final_checkpoint()
        if not state:
            raise Refusal(
                f"rank {self._group.rank} was restarted after the others had ended, and finds no checkpoint: use "
                "their outputs, or submit the job again"
            )
        return state

    def _request_state(self, send_zeros: Callable[[], bool]) -> State:
        """Tells the other ranks after each step that this rank has restarted, until one sends its state. Returns that.

        If the training has ended meanwhile, it returns the final checkpoint.
        """
        # If the last vote has found a lost rank, the other ranks are broadcasting a state, or have done so.
        state = self._broadcast_state(is_lost=True) if self._lost_ranks.any() else {}
        while not state:
            training_goes_on = send_zeros()
            if not training_goes_on:
                state = self._read_final_checkpoint()
                if state:
                    break
            self._cast_vote(is_lost=True)
            state = self._broadcast_state(is_lost=True)
        return state

    def _read_final_checkpoint(self) -> State:
        """Returns the checkpoint of a training that has ended, and remembers that end. Empty if there is none."""
        state = self._read_checkpoint()
        self.started_after_end = bool(state)
        return loading.mark_mapped(state)

    def _read_checkpoint(self) -> State:
        """Returns the state in the job's newest checkpoint, or an empty state if there is no checkpoint."""
        newest = self._checkpoint.read_newest()
        if not newest:
            return {}
        _, state = newest
        self.progress.model.check_checkpoint_fits(self._checkpoint.path)
        steps = SynchronousSnapshot.from_dict(state).steps
        log.info("rank %d has read the checkpoint of step %d", self._group.rank, steps)
        return state

    def reopen(self) -> None:
        """Takes up the training with the other ranks again, because the script trains on after the final checkpoint.

        That is right if all ranks had left the script with an error code, and were restarted. Raises :class:`Refusal`
        if other ranks have really ended.
        """
        if self.vote():
            next_step = torch.tensor([self.progress.steps + 1], device="cpu")
            next_steps = self._group.all_gather(next_step, name="steps", step=self.ended_rounds)
            if len(set(next_steps.flatten().tolist())) > 1:
                raise Refusal(
                    f"rank {self._group.rank} was restarted, and trains on after step {self.progress.steps}, "
                    "but other ranks have ended: use their outputs. Guard early stopping with "
                    '"if not model.replaying"'
                )
        self.started_after_end = False

    # ---- a round ----

    def _save_last_model(self) -> bool:
        """Writes a last checkpoint when a stop signal or an error ends rank 0.

        It may be called between any two instructions of the script.

        Returns:
            False if the caller must try again later, for example because an optimizer is changing the model.
        """
        progress = self.progress
        self._checkpoint.wait()
        if progress.is_catching_up or self._has_written_final or progress.steps <= self._checkpoint.written_progress:
            # There is nothing new to save.
            return True
        # Within a batch the schedulers may lack their step. So that state serves only if the batch does not end.
        accepts_moment = not progress.last_step.is_in_batch or (self._has_tried_last_save and is_job_ending())
        is_consistent = self._is_in_exchange or (accepts_moment and progress.last_step.is_in_model)
        self._has_tried_last_save = True
        if is_consistent:
            progress.model.require_finite()
            with progress.tolerating_save_errors():
                if progress.last_step.is_in_batch and not self._is_in_exchange:
                    # The variables of the script have counted that step.
                    progress.point.keep_script_values()
                self._checkpoint.write(progress.steps, progress.read_state(is_checkpoint=True))
        return is_consistent

    def begin_round(self) -> None:
        """Records that this rank has computed its gradients, and waits for their mean.

        No optimizer changes the model at this point. So if a stop signal is waiting, rank 0 saves its model and ends.
        """
        self._is_in_exchange = True
        if self._last_model:
            self._last_model.save_and_exit_if_signalled()

    def wants_checkpoint(self, script_has_ended: bool = False) -> bool:
        """Returns whether this rank should write a checkpoint in this step: a periodic one, or the final one."""
        if script_has_ended:
            is_due = not self._has_written_final
        else:
            is_due = self._checkpoint.is_due()
        return is_due and self._group.rank == 0 and self.progress.steps > 0 and self.progress.can_save

    def end_round(self, any_rank_writes: bool, this_rank_writes: bool) -> bool:
        """Saves what a restart needs after the gradients are averaged, and votes. Returns whether the round counts."""
        self.progress.write_rng_history()
        if any_rank_writes:
            self.progress.keep_rng_for_checkpoint()
        if this_rank_writes:
            self.progress.model.require_finite()
            with self.progress.tolerating_save_errors():
                self._checkpoint.start_write(self.progress.steps, self.progress.read_state(is_checkpoint=True))
        round_counts = self.vote(waits_for_checkpoint=any_rank_writes)
        self._is_in_exchange = not round_counts
        return round_counts

    def write_final_checkpoint(self) -> None:
        """Writes the final checkpoint once, and waits until a rank that starts on any worker can find it."""
        if self._has_written_final or not self.progress.steps:
            return
        self._has_written_final = True
        self.progress.model.require_finite()
        # The script may have loaded or computed other buffers since the last step.
        self.progress.model.keep_buffers()
        with self.progress.tolerating_save_errors():
            self._checkpoint.write_final(self.progress.steps + 1, self.progress.read_state(is_checkpoint=True))

    def vote(self, waits_for_checkpoint: bool = False) -> bool:
        """Votes that this rank has its state, and helps to send it to lost ranks. Returns whether the round counts."""
        self._cast_vote(is_lost=False, waits_for_checkpoint=waits_for_checkpoint)
        if self._lost_ranks.any():
            self._broadcast_state(is_lost=False)
            return False
        return True

    def _run_collective(self, collective: Callable[[], Any], waits_for_checkpoint: bool) -> None:
        """Runs a collective. While rank 0 may be busy with a checkpoint, calls it again after a timeout."""
        retries = _TIMEOUTS_FOR_CHECKPOINT - 1 if waits_for_checkpoint else 0
        for _ in range(retries):
            try:
                collective()
                return
            except Deadline as error:
                log.info("rank %d waits on, because rank 0 may be busy with a checkpoint: %s", self._group.rank, error)
        collective()

    def _cast_vote(self, is_lost: bool, waits_for_checkpoint: bool = False) -> None:
        """Tells all ranks whether this rank has lost its state by a restart, and learns the same of each of them."""
        rank = self._group.rank
        # The votes are parameters on the aggregators, which subtract the mean of the ranks' changes. A rank sends 0
        # except in its own element, and scales that element so that it becomes the new vote.
        change = torch.zeros_like(self._lost_ranks)
        change[rank] = (self._lost_ranks[rank] - int(is_lost)) * self._group.world_size
        exchange_votes = partial(
            self._group.push_pull, change, self._lost_ranks, name=_VOTES_NAME, learning_rate=1.0, codec="none"
        )
        self._run_collective(exchange_votes, waits_for_checkpoint)
        self.ended_rounds += 1
        # Each rank votes only after it has all results, so no rank needs them from this rank any more.
        self._zero_copy.release_all()

    def _pack_state(self, is_lost: bool, all_are_lost: bool) -> bytes:
        """Returns the serialized state that this rank broadcasts to the restarted ranks.

        That is its own state, or the newest checkpoint if all ranks have lost their state. It is empty if this rank
        has restarted since the vote.
        """
        if not all_are_lost:
            return b"" if is_lost else pack(self.progress.read_state())
        state = self._read_checkpoint()
        if not state:
            log.warning("all ranks were restarted, and find no checkpoint: the training begins anew")
        return pack(state or self.progress.read_state())

    def _broadcast_state(self, is_lost: bool) -> State:
        """Broadcasts the state of the first rank that has one. Returns it to a lost rank, unless the sender fails."""
        votes = self._lost_ranks.bool().tolist()
        all_are_lost = all(votes)
        root = 0 if all_are_lost else votes.index(False)
        packed = self._pack_state(is_lost, all_are_lost) if root == self._group.rank else b""

        size_and_checksum = torch.tensor([len(packed), zlib.crc32(packed)], device="cpu")
        announce = partial(self._group.broadcast, size_and_checksum, root, name="state note", step=self.ended_rounds)
        self._run_collective(announce, waits_for_checkpoint=all_are_lost)
        size, checksum = size_and_checksum.tolist()

        words = (max(size, 1) + _WORD_BYTES - 1) // _WORD_BYTES
        data: Any = torch.zeros(words * _WORD_BYTES, dtype=torch.uint8, device="cpu")
        memoryview(data.numpy())[: min(len(packed), size)] = memoryview(packed)[:size]
        del packed  # It may be large.
        self._zero_copy.register(data)
        self._group.broadcast(data, root, name="state", step=self.ended_rounds)

        received = data.numpy()[:size]
        if is_lost and size and zlib.crc32(received) == checksum:
            return unpack(bytes(received.data))
        return {}
