"""The transfer of one exchange: the batches at which its fragments leave the model and return to it.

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
from nexus.torch.core.exchange.policy import FRAGMENTS_IN_FLIGHT
from nexus.torch.core.state import completed_future
from nexus.torch.fixed.base import BaseParameters
from nexus.torch.fixed.journal import CycleResult
from nexus.torch.fixed.sync_header import HeaderTable, SyncHeaders

#: If the next result is due in fewer batches than this, a rank waits for the sync headers and sends at once. Otherwise
#: the fragment would lose one of the few batches in which it can travel.
_URGENT_BATCHES = 4


class Timing(NamedTuple):
    """When the fragments of an exchange travel, in batches after the beginning of the exchange.

    Attributes:
        overlap: The batches from the departure of the first fragment to the return of the last fragment.
        delay: The batches before the first fragment leaves.
        is_eager: The model gets each result as soon as the result has arrived.
    """

    overlap: int = 0
    delay: int = 0
    is_eager: bool = False


class Event(NamedTuple):
    """The departure or the return of a fragment in the plan of a transfer."""

    batch: int  # Counted from the departure of the first fragment.
    leaves: bool  # False if the fragment returns.
    fragment: int  # The index of the fragment.


class _ScheduledEvent(NamedTuple):
    """The departure or the return of a fragment in a running transfer."""

    batch: int  # Counted from the beginning of the exchange.
    leaves: bool  # False if the fragment returns.
    fragment: Fragment


def plan_events(fragments: int, overlap: int) -> list[Event]:
    """Returns when each fragment leaves and returns, over ``overlap`` batches.

    The overlap is divided into slots. A fragment leaves at the beginning of its slot, and returns two slots later.
    """
    events = []
    for slot in range(fragments + FRAGMENTS_IN_FLIGHT):
        batch = slot * overlap // (fragments + 1)
        if slot >= FRAGMENTS_IN_FLIGHT:
            events.append(Event(batch, leaves=False, fragment=slot - FRAGMENTS_IN_FLIGHT))
        if slot < fragments:
            events.append(Event(batch, leaves=True, fragment=slot))
    return events


def _schedule_events(base: BaseParameters, timing: Timing) -> deque[_ScheduledEvent]:
    """Returns the events of all fragments that are not empty, the buffers included, in order."""
    trained = base.fragments.trained
    buffers = base.fragments.buffers
    events = [_ScheduledEvent(timing.delay, leaves=True, fragment=buffers)]
    for planned in plan_events(len(trained), timing.overlap):
        events.append(_ScheduledEvent(timing.delay + planned.batch, planned.leaves, trained[planned.fragment]))
    first_return = next(index for index, event in enumerate(events) if not event.leaves)
    if timing.is_eager:
        # Running statistics change within a few steps, so an eager rank takes the buffers before the first fragment.
        events.insert(first_return, _ScheduledEvent(events[first_return].batch, leaves=False, fragment=buffers))
    else:
        events.append(_ScheduledEvent(timing.delay + timing.overlap, leaves=False, fragment=buffers))
    return deque(event for event in events if len(event.fragment.base))


def busy_seconds(spans: list[tuple[float, float]]) -> float:
    """Returns the length of the union of these time spans, each of which is a beginning and an end."""
    total = 0.0
    covered_until = 0.0
    for began, ended in sorted(spans):
        total += max(ended - max(began, covered_until), 0.0)
        covered_until = max(covered_until, ended)
    return total


class Transfer:
    """Sends the fragments of one exchange to the aggregators, and applies the results between batches.

    Args:
        header_source: The table in which the sync headers are on their way, or the headers of a repeated exchange.
        check_headers: Runs before any fragment is sent, and may raise an error.
        merged: The fragments that are merged already, so that they are not sent.
        result: The result from the journal, in a replay. Then nothing is sent.
        is_lost: The rank has no model, so it sends the base with weight 0.
    """

    def __init__(
        self,
        base: BaseParameters,
        timing: Timing,
        find_codec: Callable[[SyncHeaders], str],
        header_source: HeaderTable | SyncHeaders,
        check_headers: Callable[[SyncHeaders], None],
        merged: Collection[Fragment] = (),
        result: CycleResult | None = None,
        is_lost: bool = False,
        link_watch: LinkWatch | None = None,
    ):
        self._base = base
        self.timing = timing
        self._find_codec = find_codec
        self._header_source = header_source
        self._check_headers = check_headers
        self._merged = base.nonempty_fragments if result else merged
        self.result = result
        self._is_lost = is_lost
        self._link_watch = link_watch
        self._events = _schedule_events(base, timing)
        self._headers: SyncHeaders | None = None
        self._pushes: dict[Fragment, Push] = {}
        self._began = time.perf_counter()
        # The times at which the merge of each fragment began and ended.
        self._merge_spans: list[tuple[float, float]] = []
        # For each fragment that has returned: whether the model has exactly its result.
        self._equals_result: list[Future[bool]] = []

    @property
    def is_common(self) -> bool:
        """Whether the model has exactly the result of this exchange, without any local update on top."""
        return all(is_equal.result() for is_equal in self._equals_result)

    def wait_for_headers(self) -> SyncHeaders:
        """Returns the sync headers of all ranks for this exchange. The first call waits, and checks them."""
        if not self._headers:
            source = self._header_source
            self._headers = source if isinstance(source, SyncHeaders) else source.wait()
            self._check_headers(self._headers)
        return self._headers

    @property
    def seconds(self) -> float:
        """How long the exchange has taken, without the pauses between its fragments. 0 if it was repeated."""
        if isinstance(self._header_source, SyncHeaders):
            return 0.0
        if self._merge_spans:
            return busy_seconds(self._merge_spans)
        return time.perf_counter() - self._began

    def advance(self, batches: int, wait: bool, apply_results: bool, overwrite: bool = False) -> bool:
        """Sends and receives the fragments that are due, as in ``Exchange.advance``. Returns whether all are back.

        With ``overwrite``, the model becomes exactly the result, and does not keep what the codec has left out.
        """
        while self._events and (wait or self._is_next_event_due(batches)):
            event = self._events.popleft()
            if event.leaves:
                self._pushes[event.fragment] = self._prepare_push(event.fragment)
                self._send_prepared(wait=False)
            else:
                self._send_prepared(wait=True)
                self._receive(event.fragment, apply_results, overwrite, has_trained=batches > 0)
        next_return = next((event.batch for event in self._events if not event.leaves), 0)
        self._send_prepared(wait=next_return - batches < _URGENT_BATCHES)
        return not self._events

    def _is_next_event_due(self, batches: int) -> bool:
        """Returns whether it is time to send or receive the next fragment.

        Fragments never leave early, because a restarted rank must know which of its steps they have carried.
        """
        event = self._events[0]
        if event.batch <= batches:
            return True
        if event.leaves or not self.timing.is_eager:
            return False
        push = self._pushes[event.fragment]
        return push.has_started and push.done()

    def wait_for_pushes(self) -> None:
        """Waits for the merges that have started, so that the base stops changing."""
        for push in self._pushes.values():
            push.wait()

    def _prepare_push(self, fragment: Fragment) -> Push:
        """Copies a fragment out of the model and starts to check it for outliers. Does not send it yet."""
        fragments = self._base.fragments
        if self._is_lost:
            return Push(fragments, fragment, lambda _: None, fragments.acquire_buffer(fragment).copy_(fragment.base))
        has_old_base = fragment not in self._merged
        return Push(
            fragments, fragment, lambda sent: outliers.check(fragments, fragment, sent, self._base.rank, has_old_base)
        )

    def _find_merge_rule(self) -> MergeRule:
        """Returns the outer optimizer and the codec with which the aggregators merge, as the sync headers decide."""
        headers = self.wait_for_headers()
        leader_header = headers.leader_header
        # Weights that the scripts have loaded into the common model must arrive exactly.
        must_be_exact = any(header.weights for header in headers.training.values())
        codec = "none" if must_be_exact else self._find_codec(headers)
        if codec == "top_k" and leader_header.is_closing:
            # A closing exchange overwrites the model, so all that top_k leaves out would be lost.
            codec = "int8"
        if headers.is_set:
            # The plain mean, because an outer step would damage weights that a script has set.
            return MergeRule(codec=codec)
        return MergeRule(leader_header.outer_lr, leader_header.outer_momentum, codec)

    def _send_prepared(self, wait: bool) -> None:
        """Starts the prepared pushes. Without ``wait``, only if the sync headers and the first model have arrived."""
        has_headers = isinstance(self._header_source, SyncHeaders) or self._header_source.done()
        if not wait and (not has_headers or self._base.is_uploading):
            return
        self.wait_for_headers()
        weight = 0.0 if self._is_lost else 1.0
        for push in self._pushes.values():
            if not push.has_started and push.fragment not in self._merged:
                self._base.send(push, self._find_merge_rule(), weight, is_timed=self.timing.overlap > 0)

    def _receive(self, fragment: Fragment, apply_results: bool, overwrite: bool, has_trained: bool) -> None:
        """Waits for the result of a fragment. If the rank ``has_trained`` meanwhile, the model cannot equal it."""
        fragments = self._base.fragments
        push = self._pushes.pop(fragment)
        push.wait()
        _, merge_ended = push.merge_times
        if merge_ended:
            self._merge_spans.append(push.merge_times)
        if self._link_watch and push.has_started and fragment is not fragments.buffers:
            self._link_watch.record_round_trip(push.seconds)
        push.check_result(self._find_merge_rule())
        replayed = self._base.slice_result(self.result, fragment) if self.result else None
        if apply_results and not overwrite:
            is_equal = fragments.apply(fragment, push.sent, replayed, compares=not has_trained)
            self._equals_result.append(completed_future(False) if has_trained else is_equal)
            return
        fragments.release_buffer(fragment, push.sent)
        if apply_results:
            fragments.write(fragment, fragment.base if replayed is None else replayed)
        self._equals_result.append(completed_future(apply_results))
