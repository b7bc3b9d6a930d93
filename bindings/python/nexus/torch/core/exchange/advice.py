"""Tells the user what the policy has chosen, and if the link is so slow that further machines gain nothing.

On such a link one exchange can take an hour. So the estimate comes from the first fragments.
"""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache

from nexus.group import Group
from nexus.torch.core.exchange.policy import CODEC_SHARES, Choice, Measurements, Overrides, choose, estimate_cost
from nexus.torch.core.rank import log

_TRAVELLING = 2  # fragments that share the link
_RECENT = 6  # fragments for an estimate
_COPIES = 2  # of the model that a worker sends in an exchange: one as a rank, and one as an aggregator
_NOTICE_S = 20.0
_EXCHANGES_MIN = 3  # a training that is shorter than these gains nothing
_SLOW_SECONDS = 5  # a shorter exchange may be due to a busy machine, and gets no warning
_REMEDIES = (
    "train fewer parameters, as with LoRA; make longer steps, with larger batches or accumulated gradients; "
    "or use machines with a faster uplink"
)


def format_duration(seconds: float) -> str:
    return f"{seconds * 1000:.3g} ms" if seconds < 0.999 else f"{seconds:.1f} s"


def _is_similar(choice: Choice, before: Choice, situation: Measurements) -> bool:
    full_momentum = 0.8 if situation.total else 0.7
    return (
        before.every / 4 < choice.every < before.every * 4
        and choice.codec == before.codec
        and (before.overlap > 0 or not choice.overlap)
        and not before.outer_momentum < full_momentum <= choice.outer_momentum
    )


class ChoiceLog:
    """Makes a line for each choice that differs enough from the last one with a line."""

    def __init__(self, wishes: Overrides):
        self._wishes = wishes
        self._described: Choice | None = None

    def describe(self, choice: Choice, situation: Measurements) -> str | None:
        is_known = situation.step_seconds and (situation.exchange_seconds or situation.is_slow)
        if not is_known or self._described and _is_similar(choice, self._described, situation):
            return None
        self._described = choice
        seconds = situation.exchange_seconds or estimate_cost(self._wishes, situation) * situation.step_seconds
        often = "after each step" if choice.every == 1 else f"every {choice.every} steps"
        since = "" if self._wishes.every else f"from step {situation.steps:.0f} "
        link = " over a slow link" if situation.is_slow else ""
        share = seconds / (seconds + choice.every * situation.step_seconds)
        waiting = ", in the background" if choice.overlap else f" ({share:.1%} of the time)"
        return (
            f"a step takes {format_duration(situation.step_seconds)} and an exchange {format_duration(seconds)}; "
            f"{since}the ranks exchange {often}{link}{waiting}, with codec {choice.codec}, "
            f"outer rate {choice.outer_lr:.2g} and momentum {choice.outer_momentum:.2g}"
        )


def tell_of_skipped_exchange() -> None:
    log.info(
        "the ranks leave out the last exchange, because the link is slow and the learning rate has decayed. "
        "The final model is that of the previous exchange"
    )


@cache
def tell_of_lag() -> None:
    log.info(
        "the link is slow, so the ranks do not wait for an exchange before a test. The test sees the model of the "
        "last exchange. Each rank then trains on from its own weights"
    )


def tell_of_lagging_end() -> None:
    log.info(
        "the script has ended before its schedule. The final model is the model of the last exchange, which the "
        "script has tested. It lacks the later steps"
    )


def explain_slow_link(wishes: Overrides, situation: Measurements) -> str | None:
    """Returns a warning if exchanges delay the training by as much as its steps take. One machine would then make
    twice the steps, and that is about what rare exchanges gain."""
    if situation.ranks < 2 or not situation.step_seconds or situation.exchange_seconds < _SLOW_SECONDS:
        return None
    cost = situation.exchange_seconds / situation.step_seconds

    def count_delay(tried: Overrides) -> float:
        """As a multiple of the time of the steps."""
        choice = choose(tried, replace(situation, steps=cost, total=0, epoch_end=0, link_rate=0))
        return max(cost - choice.overlap, 0) / choice.every + _EXCHANGES_MIN * cost / (situation.total or math.inf)

    if count_delay(wishes) < 1:
        return None
    remedy = _REMEDIES if count_delay(Overrides()) >= 1 else "remove every and overlap from the call of diloco"
    length = f", and the training has {situation.total:,.0f}" if situation.total else ""
    return (
        "the link is too slow to gain from further machines: an exchange takes "
        f"{format_duration(situation.exchange_seconds)}, as long as {cost:,.0f} steps{length}. "
        f"What helps: {remedy}"
    )


@contextmanager
def giving_model(group: Group, elements: int) -> Iterator[None]:
    """While a model travels to the ranks, no step is measured yet. If that takes long, this says what to expect."""

    def tell() -> None:
        if rate := group.link_rate:
            seconds = _COPIES * 4 * elements / rate
            log.warning(
                "the first model travels unencoded: %.0f MB at %.3g Mbit/s take up to %.0f min, and each later "
                "exchange at least %s. Further machines gain little if the training takes less than %.0f min. "
                "What helps: %s",
                elements * 4e-6,
                rate * 8e-6,
                max(seconds / 60, 1),
                format_duration(seconds * CODEC_SHARES["int2"]),
                max(2 * seconds / 60, 1),
                _REMEDIES,
            )

    timer = threading.Timer(_NOTICE_S, tell)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


class LinkWatch:
    """situation: returns the present one; its ``exchange_seconds`` are not used. None: another rank warns."""

    def __init__(self, wishes: Overrides, situation: Callable[[], Measurements | None]):
        self._wishes, self._situation = wishes, situation
        self._seconds: deque[float] = deque(maxlen=_RECENT)
        self._has_warned = False

    def note_arrival(self, seconds: float) -> None:
        """A fragment has returned so long after it has left."""
        self._seconds.append(seconds)
        situation = None if len(self._seconds) < 2 or self._has_warned else self._situation()
        if situation and len(self._seconds) >= min(situation.fragments, _RECENT):
            # Slower ones have opened connections, were not encoded yet, or have waited for a rank.
            exchange = min(self._seconds) * max(situation.fragments / _TRAVELLING, 1)
            if line := explain_slow_link(self._wishes, replace(situation, exchange_seconds=exchange)):
                self._has_warned = True
                log.warning("%s", line)
