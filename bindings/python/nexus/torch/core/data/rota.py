"""Which rank of a fixed job computes which batch of the script's loop.

    position  0 1 2 3 4 5 6 7 8 9        three turns, and a step after every two batches
    turn      0 0 1 1 2 2 0 0 1 1

It all follows from the position, and not from the steps: a script may leave out a step on one rank. Only steps that
have become longer for good, as in a warm-up of the batch size, change the turns.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass

from nexus.torch.core.state import Record

#: A longer step counts when it has lasted for so many turns of each rank.
_STEADY_ROUNDS = 3


@dataclass
class Rota(Record):
    """The turns of the ranks in one epoch.

    Attributes:
        block: The batches of a turn, which are those of a step. While it is 0, turn 0 has all batches.
        origin: The position at which turn 0 begins.
        next_own: The first position of this rank that it has not computed.
        counted: The batches since ``origin`` that its learner has counted. All learners count those of turn 0.
        merged_at: The position of the last merge.
        step_length: The batches of the last step.
        equal_steps: How many steps in a row have had that length.
        is_irregular: The lengths may depend on the data, so other ranks may see other ones.
    """

    turns: int = 1
    turn: int = 0
    block: int = 0
    origin: int = 0
    next_own: int = 0
    counted: int = 0
    merged_at: int = 0
    step_length: int = 0
    equal_steps: int = 0
    is_irregular: bool = False

    @property
    def _size(self) -> int:
        return self.block or sys.maxsize

    def count(self, end: int, turn: int = 0) -> int:
        """Returns how many positions before ``end`` belong to a turn."""
        rounds, rest = divmod(max(end - self.origin, 0), self.turns * self._size)
        return rounds * self._size + min(max(rest - turn * self._size, 0), self._size)

    def find(self, index: int) -> int:
        """Returns the position of this rank's batch with this index."""
        rounds, rest = divmod(index, self._size)
        return self.origin + (rounds * self.turns + self.turn) * self._size + rest

    @property
    def computed(self) -> int:
        """The batches of this rank since ``origin``."""
        return self.count(self.next_own, self.turn)

    @property
    def _trained(self) -> int:
        """The counted batches in whole steps."""
        return self.counted - (self.counted % self.block if self.block else 0)

    @property
    def trained_end(self) -> int:
        """The position up to which all ranks together have trained, when each has counted as far as this one."""
        return self.origin + self._trained * (self.turns if self.block else 1)

    def restart(self, origin: int) -> None:
        self.origin, self.merged_at, self.counted = origin, origin, 0
        self.next_own = self.find(0)

    def take_over(self, turns: int, turn: int) -> None:
        """Continues the rota of another rank. The model has the steps of all ranks that are counted."""
        is_same_job = turns == self.turns
        if is_same_job and turn == self.turn:
            return
        end = self.trained_end
        self.turns, self.turn = turns, turn
        if is_same_job:
            self.next_own = self.find(self._trained)
        else:
            self.restart(end)

    def is_due(self, position: int, length: int | None, is_in_step: bool) -> bool:
        """Returns whether this rank computes its next batch when the script is at a position.

        If the script's steps do not begin with the blocks, the rank waits for the next step while there is room.
        """
        if self.next_own > position:
            return False
        if not (is_in_step and length and self.turns > 1) or self.computed % self._size or self._has_longer_steps:
            return True
        has_room = length - position > self.count(length, self.turn) - self.computed
        return not has_room or position - self.next_own >= self._size - 1

    def advance(self) -> None:
        self.next_own = self.find(self.computed + 1)

    @property
    def _has_longer_steps(self) -> bool:
        return not self.is_irregular and 0 < self.block < self.step_length

    def note_step(self, length: int) -> bool:
        """Counts a step within an epoch. Returns whether the turns must get its length."""
        if length != self.step_length:
            self.is_irregular |= length < self.step_length or self.equal_steps == 1
            self.step_length, self.equal_steps = length, 0
        self.equal_steps += 1
        return self._has_longer_steps and self.equal_steps >= _STEADY_ROUNDS * self.turns

    def set_block(self, block: int, position: int) -> None:
        """Takes the length of the step that has ended at a position. The learner must have counted up to there."""
        if not self.block and position == block:
            computed = self.computed
            self.block = block
            self.next_own = self.find(computed)
        else:
            self.block = block
            self.restart(position)

    def complete(self, position: int) -> int:
        """Returns how many more batches the learner must count, to have as many as all learners at a position."""
        missing = max(self.count(position) - self.counted, 0)
        self.counted += missing
        return missing

    def complete_for_merge(self, position: int, has_stepped: bool) -> int:
        """Works like ``complete``. A second merge within a round gets a batch too, or it would exchange nothing."""
        is_in_same_round = self.count(position) == self.count(self.merged_at)
        needs_batch = is_in_same_round and (has_stepped or position > self.merged_at)
        self.merged_at = position
        return self.complete(position) + needs_batch
