"""Tells the user what the policy has chosen, and if the link is so slow that further machines gain nothing.

On such a link one exchange can take an hour. So the estimate comes from the link's rate, or the first fragments.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache

from nexus.group import FLOAT32_BYTES, Group
from nexus.torch.core.exchange.policy import (
    CODEC_SHARES,
    FRAGMENTS_IN_FLIGHT,
    MODEL_COPIES,
    Choice,
    Measurements,
    Overrides,
    choose,
    estimate_cost,
    estimate_gain,
    full_momentum,
)
from nexus.torch.core.rank import log

_RECENT_FRAGMENTS = 6  # An estimate uses the times of so many fragments.
_NOTICE_S = 20.0  # The user gets an estimate if the first model travels for longer than this.
_ASSUMED_EXCHANGES = 20  # A training of unknown length has time for so many.
# A fragment that travels alone makes an exchange look twice as fast. A still smaller share of the calculated time means
# that the link has become faster than its last known rate.
_OUTDATED_RATE_SHARE = 0.25
_SLOW_SECONDS = 5  # A shorter exchange may be due to a busy machine, and gets no warning.
_SIMILAR_INTERVAL_FACTOR = 4  # A smaller change of the sync interval is not logged.
_REMEDIES = (
    "train fewer parameters, as with LoRA; make longer steps, with larger batches or accumulated gradients; "
    "train for longer; or use machines with a faster uplink"
)


def format_duration(seconds: float) -> str:
    """Formats a duration in milliseconds if it is below a second, and otherwise in seconds."""
    return f"{seconds * 1000:.3g} ms" if seconds < 0.999 else f"{seconds:.1f} s"


def _is_similar(choice: Choice, previous: Choice, measurements: Measurements) -> bool:
    """Returns whether a choice is too close to the previous one to be logged."""
    factor = _SIMILAR_INTERVAL_FACTOR
    has_similar_interval = previous.every / factor < choice.every < previous.every * factor
    begins_to_overlap = previous.overlap <= 0 and choice.overlap != 0
    reaches_full_momentum = previous.outer_momentum < full_momentum(measurements) <= choice.outer_momentum
    return (
        has_similar_interval and choice.codec == previous.codec and not begins_to_overlap and not reaches_full_momentum
    )


class ChoiceLog:
    """A writer of log lines about the policy's choices. It skips a choice that is like the last described choice."""

    def __init__(self, overrides: Overrides):
        self._overrides = overrides
        self._last_described: Choice | None = None

    def describe(self, choice: Choice, measurements: Measurements) -> str | None:
        """Returns a log line, or None if the times are not measured yet or the choice is like the last one."""
        step_seconds = measurements.step_seconds
        are_times_known = step_seconds and (measurements.exchange_seconds or measurements.is_link_slow)
        if not are_times_known:
            return None
        if self._last_described and _is_similar(choice, self._last_described, measurements):
            return None
        self._last_described = choice
        exchange_seconds = measurements.exchange_seconds or estimate_cost(self._overrides, measurements) * step_seconds
        how_often = "after each step" if choice.every == 1 else f"every {choice.every} steps"
        since = "" if self._overrides.every else f"from step {measurements.steps:.0f} "
        link = " over a slow link" if measurements.is_link_slow else ""
        waiting_share = exchange_seconds / (exchange_seconds + choice.every * step_seconds)
        waiting = ", in the background" if choice.overlap else f" ({waiting_share:.1%} of the time)"
        return (
            f"a step takes {format_duration(step_seconds)} and an exchange {format_duration(exchange_seconds)}; "
            f"{since}the ranks exchange {how_often}{link}{waiting}, with codec {choice.codec}, "
            f"outer rate {choice.outer_lr:.2g} and momentum {choice.outer_momentum:.2g}"
        )


def log_skipped_exchange() -> None:
    log.info(
        "the ranks leave out the last exchange, because the link is slow and the learning rate has decayed. "
        "The final model is that of the previous exchange"
    )


@cache
def log_lagging_test() -> None:
    """Logs, once, that a test sees the model of the last exchange, because a new exchange would take too long."""
    log.info(
        "the link is slow, so the ranks do not wait for an exchange before a test. The test sees the model of the "
        "last exchange. Each rank then trains on from its own weights"
    )


def log_lagging_end() -> None:
    log.info(
        "the script has ended before its schedule. The final model is the model of the last exchange, which the "
        "script has tested. It lacks the later steps"
    )


def _with_automatic_cycle(overrides: Overrides) -> Overrides:
    return replace(overrides, every=None, overlap=None)


def _count_sent_models(overrides: Overrides, measurements: Measurements, served_share: float) -> float:
    """Returns what a home sends in an exchange, as a multiple of the model in float32."""
    return CODEC_SHARES[choose(overrides, measurements).codec] * (MODEL_COPIES if 0 < served_share < 1 else 1)


def estimate_speed_up(overrides: Overrides, measurements: Measurements, served_share: float) -> float:
    """Returns how many times sooner than one machine the ranks will probably reach a loss, or 0 if that is not known.

    ``served_share`` is the share of the model that the aggregators on this rank's worker serve. The ranks learn more
    from a step than one machine does, but only if the training has time for many exchanges. They also wait: for late
    exchanges, for the last one, and for the upload of the final model.
    """
    if measurements.ranks < 2 or not measurements.step_seconds:
        return 0
    # If one worker serves the whole model, it has the best link, and the final model crosses no slow uplink.
    home_share = served_share if served_share < 1 else 0
    sent_models = _count_sent_models(overrides, measurements, served_share)
    seconds = measurements.exchange_seconds
    if measurements.link_rate and served_share < 1:  # The measured time may include the first model, or a late rank.
        seconds = min(seconds, sent_models * measurements.float32_seconds)
    cost = seconds / measurements.step_seconds
    if not cost:
        return 0

    total = measurements.total or _ASSUMED_EXCHANGES * cost
    gain = estimate_gain(measurements.ranks, total / cost)

    steady = replace(measurements, steps=cost, total=0, epoch_end=0, link_rate=0, exchange_seconds=seconds)
    choice = choose(overrides, steady)
    waiting_steps = total / choice.every * max(cost - choice.overlap, 0)
    ending_steps = cost + home_share * cost / sent_models
    return gain * total / (total + waiting_steps + ending_steps)


