"""A pass of the group over data with leases, as one rank sees it.

A pass that the group has finished gives one void batch, because scripts use the variables of their loop after it. So a
rank that comes late soon reaches the open pass.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing
from typing import Any

from nexus.torch.core.data import GIVE_ALL, DifferenceKind
from nexus.torch.core.model import drop_gradients
from nexus.torch.core.rank import activity, log, replica
from nexus.torch.core.state import SavedVariables
from nexus.torch.elastic.batches import NO_ORDER, LeasedBatches, Leases, StreamBatches, Unit
from nexus.torch.elastic.epoch_record import EpochRecord
from nexus.torch.elastic.member import Member

_VOID_STEPS_MAX = 3


class GroupEpoch:
    """variables: of the script, as the pass begins. origin: the progress at that time.
    on_repeated: is called if the script has ended it on its way to where the group is.
    """

    def __init__(
        self,
        member: Member,
        batches: LeasedBatches | StreamBatches,
        number: int,
        variables: SavedVariables | None = None,
        on_repeated: Callable[[EpochRecord], None] = lambda _: None,
    ):
        self._member, self._learner, self._tally, self._rates = member, member.learner, member.tally, member.rates
        self._batches, self.number, self._variables, self._on_repeated = batches, number, variables, on_repeated
        self._leases = Leases(member.learner.coordinator, number, self._skip)
        self._timeline = 0  # in which it was opened
        self._done: set[int] = set()  # units that the loop has trained before it had their leases
        self._steps = self.origin = 0
        self._own: EpochRecord | None = None
        self._is_settled = self.is_closed = False

    @property
    def is_over(self) -> bool:
        status = self._learner.status
        return max(status.passes, status.note_pass) > self.number

    @property
    def progress(self) -> int:
        """The progress of the group, as far as it belongs to this pass or earlier ones."""
        learner = self._learner
        if learner.note and learner.note.number == self.number + 1:
            return learner.note.progress
        return min(learner.status.progress, self.origin + len(self._batches))

    @activity.exchanging
    def open(self) -> bool:
        """Enters the pass. Returns whether the model or the data have changed with that."""
        learner, batches = self._learner, self._batches
        if learner.timeline and not self._member.returning:
            learner.check_weights()
        changed = learner.enter()
        while self._timeline != learner.timeline:
            status = learner.update()
            if max(status.passes, status.note_pass) < self.number:
                learner.require_timeline(0)
            self._timeline = learner.timeline
            changed, batches.seed = changed or batches.seed != status.seed, status.seed
            self._leases, self._done, self._is_settled = (
                Leases(learner.coordinator, self.number, self._skip),
                set(),
                False,
            )
            if status.note_pass <= self.number:
                self._begin()
        self.origin = self.number * len(batches)
        if learner.note and learner.note.number == self.number:
            self._follow(learner.note)
        elif self._member.returning:
            self._member.replay(min(self.origin, learner.note.progress if learner.note else 0))
        return changed

    def _begin(self) -> None:
        learner, batches = self._learner, self._batches
        if not self._own:
            self._rates.search()
            order = zlib.crc32(repr(batches.order(self.number)).encode())
            if (
                isinstance(batches, StreamBatches)
                and not self.number
                and len(set(replica.gather("the stream", order))) > 1
            ):
                log.warning(
                    "the processes of rank %d read different streams, so an epoch misses samples: give each process all "
                    "the data, because Nexus divides it",
                    self._member.rank,
                )
            self._own = self._member.make_note(
                self.number,
                learner.status.progress,
                variables=self._variables,
                data=batches.identity,
                fingerprint=batches.fingerprint,
                order=order,
            )
        if not self.is_over:
            learner.catch_up()
            learner.coordinator.begin_pass(self.number, len(batches), self._own.encode())
            learner.wait_until(
                lambda status: status.note_pass >= self.number, "the coordinator has not begun the epoch"
            )

    def _compare_data(self, note: EpochRecord) -> None:
        learner, found = self._learner, self._batches.compare(note.data, note.fingerprint)
        if not found:
            return
        text = found.explain(f"rank {self._member.rank}", "the ranks before it")
        if found.kind is DifferenceKind.OTHER:
            learner.refuse(f"{text}. With gang.elastic any rank must be able to train any batch: {GIVE_ALL}")
        elif found.kind is not DifferenceKind.ORDER:
            learner.refuse(text)
        elif self.number < 2 or self._member.returning:
            log.warning("%s", text)

    def _follow(self, note: EpochRecord) -> None:
        self.origin = note.progress
        self._compare_data(note)
        self._member.arrive(note if self._member.returning else None)
        self._member.take_rates(note)
        self._rates.follow(note.progress)
        if self._own and self._own.order != note.order != NO_ORDER and self.number < 2:
            log.warning(
                "the %s gives rank %d another order than other ranks, so an epoch repeats some samples and "
                "misses others: let it draw from the generators of torch, numpy or random, and not keep what it has shuffled",
                "sampler" if isinstance(self._batches, LeasedBatches) else "stream",
                self._member.rank,
            )

    def keep(self, given: int, unchanged: bool) -> None:
        """The loop makes a step with the first batches of the order, for which it has no lease. The step counts if
        this rank gets the first lease. Otherwise it stays void."""
        self._tally.begin_batch(None, void=True)
        if unchanged and self._wait_for_lease() and self._leases.units[0][1:] == (self.number, 0):
            self._done = set(range(given * replica.size))
            while self._leases.fill() and self._skip(self._leases.units[0]):
                self._leases.units.popleft()
        self._steps += 1

    def _skip(self, unit: Unit) -> bool:
        lease, origin, index = unit
        if is_done := origin == self.number and index in self._done:
            self._tally.count([lease])
        return is_done

    def _wait_for_lease(self) -> bool:
        learner = self._learner
        while not self.is_over and not self._leases.fill():
            learner.report_trained()  # accumulated gradients: the pass cannot end without their batches
            learner.wait_until(
                lambda _: self.is_over or self._leases.fill(), "other ranks have the last batches of the epoch"
            )
            if self._timeline != learner.timeline:
                self.open()
        return not self.is_over

    def give(self) -> Generator[list[Any], None, None]:
        """Yields the batches of each unit that this rank trains, and closes the pass."""
        learner, batches = self._learner, self._batches
        while self._wait_for_lease():
            activity.begin_steps()
            with closing(batches.load(self._leases)) as units:
                for _, whole in units:
                    self._tally.begin_batch(self._leases.steps.popleft())
                    yield whole
                    self._end_batch()
                    if self.is_over or self._timeline != learner.timeline:
                        break
                    self._leases.fill(
                        batches.depth * replica.size
                    )  # if the sampler has ended, the next one begins with enough
            if self._timeline != learner.timeline:
                self.open()
        if not self._member.returning:
            self._settle()
        if self._needs_void():
            with closing(batches.load((None, self.number, index) for index in range(len(batches)))) as units:
                for _, whole in units:
                    self._tally.begin_batch(None, void=True)
                    yield whole
                    self._end_batch()
                    if self._member.returning or not self._needs_void():
                        break
            drop_gradients(self._member.holders.optimizers)
        self.end()

    def _end_batch(self) -> None:
        self._steps += self._tally.has_stepped
        self._learner.end_batch()

    def _needs_void(self) -> bool:
        """This rank may be the first in the next pass. Then its schedulers count, so it must know how they are called."""
        return (
            not self._steps
            or not self._member.returning
            and self._steps < _VOID_STEPS_MAX
            and not self._rates.knows_periods
        )

    def _settle(self) -> None:
        learner = self._learner
        activity.end_steps()
        if not self._is_settled:
            learner.report_trained()
            if not self.is_over:
                learner.coordinator.end_pass(self.number)
            learner.wait_until(lambda _: self.is_over, "the coordinator has not ended the epoch")
            learner.require_timeline(self._timeline)
            learner.show_common(request=False, may_lag=True)
            self._is_settled = True

    @activity.exchanging
    def end(self) -> None:
        """Ends the pass for all ranks, unless it is over. The model becomes the common one."""
        learner = self._learner
        if self.is_closed:
            return
        self.is_closed = True
        self._tally.leave_batch()
        self._batches.end_pass()
        if self._member.returning:
            drop_gradients(self._member.holders.optimizers)
        else:
            self._settle()
        learner.write_model()
        self._rates.release(self.progress)
        if self._member.returning and learner.note:
            self._on_repeated(learner.note)


class Epoch(GroupEpoch):
    """The steps of one rank in an epoch of the group. ``len`` counts those of all ranks.
    A lease counts steps here, so the progress is the step of the framework.

    origin: the progress at its beginning. joined: the progress at which this rank has begun to take part; None: earlier.
    is_over: the group has ended the epoch. is_closed: this rank has followed it there, so that ``progress`` is final.
    """

    def __init__(self, member: Member, batches: LeasedBatches | StreamBatches, number: int, size: int, step: ExitStack):
        super().__init__(member, batches, number)
        self._size, self._length, self._step, self._has_left = size, len(batches), step, False
        is_new = member.returning or not member.tally.batches
        self.open()
        self.joined = member.learner.status.progress if is_new and not member.returning else None
        self._units = self.give()

    def __len__(self) -> int:
        return self._length

    def next_step(self) -> list[Any]:
        """Returns the batches of the next step, or none if the epoch is over. The last step of the data may have fewer,
        but need not be the last one of this rank. Its batches are repeated, because frameworks count them."""
        return (next(self._units, []) * self._size)[: self._size]

    def close(self, for_all: bool = True) -> None:
        """The model becomes the common one. for_all: the other ranks leave the epoch too."""
        self._step.close()
        self._units.close()
        self._tally.take_pending()
        self._has_left = self._has_left or not for_all
        if not self._has_left or self.is_over:
            self.end()
        else:
            self._tally.leave_batch()
            self._learner.merge()
