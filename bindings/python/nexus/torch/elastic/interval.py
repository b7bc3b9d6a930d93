"""Asks the policy for each cycle of an elastic job, and proposes its choice to the coordinator."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from dataclasses import replace

from nexus import elastic
from nexus.elastic import Coordinator, Status
from nexus.torch.core.exchange import STEADY_STEPS, ChoiceLog, Measurements, Overrides, advice, policy
from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import TrainState
from nexus.torch.elastic.merger import Merger
from nexus.torch.elastic.step_counter import StepCounter

_FIRST_RESULTS = 1  # until a rank has more results, it corrects its proposal after each batch
_UNKNOWN_STEP_S = 0.2


class IntervalProposer:
    """The proposals of this rank. total: returns the batches of the whole training, if they are known."""

    def __init__(
        self,
        wishes: Overrides,
        coordinator: Coordinator,
        merger: Merger,
        tally: StepCounter,
        holders: TrainState,
        total: Callable[[], int | None],
    ):
        self._wishes, self._coordinator, self._merger = wishes, coordinator, merger
        self._tally, self._holders, self._total = tally, holders, total
        self._log = ChoiceLog(wishes)
        self.situation: Measurements | None = None  # of the last proposal
        self._cycle = -1  # of the last proposal
        self._last_batches = 0  # of the group: rounds so near to the end are empty
        self._has_skipped = False
        self._lag_batches = 0  # of the group; see ``policy.may_lag``
        self._seen: tuple[int, list[int]] = 0, list(merger.sends)  # when the script last had a common model

    def forget(self) -> None:
        """A timeline begins."""
        self._cycle, self._last_batches = -1, 0

    def _is_at_end(self, status: Status) -> bool:
        return self._last_batches > 0 and abs((self._total() or 0) - status.progress) < self._last_batches

    def may_lag(self, status: Status) -> bool:
        """Whether the model of the last rounds suffices for a test."""
        progress, sends = self._seen
        is_new = all(now > then for now, then in zip(self._merger.sends, sends))
        rest = (self._total() or 0) - status.progress
        return is_new and policy.may_lag(self._lag_batches, status.progress - progress, rest)

    def note_test(self, status: Status) -> None:
        """The script has got a common model."""
        self._seen = status.progress, list(self._merger.sends)

    def _describe(self, status: Status) -> Measurements:
        ranks = max(status.ranks, 1)
        processes = ranks * replica.size
        return self._merger.add_costs(
            Measurements(
                ranks,
                0,
                len(self._merger.sends),
                is_elastic=True,
                steps=status.progress / processes,
                total=(self._total() or 0) / processes,
                step_seconds=statistics.median(self._tally.seconds or [_UNKNOWN_STEP_S]),
                rate_share=self._holders.read_rate_share(),
                period=self._tally.period,
                inner_momentum=self._holders.momentum,
            )
        )

    def propose(self, status: Status) -> None:
        """Does that once in a cycle."""
        is_measuring = not self._wishes.every and (not status.cycle or self._merger.results <= _FIRST_RESULTS)
        if status.cycle == self._cycle and not is_measuring or self._is_at_end(status):
            return
        situation = self.situation = self._describe(status)
        choice = self._merger.choose(situation)
        if status.cycle != self._cycle:  # the rate at the last exchange counts
            self._cycle, self._last_batches = status.cycle, choice.last_steps * situation.ranks * replica.size
        self._lag_batches = choice.lag_steps * situation.ranks * replica.size
        # In longer cycles, a result that is one step late costs less than the wait for a slower rank.
        waits = self._wishes.every is None and not choice.overlap and choice.every < STEADY_STEPS
        self._coordinator.propose(elastic.Pace(choice.every, waits, choice.outer_lr, choice.outer_momentum))
        tells = status.is_leader and len(self._tally.seconds) >= policy.WARM_UP_STEPS
        if tells and (line := self._log.describe(replace(choice, overlap=0 if waits else 1), situation)):
            log.info("%s", line)

    def start_rounds(self, status: Status) -> None:
        """Sends the fragments of the open rounds."""
        is_at_end = self._is_at_end(status)
        if is_at_end and status.is_leader and not self._has_skipped:
            self._has_skipped = True
            advice.tell_of_skipped_exchange()
        self._merger.start(is_at_end)
