"""A pass of the group over data with leases, as one rank sees it.

A pass that the group has finished gives one void batch, because scripts use the variables of their loop after it. So a
rank that comes late soon reaches the open pass.
"""

from __future__ import annotations

import zlib
from collections.abc import Generator
from contextlib import closing
from typing import Any

from nexus.torch.core.data import share
from nexus.torch.core.data.fingerprint import Kind
from nexus.torch.core.data.whole_data import make_whole
from nexus.torch.core.job.ending import Refusal
from nexus.torch.core.job.messages import log
from nexus.torch.core.job.replica import replica
from nexus.torch.elastic.batches import Batches, Leases, StreamBatches, Unit
from nexus.torch.elastic.learner import Learner
from nexus.torch.elastic.notes import Note

_REMEDY = "give each rank all the data, because Nexus divides it; or remove gang.elastic"
_VOID_STEPS_MAX = 3
_NO_ORDER = zlib.crc32(b"[]")  # of a stream whose first batch is not known


def check_loader(learner: Learner, loader: Any) -> None:
    """Lets the loader give the data of all processes. Raises :class:`Refusal` if it gives only a part."""
    if not make_whole(loader) and share.can_divide(loader):
        raise Refusal(f"the processes of rank {learner.rank} have different data, and with gang.elastic any process must be able "
                      "to train any batch: give each all the data, with or without a DistributedSampler, and seed the generators "
                      "before it is split; do not use split_batches of Accelerate")
    divider = share.find_divider(loader, learner.rank, learner.world)
    if divider:
        raise Refusal(f"the loader's {divider} divides the data by rank. With gang.elastic the parts of missing ranks "
                      f"would not be trained: {_REMEDY}")


