"""Notices a learning rate whose schedule ends long before the training, or long after it."""

from __future__ import annotations

from nexus.torch.core.job.messages import log
from nexus.torch.core.state.holders import Holders, last_step

_STEPS_MIN, _SHARE_MIN = 10, 0.1  # beyond the end
_REACHED_MIN = 0.7  # of a schedule


class ScheduleWatch:
    """warns: one rank does."""

    def __init__(self, holders: Holders, warns: bool):
        self._holders, self._warns = holders, warns
        self._steps = self._last_moving = 0  # steps of this attempt; the last one with a rate above 0

    def _is_past_end(self) -> bool:
        """A cosine rises again there. Scripts use that of ``CosineAnnealingLR`` on purpose."""
        return any(getattr(one, "last_epoch", 0) > last + max(_STEPS_MIN, _SHARE_MIN * last) for one in self._holders.schedulers
                   if not hasattr(one, "T_max") and (last := last_step(one)))

    def step(self) -> None:
        if not self._warns:
            return
        self._steps += 1
        rates = [group.get("lr") for optimizer in self._holders.optimizers for group in optimizer.param_groups]
        if not all(isinstance(rate, (int, float)) and not rate for rate in rates):  # a tensor would wait for its GPU
            self._last_moving = self._steps
        is_idle = self._last_moving and self._steps - self._last_moving > max(_STEPS_MIN, _SHARE_MIN * self._steps)
        if is_idle or not self._steps % 64 and self._is_past_end():
            self._warns = False
            log.warning("the schedule of the learning rate has ended, but the training goes on. Give the scheduler all steps of "
                        "the training. One that Accelerate has prepared makes a step for each process: do not prepare it")

    def end(self) -> None:
        """The training has ended."""
        for scheduler in self._holders.schedulers if self._warns else ():
            if 0 < (reached := getattr(scheduler, "last_epoch", 0)) < _REACHED_MIN * (last := last_step(scheduler) or 0):
                log.warning("the training has ended after %d of the %d steps of its %s, so the learning rate has not finished "
                            "its curve. Unless it has stopped early, make the scheduler after the call of diloco, for epochs * "
                            "len(loader) steps, and do not prepare it with Accelerate", reached, last, type(scheduler).__name__)
