"""One exchange: the batches at which its fragments leave the model and return to it.

These batches are fixed, so the speed of the network changes no bit. But if Nexus chooses the cycles, a result
may return earlier. A rank has two buffers: one fragment is prepared and sent while the result of another arrives.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Collection
from concurrent.futures import Future
from typing import NamedTuple

from nexus.torch.core.exchange import Fragment, LinkWatch, MergeRule, Push, outliers
from nexus.torch.core.state import finished
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.fixed.sync_header import HeaderTable, SyncHeaders

#: If the first result is due within so many batches, a rank waits for the notes, and does not lose a batch of these.
_SHORT = 4


class Timing(NamedTuple):
    """When the fragments of an exchange travel, in batches after its beginning."""

    overlap: int = 0  # from the leaving of the first fragment to the return of the last one
    delay: int = 0  # before the first fragment leaves
    is_eager: bool = False  # the model gets a result as soon as that has arrived


class Event(NamedTuple):
    batch: int  # after the beginning of the exchange
    leaves: bool
    fragment: int


def plan(fragments: int, overlap: int) -> list[Event]:
    """Divides the overlap into slots. A fragment leaves at the beginning of its slot, and returns two slots later."""
    return [
        Event(slot * overlap // (fragments + 1), leaves, fragment)
        for slot in range(fragments + 2)
        for leaves, fragment in ((False, slot - 2), (True, slot))
        if 0 <= fragment < fragments
    ]


def busy_seconds(spans: list[tuple[float, float]]) -> float:
    """Returns for how long at least one of the spans lasted."""
    total = reached = 0.0
    for began, ended in sorted(spans):
        total += max(ended - max(began, reached), 0.0)
        reached = max(reached, ended)
    return total


class Transfer:
    """An exchange on its way.

    codec: returns that of an exchange with these notes.
    notes: the board on which they are on their way, or the notes of an exchange that is repeated.
    merged: fragments whose base has the result already. result: has all results, of a cycle from the log.
    is_lost: the rank has no model, and takes part with weight 0.
    """

    def __init__(
        self,
        base: BaseParameters,
        rank: int,
        timing: Timing,
        codec: Callable[[SyncHeaders], str],
        notes: HeaderTable | SyncHeaders,
        check: Callable[[SyncHeaders], None],
        merged: Collection[Fragment] = (),
        result: CycleResult | None = None,
        is_lost: bool = False,
        watch: LinkWatch | None = None,
    ):
        self._base, self._rank, self.timing, self._codec = base, rank, timing, codec
        self._source, self._check, self._watch = notes, check, watch
        self._merged, self.result, self._is_lost = base.travelling if result else merged, result, is_lost
        trained, buffers = base.fragments.trained, base.fragments.buffers
        events = [
            (0, True, buffers),
            *((batch, leaves, trained[number]) for batch, leaves, number in plan(len(trained), timing.overlap)),
        ]
        # Running statistics change within a few steps, so an eager rank takes them before the first fragment.
        place = next(at for at, (_, leaves, _) in enumerate(events) if not leaves)
        if timing.is_eager:
            events.insert(place, (events[place][0], False, buffers))
        else:
            events.append((timing.overlap, False, buffers))
        self._events = deque(
            (timing.delay + batch, leaves, fragment) for batch, leaves, fragment in events if len(fragment.base)
        )
        self._notes: SyncHeaders | None = None
        self._pushes: dict[Fragment, Push] = {}
        self._began = time.perf_counter()
        self._spans: list[tuple[float, float]] = []
        self._equal: list[Future[bool]] = []  # whether the model had what was sent

    @property
    def is_common(self) -> bool:
        """Whether the model has the results, and nothing else."""
        return all(one.result() for one in self._equal)

    @property
    def notes(self) -> SyncHeaders:
        """Waits for them."""
        if not self._notes:
            self._notes = self._source if isinstance(self._source, SyncHeaders) else self._source.wait()
            self._check(self._notes)
        return self._notes

    @property
    def seconds(self) -> float:
        """How long the exchange has taken, without the pauses between its fragments. 0 if it was repeated."""
        if isinstance(self._source, SyncHeaders):
            return 0.0
        return busy_seconds(self._spans) if self._spans else time.perf_counter() - self._began

    def advance(self, batches: int, hurry: bool, applies: bool, replaces: bool = False) -> bool:
        """Does what is due. Returns whether the exchange has ended. replaces: the model becomes the result, without
        what encoding has lost."""
        while self._events and (hurry or self._is_due(batches)):
            _, leaves, fragment = self._events.popleft()
            if leaves:
                self._pushes[fragment] = self._take(fragment)
                self._send(wait=False)
            else:
                self._send(wait=True)
                self._receive(fragment, applies, replaces, has_trained=batches > 0)
        due = next((batch for batch, leaves, _ in self._events if not leaves), 0)
        self._send(wait=due - batches < _SHORT)
        return not self._events

    def _is_due(self, batches: int) -> bool:
        """Fragments never leave early: a restarted rank must know which of its steps they have carried."""
        batch, leaves, fragment = self._events[0]
        if batch <= batches:
            return True
        if leaves or not self.timing.is_eager:
            return False
        push = self._pushes[fragment]
        return push.has_started and push.done()

    def settle(self) -> None:
        """Waits until nothing writes into the base."""
        for push in self._pushes.values():
            push.wait()

    def _take(self, fragment: Fragment) -> Push:
        fragments, has_base = self._base.fragments, fragment not in self._merged
        if self._is_lost:
            return Push(fragments, fragment, lambda _: None, fragments.lend(fragment).copy_(fragment.base))
        return Push(fragments, fragment, lambda sent: outliers.check(fragments, fragment, sent, self._rank, has_base))

    @property
    def _rule(self) -> MergeRule:
        notes = self.notes
        is_exact = any(note.weights for note in notes.training.values())
        codec = "none" if is_exact else self._codec(notes)
        if codec == "top_k" and notes.first.is_closing:
            codec = "int8"
        if notes.is_set:
            return MergeRule(codec=codec)
        return MergeRule(notes.first.outer_lr, notes.first.outer_momentum, codec)

    def _send(self, wait: bool) -> None:
        """Sends the fragments that have left, as soon as the notes say how they are merged."""
        has_notes = isinstance(self._source, SyncHeaders) or self._source.done()
        if not wait and (not has_notes or self._base.is_giving):
            return
        _ = self.notes
        for push in self._pushes.values():
            if not push.has_started and push.fragment not in self._merged:
                self._base.send(push, self._rule, float(not self._is_lost), measures=self.timing.overlap > 0)

    def _receive(self, fragment: Fragment, applies: bool, replaces: bool, has_trained: bool) -> None:
        fragments, push = self._base.fragments, self._pushes.pop(fragment)
        push.wait()
        self._spans += [push.span] if push.span[1] else []
        if self._watch and push.has_started and fragment is not fragments.buffers:
            self._watch.note_arrival(push.seconds)
        push.check_result(self._rule)
        logged = self._base.select(self.result, fragment) if self.result else None
        if applies and not replaces:
            is_equal = fragments.apply(fragment, push.sent, logged, compares=not has_trained)
            self._equal.append(finished(False) if has_trained else is_equal)
            return
        fragments.release(fragment, push.sent)
        if applies:
            fragments.write(fragment, fragment.base if logged is None else logged)
        self._equal.append(finished(applies))