class Pass:
    """variables: of the script, as the pass begins. None: they are not restored. origin: the progress at that time."""

    def __init__(self, learner: Learner, batches: Batches | StreamBatches, number: int,
                 variables: dict[str, Any] | None = None):
        self._learner, self._batches, self.number, self._variables = learner, batches, number, variables
        self._leases = Leases(learner.coordinator, number, self._skip)
        self._timeline = 0  # in which it was opened
        self._done: set[int] = set()  # units that the loop has trained before it had their leases
        self._steps = self.origin = 0
        self._own: Note | None = None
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

    def open(self) -> bool:
        """Enters the pass. Returns whether the model or the data have changed with that."""
        learner, batches = self._learner, self._batches
        if learner.timeline and not learner.returning:
            learner.check_weights()
        changed = learner.enter()
        while self._timeline != learner.timeline:
            status = learner.update()
            if max(status.passes, status.note_pass) < self.number:
                learner.require_timeline(0)
            self._timeline = learner.timeline
            changed, batches.seed = changed or batches.seed != status.seed, status.seed
            self._leases, self._done, self._is_settled = Leases(learner.coordinator, self.number, self._skip), set(), False
            if status.note_pass <= self.number:
                self._begin()
        self.origin = self.number * len(batches)
        if learner.note and learner.note.number == self.number:
            self._follow(learner.note)
        elif learner.returning:
            learner.replayed = min(self.origin, learner.note.progress if learner.note else 0)
            learner.rates.follow(learner.status.progress)
        return changed

    def _begin(self) -> None:
        learner, batches = self._learner, self._batches
        if not self._own:
            learner.rates.search()
            order = zlib.crc32(repr(batches.order(self.number)).encode())
            if isinstance(batches, StreamBatches) and not self.number and len(set(replica.gather("the stream", order))) > 1:
                log.warning("the processes of rank %d read different streams, so a pass misses samples: give each process all "
                            "the data, because Nexus divides it", learner.rank)
            self._own = learner.make_note(self.number, learner.status.progress, variables=self._variables or {},
                                          data=batches.identity, fingerprint=batches.fingerprint, order=order)
        if not self.is_over:
            learner.catch_up()
            learner.coordinator.begin_pass(self.number, len(batches), self._own.encode())
            learner.wait_until(lambda status: status.note_pass >= self.number, "the coordinator has not begun the pass")

    def _compare_data(self, note: Note) -> None:
        learner, found = self._learner, self._batches.compare(note.data, note.fingerprint)
        if not found:
            return
        text = found.explain(f"rank {learner.rank}", "the ranks before it")
        if found.kind is Kind.OTHER:
            learner.refuse(f"{text}. With gang.elastic any rank must be able to train any batch: {_REMEDY}")
        elif found.kind is not Kind.ORDER:
            learner.refuse(text)
        elif self.number < 2 or learner.returning:
            log.warning("%s", text)

    def _follow(self, note: Note) -> None:
        learner, self.origin = self._learner, note.progress
        self._compare_data(note)
        learner.arrive(note if learner.returning else None)
        learner.rates.write(note.rates)
        learner.rates.follow(note.progress)
        if self._own and self._own.order != note.order != _NO_ORDER and self.number < 2:
            log.warning("the %s gives rank %d another order than other ranks, so a pass repeats some samples and "
                        "misses others: let it draw from the generators of torch, numpy or random, and not keep what it has shuffled",
                        "sampler" if isinstance(self._batches, Batches) else "stream", learner.rank)

    def keep(self, given: int, unchanged: bool) -> None:
        """The loop makes a step with the first batches of the order, for which it has no lease. The step counts if
        this rank gets the first lease. Otherwise it stays void."""
        learner = self._learner
        if unchanged and self._wait_for_lease() and self._leases.units[0][1:] == (self.number, 0):
            self._done = set(range(given * learner.processes))
            while self._leases.fill() and self._skip(self._leases.units[0]):
                self._leases.units.popleft()
        self._steps += 1

    def _skip(self, unit: Unit) -> bool:
        lease, origin, index = unit
        if is_done := origin == self.number and index in self._done:
            self._learner.count([lease])
        return is_done

    def _wait_for_lease(self) -> bool:
        learner = self._learner
        while not self.is_over and not self._leases.fill():
            learner.report_trained()  # accumulated gradients: the pass cannot end without their batches
            learner.wait_until(lambda _: self.is_over or self._leases.fill(), "other ranks have the last batches of the pass")
            if self._timeline != learner.timeline:
                self.open()
        return not self.is_over

    def give(self) -> Generator[list[Any], None, None]:
        """Yields the batches of each unit that this rank trains, and closes the pass."""
        learner, batches = self._learner, self._batches
        while self._wait_for_lease():
            with closing(batches.load(self._leases)) as units:
                for _, whole in units:
                    learner.begin_batch(self._leases.steps.popleft())
                    yield whole
                    self._end_batch()
                    if self.is_over or self._timeline != learner.timeline:
                        break
                    self._leases.fill(batches.depth * learner.processes)  # if the sampler has ended, the next one begins with enough
            if self._timeline != learner.timeline:
                self.open()
        if not learner.returning:
            self._settle()
        if self._needs_void():
            with closing(batches.load((None, self.number, index) for index in range(len(batches)))) as units:
                for _, whole in units:
                    learner.begin_batch(None, void=True)
                    yield whole
                    self._end_batch()
                    if learner.returning or not self._needs_void():
                        break
            learner.drop_gradients()
        self.close()

    def _end_batch(self) -> None:
        self._steps += self._learner.has_stepped
        self._learner.end_batch()

    def _needs_void(self) -> bool:
        """This rank may be the first in the next pass. Then its schedulers count, so it must know how they are called."""
        learner = self._learner
        return not self._steps or not learner.returning and self._steps < _VOID_STEPS_MAX and not learner.rates.knows_periods

    def _settle(self) -> None:
        learner = self._learner
        if not self._is_settled:
            learner.report_trained()
            if not self.is_over:
                learner.coordinator.end_pass(self.number)
            learner.wait_until(lambda _: self.is_over, "the coordinator has not ended the pass")
            learner.require_timeline(self._timeline)
            learner.settle(request=False)
            self._is_settled = True

    def close(self) -> None:
        """Ends the pass for all ranks, unless it is over. The model becomes the common one."""
        learner = self._learner
        if self.is_closed:
            return
        self.is_closed = True
        learner.leave_batch()
        self._batches.end_pass()
        if learner.returning:
            learner.drop_gradients()
        else:
            self._settle()
        learner.write_model()
        learner.rates.release(self.progress)
        if learner.returning and learner.note and self._variables is not None:
            learner.repeat_pass(learner.note)
