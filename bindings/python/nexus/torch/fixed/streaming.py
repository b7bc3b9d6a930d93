"""The exchange of a fixed job: the model travels in fragments, and the aggregators run the outer optimizer.

A *cycle* is some batches and the exchange that follows them. A restarted rank repeats cycles without the others: those
in its log, and the last one of the group, whose results it has read from the aggregators.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import torch

from nexus.errors import Corrupt, Deadline
from nexus.group import BASE_BLOCK, Group
from nexus.torch.core.exchange import (
    BufferLayout,
    CommonValues,
    Fragment,
    LinkWatch,
    Measurements,
    Overrides,
    UnsentUpdate,
    advice,
    count_elements,
    final_weights,
    policy,
)
from nexus.torch.core.model import Tensors
from nexus.torch.core.rank import Refusal, job_ends, log, meet
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state import Parts, Snapshot, State, loading, write_state
from nexus.torch.fixed import checkpoints, handover
from nexus.torch.fixed.base import BaseParameters, checksum
from nexus.torch.fixed.exchange import Check, Clock, Cycle, Digest, Exchange
from nexus.torch.fixed.interval import SyncInterval
from nexus.torch.fixed.joining import Joining
from nexus.torch.fixed.journal import CycleResult, Journal, Mark
from nexus.torch.fixed.sync_header import HeaderTable, RankStatus, SyncHeader, SyncHeaders
from nexus.torch.fixed.transfer import Timing, Transfer

#: The short cycles at the start of a training get no log. They follow measured times, so no bits are promised.
_LOGGED_STEPS_MIN = 4
#: The first step is a poor guide to later ones. So the first notes wait for these, unless the exchange is cheap.
_TIMED_STEPS = 2
_QUICK_COPY_S = 5.0  # GROUP_QUICK_MS of actors/chunks/worker/group_plan.h


def _check(notes: SyncHeaders, check: Check) -> None:
    check(notes.signs)
    if len({(note.level, note.grows) for note in notes.training.values()}) > 1:
        raise Refusal(
            "the ranks have thawed parameters at different steps: let that depend only on the epoch or the step"
        )


class StreamingExchange(Exchange):
    _pace: SyncInterval

    def __init__(self, group: Group, store: Journal, tensors: Tensors, wishes: Overrides):
        self._group, self._store, self._wishes = group, store, wishes
        self._cores = len(os.sched_getaffinity(0))
        group.announce_model(count_elements(tensors.trained), merges=True)
        if wishes.every is not None and wishes.codec not in ("auto", "none"):
            group.pin_aggregators()  # a push to the rank's own worker is not encoded, so a move would change bits
        self._board = HeaderTable(group, meet(group))
        is_fine = wishes.leave_cycle_open and self._board.common.release >= RELEASE_0_5
        # With this grain, a fragment has as many chunks for each aggregator if each rank has one beside it.
        self._base = BaseParameters(group, BufferLayout(tensors, BASE_BLOCK * group.world_size if is_fine else 0))
        self._fragments = self._base.fragments
        self._checkpoint, self._tensors = checkpoints.open_checkpoint(group, tensors, self._find_parts), tensors
        self._pace, self._clock = SyncInterval(wishes, self._describe_model, self._board.common.release), Clock()
        self._situation: Measurements | None = None  # of rank 0, when its last exchange began
        self._watch = LinkWatch(wishes, lambda: self._situation)
        self.seed = 0
        self._logged = 0  # the last cycle that was in the log when this rank joined
        self._ahead: SyncHeaders | None = None  # of the cycle after it, if the group has begun that
        self._replayed: CycleResult | None = None  # the result of this version, while the base may have later ones
        self._window: Transfer | None = None
        self._unsent: UnsentUpdate | None = None
        self._cycle: Cycle | None = None  # the last one that has begun
        self._check_notes: Callable[[SyncHeaders], None] = lambda _: None  # of that cycle
        self._delay = 0  # its window opens after so many batches
        self._has_spoken = True  # False: this rank sends its note after the delay
        self._notes = self._board.last  # of this version
        self._live_cycle = 0  # the last one of the group when this rank joined
        self._has_momentum = False  # otherwise that on the aggregators does not come from training
        self._exchange_seconds = self._cycle_seconds = 0.0
        self._link_rate = 0  # the last one that was known. An idle link has no rate.
        self._steps = 0  # the batches of this process, until the last exchange began
        self._wants_snapshot = True
        self._ends = self._has_final = False  # this rank writes the final checkpoint; it has done that
        self._keeps_weights = False  # as in ``meet``
        self._counted: dict[int, tuple[int, int]] = {}  # by rank: the batches after and before its last cycle

    @property
    def level(self) -> int:
        return self._base.layout.level

    def join(self, compare_models: Callable[[], None]) -> State:
        joining = Joining(
            self._group, self._board, self._base, self._store, self._checkpoint, self._pace.find_codec, self._tensors
        )
        place = joining.find_place(compare_models)
        trail, notes = place.trail, place.notes
        self._link_rate = self._group.measure_link(4 * len(self._fragments.base))
        self._clock = Clock()
        self.seed = (notes.first if notes.is_cycle else notes.ranks[0]).seed
        self._has_momentum = notes.has_momentum
        if not trail:
            return {}
        self.version, self._logged = trail.first, trail.last
        self._live_cycle = notes.first.cycle if notes.is_cycle else trail.last + 1
        self._ahead = notes if notes.is_cycle and notes.first.cycle > trail.last else None
        self._replayed, self._wants_snapshot = self._store.read_result(trail.first), False
        return self._store.read_snapshot(trail.first)

    # ---- the common parameters ---------------------------------------------------------------------------

    def _find_base(self, fragment: Fragment) -> torch.Tensor:
        return self._base.select(self._replayed, fragment) if self._replayed else fragment.base

    def write_model(self) -> None:
        for fragment in self._base.travelling:
            self._fragments.write(fragment, self._find_base(fragment))

    def find(self, tensor: torch.Tensor) -> torch.Tensor | None:
        if self._window:
            self._window.settle()
        return self._fragments.find(tensor, [self._replayed.base, self._replayed.buffers] if self._replayed else ())

    def find_changes(self) -> list[str]:
        return self._fragments.find_changes()

    # ---- exchanges -------------------------------------------------------------------------------------

    def _note(self, kind: RankStatus, signs: Digest, **fields: Any) -> SyncHeader:
        return SyncHeader(
            kind,
            rates=signs.rates,
            weights=signs.weights,
            cycle=self.version + 1,
            seed=self.seed,
            level=self.level,
            generation=self._base.generation,
            version=self._base.version,
            **fields,
        )

    def _find_repeated(self) -> tuple[SyncHeaders | None, CycleResult | None]:
        """Returns the notes of the next cycle if this rank has taken part in it before, and its result if the log has
        that."""
        if self.version < self._logged:
            result = self._store.read_result(self.version + 1)
            return result.notes, result
        return self._ahead, None

    @property
    def skipped(self) -> range:
        return self._pace.skipped

    def skip(self, batches: int) -> None:
        self._pace.batches += batches

    def show_common(self, batches: int, may_lag: bool) -> bool:
        if not (self._pace.note_test(batches) and batches and may_lag):
            return False
        self._clock.keep()
        try:
            self._unsent = UnsentUpdate(
                [CommonValues(self._fragments, one, self._find_base(one)) for one in self._base.travelling]
            )
        except OSError as error:  # the other ranks make no exchange here
            log.warning(
                "rank %d gives up its last %d batches, because it cannot keep them on its disk: %s",
                self._group.rank,
                batches,
                error.strerror or error,
            )
            self.write_model()
        if not self._group.rank:
            advice.tell_of_lag()
        return True

    def end_lag(self, gives_back: bool) -> None:
        if self._unsent and gives_back:
            self._unsent.give_back()
        self._unsent = None

    def _describe_model(self) -> Measurements:
        return Measurements(
            self._group.world_size, len(self._fragments.base), len(self._fragments.trained), cores=self._cores
        )

    def _count_delay(self, situation: Measurements) -> int:
        """Returns the batches that this rank trains while the notes travel, and its share of the first model."""
        if not policy.choose(self._wishes, situation).overlap:
            return 0
        share = situation.plain_seconds / situation.ranks if self._base.owes_first_model else 0
        return min(1 + int(share / situation.step_seconds), policy.STEPS_MAX)

    def _times_steps_first(self, cycle: Cycle, step_seconds: float) -> bool:
        if cycle.is_closing or not self._pace.may_delay:
            return False
        situation = replace(
            self._describe_model(),
            link_rate=self._link_rate,
            step_seconds=policy.estimate_step(step_seconds, self._steps),
        )
        return self._base.owes_first_model or not self.version and self._count_delay(situation) > 0

    def _describe_cycle(self, cycle: Cycle, step_seconds: float, delay: int = 0) -> SyncHeader:
        """delay: the batches since the exchange has begun."""
        self._link_rate = self._group.link_rate or self._link_rate
        batches = self._pace.batches + cycle.batches
        situation = replace(
            self._describe_model(),
            steps=batches,
            total=cycle.total,
            link_rate=self._link_rate,
            step_seconds=step_seconds if delay else policy.estimate_step(step_seconds, self._steps),
            exchange_seconds=self._exchange_seconds,
        )
        self._situation = None if self._group.rank else replace(situation, step_seconds=step_seconds)
        if self._pace.may_delay and not cycle.is_closing:
            delay += self._count_delay(situation)
        if self._has_momentum:
            rate, momentum = self._pace.fit(cycle.batches)
        else:
            rate, momentum = self._pace.choose_first_step(replace(situation, steps=0), cycle.batches + delay)
        return self._note(
            RankStatus.TRAINING,
            cycle.signs,
            has_time_for_snapshot=self._store.has_time_for_snapshot,
            is_set=cycle.is_set,
            is_closing=cycle.is_closing,
            checksum=cycle.learned,
            batches=batches,
            total=cycle.total,
            delay=delay,
            epoch_end=batches + cycle.until_epoch_end if cycle.until_epoch_end else 0,
            step_seconds=situation.step_seconds,
            exchange_seconds=self._pace.tell_seconds(situation),
            is_slow=situation.is_slow and self._wishes.leave_cycle_open,
            link_rate=self._link_rate,
            cores=self._cores,
            outer_lr=rate,
            outer_momentum=momentum,
            rate_share=cycle.rate_share,
            fragments=situation.fragments,
            release=RELEASE_0_5,
        )

    def begin(self, cycle: Cycle, check: Check) -> None:
        step_seconds, self._cycle_seconds = self._clock.lap()
        self._steps += cycle.batches
        with self._clock.paused():
            self._store.wait()  # the aggregators keep no older result than that of the last cycle
            self._cycle, self._check_notes, self._delay = cycle, lambda said: _check(said, check), 0
            notes, result = self._find_repeated()
            if notes and not notes.training:
                raise Refusal(
                    f"rank {self._group.rank} was restarted, and trains beyond the step at which it had ended"
                )
            if not notes and cycle.level > self.level:
                notes = self._grow(self._describe_cycle(cycle, step_seconds / cycle.batches), cycle.level, check)
            elif not notes and self._times_steps_first(cycle, step_seconds / cycle.batches):
                self._delay, self._has_spoken = _TIMED_STEPS, False
            elif not notes:
                self._speak(self._describe_cycle(cycle, step_seconds / cycle.batches))
            self._window = None if self._delay else self._open_window(cycle, notes, result)

    def _speak(self, note: SyncHeader) -> None:
        """Sends the note. The first model leaves after the first notes, so that the notes do not wait behind it."""
        self._board.start(note)
        self._delay, self._has_spoken = note.delay, True
        if self._base.owes_first_model:
            self._delay = self._board.wait().delay
            self._base.give()

    def _open_window(
        self, cycle: Cycle, notes: SyncHeaders | None = None, result: CycleResult | None = None
    ) -> Transfer:
        """notes, result: of a cycle that is repeated."""
        timing = Timing() if cycle.is_closing else self._pace.timing
        if self._pace.awaits_notes and not cycle.is_closing:
            timing = self._pace.find_timing(notes or self._board.wait())
        return Transfer(
            self._base,
            self._group.rank,
            timing,
            self._pace.find_codec,
            notes or self._board,
            self._check_notes,
            self._base.merged if notes else (),
            result,
            watch=self._watch,
        )

    def _grow(self, note: SyncHeader, level: int, check: Check) -> SyncHeaders:
        """Lets frozen parameters join. The new generation begins with the model of rank 0, and gets a plain mean."""
        notes = self._board.say(
            note._replace(
                level=level,
                grows=True,
                is_lean=self._base.layout.is_lean,
                is_set=True,
                version=0,
                generation=self._base.name_growth(level),
            )
        )
        _check(notes, check)
        if not self._base.read(notes):
            raise Corrupt(f"rank {self._group.rank} cannot give the thawed parameters to the aggregators")
        self._store.remember("generation", Mark(self._base.generation))
        self._replayed = None
        return notes

    def advance(self, batches: int, hurry: bool, applies: bool) -> bool:
        cycle = self._cycle
        assert cycle
        step_seconds = self._clock.peek() / batches if batches else self._cycle_seconds
        with self._clock.paused():
            if not self._has_spoken and (batches >= self._delay or hurry):
                self._speak(self._describe_cycle(cycle, step_seconds, batches))
            if batches < self._delay and not hurry:
                return False
            window = self._window = self._window or self._open_window(cycle)
            has_ended = window.advance(batches, hurry, applies, cycle.is_closing)
            self._link_rate = self._group.link_rate or self._link_rate
            if not has_ended:
                return False
            notes, self._window = window.notes, None
            self.is_common, self._exchange_seconds = not batches and window.is_common, window.seconds
            checksums = {note.checksum for note in notes.training.values()}
            self.learned_the_same = len(notes.training) > 1 and len(checksums) == 1 and 0 not in checksums
            self._complete(notes, window.result)
            line = self._pace.choose(notes, cycle.inner, window.timing)
            if line and not self._group.rank and not window.result:
                log.info("%s", line)
            return True

    def _complete(self, notes: SyncHeaders, logged: CycleResult | None) -> None:
        """Ends a cycle. logged: its result, if that is from the log."""
        self.version, self._notes, self._replayed = self.version + 1, notes, logged
        self._counted.update({rank: (note.batches, self._pace.batches) for rank, note in notes.training.items()})
        self._wants_snapshot = not logged and all(note.has_time_for_snapshot for note in notes.training.values())
        if logged:
            loading.release(logged.base)
            return
        self._ahead = None
        self._base.version = notes.first.version + bool(notes.training)
        self._has_momentum = notes.has_momentum
        if not self._group.rank and notes.training:
            progress = checkpoints.count_progress(notes, self._group.world_size)
            self._checkpoint.note_exchange(self._find_parts(self._result()), progress, None)
        if notes.first.grows:
            self._wants_snapshot = True  # the log begins again there
        elif self._pace.is_fixed or self.every >= _LOGGED_STEPS_MIN:
            self._store.append(self.version, self._result(), 4 * sum(len(part.base) for part in self._fragments))

    def _result(self) -> CycleResult:
        return self._base.as_result(self._notes, self._cycle_seconds)

    def _find_parts(self, result: CycleResult) -> Parts:
        """Returns nothing for a result of other fragments than the aggregators have now."""
        notes, fragments = result.notes, self._fragments
        if not (notes and notes.is_cycle and notes.first.generation == self._base.generation) or (
            result.size,
            len(result.buffers),
        ) != (len(fragments.base), len(fragments.buffers.base)):
            return Parts()
        arrays = [(result.base, fragments.trained), (result.buffers, [fragments.buffers])]
        return Parts(
            [(array, self._base.count_by_name(ones)) for array, ones in arrays if len(array)],
            step=notes.first.version + bool(notes.training),
        )

    # ---- the state of this rank --------------------------------------------------------------------------

    @property
    def is_asked(self) -> bool:
        notes = self._notes
        helps = (
            bool(notes.lost)
            and notes.is_cycle
            and notes.leader == self._group.rank
            and self.version >= self._live_cycle
        )
        return helps or self._ends

    @property
    def _wants_checkpoint(self) -> bool:
        return (
            not (self._group.rank or self._replayed or self._has_final)
            and self.version > 0
            and (self._checkpoint.is_due() or job_ends())
        )

    @property
    def wants_state(self) -> bool:
        return self._wants_snapshot or self._wants_checkpoint or self.is_asked

    def _describe(self, read: Callable[[], State]) -> checkpoints.FixedCheckpoint:
        keeps = self._has_momentum and self._notes.is_cycle and self._notes.first.outer_momentum and job_ends()
        return checkpoints.FixedCheckpoint(
            read(), self._result(), momentum=self._base.read_momentum() if keeps else None
        )

    def save(self, read: Callable[[], State], can_continue: bool) -> None:
        with self._clock.paused():
            if self.is_asked:
                self._help(read if can_continue else None)
            if can_continue and self._wants_snapshot:
                self._store.start_snapshot(self.version, read, self._result())
            if can_continue and self._wants_checkpoint:
                found = self._describe(read)
                self._checkpoint.start(self.version, found.to_dict(), found.steady, self._fragments.background)
            self._wants_snapshot = False
        if not self.version:  # what the script has done before its first batch is no part of a step
            self._clock.resume()

    def save_now(self, read: Callable[[], State]) -> None:
        if self.version and not (self._replayed or self._has_final):
            self._checkpoint.write(self.version, self._describe(read).to_dict())

    def save_last(self, batches: int | None) -> None:
        is_steady = not (self._window or self._replayed)
        checkpoints.write_last(
            self._checkpoint,
            self._store,
            self._tensors,
            self.version * is_steady,
            self._result() if is_steady else None,
        )

    def _help(self, read: Callable[[], State] | None) -> None:
        path = self._store.folder.with_suffix(".sent")
        try:
            if read:
                state = read()
                write_state(
                    path, {**state, handover.SKIPPED: self._count_skipped(Snapshot.from_dict(state).since)}, flush=False
                )
            handover.send(
                path if read else None, self._group.rank, self._notes.lost, self.version, self._exchange_seconds
            )
        finally:
            path.unlink(missing_ok=True)
        self._live_cycle = self.version + 1

    def _count_skipped(self, since: int) -> dict[int, list[int]]:
        """Returns for each lost rank how many batches it skips: if its last cycle has counted, and if not."""
        now = self._pace.batches
        unknown = (max(now - 2 * self.every, 0),) * 2
        return {rank: [now + since - then for then in self._counted.get(rank, unknown)] for rank in self._notes.lost}

    # ---- the end -----------------------------------------------------------------------------------------

    def _model_checksum(self) -> int:
        return sum(checksum(values) for _, values in self._fragments.read_each()) % 2**32

    def _write_final(self, note: SyncHeader, read: Callable[[], State]) -> None:
        if self.version and not self._has_final:
            # The models of earlier epochs would only delay the file, because a slow uplink does not carry them.
            rate = self._link_rate or math.inf
            self._ends = 4 * len(self._fragments.base) / rate < _QUICK_COPY_S
            state = read()
            self._ends, self._has_final = False, True
            result = self._replayed or self._result()
            if changed := final_weights.read_changed([self._fragments]) if self._keeps_weights else None:
                result = replace(result, base=changed[0].parameters, buffers=changed[0].buffers)
            checkpoints.write_final(self._checkpoint, note, state, result, bool(changed))

    def _say_finished(self, note: SyncHeader, read: Callable[[], State]) -> SyncHeaders:
        """Ranks leave when all have said this. From then on only the checkpoint can help one that moves."""
        if self._group.rank == 0:
            self._write_final(note, read)
        try:
            return self._board.say(note)
        except Deadline:  # this rank leaves, although rank 0 may still test the model
            if self._group.rank == 1:
                self._write_final(note, read)
            raise

    def meet(self, signs: Digest, changed: bool, check: Check, read: Callable[[], State], keeps_weights: bool) -> bool:
        self._keeps_weights = keeps_weights
        own = self._model_checksum() if changed else checksum(self._fragments.base)
        while True:
            self._store.settle()
            if not self._store.reaches(self.version) and not self._replayed and not self._notes.is_end:
                self._store.write_snapshot(self.version, read, self._result())  # soon no other rank can help this one
            notes, result = self._find_repeated()
            notes = notes or self._say_finished(
                self._note(RankStatus.FINISHED, signs, checksum=own).end_with(signs), read
            )
            check(notes.signs)
            self._base.give()  # a rank that restarts reads it
            self._base.settle()
            if notes.is_end:
                self._store.remember("end", Mark(notes=notes))
                return {note.checksum for note in notes.ranks.values()} == {own}
            self._cycle_seconds = 0.0
            self._complete(notes, result)  # a rank has moved, and needs the state
            self._wants_snapshot = False
            self.save(read, True)
