"""Brings a rank that comes late to where the group is, and writes the notes that other such ranks need."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from nexus.torch.core.model import shards
from nexus.torch.core.rank import log
from nexus.torch.core.state import SavedTrainState, TrainState, count_bytes, flatten, tell_restored
from nexus.torch.core.state.revision import Revision
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.learner import ElasticLearner
from nexus.torch.elastic.rates import Rates
from nexus.torch.elastic.step_counter import StepCounter

_NOTED_BYTES_MAX = 16 << 10  # of a named value


class Member:
    """A rank as the passes of the group see it: its learner, its counts, its rates, and how far it has come.

    returning: until the script is where the group is. replayed: the progress at the pass in which it is meanwhile.
    on_arrival: is called first, with the note whose state the script gets.
    """

    def __init__(
        self,
        learner: ElasticLearner,
        tally: StepCounter,
        rates: Rates,
        holders: TrainState,
        rank: int,
        is_restarted: bool,
        on_arrival: Callable[[EpochRecord | None], None],
        revision: Revision,
    ):
        self.learner, self.tally, self.rates, self.holders, self.rank = learner, tally, rates, holders, rank
        self.returning, self.replayed = is_restarted or learner.status.note_pass > 0, 0
        self._on_arrival, self._revision = on_arrival, revision
        self._fetched: list[SavedTrainState | None] = []  # the state in the checkpoint, once it is asked for

    def make_note(self, number: int, progress: int, **fields: Any) -> EpochRecord:
        held = self.learner.read_state()
        small = {
            name: saved
            for name, saved in held.named.items()
            if count_bytes(saved) <= _NOTED_BYTES_MAX and not any(map(shards.is_distributed, flatten(saved)))
        }
        return EpochRecord(
            number,
            progress,
            self.tally.steps,
            self.rates.read(),
            named=small,
            unsaved=self.holders.find_unsaved(),
            thawed=self.holders.read_thawed(),
            has_more=len(small) < len(held.named) or bool(held.untrained),
            settings=self.holders.settings,
            **fields,
        )

    def take_rates(self, note: EpochRecord) -> None:
        """Those in the note of a former job get the changes of the script."""
        self.rates.write(self._revision.revise(note.settings, note.rates))

    def load(self, note: EpochRecord) -> SavedTrainState:
        """Gives the script the named state, and what its model has beside the trained weights."""
        self._fetched = self._fetched or [self.learner.fetch_state(note)]
        large = self._fetched[0] or SavedTrainState()
        held = replace(large, named={**large.named, **note.named})
        self.tally.set_steps(note.steps)
        self.holders.named.write(held.named)
        self.holders.untrained.write(held.untrained)
        return held

    def skip_to_newest(self) -> int:
        """Gives a loop that can begin anywhere the state of the newest pass. Returns its number."""
        self.learner.enter()
        progress, note = self.learner.update().progress, self.learner.note
        self.returning = bool(note and progress)
        if not (note and progress):
            return 0
        self.load(note)  # and again at the first batch: the note follows the beginning of the epoch
        self.take_rates(note)
        return note.number

    def replay(self, progress: int) -> None:
        """The script repeats a pass that the group has finished."""
        self.replayed = progress
        self.rates.follow(self.learner.status.progress)

    def arrive(self, note: EpochRecord | None) -> None:
        """The script is where the group is. note: whose state it gets; the pass then gives it the rates."""
        self._on_arrival(note)
        self.returning = False
        if not note:
            return
        self.holders.write_thawed(note.thawed)
        held = self.load(note)
        has_optimizers = held.optimizers and self.holders.read_common_optimizers()
        if has_optimizers and self._revision.write_optimizers(held, bool(note.thawed)):
            self.rates.end_warm_up()
        if self.learner.status.progress:
            tell_restored(
                self.rank,
                replace(
                    held,
                    kinds=[type(one).__name__ for one in self.rates.schedulers],
                    unsaved=[*note.unsaved, *["the objects of also"] * bool(self.holders.also)],
                ),
                has_generators=False,
            )
            if note.has_more and not self._fetched[0]:
                log.warning(
                    "the group has no checkpoint yet, so rank %d has not got the large parts of its state", self.rank
                )
        self._fetched = []
