"""What the callbacks of all trainers have in common."""

from __future__ import annotations

import functools
import math
import os
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

import torch

from nexus.torch.explicit import DiLoCo, Refusal, Run, Share, Stream

#: The keys of ``run.state`` under which the callbacks register a trainer's schedulers and its gradient scaler.
SCHEDULERS_KEY = "trainer.schedulers"
SCALER_KEY = "trainer.scaler"

_METRIC_NAME_BYTES_MAX = 63
_INVALID_METRIC_NAMES = ("", "self", "step")
_LOSS_REPORT_SECONDS = 1


def wrap_method(owner: Any, name: str, hook: Any) -> None:
    """Replaces the method ``name`` of one object by ``hook``, where a trainer offers no callback event.

    The hook gets the original method as its first argument. A subclass may have given the method more arguments, so
    the hook must accept any arguments, and pass them on.
    """
    original = getattr(owner, name)
    replacement = functools.update_wrapper(functools.partial(hook, original), original)
    setattr(owner, name, replacement)


def divide_rounding_up(dividend: int, divisor: int) -> int:
    return -(-dividend // divisor)


class Rounds(NamedTuple):
    """How the ranks of a fixed job share the steps that a trainer makes in an epoch on one machine.

    In a *round*, each rank computes one step, and its trainer counts the steps of the other ranks too.

    Attributes:
        turns: The steps in a round. It is 1 if the trainer counts only the steps of its rank.
        steps, rounds: Those of an epoch, or 0 if the data has no length.
    """

    turns: int = 1
    steps: int = 0
    rounds: int = 0

    def count_steps(self, rounds: int) -> int:
        """Returns the steps in the first rounds of an epoch. Its last rounds may be padded, and then have fewer."""
        return min(rounds * self.turns, self.steps - self.rounds + rounds) if self.steps else rounds * self.turns

    def count_rounds(self, steps: int) -> int:
        """Returns the complete rounds in the first steps of an epoch."""
        return max(steps // self.turns, steps - self.steps + self.rounds) if self.steps else steps // self.turns

    def count_all_rounds(self, steps: int) -> int:
        """Returns the rounds in which a training makes so many steps."""
        epochs, rest = divmod(steps, self.steps) if self.steps else (0, steps)
        return epochs * self.rounds + (self.count_rounds(rest - 1) + 1 if rest else 0)


def is_shared(divider: Share | Stream | None) -> bool:
    """Returns whether Nexus has divided the data. A script that divides its data itself also counts by its rank."""
    if isinstance(divider, Share):
        return not divider.is_divided_by_script
    return divider is not None and divider.decide_dealing()


def count_shared_batches(undivided: int, own: int, turns: int, together: int = 1) -> int:
    """Returns the batches of an epoch on one machine, from a loader's length before and after its division.

    The former does not count if the division has also divided the batches among the processes of a rank.
    """
    return undivided if divide_rounding_up(undivided, turns * together) * together == own else own * turns


def is_first_start(run: DiLoCo) -> bool:
    """Returns whether Nexus has no state of this rank, so that a trainer's own checkpoint tells where it begins."""
    return run.attempt == 0 and not os.environ.get("NEXUS_RESUMED")


@contextmanager
def requiring_checkpoint(is_loading: Callable[[], bool]) -> Iterator[None]:
    """Fails the job at an error while ``is_loading``: a restarted elastic rank would train without its checkpoint."""
    try:
        yield
    except Exception as error:
        if isinstance(error, Refusal) or not is_loading():
            raise
        raise Refusal(f"the trainer of rank 0 cannot resume from its checkpoint: {error}") from error


def _is_finite_number(value: Any) -> bool:
    """Returns whether a logged value is a single finite number, as a Python number, an array or a tensor."""
    if isinstance(value, torch.Tensor):
        is_number = value.numel() == 1
    else:
        is_number = hasattr(value, "__float__")
    return is_number and getattr(value, "ndim", 0) <= 1 and math.isfinite(value)


def _shorten_metric_name(name: Any) -> str:
    """Collapses the white space in a name, and cuts the name to the longest that a metric may have."""
    collapsed = " ".join(str(name).split())
    return collapsed.encode()[:_METRIC_NAME_BYTES_MAX].decode(errors="ignore")


class MetricReporter:
    """A reporter that sends a trainer's loss and other metrics to the job.

    It sums the losses on their device, and reports their mean once a second. Reading the loss more often would keep a
    GPU waiting.
    """

    def __init__(self, run: Run):
        self._run = run
        self._loss_sum: Any = 0.0
        self._step_count = 0.0
        self._next_report_time = 0.0

    def add_loss(self, loss: Any, weight: float = 1.0) -> None:
        """Adds a loss to the running mean, unless it is no tensor or comes from a void batch, which does not train.

        Args:
            weight: How many steps the loss stands for. It is 0 if the loss is only a part of a step's loss, as with
                gradient accumulation. The caller then counts the step separately.
        """
        if isinstance(loss, torch.Tensor) and not self._run.is_void:
            self._loss_sum = self._loss_sum + loss.detach().float().mean()
            self._step_count += weight

    def count_step(self) -> None:
        """Counts a step whose partial losses were added with the weight 0, unless the model discards the step."""
        if not self._run.is_void:
            self._step_count += 1

    def report_loss(self, now: bool = False) -> None:
        """Reports the mean loss since the last report, if a report is due or ``now`` is set."""
        if not self._step_count:
            return
        if now or time.monotonic() >= self._next_report_time:
            self.report({"loss": self._loss_sum / self._step_count})
            self._loss_sum = 0.0
            self._step_count = 0.0
            self._next_report_time = time.monotonic() + _LOSS_REPORT_SECONDS

    def report(self, values: Mapping[str, Any]) -> None:
        """Reports the finite numbers among the values as metrics of the job. Trainers also log texts and tables."""
        for name, value in values.items():
            if not _is_finite_number(value):
                continue
            metric_name = _shorten_metric_name(name)
            if metric_name not in _INVALID_METRIC_NAMES and metric_name.isprintable():
                self._run.report(**{metric_name: value})
