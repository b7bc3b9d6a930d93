"""Sends a fragment to the aggregators.

The training thread starts to copy the fragment from the model. The background thread checks the copy, and sends it.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent import futures
from typing import Any, NamedTuple

import torch

from nexus._call import Call
from nexus.group import Group
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.exchange.outliers import OUTLIER_WEIGHT, Outlier


class MergeRule(NamedTuple):
    """The outer optimizer's settings and the codec for the merge of a fragment. The default is an exact, plain mean."""

    rate: float = 1.0
    momentum: float = 0.0
    codec: str = "none"


class Push:
    """One fragment on its way to the aggregators, from its copy out of the model until its merge has ended.

    Attributes:
        sent: The staging buffer with the values to send.
    """

    def __init__(
        self,
        fragments: Fragments,
        fragment: Fragment,
        check: Callable[[torch.Tensor], Outlier | None],
        sent: torch.Tensor | None = None,
    ):
        """Starts to copy the fragment from the model, unless ``sent`` has other values. ``start`` sends it.

        ``check`` runs in the background. If it raises, no later push starts.
        """
        self.fragments = fragments
        self.fragment = fragment
        self._background = fragments.background
        self.sent = fragments.stage_for_sending(fragment) if sent is None else sent
        self._outlier = self._background.submit(lambda: check(self.sent))
        self._call: futures.Future[Call[Any]] | None = None
        self._start_time = 0.0
        self._is_timed = False
        self._end_time = 0.0  # It stays 0 if the merge is not timed.

    @property
    def merge_times(self) -> tuple[float, float]:
        """The monotonic times at which the merge has started and ended. Each is 0 until then, or if it is not timed."""
        start_time = self._start_time if self._is_timed else 0.0
        return start_time, self._end_time

    @property
    def outlier(self) -> Outlier | None:
        """The result of the check. It waits for the check."""
        return self._outlier.result()

    @property
    def has_started(self) -> bool:
        return self._call is not None

    @property
    def seconds(self) -> float:
        """How long the merge has taken. If its end was not recorded, the time until now."""
        return (self._end_time or time.monotonic()) - self._start_time

    def _effective_rule(self, rule: MergeRule) -> MergeRule:
        """Returns the outer optimizer's settings to merge with. The model's buffers get an exact, plain mean."""
        return MergeRule() if self.fragment is self.fragments.buffers else rule

    def _record_end(self) -> None:
        self._end_time = self._end_time or time.monotonic()

    def start(
        self, group: Group, name: str, rule: MergeRule, weight: float, is_timed: bool = True, **merge_options: Any
    ) -> None:
        """Lets the background thread call ``Group.merge``, when the copy and the check have ended.

        ``weight`` becomes tiny if the check has found an outlier. ``is_timed`` records the ``merge_times``.
        """

        def start_merge() -> Call[Any]:
            """Sends the fragment. The result will arrive in its base."""
            rate, momentum, codec = self._effective_rule(rule)
            call = group.merge(
                self.fragment.base,
                self.sent,
                name=name,
                learning_rate=rate,
                momentum=momentum,
                codec=codec,
                weight=weight * OUTLIER_WEIGHT if self.outlier else weight,
                **merge_options,
            )
            if is_timed:
                call.add_done_callback(lambda _: self._record_end())
            return call

        self._start_time = time.monotonic()
        self._is_timed = is_timed
        self._end_time = 0.0
        self._call = self._background.submit(start_merge)

    def check_result(self, rule: MergeRule) -> None:
        """Raises :class:`Invalid` if the finished merge shows that only this rank had an outlier."""
        if self.outlier:
            self.outlier.check_result(self._effective_rule(rule).rate)

    def done(self) -> bool:
        """Returns whether the merge has ended, or has failed to start. Does not wait."""
        assert self._call
        if not self._call.done():  # The background thread has not started the merge yet.
            return False
        return self._call.exception() is not None or self._call.result().done()

    def wait(self, *seconds: float) -> Any:
        """Waits for the merge, and returns its result. Returns None if the push was not started.

        An optional timeout holds for the start of the merge, and again for its end. It raises ``TimeoutError``.
        """
        if not self._call:
            return None
        timeout = seconds[0] if seconds else None
        if not futures.wait([self._call], timeout).done:
            raise TimeoutError
        result = self._call.result().wait(*seconds)
        if self._is_timed:
            self._record_end()  # The thread that runs the call's callback may be late.
        return result
