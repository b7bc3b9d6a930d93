"""Cuts the samples that the coordinator leases to this rank into the steps of its processes."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator

from nexus.elastic import Coordinator, Lease
from nexus.torch.core.rank import replica
from nexus.torch.elastic.units import Credit, Grid, Span


class LeaseQueue:
    """The samples that this rank has leased in an epoch, and that no loader has taken yet.

    Attributes:
        steps: For each step that a loader has taken and not given to the loop yet, the credits of each process.
        starts: For each of these its first sample, or 0 if it belongs to an earlier epoch.
    """

    def __init__(
        self, coordinator: Coordinator, epoch: int, units: Grid, step: int, on_skip: Callable[[list[Credit]], None]
    ):
        """A step of one process has ``step`` samples. Leases of other epochs are dropped.

        Args:
            on_skip: Gets the credits of each step that the loop has trained before its lease.
        """
        self._coordinator = coordinator
        self._epoch = epoch
        self._units = units
        self._step = step
        self._on_skip = on_skip
        self._spans: deque[tuple[Lease, Span]] = deque()
        self._queued_samples = 0
        self._trained_samples = 0  # at the beginning of the epoch, before they were leased
        self.steps: deque[list[list[Credit]]] = deque()
        self.starts: deque[int] = deque()

    def _count_samples(self, span: Span) -> int:
        """Returns the samples of a span. The last unit of the data counts as a whole one."""
        stop = self._units.pieces * self._units.size if span.stop == self._units.samples else span.stop
        return stop - span.start

    def _has_steps(self, count: int) -> bool:
        return self._queued_samples >= count * self._step

    def fill(self, steps: int = 1) -> bool:
        """Asks the coordinator for the samples of so many steps. Returns whether any sample is queued."""
        while not self._has_steps(steps) and (lease := self._coordinator.next_lease()):
            if lease.number == self._epoch:
                span = self._units.find_span(lease.origin, lease.start, lease.stop - lease.start)
                self._spans.append((lease, span))
                self._queued_samples += self._count_samples(span)
        return bool(self._spans)

    def _take(self, samples: int) -> tuple[list[Span], list[Credit]]:
        """Removes up to so many samples. A step ends with the data, as the last batch of a loader does."""
        spans: list[Span] = []
        credits = []
        while samples and self._spans:
            lease, queued = self._spans.popleft()
            span = queued._replace(stop=min(queued.start + samples, queued.stop))
            if span.stop < queued.stop:
                self._spans.appendleft((lease, queued._replace(start=span.stop)))
            self._queued_samples -= self._count_samples(span)
            credits.append(self._units.credit(lease, span))
            samples = 0 if span.stop == self._units.samples else samples - (span.stop - span.start)
            if spans and (spans[-1].epoch, spans[-1].stop) == (span.epoch, span.start):
                span = span._replace(start=spans.pop().start)
            spans.append(span)
        return spans, credits

    def skip_first_steps(self, count: int) -> None:
        """Counts the first steps of the epoch as trained, if the queue begins with them."""
        _, first = self._spans[0]
        if (first.epoch, first.start) == (self._epoch, 0):
            self._trained_samples = count * self._step
            self._fill_and_skip(1)

    def _fill_and_skip(self, steps: int) -> bool:
        """Does the same as :meth:`fill`, and removes the first samples if the loop has trained them already."""
        while self.fill(steps):
            _, first = self._spans[0]
            if first.epoch != self._epoch or first.start >= self._trained_samples:
                return True
            _, credits = self._take(min(min(first.stop, self._trained_samples) - first.start, self._step))
            self._on_skip(credits)
        return False

    def __iter__(self) -> Iterator[list[Span]]:
        """Yields the samples that this process must load for each step. Ends when no more are leased.

        Samples that do not fill a step of all processes wait for the next iterator, because more may come meanwhile.
        Only the first step of an iterator accepts too few: then some processes repeat the samples of others.
        """
        self.steps.clear()
        self.starts.clear()
        is_first = True
        while self._fill_and_skip(replica.size) and (is_first or self._has_steps(replica.size)):
            is_first = False
            taken = [self._take(self._step) for _ in range(replica.size) if self._spans]
            self.steps.append([credits for _, credits in taken])
            first = taken[0][0][0]
            self.starts.append(first.start if first.epoch == self._epoch else 0)
            spans, _ = taken[replica.process % len(taken)]
            yield spans
