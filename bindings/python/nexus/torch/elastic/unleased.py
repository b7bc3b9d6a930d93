"""The passes of a loop over a stream, or without a loader. There are no leases: the ranks differ in their random numbers.

Each rank counts its own steps, as in a fixed job. The furthest rank writes notes. So a rank that joins continues at that step,
and the first rank that ends a pass ends it for all. Ranks that find their streams equal share them: see claims.py.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterable
from functools import partial
from typing import Any

from nexus.elastic import Status
from nexus.torch.core.data import identify
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.claims import StreamClaims
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.first_step import FirstStep
from nexus.torch.elastic.member import Member

_NOTE_S = 1.0  # the furthest rank says so often where it is


def _has_note_after(number: int, status: Status) -> bool:
    return status.note_pass > number


class UnleasedEpochs:
    """read_variables: returns those of the script, for a note. on_repeated: as for a :class:`Pass`."""

    def __init__(
        self,
        member: Member,
        first: FirstStep,
        read_variables: Callable[[], SavedVariables],
        on_repeated: Callable[[EpochRecord], None],
    ):
        self._member, self._learner, self._tally, self._rates = member, member.learner, member.tally, member.rates
        self._first, self._read_variables, self._on_repeated = first, read_variables, on_repeated
        self.number = self._timeline = 0
        self._given = self._skipped = self._first_batch = (
            0  # batches of the pass; those to leave out; a checksum of the first
        )
        self.has_begun = self.is_in_pass = False  # the loop has made a step: ever, and in the present iteration
        self._follows = False  # the loop and its schedulers count the steps of all ranks
        self._due = 0.0  # the next note
        self._start: EpochRecord | None = None  # from which the script has got its position
        self._claims: StreamClaims | None = None  # of this pass, if the ranks share the stream
        self._read = self._unclaimed = 0  # batches of the stream; those that this rank has trained before it knew that

    @property
    def _is_over(self) -> bool:
        """Whether a rank has finished this pass."""
        note = self._learner.note
        return note is not None and note.number + note.ended > self.number

    def follow_progress(self) -> None:
        """The script reads ``run.progress``. That counts before its first step."""
        self._follows = self._follows or not self.has_begun

    def enter(self) -> None:
        """A loop without a loader asks where it must begin."""
        self._learner.enter()
        if self._learner.update().progress:
            self._learner.settle(request=True)  # the loop may be over, and then the script saves this model
        self._start = self._learner.note
        self._member.arrive(self._start)

    def _begin_pass(self) -> None:
        learner, is_first, pending = self._learner, not self.has_begun, self._tally.take_pending()
        if learner.timeline and not self._member.returning:
            learner.check_weights()
        changed = learner.enter()
        learner.update()
        self.has_begun, self.is_in_pass, self._timeline = True, True, self._timeline or learner.timeline
        if changed or self._is_over:
            self._tally.make_void()
        else:
            self._tally.count(pending)
        if not self._is_over:
            learner.catch_up()
            note = self._start or learner.note
            self._find_sharing()
            self._continue_at(note if note and note.number == self.number else None, is_first)
            if self._claims and not self._claims.take(0, self._read):
                self._tally.take_pending()
                self._tally.make_void()

    def _find_sharing(self) -> bool:
        """Returns whether the ranks share the stream from now on."""
        note, rank = self._learner.note, self._member.rank
        if self._claims or not note:
            return False
        if note.claims is None and not (
            note.number == self.number and note.rank != rank and note.order == self._first_batch != 0
        ):
            return False
        if note.claims is None or self._member.returning:
            log.info(
                "the ranks share the stream: each reads all of it, and the schedulers count the batches of all. Those "
                "that a lost rank has not merged are not trained again"
            )
        self._claims, self._follows, self._unclaimed = (
            StreamClaims(self._member, self.number, self._write_claims),
            True,
            self._read - 1,
        )
        return True

    def _continue_at(self, note: EpochRecord | None, is_first: bool) -> None:
        """Takes the position of the furthest rank."""
        arrives = is_first or self._member.returning
        self._rates.search()
        if note:
            self._member.take_rates(note)
            if arrives and not self._claims and note.rank == self._member.rank and note.order == self._first_batch != 0:
                self._skipped = max(
                    note.given - self._given, 0
                )  # the stream repeats what an earlier attempt has trained
            self._tally.set_steps(note.steps)
            self._given = max(self._given, note.given)
        self._member.arrive(note if arrives else None)
        if self._follows:
            self._rates.follow(
                note.progress if note else self._learner.status.progress if is_first else self._rates.position
            )

    def _write_note(self, given: int, claims: dict[int, int] | None, ended: bool = False) -> None:
        learner, self._due = self._learner, time.monotonic() + _NOTE_S
        progress = self._rates.position if self._follows and self._rates.schedulers else learner.status.progress
        note = self._member.make_note(
            self.number,
            progress,
            ended=ended,
            variables=self._read_variables(),
            order=self._first_batch,
            given=given,
            rank=self._member.rank,
            claims=claims,
        )
        learner.coordinator.begin_pass(learner.status.note_pass + 1, 0, note.encode())

    def _write_claims(self, given: int, claims: dict[int, int] | None, ended: bool = False) -> None:
        self._write_note(given, claims, ended)
        self._learner.wait_until(
            partial(_has_note_after, self._learner.status.note_pass), "the coordinator has not taken a note"
        )
        self._learner.require_timeline(self._timeline)

    def before_step(self, has_loader: bool) -> None:
        """The first step of an iteration shows that it trains. Without a loader, each step is a batch."""
        learner = self._learner
        if not self._tally.has_batch:
            if has_loader:
                return
            self._tally.begin_batch(None)
        if not self.is_in_pass:
            self._begin_pass()
        if not has_loader and self._member.holders.batch:
            self._first.compare(self._member.holders.batch)
        learner.require_timeline(self._timeline)
        note = learner.note
        if self._find_sharing() and note:
            self._member.take_rates(note)
            self._rates.follow(note.progress)
        if self._is_ahead and replica.lead("a note", lambda: time.monotonic() >= self._due):
            self._write_note(self._given, None)

    @property
    def _is_ahead(self) -> bool:
        note = self._learner.note
        is_further = not note or (note.number, note.steps) < (self.number, self._tally.steps)
        return is_further and not self._claims and not self._is_over

    def note_position(self) -> None:
        """The loop may have ended. A rank or a job that comes later must not repeat its last steps."""
        if self.is_in_pass and self._learner.update().timeline == self._timeline and self._is_ahead:
            self._write_claims(self._given, None)

    def give(self, batches: Iterable[Any], length: int | None) -> Generator[Any, None, None]:
        self._given = self._skipped = self._read = 0
        for batch in batches:
            self._read += 1
            if self._skipped:
                self._skipped -= 1
                continue
            if self._claims and self.is_in_pass and not self._claims.take(self._read - 1, own=self._unclaimed):
                (self._learner.serve if self._tally.has_stepped else self._learner.update)()
                if self._is_over:
                    return
                continue
            if not self._given:
                self._first_batch = replica.lead("the first batch", partial(identify, batch))
            self._given += 1
            self._tally.begin_batch(None)
            yield batch
            self._learner.end_batch()
            if self.is_in_pass and (self._is_over or length and self._given >= length and not self._claims):
                return
        if self._claims and self.is_in_pass:
            self._learner.report_trained()
            self._claims.finish()

    def end_pass(self) -> None:
        learner = self._learner
        self._tally.leave_batch()
        if not self.is_in_pass:
            self._tally.take_pending()  # the script has tested the model
            return
        self.is_in_pass = False
        learner.report_trained()
        while learner.update().timeline == self._timeline and not self._is_over:
            self._write_claims(self._given, {} if self._claims else None, ended=True)
        learner.require_timeline(self._timeline)
        note = learner.note
        if note and note.number == self.number:
            self._continue_at(note, False)
        if self._member.returning and note:
            learner.write_model()
            self._on_repeated(note)
        else:
            learner.show_common(request=True, may_lag=True)
        self._rates.release(learner.status.progress)
        self.number, self._due = self.number + 1, 0.0
        self._claims = self._claims and StreamClaims(self._member, self.number, self._write_claims)
