"""Asks the policy for the sync interval of each cycle of an elastic job, and proposes it to the coordinator."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from dataclasses import replace

from nexus import elastic
from nexus.elastic import Coordinator, Status
from nexus.torch.core.exchange import STEADY_STEPS, ChoiceLog, Measurements, Overrides, advice, policy
from nexus.torch.core.rank import log
from nexus.torch.core.state import TrainState
from nexus.torch.elastic.merger import Merger
from nexus.torch.elastic.roles import Plan
from nexus.torch.elastic.step_counter import StepCounter

#: Until a rank has finished more rounds than this, it corrects its proposal after each batch.
_MEASURING_ROUNDS = 1
#: A round in the background waits for the GPU at its start and at its end. So many steps then look too short.
#: The median of the steps is right only if they are fewer than half of a cycle.
_STEPS_HIDDEN_BY_ROUND = 2
#: The assumed time of a step, until a step is measured.
_UNKNOWN_STEP_S = 0.2


class IntervalProposer:
    """Makes this rank's proposals for the sync interval and the outer optimizer. All ranks make the same."""

    def __init__(
        self,
        overrides: Overrides,
        coordinator: Coordinator,
        merger: Merger,
        counter: StepCounter,
        train_state: TrainState,
        get_total: Callable[[], int | None],
    ):
        self._overrides = overrides
        self._coordinator = coordinator
        self._merger = merger
        self._counter = counter
        self._train_state = train_state
        self._get_total = get_total
        self._choice_log = ChoiceLog(overrides)
        self.rounds_hide_steps = True  # Most steps look too short, unless the rank waits for its GPU in each.
        self._proposed_cycle = -1
        self._final_batches = 0  # within so many batches of the group from the end, rounds send no data
        self._has_logged_skip = False
        self._max_lag_batches = 0  # in batches of the group; see ``policy.may_lag``
        # The progress and the merger's counts when the script last had the base.
        self._progress_at_last_test = 0
        self._send_counts_at_last_test = list(merger.send_counts)

    def reset(self) -> None:
        """Forgets the last proposed sync interval, because the rank has just joined or returned to a checkpoint."""
        self._proposed_cycle = -1
        self._final_batches = 0

    def _count_remaining_batches(self, status: Status) -> int:
        """Returns the batches until the end of the training. An unknown length counts as 0."""
        return (self._get_total() or 0) - self._counter.scale.to_own(status.progress)

    def _is_near_end(self, status: Status) -> bool:
        """Returns whether the training ends so soon that the policy skips the exchanges before the final one."""
        return self._final_batches > 0 and abs(self._count_remaining_batches(status)) < self._final_batches

    def may_lag(self, status: Status) -> bool:
        """Returns whether the policy accepts a lag, and each fragment was merged since the last test."""
        counts = zip(self._merger.send_counts, self._send_counts_at_last_test)
        is_new_model = all(current > at_last_test for current, at_last_test in counts)
        remaining_batches = self._count_remaining_batches(status)
        batches_since_test = self._counter.scale.to_own(status.progress - self._progress_at_last_test)
        return is_new_model and policy.may_lag(self._max_lag_batches, batches_since_test, remaining_batches)

    def record_test(self, status: Status) -> None:
        """Remembers for :meth:`may_lag` that the script has just got the base."""
        self._progress_at_last_test = status.progress
        self._send_counts_at_last_test = list(self._merger.send_counts)

    def _make_plan(self, status: Status) -> Plan:
        own = elastic.LinkClass(
            step_seconds=statistics.median(self._counter.batch_seconds or [_UNKNOWN_STEP_S]),
            step_size=self._counter.scale.units_per_step,
            period=self._counter.batches_per_update,
        )
        training = Measurements(
            max(status.ranks, 1),
            0,  # the merger adds the size of the model
            len(self._merger.send_counts),
            is_elastic=True,
            steps=status.progress,
            total=(self._get_total() or 0) * own.step_size,
            rate_share=self._train_state.read_rate_share(),
            inner_momentum=self._train_state.momentum,
        )
        return self._merger.make_plan(own, training)

    def propose(self, status: Status) -> None:
        """Proposes the policy's sync interval, outer learning rate and outer momentum to the coordinator.

        It does so once in a cycle, and at each call while the first measurements are still coming in.
        """
        chooses_interval = not self._overrides.every
        finished_rounds = sum(self._merger.send_counts) - self._merger.rounds_in_flight
        is_measuring = chooses_interval and (not status.cycle or finished_rounds <= _MEASURING_ROUNDS)
        is_new_cycle = status.cycle != self._proposed_cycle
        if not is_new_cycle and not is_measuring:
            return
        if self._is_near_end(status):
            return
        plan = self._make_plan(status)
        measurements, choice = plan.measurements, plan.choice
        own_batches_per_step = plan.batches_per_step / self._counter.scale.units_per_step
        if is_new_cycle:  # the rate at the last exchange counts
            self._proposed_cycle = status.cycle
            self._final_batches = round(choice.last_steps * own_batches_per_step)
        self._max_lag_batches = round(choice.lag_steps * own_batches_per_step)
        # In longer cycles, a result that is one step late costs less than the wait for a slower rank.
        ranks_wait = self._overrides.every is None and not choice.overlap and choice.every < STEADY_STEPS
        self.rounds_hide_steps = ranks_wait or choice.every <= 2 * _STEPS_HIDDEN_BY_ROUND
        every = max(round(choice.every * plan.step_size), 1)
        self._coordinator.propose(elastic.Pace(every, ranks_wait, choice.outer_lr, choice.outer_momentum))

        if status.is_leader and len(self._counter.batch_seconds) > policy.WARM_UP_STEPS:
            effective_choice = replace(choice, overlap=0 if ranks_wait else 1)
            if line := self._choice_log.describe(effective_choice, measurements):
                log.info("%s", line)

    def start_rounds(self, status: Status) -> None:
        """Starts the merges that the coordinator asks for. Near the end of the training, they carry no data."""
        is_near_end = self._is_near_end(status)
        if is_near_end and status.is_leader and not self._has_logged_skip:
            self._has_logged_skip = True
            advice.log_skipped_exchange()
        self._merger.start(is_empty=is_near_end)
