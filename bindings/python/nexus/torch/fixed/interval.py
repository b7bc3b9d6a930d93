"""The sync interval of a fixed job: asks the policy for the length and the settings of each cycle."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from nexus.torch.core.exchange import Choice, ChoiceLog, Measurements, Overrides, policy
from nexus.torch.core.state import Record
from nexus.torch.fixed.exchange import InnerOptimizer
from nexus.torch.fixed.sync_header import SyncHeaders
from nexus.torch.fixed.transfer import Timing
from nexus.torch.legacy import cycles as legacy_cycles

#: The policy gets the median of the times in this many cycles.
_SMOOTHED_CYCLES = 5


@dataclass
class _SavedInterval(Record):
    """The state of a :class:`SyncInterval` in a snapshot. Its tuples are stored, so they are plain tuples."""

    choice: tuple[Any, ...]
    batches: int
    times: list[tuple[float, float]]
    recent: list[int] | None = None
    skipped: tuple[int, int] = (0, 0)
    is_slow: bool = False
    # The attributes ``_lag_steps``, ``_total_batches`` and ``_last_evaluation``.
    lag: tuple[int, float, int] = (0, 0.0, 0)


def _encode_choice(choice: Choice) -> tuple[Any, ...]:
    """Returns the part of the policy's settings that a snapshot stores: interval, overlap and outer optimizer.

    The other fields follow from the next sync headers.
    """
    return choice.every, choice.overlap, choice.outer_lr, choice.outer_momentum


def make_interval_state(choice: Choice, batches: int) -> dict[str, Any]:
    """Returns the saved state of a sync interval that continues after ``batches`` batches, without measured times."""
    return _SavedInterval(_encode_choice(choice), batches, times=[]).to_dict()


def add_skipped_batches(state: dict[str, Any] | None, batches: int) -> dict[str, Any] | None:
    """Returns the saved state of a sync interval, moved on by batches whose updates no exchange will get."""
    if not state:
        return state
    saved = _SavedInterval.from_dict(state)
    return replace(saved, batches=saved.batches + batches).to_dict()


def resize_interval_state(state: dict[str, Any] | None, batches: int) -> dict[str, Any]:
    """Returns the state of the sync interval for a job that resumes a job of another size after ``batches`` batches.

    The new job keeps the last choice, if there is one, and measures its times anew.
    """
    if state:
        choice = Choice(*_SavedInterval.from_dict(state).choice)
    else:
        choice = Choice(every=1, overlap=0, outer_lr=1, outer_momentum=0)
    return make_interval_state(choice, batches)


class SyncInterval:
    """The current choice of how often the ranks exchange, with which overlap, and with which outer optimizer.

    The numbers of batches follow from the sync headers alone, so all ranks choose the same. For the outer optimizer,
    the choice of the leading rank counts.
    """

    def __init__(self, overrides: Overrides, measure_model: Callable[[], Measurements]):
        self.overrides = overrides
        self._measure_model = measure_model
        self._choice_log = ChoiceLog(overrides)
        self.choice = self._ask_policy(measure_model(), headers=None)
        self.is_fixed = overrides.every is not None
        # The batches before the last exchange.
        self.batches = 0
        # The seconds of a step and of an exchange, in each of the last cycles.
        self._times: list[tuple[float, float]] = []
        self._recent_cycle_batches: list[int] = []
        # The start and the stop of the range of batches in which an exchange is left out.
        self._skipped_bounds = (0, 0)
        # A rank had a slow link in the last sync headers.
        self._is_slow = False
        # These two belong to the last choice.
        self._lag_steps = 0
        self._total_batches = 0.0
        # The batches after which the script last had a common model.
        self._last_evaluation = 0

    @property
    def every(self) -> int:
        return self.choice.every

    @property
    def skipped(self) -> range:
        """The numbers of batches since the last exchange at which no exchange begins, as the training's end is near."""
        start, stop = self._skipped_bounds
        return range(start - self.batches, stop - self.batches)

    @property
    def state(self) -> dict[str, Any]:
        """The state for a snapshot, with which a restarted rank makes the same choices as the other ranks."""
        return _SavedInterval(
            choice=_encode_choice(self.choice),
            batches=self.batches,
            times=self._times,
            recent=self._recent_cycle_batches,
            skipped=self._skipped_bounds,
            is_slow=self._is_slow,
            lag=(self._lag_steps, self._total_batches, self._last_evaluation),
        ).to_dict()

    @state.setter
    def state(self, state: dict[str, Any]) -> None:
        """Restores the interval from a snapshot."""
        saved = _SavedInterval.from_dict(state)
        self.choice = Choice(*saved.choice)
        self.batches = saved.batches
        self._times = saved.times
        self._recent_cycle_batches = saved.recent or []
        self._skipped_bounds = saved.skipped
        self._is_slow = saved.is_slow
        self._lag_steps, self._total_batches, self._last_evaluation = saved.lag

    def record_evaluation(self, batches_since_exchange: int) -> bool:
        """Records that the script needs a common model. Returns whether the base is recent enough.

        A restarted rank may ask again at the same batch, and gets the same answer.
        """
        now = self.batches + batches_since_exchange
        previous = self._last_evaluation
        self._last_evaluation = now
        if now == previous:
            return True
        has_new_result = self.batches > previous
        return has_new_result and policy.may_lag(self._lag_steps, now - previous, self._total_batches - now)

    # ---- before the sync headers of an exchange ----

    def fit_outer_step(self, batches: int) -> tuple[float, float]:
        """Returns the outer learning rate and momentum, adapted to an exchange that comes after ``batches`` batches."""
        recent = [min(cycle_batches, self.every) for cycle_batches in self._recent_cycle_batches]
        return policy.fit_to_cycle(self.overrides, self.choice.outer_lr, self.choice.outer_momentum, batches, recent)

    def choose_first_outer_step(self, measurements: Measurements, batches: int) -> tuple[float, float]:
        """Returns the outer learning rate and momentum for an exchange of ``batches`` batches without earlier momentum.

        These values make the first step of Nesterov's method, and replace the momentum that the aggregators have.
        """
        if self.batches:
            rate = self.choice.outer_lr
            momentum = self.choice.outer_momentum
        else:
            rate, momentum = policy.choose_outer_step(self.overrides, measurements, batches)
        return rate * (1 + momentum), 0.0

    @property
    def awaits_headers(self) -> bool:
        """Whether an exchange waits for the sync headers to choose how long it overlaps steps.

        It does so at the start, and on a slow link. Otherwise the last chosen overlap holds, so that no rank waits
        for a later rank.
        """
        return self.overrides.is_cycle_automatic and (self._is_slow or not self._times)

    @property
    def timing(self) -> Timing:
        """The timing of an exchange that does not wait for the sync headers."""
        return Timing(self.choice.overlap, is_eager=self.overrides.is_cycle_automatic)

    # ---- with the sync headers ----

    def _times_including(self, headers: SyncHeaders) -> list[tuple[float, float]]:
        """Returns recent pairs of step time and exchange time, plus the pair in the ranks' ``headers`` if usable."""
        training_headers = headers.training.values()
        # The last rank to arrive does not wait for others, so the shortest time is that of the exchange itself.
        exchange_seconds = min(header.exchange_seconds for header in training_headers)
        if headers.is_slow and headers.uses_policy_of_0_4:
            return []
        if not exchange_seconds or len(training_headers) < self._measure_model().ranks:
            return self._times
        step_seconds = max(header.step_seconds for header in training_headers)
        return [*self._times, (step_seconds, exchange_seconds)][-_SMOOTHED_CYCLES:]

    def _measure_group(self, headers: SyncHeaders) -> Measurements:
        """Combines the sync headers of all ranks into the policy's measurements. The slowest rank and link count."""
        leader_header = headers.leader_header
        training_headers = headers.training.values()
        times = self._times_including(headers)
        step_seconds = max(header.step_seconds for header in training_headers)
        exchange_seconds = 0.0
        if times:
            step_seconds, exchange_seconds = (statistics.median(column) for column in zip(*times))
        elif headers.uses_policy_of_0_4:
            estimates = [header.exchange_seconds for header in training_headers if header.is_slow]
            exchange_seconds = min(estimates, default=0.0)
        model = self._measure_model()
        return replace(
            model,
            fragments=leader_header.fragments or model.fragments,
            steps=leader_header.batches + headers.delay,
            total=leader_header.total,
            epoch_end=leader_header.epoch_end,
            step_seconds=step_seconds,
            exchange_seconds=exchange_seconds,
            cores=min(header.cores for header in training_headers),
            link_rate=min((header.link_rate for header in training_headers if header.link_rate), default=0),
            rate_share=1 if headers.uses_policy_of_0_4 else max(header.rate_share for header in training_headers),
            period=leader_header.period or 1,
            limits_batches=not all(header.period for header in training_headers),
        )

    def _ask_policy(self, measurements: Measurements, headers: SyncHeaders | None) -> Choice:
        """Returns the policy's choice. In the replay of a journal of release 0.4.0, that release's rule chooses."""
        overrides = self.overrides
        if not headers or not headers.uses_policy_of_0_4:
            return policy.choose(overrides, measurements)
        if overrides.every is None:
            every, overlap = legacy_cycles.choose_cycle(overrides.overlap, measurements, headers.is_slow)
            overrides = replace(overrides, every=every, overlap=overlap)
        codec = "int2" if headers.is_slow and overrides.codec == "auto" else overrides.codec
        return replace(policy.choose(overrides, measurements), codec=codec)

    def find_codec(self, headers: SyncHeaders) -> str:
        """Returns the codec of the exchange with these sync headers.

        A rank that has lost its state must find the same codec, so the step times of earlier exchanges do not count.
        """
        step_seconds = max(header.step_seconds for header in headers.training.values())
        measurements = replace(self._measure_group(headers), step_seconds=step_seconds)
        affordable = policy.FINE_CODECS[: min(header.fine_codec for header in headers.training.values())]
        codec = self._ask_policy(measurements, headers).codec  # it may be "auto" in a replay of release 0.4.0
        return codec if codec == "auto" else max([codec, *affordable], key=policy.CODEC_SHARES.__getitem__)

    def find_timing(self, headers: SyncHeaders) -> Timing:
        """Returns the timing of an exchange that has waited for the sync headers."""
        if headers.uses_policy_of_0_4 and not headers.is_slow:
            return Timing(self.choice.overlap)
        overlap = self._ask_policy(self._measure_group(headers), headers).overlap
        return Timing(overlap, headers.delay, is_eager=not headers.uses_policy_of_0_4)

    def choose(self, headers: SyncHeaders, inner: InnerOptimizer, timing: Timing) -> str | None:
        """Chooses the next cycle after the exchange with these headers and this timing. Returns a log line, if any."""
        batches_per_step, inner_momentum = inner
        period = headers.leader_header.period or batches_per_step
        measurements = replace(self._measure_group(headers), period=period, inner_momentum=inner_momentum)
        choice = self._ask_policy(measurements, headers)
        # An eager rank may have ended the exchange early. It must not begin the next exchange before the last rank
        # can, or the ranks would make different numbers of exchanges.
        shortest_cycle = timing.overlap + 1 if timing.is_eager else 0
        self.choice = replace(choice, every=headers.delay + max(choice.every, shortest_cycle))
        self._times = self._times_including(headers)
        cycle_batches = max(headers.leader_header.batches - self.batches, 0)
        self._recent_cycle_batches = [*self._recent_cycle_batches, cycle_batches][-policy.RECENT_CYCLES :]
        last_batch = round(measurements.total)
        self._skipped_bounds = (last_batch - choice.last_steps + 1, last_batch + choice.last_steps)
        self._lag_steps = choice.lag_steps
        self._total_batches = measurements.total
        self.batches = headers.leader_header.batches
        self._is_slow = headers.is_slow
        return self._choice_log.describe(choice, measurements)
