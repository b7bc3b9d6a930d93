"""Lets the learning rate follow the progress of the group, as if one machine had trained all batches."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from nexus.torch.core.rank import log, replica
from nexus.torch.core.state import SavedRates, TrainState, last_step
from nexus.torch.core.state.schedules import count_steps, read_rates, write_rates
from nexus.torch.elastic.step_counter import StepCounter

#: The learning rate of a rank whose optimizer begins anew rises over so many steps.
WARM_UP_STEPS = 30
#: The warm-up takes at most this share of the training.
WARM_UP_SHARE = 0.1
#: The group may pass the end of a schedule without a warning by so many steps, plus a tenth of the schedule.
_TOLERATED_EXTRA_STEPS = 10
#: The best metrics of two ranks' plateau schedulers count as equal within this relative tolerance.
_METRIC_TOLERANCE = 0.01
#: A rank warns when these metrics have differed so often.
_DISAGREEMENTS_TO_WARN = 2


@dataclass
class _SchedulerCalls:
    """How a script calls ``step()`` of one scheduler.

    Attributes:
        gaps: How often each number of batches lay between two calls of one epoch.
        batches_at_last_call: This rank's count of batches at the last call, or None before the first call of the epoch.
        progress_at_last_call: The progress of the group at that call.
        counted_calls: The calls of this epoch whose batches were all trained for the first time.
        steps_done: The steps that the scheduler has really made in this epoch.
    """

    gaps: Counter[int] = field(default_factory=Counter)
    batches_at_last_call: int | None = None
    progress_at_last_call: int = 0
    counted_calls: int = 0
    steps_done: int = 0

    @property
    def period(self) -> int | None:
        """The most frequent number of batches between two calls. Others come from skipped steps and ends of epochs."""
        if not self.gaps:
            return None
        return max(self.gaps, key=lambda gap: (self.gaps[gap], gap))


class _WatchedScheduler(NamedTuple):
    """A scheduler whose steps during a batch are counted, and then undone."""

    scheduler: Any
    saved_state: dict[str, Any]  # before the batch
    start_step: int  # from which it runs during the batch

    @property
    def is_rewound(self) -> bool:
        """Whether the scheduler starts before its saved step, because it has reached the end of its schedule."""
        return self.start_step < count_steps(self.saved_state)


class _LoweredRate(NamedTuple):
    """The learning rate of a parameter group that the warm-up has lowered for one step."""

    optimizer: Any
    param_group: dict[str, Any]
    script_rate: Any
    lowered_rate: Any


def _is_plateau_scheduler(scheduler: Any) -> bool:
    """Returns whether a scheduler follows a metric instead of a step count, as ``ReduceLROnPlateau`` does."""
    return hasattr(scheduler, "patience")


class GroupLearningRates:
    """Keeps the schedulers of a script at the progress of the whole group, and warms up new optimizers.

    A call of ``step()`` within an epoch advances its scheduler to the group's progress. Calls with arguments, and calls
    between epochs, run as the script has written them.

    Attributes:
        scheduler_progress: The progress of the group to which the schedulers have been advanced.
    """

    def __init__(self, train_state: TrainState, counter: StepCounter, get_progress: Callable[[], int]):
        self._train_state = train_state
        self._counter = counter
        self._get_progress = get_progress
        self._calls: WeakKeyDictionary[Any, _SchedulerCalls] = WeakKeyDictionary()
        self._epoch_origin: int | None = None  # the progress at which the epoch began; None between epochs
        self._epoch_end: int | None = None  # the progress at which it ends, if that is known
        self._is_advancing = False  # this object steps a scheduler, and not the script
        self._has_warned_of_end = False
        self._has_compared_metrics = False
        self._metric_disagreements = 0
        self._warm_up_steps_done: dict[int, int] = {}  # by the id of the optimizer
        self._framework_total = 0  # the batches of the whole training, if a framework tells them
        self._lowered_rates: list[_LoweredRate] = []
        self.scheduler_progress = 0
        self._on_new_period: Callable[[], None] | None = None

    # ---- schedulers ----

    @property
    def schedulers(self) -> list[Any]:
        return self._train_state.schedulers

    @property
    def total(self) -> int | None:
        """The batches of the whole training, if a scheduler that steps within epochs tells them."""
        totals = [(last_step(scheduler) or 0) * (calls.period or 0) for scheduler, calls in self._calls.items()]
        return max(totals, default=0) or None

    @property
    def periods(self) -> list[int]:
        """For each scheduler, the batches between two calls within an epoch, or 0 if there were no such calls."""
        return [self._calls.get(scheduler, _SchedulerCalls()).period or 0 for scheduler in self.schedulers]

    @property
    def knows_periods(self) -> bool:
        """Whether the batches between two calls are known for each scheduler that the script has stepped this epoch."""
        return all(calls.gaps for calls in self._calls.values() if calls.batches_at_last_call is not None)

    def find_schedulers(self) -> None:
        """Looks for the schedulers that the script has now, and begins to track the new ones."""
        self._train_state.invalidate_search()
        for scheduler in self.schedulers:
            self._calls.setdefault(scheduler, _SchedulerCalls())

    def should_intercept(self, scheduler: Any) -> bool:
        """Returns whether the scheduler follows the group now. It must be tracked, and an epoch must be open."""
        return not self._is_advancing and self._epoch_origin is not None and scheduler in self._calls

    def step(self, scheduler: Any) -> None:
        """Counts one call of ``scheduler.step()``, and advances the scheduler to the progress of the group."""
        calls = self._calls[scheduler]
        batches = self._counter.batches
        new_batches = 1  # The first call of an epoch follows at least one batch.
        if calls.batches_at_last_call is not None:
            new_batches = batches - calls.batches_at_last_call
            former_period = calls.period
            if new_batches:
                calls.gaps[new_batches] += 1
            if self._on_new_period and calls.period != former_period:
                self._on_new_period()
        progress = self._get_progress()
        progress = min(progress, self._epoch_end or progress)  # the group may be in the next epoch already
        # Each batch adds to the progress only once. So if the progress grows by less, some batches were repeated.
        is_repeat = progress - calls.progress_at_last_call < new_batches
        calls.batches_at_last_call = batches
        calls.progress_at_last_call = progress
        if not self._counter.is_void and not is_repeat:
            calls.counted_calls += 1
        self._advance(scheduler, calls, progress)

    @contextmanager
    def step_freely(self) -> Iterator[None]:
        """Lets each call of a scheduler's ``step()`` run as it is written."""
        self._is_advancing = True
        try:
            yield
        finally:
            self._is_advancing = False

    def watch_periods(self, on_new_period: Callable[[], None] | None) -> None:
        """Calls a function whenever a call of ``step()`` has changed ``periods``, before the scheduler advances."""
        self._on_new_period = on_new_period

    def forget_steps(self) -> None:
        """Records that the schedulers have got their states from the beginning of the epoch again."""
        for calls in self._calls.values():
            calls.steps_done = 0

    def _advance(self, scheduler: Any, calls: _SchedulerCalls, progress: int) -> None:
        """Steps a scheduler as often as one machine would have done up to this progress of the group.

        The scheduler makes at least the steps that this rank's script has asked for. Only these steps may lead past the
        end of the schedule.
        """
        assert self._epoch_origin is not None
        group_steps = (progress - self._epoch_origin) // calls.period if calls.period else 0
        target_steps = max(calls.counted_calls, group_steps)
        end_step = last_step(scheduler)
        with self.step_freely():  # the scheduler may step other schedulers
            while calls.steps_done < target_steps:
                if end_step is not None and getattr(scheduler, "last_epoch", 0) >= end_step:
                    has_made_script_steps = calls.steps_done >= calls.counted_calls
                    fails_past_end = hasattr(scheduler, "total_steps")  # OneCycleLR
                    if has_made_script_steps or fails_past_end:
                        self._warn_if_far_past_end(scheduler, target_steps - calls.steps_done, end_step)
                        break
                scheduler.step()
                calls.steps_done += 1
        self.scheduler_progress = self._epoch_origin + calls.steps_done * (calls.period or 1)

    def _warn_if_far_past_end(self, scheduler: Any, extra_steps: int, end_step: int) -> None:
        """Warns once if the group has trained many more steps than the schedule has."""
        if extra_steps > _TOLERATED_EXTRA_STEPS + end_step // 10 and not self._has_warned_of_end:
            self._has_warned_of_end = True
            log.warning(
                "the ranks together have passed the %d steps of the %s. In an elastic job it must count the steps of "
                "all processes of all ranks, and a loop that ends after a number of steps must compare that with "
                "run.progress",
                end_step,
                type(scheduler).__name__,
            )

    def begin_epoch(self, origin: int, length: int | None = None) -> None:
        """Begins an epoch. ``origin`` is the progress to which the current state of the schedulers belongs."""
        self._epoch_origin = origin
        self._epoch_end = origin + length if length else None
        self.scheduler_progress = origin
        for calls in self._calls.values():
            calls.batches_at_last_call = None
            calls.progress_at_last_call = origin
            calls.counted_calls = 0
            calls.steps_done = 0

    def end_epoch(self, progress: int) -> None:
        """Ends an epoch: advances the schedulers that were stepped in it to its final progress, and lets them go."""
        if self._epoch_origin is not None:
            for scheduler, calls in list(self._calls.items()):
                if calls.batches_at_last_call is not None:
                    self._advance(scheduler, calls, progress)
        self._epoch_origin = None

    @contextmanager
    def step_with_group(self) -> Iterator[None]:
        """Surrounds a training step in a loop whose calls of ``scheduler.step()`` are not intercepted.

        The warm-up lowers the learning rates during the step. Afterwards, the steps that the script has made with its
        schedulers are undone, and the schedulers advance to the progress of the group instead.
        """
        rates_before = self.read()
        watched = self._watch_schedulers(rates_before)
        for optimizer in self._train_state.optimizers:
            self.lower_for_warm_up(optimizer)
        try:
            yield
        finally:
            call_counts = [count_steps(entry.scheduler.state_dict()) - entry.start_step for entry in watched]
            self.restore_after_step(self._counter.has_stepped)
            for entry, call_count in zip(watched, call_counts):
                if call_count > 0 or entry.is_rewound:
                    entry.scheduler.load_state_dict(entry.saved_state)
            if any(call_count > 0 for call_count in call_counts):
                write_rates(self._train_state, SavedRates(rates_before.groups))
            for entry, call_count in zip(watched, call_counts):
                for _ in range(call_count):
                    self.step(entry.scheduler)

    def _watch_schedulers(self, saved: SavedRates) -> list[_WatchedScheduler]:
        """Returns the schedulers that follow the group, each with its saved state.

        A scheduler at the end of its schedule is set back to the step before, because OneCycleLR refuses a step there.
        """
        watched = []
        for scheduler, state in zip(self.schedulers, saved.states):
            if not self.should_intercept(scheduler) or _is_plateau_scheduler(scheduler):
                continue
            start_step = count_steps(state)
            if end_step := last_step(scheduler):
                start_step = min(start_step, end_step - 1)
            watched.append(_WatchedScheduler(scheduler, state, start_step))
        for entry in watched:
            if entry.is_rewound:
                entry.scheduler.load_state_dict({**entry.saved_state, "last_epoch": entry.start_step})
        return watched

    # ---- what ranks tell each other ----

    def read(self) -> SavedRates:
        """Returns the learning rates of the optimizers and the states of the schedulers."""
        return read_rates(self._train_state)

    def write(self, saved: SavedRates) -> None:
        """Loads the learning rates and scheduler states that :meth:`read` has returned on another rank.

        If that rank has other classes of schedulers, this rank warns, and takes only the learning rates.
        """
        scheduler_classes = [type(scheduler).__name__ for scheduler in self.schedulers]
        if scheduler_classes == saved.scheduler_classes:
            self._warn_if_metrics_differ(saved.states)
            write_rates(self._train_state, saved)
            return
        log.warning(
            "this rank has the schedulers %s, and another one has %s, so their learning rates may differ: "
            "make the schedulers before the training loop",
            scheduler_classes,
            saved.scheduler_classes,
        )
        write_rates(self._train_state, SavedRates(saved.groups))

    def _warn_if_metrics_differ(self, other_states: list[dict[str, Any]]) -> None:
        """Warns once if this rank's plateau schedulers repeatedly have another best metric than another rank's."""
        differing = []
        for scheduler, other_state in zip(self.schedulers, other_states):
            if not (_is_plateau_scheduler(scheduler) and hasattr(scheduler, "best") and "best" in other_state):
                continue
            if not math.isclose(scheduler.best, other_state["best"], rel_tol=_METRIC_TOLERANCE):
                differing.append((scheduler.best, other_state["best"]))
        if not self._has_compared_metrics:  # a rank that comes late has other values at first
            self._has_compared_metrics = True
            return
        if not differing:
            return
        self._metric_disagreements += 1
        if self._metric_disagreements == _DISAGREEMENTS_TO_WARN:
            local_best, other_best = differing[0]
            log.warning(
                "the ranks give their scheduler different values, such as %.4g and %.4g, and the rate follows "
                "one of them. A rank trains only some batches of an epoch, so its sum divided by len(loader) "
                "depends on its speed: give the scheduler the result of a test of the model",
                local_best,
                other_best,
            )

    # ---- the warm-up ----

    def warm_up(self, total: int = 0) -> None:
        """Begins a warm-up of the learning rates: new optimizers would damage a trained model in their first steps."""
        self._framework_total = total
        self._warm_up_steps_done = {id(optimizer): 0 for optimizer in self._train_state.optimizers}

    def end_warm_up(self) -> None:
        """Cancels the warm-up, for optimizers that have got a saved state after all."""
        self._warm_up_steps_done = {}

    def lower_for_warm_up(self, optimizer: Any, share: float = 1, total: float = 0) -> None:
        """Scales the learning rates of an optimizer down for its next step, if it is in its linear warm-up.

        Args:
            share: The step gets at most this share of the rates.
            total: The batches of the whole training, if only the caller knows them.
        """
        next_step = self._warm_up_steps_done.get(id(optimizer), WARM_UP_STEPS) + 1
        if next_step < WARM_UP_STEPS:
            total_batches = self._framework_total or total or self.total or math.inf
            share = min(share, next_step / min(WARM_UP_STEPS, WARM_UP_SHARE * total_batches / replica.size))
        if share >= 1 or self._counter.is_void:
            return
        for group in optimizer.param_groups:
            script_rate = group.get("lr")
            if script_rate is not None:
                group["lr"] = script_rate * share
                self._lowered_rates.append(_LoweredRate(optimizer, group, script_rate, group["lr"]))

    def restore_after_step(self, has_stepped: bool) -> None:
        """Restores the learning rates that the warm-up has lowered for a step, unless the script has set others."""
        for optimizer, group, script_rate, lowered_rate in self._lowered_rates:
            if group["lr"] is lowered_rate:
                group["lr"] = script_rate
            if has_stepped and group is optimizer.param_groups[0] and id(optimizer) in self._warm_up_steps_done:
                self._warm_up_steps_done[id(optimizer)] += 1
        self._lowered_rates = []