def explain_slow_link(overrides: Overrides, measurements: Measurements, served_share: float) -> str | None:
    """Returns a warning if one machine would probably be done sooner, or else None."""
    if not 0 < estimate_speed_up(overrides, measurements, served_share) < 1:
        return None
    if estimate_speed_up(_with_automatic_cycle(overrides), measurements, served_share) >= 1:
        remedy = "remove every and overlap from the call of diloco"
    elif 0 < served_share < 1:
        remedy = f"start a worker beside the master, on a fast link; {_REMEDIES}"
    else:
        remedy = _REMEDIES
    exchange_steps = measurements.exchange_seconds / measurements.step_seconds
    length = f", and the training has {measurements.total:,.0f}" if measurements.total else ""
    return (
        "the link is too slow to gain from further machines: one machine would probably be done sooner. An exchange "
        f"takes {format_duration(measurements.exchange_seconds)}, as long as {exchange_steps:,.0f} steps{length}. "
        f"What helps: {remedy}"
    )


@contextmanager
def warn_if_first_model_is_slow(group: Group, elements: int) -> Iterator[None]:
    """Surrounds the transfer of the first model to the ranks, and warns the user if the transfer takes long.

    No step is measured yet, so the estimate comes from the rate of the link and the model's number of ``elements``.
    """

    def warn() -> None:
        """Logs how long the first model and each later exchange will take, if the rate of the link is known."""
        bytes_per_second = group.link_rate
        if not bytes_per_second:
            return
        seconds = MODEL_COPIES * FLOAT32_BYTES * elements / bytes_per_second
        megabytes = elements * 4e-6
        megabits_per_second = bytes_per_second * 8e-6
        log.warning(
            "the first model travels unencoded: %.0f MB at %.3g Mbit/s take up to %.0f min, and each later "
            "exchange at least %s. Further machines gain little if the training takes less than %.0f min. "
            "What helps: %s",
            megabytes,
            megabits_per_second,
            max(seconds / 60, 1),
            format_duration(seconds * CODEC_SHARES["int2"]),
            max(2 * seconds / 60, 1),
            _REMEDIES,
        )

    timer = threading.Timer(_NOTICE_S, warn)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


class LinkWatch:
    """A monitor of the fragments' round trips, which finds out whether the link is too slow for further machines.

    The log gets one warning. ``nexus job show`` gets each estimate, so its warning ends when the link has recovered.
    """

    def __init__(
        self,
        group: Group,
        overrides: Overrides,
        read_measurements: Callable[[], Measurements | None],
        warn: Callable[[str], None] | None = None,
    ):
        """``read_measurements`` returns None if this rank cannot judge the links of the group.

        ``warn`` gets the warning of each estimate, and chooses the one to log. By default that is the first.
        """
        self._warn = warn or self._warn_once
        self._group = group
        self._overrides = overrides
        self._read_measurements = read_measurements
        self._round_trips_s: deque[float] = deque(maxlen=_RECENT_FRAGMENTS)
        self._has_warned = False
        self._speed_up = 0.0  # As reported last.

    def _warn_once(self, warning: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("%s", warning)

    def _time_exchange(self, measurements: Measurements) -> float:
        """Returns the seconds of an exchange, or 0 if they are not known. The rate of a slow link tells them best."""
        measured = 0.0
        if len(self._round_trips_s) >= max(min(measurements.fragments, _RECENT_FRAGMENTS), 2):
            # Slower fragments have opened connections, were not encoded yet, or have waited for a rank.
            measured = min(self._round_trips_s) * max(measurements.fragments / FRAGMENTS_IN_FLIGHT, 1)
        if not measurements.is_link_slow or (served_share := self._group.served_share) == 1:
            return measured
        calculated = _count_sent_models(self._overrides, measurements, served_share) * measurements.float32_seconds
        return measured if 0 < measured < _OUTDATED_RATE_SHARE * calculated else calculated

    def record_round_trip(self, seconds: float) -> None:
        """Records how long a fragment took to be merged and return."""
        self._round_trips_s.append(seconds)
        self.update()

    def update(self) -> None:
        """Estimates the speed-up anew. The measurements must not have the low estimate of a step of the warm-up."""
        speed_up = 0.0
        measurements = self._read_measurements()
        if measurements and self._round_trips_s:  # The rate may have changed in a long cycle.
            measurements = replace(measurements, link_rate=self._group.link_rate or measurements.link_rate)
        if measurements and (seconds := self._time_exchange(measurements)) >= _SLOW_SECONDS:
            measurements = replace(measurements, exchange_seconds=seconds)
            served_share = self._group.served_share
            speed_up = estimate_speed_up(_with_automatic_cycle(self._overrides), measurements, served_share)
            if warning := explain_slow_link(self._overrides, measurements, served_share):
                self._warn(warning)
        if speed_up != self._speed_up:
            self._speed_up = speed_up
            self._group.note_speed_up(speed_up)
