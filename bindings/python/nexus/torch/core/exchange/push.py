"""A fragment on its way to the aggregators. The training thread starts its copy; the background checks and sends it."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent import futures
from typing import Any, NamedTuple

import torch

from nexus._call import Call
from nexus.group import Group
from nexus.torch.core.exchange.fragments import Fragment, Fragments
from nexus.torch.core.exchange.outliers import JUMP_WEIGHT, Outlier


class MergeRule(NamedTuple):
    """How the aggregators merge a fragment: the outer optimizer, and the encoding. The default is an exact, plain mean."""

    rate: float = 1.0
    momentum: float = 0.0
    codec: str = "none"


class Push:
    """check: gets ``sent``, and returns its jump. If it raises an error, no later push starts.
    sent: these values instead of the model's. span: when the merge was started, and when it has ended; 0: not yet.
    """

    def __init__(
        self,
        fragments: Fragments,
        fragment: Fragment,
        check: Callable[[torch.Tensor], Outlier | None],
        sent: torch.Tensor | None = None,
    ):
        self.fragments, self.fragment, self._background = fragments, fragment, fragments.background
        self.sent = fragments.take(fragment) if sent is None else sent
        self._jump = self._background.submit(lambda: check(self.sent))
        self._call: futures.Future[Call[Any]] | None = None
        self.span, self._began = (0.0, 0.0), 0.0

    @property
    def jump(self) -> Outlier | None:
        """Waits for the check."""
        return self._jump.result()

    @property
    def has_started(self) -> bool:
        return self._call is not None

    @property
    def seconds(self) -> float:
        """How long the merge has taken. If it was not measured: until now."""
        return (self.span[1] or time.monotonic()) - self._began

    def _fit(self, rule: MergeRule) -> MergeRule:
        return MergeRule() if self.fragment is self.fragments.buffers else rule

    def start(
        self, group: Group, name: str, rule: MergeRule, weight: float, measures: bool = True, **round: Any
    ) -> None:
        """round: the further arguments of ``group.merge`` in an elastic job."""

        def start() -> Call[Any]:
            rate, momentum, codec = self._fit(rule)
            call = group.merge(
                self.fragment.base,
                self.sent,
                name=name,
                learning_rate=rate,
                momentum=momentum,
                codec=codec,
                weight=weight * JUMP_WEIGHT if self.jump else weight,
                **round,
            )
            if measures:
                call.add_done_callback(end)
            return call

        def end(_: Any) -> None:
            self.span = self.span[0], self.span[1] or time.monotonic()

        self._began = time.monotonic()
        self.span = self._began if measures else 0.0, 0.0
        self._call = self._background.submit(start)

    def check_result(self, rule: MergeRule) -> None:
        """Raises :class:`Invalid` if only this rank has jumped. The merge has ended."""
        if self.jump:
            self.jump.check_result(self._fit(rule).rate)

    def done(self) -> bool:
        assert self._call
        return self._call.done() and (self._call.exception() is not None or self._call.result().done())

    def wait(self, *seconds: float) -> Any:
        """Returns the result of the merge, if one was started. Raises ``TimeoutError`` after so many seconds."""
        if not self._call:
            return None
        if not futures.wait([self._call], seconds[0] if seconds else None).done:
            raise TimeoutError
        result = self._call.result().wait(*seconds)
        self.span = (
            self.span if self.span[1] or not self.span[0] else (self.span[0], time.monotonic())
        )  # its thread is late
        return result
