"""The rule by which release 0.4.0 has chosen its cycles. A rank needs it to replay a journal of that release."""

from __future__ import annotations

import math

from nexus.torch.core.exchange import Measurements

#: The possible sync intervals after the start of a training, in steps.
_INTERVALS = (20, 30, 50, 70, 100, 150, 200, 300, 500)
#: Ranks wait for their exchanges if that takes at most this share of an interval of at most so many steps.
_WAITING_SHARE_MAX = 0.05
_WAITING_INTERVAL_MAX = 50
#: Otherwise the exchanges run in the background, and take at most this share of the interval.
_BACKGROUND_SHARE_MAX = 0.25
#: The overlap is at least so many times as long as an exchange.
_OVERLAP_MARGIN = 1.5
#: At the start, the interval grows by one step for every so many trained steps.
_START_GROWTH_STEPS = 50
#: At the start, the ranks wait for at most this share of the time.
_START_WAITING_SHARE_MAX = 0.2
#: The start ends when its interval reaches so many steps.
_START_INTERVAL_MAX = 30
#: An interval is at most so many times as long as the training so far.
_LEAP_MAX = 4
#: On a slow link, an interval is at least so many times as long as an exchange.
_SLOW_INTERVAL_MARGIN = 1.1
#: On a slow link, the overlap is at least so many times as long as an exchange, up to one step for each slot.
_SLOW_OVERLAP_MARGIN = 1.75
#: On a slow link, a fragment travels for at most this share of the interval.
_TRAVEL_SHARE_MAX = 1 / 3


def _choose_steady_cycle(exchange_steps: float, fragments: int) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, after the start of a training.

    If exchanges are cheap, the ranks wait for them and the overlap is 0. Otherwise exchanges run in the background.
    """
    for interval in _INTERVALS:
        if interval <= _WAITING_INTERVAL_MAX and exchange_steps <= _WAITING_SHARE_MAX * interval:
            return interval, 0
    long_enough = [interval for interval in _INTERVALS if exchange_steps <= _BACKGROUND_SHARE_MAX * interval]
    interval = min(long_enough, default=_INTERVALS[-1])
    overlap_min = fragments // 2 + 1  # Two fragments travel at a time.
    return interval, max(math.ceil(_OVERLAP_MARGIN * exchange_steps), overlap_min)


def _choose_slow_cycle(exchange_steps: float, measurements: Measurements) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, on a slow link.

    There the exchanges follow each other almost without a pause.
    """
    slots = measurements.fragments + 1
    # With fewer steps than slots, some pairs of fragments must return within one step.
    overlap_min = max(math.ceil(slots / 2), min(math.ceil(_SLOW_OVERLAP_MARGIN * exchange_steps), slots))
    travel_steps = 2 * exchange_steps / slots
    interval_for_link = math.ceil(max(_SLOW_INTERVAL_MARGIN * exchange_steps + 1, travel_steps / _TRAVEL_SHARE_MAX))
    interval_for_age = min(int(measurements.steps / _START_GROWTH_STEPS), _INTERVALS[0])
    interval = max(interval_for_link, overlap_min + 1, interval_for_age)

    # The last cycle ends with the training, so that the ranks wait for only one exchange there.
    remaining_steps = measurements.total - measurements.steps
    remaining_cycles = int(remaining_steps / interval + _SLOW_INTERVAL_MARGIN - 1)
    if remaining_cycles > 0:
        interval = round(remaining_steps / remaining_cycles)
    overlap = max(math.ceil(_OVERLAP_MARGIN * exchange_steps), overlap_min)
    return min(interval, _INTERVALS[-1]), overlap


def choose_cycle(overlap: int | None, measurements: Measurements, is_slow: bool) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, if the script gives no ``every``.

    ``overlap`` is the script's argument.
    """
    exchange_steps = measurements.exchange_seconds / measurements.step_seconds if measurements.step_seconds else 0
    if is_slow:
        return _choose_slow_cycle(exchange_steps, measurements)
    steady_interval, steady_overlap = _choose_steady_cycle(exchange_steps, measurements.fragments)
    if overlap:  # The script does not want to wait.
        return steady_interval, overlap

    # A training starts with short intervals, and waits for its exchanges until it has reached the steady interval.
    interval_for_age = int(measurements.steps / _START_GROWTH_STEPS)
    interval_for_waiting = math.ceil(exchange_steps / _START_WAITING_SHARE_MAX - exchange_steps)
    start_interval = max(interval_for_age, interval_for_waiting)
    interval = min(steady_interval, int(_LEAP_MAX * measurements.steps))
    if start_interval < _START_INTERVAL_MAX:
        interval = min(interval, start_interval)
    if interval == steady_interval and overlap is None:
        return interval, steady_overlap
    return max(interval, 1), 0
