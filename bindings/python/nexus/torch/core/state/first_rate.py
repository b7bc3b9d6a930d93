"""Lets all ranks have the learning rate of rank 0, which may be the only one that tests the model."""

from __future__ import annotations

import math
from bisect import bisect_left
from typing import Any

from nexus.torch.core.rank import log
from nexus.torch.core.state.schedules import list_param_groups
from nexus.torch.core.state.train_state import TrainState

#: The rates of so many steps are remembered, at least.
_STEPS_KEPT = 1 << 15
#: Rates that differ by less count as equal. Ranks with other batch sizes see a curve at other places.
_TOLERANCE = 0.02
_NEIGHBOURS = 2


class RateHistory:
    """The sum of the script's learning rates at its latest steps. A rate in a tensor is not read, and counts as 0."""

    def __init__(self, train_state: TrainState):
        self._train_state = train_state
        self._positions: list[float] = []
        self._rates: list[float] = []
        self._factor = 1.0  # Of all corrections.
        self._compared_at = -math.inf
        self._awaited: tuple[float, float] | None = None  # A position ahead of this rank, and the rate of rank 0 there.
        self._has_told = False
        self.position = self.rate = 0.0

    def _list_groups(self) -> list[dict[str, Any]]:
        return [group for group in list_param_groups(self._train_state) if isinstance(group.get("lr"), float)]

    def _scale(self, factor: float) -> None:
        for group in self._list_groups():
            group["lr"] *= factor

    def record(self, position: float) -> None:
        """Notes the rate before a step. If the script has set it anew from a formula, corrects it again."""
        rate = sum(group["lr"] for group in self._list_groups())
        if self._factor != 1 and rate > 0 and self.rate > 0:
            change = math.log(rate / self.rate)
            if abs(change + math.log(self._factor)) < abs(change):
                self._scale(self._factor)
                rate *= self._factor
        self.position, self.rate = position, rate
        if self._positions and position <= self._positions[-1]:
            return
        if len(self._rates) > 2 * _STEPS_KEPT:
            del self._positions[:_STEPS_KEPT], self._rates[:_STEPS_KEPT]
        self._positions.append(position)
        self._rates.append(rate)

    def find(self, position: float) -> float:
        """Returns the rate of the first step from a position on, or the latest one."""
        index = bisect_left(self._positions, position)
        return self._rates[index] if index < len(self._rates) else self.rate

    def follow(self, position: float, first_rate: float) -> None:
        """Takes the rate that rank 0 had at a position. It is compared when this rank has been there too."""
        if not self._awaited and first_rate > 0 and position > self._compared_at:
            self._awaited = position, first_rate
        if self._awaited and self._awaited[0] <= self.position:
            (self._compared_at, first_rate), self._awaited = self._awaited, None
            self._correct(bisect_left(self._positions, self._compared_at), first_rate)

    def _correct(self, index: int, first_rate: float) -> None:
        if not 0 < index < len(self._rates):
            return
        own = self._rates[index]
        near = self._rates[max(index - _NEIGHBOURS, 0) : index + _NEIGHBOURS]
        if own <= 0 or min(near) * (1 - _TOLERANCE) <= first_rate <= max(near) * (1 + _TOLERANCE):
            return
        # A rank that tests too may have lowered its rate since.
        if abs(math.log(first_rate / own)) > 2 * abs(math.log(first_rate / (self.rate or own))):
            return
        factor = first_rate / own
        self._scale(factor)
        self._factor *= factor
        self.rate *= factor
        self._rates[index:] = [rate * factor for rate in self._rates[index:]]
        if not self._has_told:
            self._has_told = True
            log.info(
                "this rank takes the learning rate of rank 0, which is %.3g times its own. If the rate follows a test "
                "within an epoch, call run.merge() before that test, so that all ranks test one model",
                factor,
            )

    def forget(self) -> None:
        """Records that a restore has set the rates."""
        self._positions, self._rates, self._factor, self.rate = [], [], 1.0, 0.0
